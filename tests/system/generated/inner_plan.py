"""The plans whose faults strike inside commands and scripts of a synchronous cluster."""

from random import Random

from tests.system.generated.plan import Features, Plan, choose_names, create_steps

INNER_FAULTS = {
    "pause_inside_script": 4, "kill_inside_script": 2, "fail_over_inside_script": 3, "prolong_script": 1,
    "pause_inside_replay": 2, "refuse_allocation": 6, "stall_fsync": 5,
}  # fmt: skip
_OTHER_STEPS = {
    "kill_process": 2, "power_off_host": 1, "pause_process": 3, "partition_host": 3, "partition_from_other_shards": 2,
    "partition_link": 1, "start_failover": 2, "force_failover": 1, "start_atomic_migration": 2, "start_rewrite": 1,
    "start_full_sync": 1, "fill_disks": 1,
}  # fmt: skip
_CLIENTS = [
    "append_and_read", "append_by_script", "append_in_transaction", "load_functions", "produce_jobs", "pop_jobs",
    "await_jobs", "listen_to_scripts",
]  # fmt: skip
_ROUNDS = 5
_DAMAGE_ROUNDS = 3


def generate_inner_plan(seed: int, *, native: bool = True) -> Plan:
    """Return the plan of `seed` with inner faults. `native` says whether the native engine is available."""
    random = Random(f"inner {seed}")
    features = Features(
        native=random.random() < 0.7 and native,
        shards=random.choice((2, 3, 3, 3, 3)),
        replicas=random.choice((1, 1, 1, 2)),
        appendfsync="always",
        sync=True,
        small_thresholds=random.random() < 0.7,
        keyspace_events=True,
        node_timeout_ms=random.choice((1000, 2000, 2000, 6000)),
        moving_keys=1,
        is_focused=random.random() < 0.7,
        partial_coverage=random.random() < 0.4,
    )
    names: list[str] = []
    for _ in range(_ROUNDS):
        steps = choose_names(random, INNER_FAULTS, random.choice((1, 1, 2)))
        steps += choose_names(random, _OTHER_STEPS, random.choice((0, 1, 1, 2)))
        random.shuffle(steps)
        names += [*steps, "wait_for_recovery", *["reload_all_files"] * (random.random() < 0.3)]
    names += ["damage_one_copy", "wait_for_recovery"] * _DAMAGE_ROUNDS
    return Plan(
        seed,
        features,
        create_steps(random, _CLIENTS),
        create_steps(random, names),
        is_overlapping=True,
        has_inner_faults=True,
    )
