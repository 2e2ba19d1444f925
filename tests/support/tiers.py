"""Decides which script of CI runs a test. `pytest --tier NAME tests` runs the tests of that script.

A test is in the first tier, unless it has the mark `real`, is too long, or belongs to a release group. Then the script of
its group runs it. An entry is a directory, a file, a test function or one case of it, relative to `tests/`.
"""

import tomllib
from collections.abc import Iterable

import pytest

from tests.support.tools import ROOT

_PYTEST_SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["tool"]["pytest"]["ini_options"]

QUICK = tuple(path.removeprefix("tests/") for path in _PYTEST_SETTINGS["testpaths"])
"""The tests of the README's test command, with which the first tier begins."""

GROUPS = {
    "clients": ("deploy/test_metrics.py", "system/applications", "system/clients"),
    "containers": ("deploy/containers",),
    "faults": ("system/faults",),
    "fixtures": ("bench/verdicts", "hashslot/testing", "system/released/test_accepted_by_0_5_0.py"),
    "generated": ("node/persistence/test_boundary_values.py", "system/generated"),
    "interop": ("system/generated/test_values_on_real_servers.py", "system/interop"),
    "kubernetes": ("deploy/kubernetes",),
    "manual": ("deploy/manual", "system/manual"),
    "node": ("cluster", "conventions", "gossip", "node", "system/released"),
    "oracle": ("system/oracle",),
    "packaging": ("deploy/test_build_native.py", "system/packaging"),
    "resources": ("bench", "system/resources"),
    "simulation": ("hashslot/simulation", "hashslot/sweeps", "system/simulation"),
    "tools": ("deploy", "hashslot", "system/restores"),
    "upgrade": ("system/generated/test_rolling_upgrade.py",),
}
"""The tests of each group. The most specific entry decides."""

RELEASE_GROUPS = ("containers", "kubernetes", "packaging")

TOO_LONG = (
    "node/persistence/test_boundary_values.py",
    "system/generated/test_generated.py",
    "system/generated/test_regressions.py",
    "system/generated/test_safeguards.py",
    "system/simulation/test_fault_runs.py",
    "system/simulation/test_synchronous.py::test_histories_are_linearizable_under_random_faults",
    "system/simulation/test_synchronous.py::test_history_is_linearizable_while_all_shards_fail_over_without_a_zone",
)
"""Tests that need no real time, but do not fit into the first tier."""

SAMPLE = {
    "hashslot/admin/test_commands.py::test_nodes_can_be_added_and_removed": ("cluster",),
    "hashslot/admin/test_commands.py::test_reshard_with_atomic_migration": ("cluster",),
    "hashslot/changes/test_commands.py::test_restart_turns_synchronous_mode_on_and_off": ("restart",),
    "hashslot/cli/console/test_whole_cluster.py::test_redirect_is_followed_by_default_and_shown_outside_the_output": (
        "cli",
    ),
    "hashslot/cli/test_running.py::test_detached_cluster_is_listed_recognized_and_reached_by_its_url": (
        "up",
        "status",
        "logs",
        "down",
    ),
    "hashslot/cli/test_server.py::test_server_reports_readiness_and_a_taken_port_on_standard_output": ("node",),
    "hashslot/experiments/test_runner.py::test_planted_pause_and_planted_loss_are_reported[hashslot]": ("experiment",),
    "hashslot/lab/test_lab.py::test_valkey_cluster_can_be_watched_recorded_and_replayed": ("lab",),
    "hashslot/plan/test_documentation.py": ("plan",),
    "hashslot/testing/test_documented_examples.py::test_example_tests_pass": (),
    "hashslot/verify/test_command.py::test_manual_failover_and_migration_lose_nothing": ("verify",),
    "node/access": (),
    "node/native": (),
    "node/net": (),
    "system/faults/test_sync_replies.py": (),
    "system/generated/test_generated.py::test_every_write_command_has_a_generator": (),
    "system/generated/test_generated.py::test_operations_are_invisible_to_clients[1]": (),
    "system/generated/test_generated.py::test_overlapping_faults_lose_only_what_the_manual_allows[0]": (),
    "system/manual/test_pages.py::test_commands_run_as_printed[README.md]": ("scale",),
    "system/oracle/test_generic.py": (),
    "system/released/test_json_output.py": (),
    "system/released/test_stored_by_0_5_0.py": (),
    "system/released/test_stored_by_0_6_0.py::test_scaled_cluster_keeps_its_size_its_changed_setting_and_its_data": (),
}
"""The tests of the second tier that every change must pass, each with the commands of `hashslot` that it stands for."""

NAMES = ("first", "sample", *GROUPS)

_GROUP_BY_ENTRY = {entry: group for group, entries in GROUPS.items() for entry in entries}


def is_within(test_id: str, entry: str) -> bool:
    """Return whether the test, file or directory `test_id`, which begins with `tests/`, is `entry` or a part of it."""
    path = f"tests/{entry}"
    return test_id == path or test_id.startswith((f"{path}/", f"{path}::", f"{path}["))


def _is_within_any(test_id: str, entries: Iterable[str]) -> bool:
    return any(is_within(test_id, entry) for entry in entries)


def find_group(test_id: str) -> str | None:
    """Return the group of a test or a file, or None if it has none."""
    entries = [entry for entry in _GROUP_BY_ENTRY if is_within(test_id, entry)]
    return _GROUP_BY_ENTRY[max(entries, key=len)] if entries else None


def is_marked_real(item: pytest.Item) -> bool:
    """Return whether a test has a mark that says that it uses real processes, sockets or time."""
    return any(mark.name in ("real", "containers") for mark in item.iter_markers())


def is_in_first_tier(test_id: str, *, is_real: bool) -> bool:
    """Return whether a test is in the first tier by its own properties. `is_real` says whether it has the mark."""
    return not (is_real or find_group(test_id) in RELEASE_GROUPS or _is_within_any(test_id, TOO_LONG))


def is_selected(name: str, test_id: str, *, is_real: bool) -> bool:
    """Return whether the script `name` runs a test, apart from the README's command."""
    if _is_within_any(test_id, QUICK):
        return False
    if is_in_first_tier(test_id, is_real=is_real):
        return name == "first"
    return _is_within_any(test_id, SAMPLE) if name == "sample" else name == find_group(test_id)


def list_named_tests(path: str) -> list[str]:
    """Return the entries that name single tests of the file `path`."""
    return [entry for entry in (*TOO_LONG, *SAMPLE) if f"tests/{entry}".startswith(f"{path}::")]


def may_select_from(name: str, path: str) -> bool:
    """Return whether the file `path` can have a test that the script `name` runs, so that it must be imported."""
    test_ids = [path, *(f"tests/{entry}" for entry in list_named_tests(path))]
    return any(is_selected(name, test_id, is_real=is_real) for test_id in test_ids for is_real in (False, True))
