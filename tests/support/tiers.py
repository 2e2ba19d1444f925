"""Assigns each test to one tier of CI: the short one, or a group. `pytest --tier NAME tests` runs the tests of a tier.

An entry is a directory, a file, a test function or one case of it, relative to `tests/`. The most specific entry decides.
"""

from __future__ import annotations

import tomllib

from tests.support.tools import ROOT

_PYTEST_SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["pytest"]["ini_options"]

TIERS = {
    # The README's test command, with which the short tier begins.
    "quick": tuple(path.removeprefix("tests/") for path in _PYTEST_SETTINGS["testpaths"]),
    "short": (
        "cluster",
        "conventions",
        "deploy/containers/test_compose.py::test_rediscluster_on_the_host_writes_and_reads_on_all_six[v2]",
        "deploy/image",
        "deploy/manual/test_pages.py",
        "deploy/test_entrypoint.py",
        "hashslot/admin/planning",
        "hashslot/admin/test_commands.py::test_nodes_can_be_added_and_removed",
        "hashslot/admin/test_commands.py::test_reshard_with_atomic_migration",
        "hashslot/admin/test_slot_mover.py",
        "hashslot/changes/test_plans.py",
        "hashslot/formats",
        "hashslot/verify/test_checker.py",
        "node",
        "system/faults/test_sync_replies.py",
        "system/generated/test_copy_promises.py",
        "system/generated/test_generated.py::test_operations_are_invisible_to_clients[1]",
        "system/generated/test_generated.py::test_overlapping_faults_lose_only_what_the_manual_allows[0]",
        "system/generated/test_generated.py::test_every_write_command_has_a_generator",
        "system/generated/test_operator_promises.py",
        "system/generated/test_promises.py",
        "system/generated/test_simulated_disk.py",
        "system/oracle/test_generic.py",
        "system/released",
        "system/simulation",
    ),
    "clients": ("deploy/test_metrics.py", "system/applications", "system/clients"),
    "containers": ("deploy/containers",),
    "faults": ("system/faults",),
    "fixtures": ("bench/verdicts", "hashslot/testing", "system/released/test_accepted_by_0_5_0.py"),
    "generated": (
        "node/persistence/test_boundary_values.py",
        "system/generated",
    ),
    "interop": (
        "system/generated/test_values_on_real_servers.py",
        "system/interop",
    ),
    "kubernetes": ("deploy/kubernetes",),
    "manual": ("deploy/manual", "system/manual"),
    "oracle": ("system/oracle",),
    "packaging": ("deploy/test_build_native.py", "system/packaging"),
    "resources": ("bench", "system/resources"),
    "simulation": (
        "hashslot/simulation",
        "system/simulation/test_fault_runs.py",
        "system/simulation/test_synchronous.py::test_histories_are_linearizable_under_random_faults",
        "system/simulation/test_synchronous.py::test_history_is_linearizable_while_all_shards_fail_over_without_a_zone",
    ),
    "tools": (
        "deploy/test_systemd.py",
        "hashslot/admin",
        "hashslot/changes",
        "hashslot/cli",
        "hashslot/experiments",
        "hashslot/lab",
        "hashslot/local",
        "hashslot/plan",
        "hashslot/verify",
    ),
}

_TIER_BY_ENTRY = {f"tests/{entry}": tier for tier, entries in TIERS.items() for entry in entries}


def is_within(test_id: str, entry: str) -> bool:
    """Return whether `test_id` is `entry` or a part of it. Both are paths or pytest's IDs, and begin with `tests/`."""
    return test_id == entry or test_id.startswith((f"{entry}/", f"{entry}::", f"{entry}["))


def find_tier(test_id: str) -> str | None:
    """Return the tier of a test or a file, or None if it has none."""
    entries = [entry for entry in _TIER_BY_ENTRY if is_within(test_id, entry)]
    return _TIER_BY_ENTRY[max(entries, key=len)] if entries else None


def list_entries(tier: str, path: str) -> list[str]:
    """Return the entries of `tier` within the directory or file `path`."""
    return [entry for entry, its_tier in _TIER_BY_ENTRY.items() if its_tier == tier and is_within(entry, path)]
