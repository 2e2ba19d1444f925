"""The generated test notices when a safeguard is taken out. Each plan here has only the steps that this takes."""

import pytest
from msgspec.structs import replace

from hashslot.node.native.choice import NATIVE
from tests.system.generated.plan import Features, Plan, Step
from tests.system.generated.runner import Runner
from tests.system.generated.safeguards import REMOVALS

_TWO_NODES = Features(native=NATIVE, shards=2, replicas=0, appendfsync="always")
_EVERYSEC = replace(_TWO_NODES, appendfsync="everysec")
_SIX_NODES = Features(native=NATIVE, appendfsync="always", node_timeout_ms=1000, moving_keys=1, is_focused=True)
_SYNCHRONOUS = replace(_SIX_NODES, sync=True)
_CASES = {
    "voter-list": (
        0,
        replace(_SYNCHRONOUS, spare_shards=2, partial_coverage=True),
        "append_and_read",
        "write_to_all_keys split_cluster add_shards check_progress",
        "lost data",
    ),
    "voter-list-records": (
        0,
        replace(_SYNCHRONOUS, shards=5),
        "append_and_read",
        "write_to_all_keys shrink_behind_partition",
        "lost data",
    ),
    "shorter-lease": (
        0,
        replace(_SYNCHRONOUS, node_timeout_ms=2000, unequal_timeouts=True),
        "append_and_read",
        "strand_reader",
        "stale data",
    ),
    "restart-confirmation": (
        5,
        replace(_SIX_NODES, appendfsync=""),
        "append_and_read bump_restarted_primaries",
        "slow_down_bus_links kill_process",
        "better copy overwritten",
    ),
    "history-numbers": (0, _SIX_NODES, "append_and_read", "restart_with_abandoned_history", "abandoned history won"),
    "named-successor": (
        2,
        replace(_TWO_NODES, replicas=1, appendfsync=""),
        "append_and_read",
        "restart_repeatedly",
        "better copy overwritten",
    ),
    "replica-epoch-update": (
        1,
        _SIX_NODES,
        "append_and_read",
        "pause_process bump_epoch kill_process check_progress",
        "no progress",
    ),
    "open-slot-update": (1, _SIX_NODES, "append_and_read", "abandon_key_migration start_failover", "endless redirects"),
    "isolated-primary-failover": (
        3,
        _SIX_NODES,
        "append_and_read",
        "partition_from_other_shards check_progress",
        "no progress",
    ),
    "promotion-cleanup": (0, _SIX_NODES, "append_and_read", "fail_over_after_export", "stray key"),
    "stream-claims": (0, replace(_SYNCHRONOUS, shards=5), "append_and_read", "fail_over_after_import", "lost data"),
    "aof-fsync": (0, _TWO_NODES, "append_and_read", "power_off_all_hosts", "lost data"),
    "aof-damage": (0, replace(_SYNCHRONOUS, shards=1), "append_and_read", "damage_one_copy", "false alarm"),
    "import-fsync": (3, _EVERYSEC, "append_and_read", "start_atomic_migration power_off_all_hosts", "lost data"),
    "nodes-conf-fsync": (0, _TWO_NODES, "append_and_read", "open_and_close_spare_slot power_off_all_hosts", "lost node"),
    "boot-id": (0, replace(_EVERYSEC, sync=True), "append_and_read", "power_off_all_hosts", "lost data"),
    "stream-state": (0, replace(_TWO_NODES, small_thresholds=True), "process_stream", "migrate_atomically", "different"),
    "loaded-catalog-check": (0, _TWO_NODES, "search_documents", "add_used_primary", "different"),
    "announced-catalog-check": (0, Features(native=NATIVE, sync=True), "search_documents", "lose_flush", "different"),
}
_ONE_SHARD = Features(native=NATIVE, shards=1, appendfsync="always", sync=True, node_timeout_ms=1000)
_THREE_SHARDS = replace(_ONE_SHARD, shards=3)
_OPERATOR_CASES = {
    "equal-promise": (0, _ONE_SHARD, "append_and_read", "add_primary kill_primary", "lost data"),
    "aof-length": (0, _ONE_SHARD, "append_and_read", "kill_all_nodes repair_aof start_all_but_one_node", "lost data"),
    "repair-after-restart": (0, _THREE_SHARDS, "append_and_read", "kill_all_nodes lose_shards", "advice does not work"),
    "mode-restart": (
        0,
        replace(_ONE_SHARD, deployment="compose"),
        "append_and_read",
        "turn_mode_off kill_all_nodes follow_advice replace_primaries turn_mode_on",
        "no recovery",
    ),
    "mode-end": (
        0,
        replace(_ONE_SHARD, deployment="compose"),
        "append_and_read",
        "kill_replica turn_mode_off kill_all_nodes",
        "no advice",
    ),
    "lease-per-member": (
        0,
        _THREE_SHARDS,
        "append_and_read",
        "require_failover raise_and_lower_timeouts require_failover",
        "no failover",
    ),
    "stranger-lease": (
        0,
        _THREE_SHARDS,
        "append_and_read",
        "partition_primary wait_for_failover forget_absent_nodes kill_primary heal_partitions",
        "stale data",
    ),
    "inquiry": (
        0,
        replace(_ONE_SHARD, sync=False, deployment="compose"),
        "append_and_read",
        "shut_down_all_nodes wipe_directory",
        "lost data",
    ),
}
"""For each safeguard: the first seed to try, the features, the clients, the operations, and the start of the finding."""
_ATTEMPTS = 40
"""A change of the nodes' timing can make a fault miss its moment, so the following seeds are tried too."""


@pytest.mark.parametrize("safeguard", REMOVALS)
def test_plan_fails_only_without_the_safeguard(runner: Runner, safeguard: str) -> None:
    first_seed, features, clients, operations, finding = (_CASES | _OPERATOR_CASES)[safeguard]
    has_operator = safeguard in _OPERATOR_CASES
    is_overlapping = "append_and_read" in clients and not has_operator
    for seed in range(first_seed, first_seed + _ATTEMPTS):
        steps = (tuple(Step(name, seed) for name in names.split()) for names in (clients, operations))
        plan = Plan(seed, features, *steps, is_overlapping=is_overlapping, has_operator=has_operator)
        plan = replace(plan, has_inner_faults="damage_one_copy" in operations)
        if kind := runner.play(replace(plan, removed_safeguard=safeguard)).kind:
            break
    print(f"{safeguard}: seed {seed}")
    assert kind.startswith(finding)
    assert runner.play(plan).details == ""


def test_strays_of_a_promoted_synchronous_replica_are_found_before_a_restart_deletes_them(runner: Runner) -> None:
    operations = tuple(Step(name, 0) for name in ("fail_over_after_export", "wait_for_recovery", "power_off_all_hosts"))
    plan = Plan(0, _SYNCHRONOUS, (Step("append_and_read", 0),), operations, is_overlapping=True)
    assert runner.play(replace(plan, removed_safeguard="promotion-cleanup")).kind == "stray key"
    assert runner.play(plan).details == ""
