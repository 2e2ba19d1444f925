"""What a seed chooses for a plan in which an operator acts between the faults."""

from random import Random

from msgspec.structs import replace

from tests.system.generated.plan import Features, Plan, choose_names, choose_restart_rounds, create_steps

OUTAGES = {
    "kill_primary": 3, "kill_replica": 2, "kill_shard": 2, "kill_all_nodes": 3, "shut_down_all_nodes": 2,
    "partition_primary": 1,
}  # fmt: skip
LOSSES = {"wipe_directory": 4, "repair_aof": 4, "lose_node": 2, "lose_shards": 1}
STARTS = {"start_all_nodes": 1, "start_all_nodes_slowly": 1, "start_all_but_one_node": 2}
CHANGES = {
    "add_primary": 1, "add_replica": 1, "replace_primaries": 1, "remove_shard": 1, "turn_mode_off": 2, "turn_mode_on": 2,
    "raise_and_lower_timeouts": 2, "forget_absent_nodes": 2, "wait_for_failover": 3, "add_whole_shard": 1,
    "remove_whole_shard": 1,
}  # fmt: skip
_RESTARTS = {"kill_all_nodes": 1, "shut_down_all_nodes": 1}
ROUNDS: dict[str, tuple[str | dict[str, int], ...]] = {
    "anything": (OUTAGES, CHANGES, LOSSES, STARTS, CHANGES, OUTAGES),
    "damage": (OUTAGES, LOSSES, STARTS),
    "damaged successor": ("kill_primary", "wait_for_failover", "repair_aof_of_successor", "start_all_nodes_slowly"),
    "restore": (
        {"copy_and_promote_replica": 2, "copy_primary_and_add_replica": 1},
        _RESTARTS | {"kill_shard": 1},
        "restore_directories",
        {"start_all_nodes": 1, "start_all_nodes_slowly": 1},
    ),
    "older files": (
        {"copy_primary_and_write": 2, "copy_replica_and_write": 1},
        {"kill_shard": 3, "shut_down_all_nodes": 2, "kill_all_nodes": 1},
        "restore_directories",
        {"start_all_but_one_node": 4, "start_all_nodes": 1, "start_all_nodes_slowly": 1},
    ),
    "disaster": (OUTAGES, "lose_shards", STARTS),
    "growth": (
        {"add_primary": 3, "add_replica": 1, "remove_shard": 1, "add_whole_shard": 1, "remove_whole_shard": 1},
        OUTAGES,
    ),
    "asynchronous period": ("turn_mode_off", _RESTARTS, "follow_advice", "replace_primaries", "turn_mode_on"),
    "missed change": ({"kill_replica": 3, "kill_primary": 1}, "switch_mode", _RESTARTS),
    "maintenance": ("require_failover", "raise_and_lower_timeouts", "require_failover"),
    "return": ("partition_primary", "wait_for_failover", "forget_absent_nodes", "kill_primary", "heal_partitions"),
}
"""The outline of each kind of round. An entry is a step, or the weights of the steps to choose from."""
_ROUND_WEIGHTS = dict.fromkeys(ROUNDS, 1) | {"anything": 2, "damage": 4, "older files": 2}
_ROUND_COUNT = 4
_EXTRA_STEP_CHANCE = 0.1
_SNAPSHOTS_CHANCE = 0.4


def generate_operator_plan(seed: int, *, native: bool = True) -> Plan:
    """Return the operator plan of `seed`. `native` says whether the native engine is available."""
    random = Random(f"operator {seed}")
    features = Features(
        native=random.random() < 0.7 and native,
        shards=random.choice((1, 2, 3, 3, 3, 3)),
        replicas=random.choice((1, 1, 1, 1, 1, 2)),
        appendfsync=random.choice(("always", "always", "everysec")),
        sync=random.random() < 0.6,
        node_timeout_ms=1000,
        partial_coverage=random.random() < 0.25,
        deployment=random.choice(("", "", "compose", "compose", "kubernetes")),
    )
    names: list[str] = []
    for kind in choose_names(random, _ROUND_WEIGHTS, _ROUND_COUNT):
        for entry in ROUNDS[kind]:
            names += [entry] if isinstance(entry, str) else choose_names(random, entry, 1)
            if random.random() < _EXTRA_STEP_CHANCE:
                names += choose_names(random, OUTAGES | LOSSES | STARTS | CHANGES, 1)
        names.append("follow_advice")
    clients = create_steps(random, ["append_and_read"])
    steps = create_steps(random, names)
    if not features.sync:
        steps += choose_restart_rounds(random, "follow_advice")
        if random.random() < _SNAPSHOTS_CHANCE:
            features = replace(features, appendfsync="")
    return Plan(seed, features, clients, steps, has_operator=True)
