"""What a seed chooses: the features of a cluster, its clients, and the operations that it undergoes.

Every client and operation has a seed of its own, so that removing one from a failing plan leaves the others' choices.
"""

from collections.abc import Iterator
from functools import partial
from random import Random

from msgspec import Struct
from msgspec.structs import asdict, replace


class Features(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The configuration of a cluster and its clients. The defaults are the simplest choices."""

    native: bool = False
    processes: bool = False
    """Whether the nodes are real processes instead of objects on simulated time."""
    upgrade_from: str = ""
    """A built checkout of the last release, on which the processes start."""
    shards: int = 3
    replicas: int = 1
    tls: bool = False
    acl: bool = False
    appendfsync: str = ""
    """The AOF's policy, or "" for snapshots."""
    sync: bool = False
    maxmemory_policy: str = ""
    """The policy under a limit that the data does not reach, or "" for no limit."""
    hostnames: bool = False
    resp3: bool = False
    small_encodings: bool = False
    rehearse: bool = False
    """Whether the nodes are test servers, which can record requests, lag and be slow."""
    small_thresholds: bool = False
    """Whether small values count as large (`thresholds.py`)."""
    keyspace_events: bool = False
    module_defaults: bool = False
    """Whether the nodes and the oracle start with `ts-*`, `bf-*` and `cf-*` settings that are not the built-in ones."""
    node_timeout_ms: int = 0
    """The node timeout, or 0 for the platform's usual one."""
    moving_keys: int = 9
    """How many slots the migrations of an overlapping plan choose from."""
    is_focused: bool = False
    """Whether the steps of an overlapping plan follow each other quickly, and prefer one shard until the next recovery."""
    spare_shards: int = 0
    """How many shards without slots an overlapping plan starts with, in addition to `shards`."""
    unequal_timeouts: bool = False
    """Whether some nodes have a shorter timeout than `node_timeout_ms`, and steps may change the timeouts."""
    replica_migration: bool = False
    """Whether the nodes of an overlapping plan may change their shards by themselves. One shard gets a spare replica."""
    partial_coverage: bool = False
    """Whether nodes serve their slots while another shard is down."""
    deployment: str = ""
    """How the image prepares the directories of an operator plan: "compose", "kubernetes", or "" for not at all."""


class Step(Struct, frozen=True, array_like=True):
    """A client or an operation: the name of its function, and the seed of its choices."""

    name: str
    seed: int


class Plan(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One run. The clients work all the time, while the operations follow each other."""

    seed: int
    features: Features
    clients: tuple[Step, ...]
    operations: tuple[Step, ...]
    is_overlapping: bool = False
    """Whether each operation starts without waiting for the last one to end and for the cluster to recover."""
    removed_safeguard: str = ""
    """The safeguard that the nodes lack (`safeguards.py`), if the plan checks the test itself."""
    is_on_fixture: bool = False
    """Whether the operations are methods of a `hashslot.Cluster` (`fixture_run.py`)."""
    has_operator: bool = False
    """Whether an operator acts between the faults, and follows the advice of `check` (`operator_run.py`)."""
    has_inner_faults: bool = False
    """Whether faults also strike inside commands and scripts (`inner_run.py`)."""

    @property
    def kind(self) -> str:
        if self.is_on_fixture:
            return "fixture"
        if self.has_inner_faults:
            return "inner"
        if self.has_operator:
            return "operator"
        return "overlapping" if self.is_overlapping else "sequential"

    def describe(self) -> str:
        """Return the plan as text, with only the features that differ from the defaults."""
        defaults = asdict(Features())
        chosen = [f"{name}={value}" for name, value in asdict(self.features).items() if value != defaults[name]]
        lines = [f"features: {' '.join(chosen) or 'defaults'}", f"clients: {' '.join(step.name for step in self.clients)}"]
        return "\n".join([*lines, *(f"{number}. {step.name}" for number, step in enumerate(self.operations, 1))])


class Result(Struct, frozen=True):
    """The outcome of a plan. `kind` and `details` describe the finding, and are empty if there was none."""

    kind: str
    details: str
    counts: dict[str, int]
    """The numbers of requests, redirects, messages and operations."""
    trace: int
    """A checksum of the counts and the times of all operations, which an exact replay repeats."""
    log: list[str]


_OPTIONAL_FEATURES = (
    "tls", "acl", "maxmemory_policy", "hostnames", "small_encodings", "small_thresholds", "resp3", "sync", "rehearse",
    "module_defaults", "unequal_timeouts", "replica_migration", "partial_coverage", "spare_shards", "node_timeout_ms",
    "deployment", "native",
)  # fmt: skip
LISTENERS = ("subscribe", "subscribe_to_shard", "track_keys", "block_on_keys", "read_slowly")
SEARCHERS = ("query_time_series", "search_documents")
PLANNED_OPERATIONS = {
    "migrate_atomically": 4, "import_atomically": 1, "migrate_key_by_key": 3, "rebalance": 1, "fail_over": 4,
    "fail_over_all_shards": 1, "add_primary": 1, "add_replica": 1, "remove_node": 1, "force_full_sync": 2,
    "close_replication_links": 1, "rewrite_files": 2, "stop_node": 3, "restart_each_node": 1, "restart_all_nodes": 3,
    "change_setting": 2, "turn_on_sync_mode": 1, "delete_all_keys": 1, "replace_functions": 1, "write_large_value": 1,
}  # fmt: skip
"""The operations of every cluster, with their weights."""
FAULTS = {"kill_node": 3, "kill_all_nodes": 1, "pause_node": 2, "kill_during_handover": 3}
"""These lose writes unless the cluster is synchronous."""
OCCASIONAL_OPERATIONS = {
    "add_used_primary": 0.25, "reach_maxmemory": 0.2, "restart_primary": 0.1, "lose_flush": 0.7,
}  # fmt: skip
"""A plan has each of these at most once, with the given chance. `lose_flush` is a fault that needs a partition."""
_CRASHES = {"kill_process": 6, "power_off_host": 5, "power_off_all_hosts": 1, "shut_down_node": 3}
_DISCONNECTIONS = {
    "pause_process": 5, "partition_host": 2, "partition_link": 2, "partition_from_other_shards": 2, "split_cluster": 1,
}  # fmt: skip
_DELAYS = {"slow_down_disk": 1, "slow_down_data_links": 1, "slow_down_bus_links": 2}
OVERLAPPING_FAULTS = _CRASHES | _DISCONNECTIONS | _DELAYS
INTERRUPTED_OPERATIONS = {
    "start_atomic_migration": 4, "start_key_migration": 3, "move_slot_back_and_forth": 4, "start_failover": 2,
    "start_full_sync": 1, "start_rewrite": 1, "bump_epoch": 5, "send_misleading_setslot": 1, "override_owner": 1,
    "forget_replica": 1, "abandon_key_migration": 2, "open_and_close_spare_slot": 1, "force_failover": 2,
    "cancel_atomic_migration": 2, "add_shards": 1, "remove_shard": 1, "change_timeouts": 1,
    "interrupt_atomic_migration": 3,
}  # fmt: skip
ROUND_OPENINGS = {
    "grow": ("write_to_all_keys", "split_cluster", "add_shards"),
    "shrink": ("write_to_all_keys", "shrink_behind_partition"),
    "renew": ("forget_empty_shard",),
    "strand": ("strand_reader",),
    "orphan": ("orphan_primary",),
    "export": ("write_to_all_keys", "fail_over_after_export"),
    "import": ("write_to_all_keys", "fail_over_after_import"),
}
"""The first steps of the special rounds. `_choose_opening` says which."""
RESTART_SEQUENCES = {
    "restart_repeatedly": 9, "restart_with_abandoned_history": 1, "start_primary_long_before_its_voters": 1,
    "restart_successor_with_older_snapshot": 1,
}  # fmt: skip
"""Each of these is a round of its own, at the end of an overlapping or operator plan in asynchronous mode."""
QUIET_ROUND = "leave_one_complete_copy"
"""The round that takes their place in synchronous mode (`quiet_round.py`)."""
FIXTURE_METHODS = {
    "start_move": 5, "finish_move": 2, "undo_move": 2, "add_shard": 3, "remove_shard": 3, "kill": 2, "failover": 1,
    "restart": 2, "reset": 1, "change_addresses": 2, "drop_connections": 1, "trickle": 1, "unassign_slot": 1,
    "fail_one_node": 1, "delay_replication": 1,
}  # fmt: skip
_FOCUSED_SHARE = 0.7
_ROUNDS = 6
_RESTART_ROUNDS = 2


def generate_plan(seed: int, *, native: bool = True, processes: bool = False, upgrade_from: str = "") -> Plan:
    """Return the sequential plan of `seed`. `native` says whether the native engine is available."""
    random = Random(seed)

    def flip(chance: float = 0.5) -> bool:
        return random.random() < chance

    features = Features(
        native=flip(0.7) and native,
        processes=processes,
        upgrade_from=upgrade_from,
        shards=random.choice((1, 2, 3, 3, 3)),
        replicas=random.choice((0, 1, 1, 1, 1, 2)),
        tls=flip(0.25),
        acl=flip(0.3),
        appendfsync=random.choice(("", "", "everysec", "always")),
        sync=flip(),
        maxmemory_policy=random.choice(("", "", "", "noeviction", "allkeys-lru", "volatile-lfu")),
        hostnames=flip(0.4) and not processes,
        resp3=flip(),
        small_encodings=flip(),
    )
    weights = dict(PLANNED_OPERATIONS)
    if features.sync:
        weights |= FAULTS | ({} if processes else {"partition_nodes": 3})
    if features.hostnames:
        weights["change_addresses"] = 4
    operations = random.choices(list(weights), list(weights.values()), k=random.randint(3, 7))
    clients = ["run_commands"] * 3 + ["renew_ttls", *random.sample(LISTENERS, 3), "subscribe"]
    to_steps = partial(create_steps, random)
    client_steps, steps = to_steps(clients), to_steps(["upgrade_each_node"] * bool(upgrade_from) + operations)
    if flip(0.3):  # Chosen last, so that the fixed seeds keep their other choices.
        features, steps = replace(features, rehearse=True), steps + to_steps(["delay_input"])
    client_steps += to_steps([name for name in SEARCHERS if flip()])
    features = replace(features, small_thresholds=flip() and not processes, keyspace_events=flip(0.3))
    client_steps += to_steps(["watch_keyspace"] * features.keyspace_events)
    for name, chance in OCCASIONAL_OPERATIONS.items():
        if flip(chance) and (name != "lose_flush" or "partition_nodes" in weights):
            index = random.randint(1, len(steps))
            steps = steps[:index] + to_steps([name]) + steps[index:]
    names = {step.name for step in (*steps, *client_steps)}
    if "add_used_primary" in names and "search_documents" not in names:
        client_steps += to_steps(["search_documents"])
    client_steps += to_steps(["process_stream"] * (features.small_thresholds or flip(0.2)))
    if flip(0.3):
        features = replace(features, module_defaults=flip(0.7))
        client_steps += to_steps(["write_under_other_defaults"])
    if flip(0.3):
        steps += to_steps(["move_there_and_back"])
    if flip(0.3) and features.replicas:
        steps += to_steps(["detach_replica"])
    return Plan(seed, features, client_steps, steps)


def generate_overlapping_plan(seed: int, *, native: bool = True) -> Plan:
    """Return the plan of `seed` whose faults overlap. `native` says whether the native engine is available."""
    random = Random(f"overlapping {seed}")
    sync = random.random() < 0.5
    features = Features(
        native=random.random() < 0.7 and native,
        shards=random.choice((1, 2, 3, 3, 3, 3, 4, 5)),
        spare_shards=random.choice((0, 0, 1, 2)),
        replicas=random.choice((0, 1, 1, 1, 1, 1, 2)),
        acl=random.random() < 0.2,
        appendfsync=random.choice(("always", "always", "always" if sync else "everysec", "everysec", "")),
        sync=sync,
        small_encodings=random.random() < 0.5,
        small_thresholds=random.random() < 0.5,
        node_timeout_ms=random.choice((0, 0, 0, 50, 500, 1000)),
        moving_keys=random.choice((1, 2, 3, 9)),
        replica_migration=random.random() < 0.25,
        partial_coverage=random.random() < 0.4,
    )
    if random.random() < _FOCUSED_SHARE:
        shards, spare_shards = random.choice(((3, 0), (3, 0), (3, 2), (5, 0)))
        features = replace(
            features,
            is_focused=True,
            shards=shards,
            spare_shards=spare_shards,
            replicas=1,
            appendfsync=features.appendfsync if sync or random.random() < 0.4 else "",
            node_timeout_ms=random.choice((50, 500, 1000, 1000, 1000, 1000)),
            moving_keys=random.choice((2, 4, 4, 9)),
        )
    if random.random() < 0.3:
        features = replace(features, unequal_timeouts=True, node_timeout_ms=random.choice((1000, 2000)))
    names = _choose_rounds(random, features) if features.is_focused else _choose_chain(random, features)
    clients = ["append_and_read"] * (1 if features.is_focused else 3) + ["append_and_wait_for_copies", "change_indexes"]
    clients += ["bump_restarted_primaries"] * (random.random() < 0.6)
    client_steps = create_steps(random, clients)
    steps = _add_full_disks(Random(f"disks {seed}"), create_steps(random, names))
    if features.replicas and (not sync or features.appendfsync == "always"):
        if names[-1] != "wait_for_recovery":
            steps += create_steps(random, ["wait_for_recovery"])
        quiet_rounds = create_steps(random, [QUIET_ROUND, "wait_for_recovery"] * _RESTART_ROUNDS) if sync else ()
        steps += quiet_rounds or choose_restart_rounds(random, "wait_for_recovery")
    return Plan(seed, features, client_steps, steps, is_overlapping=True)


def _add_full_disks(random: Random, steps: tuple[Step, ...]) -> tuple[Step, ...]:
    """Return `steps`, in half of the cases with a few full disks among them."""
    for _ in range(random.choice((0, 0, 2, 4))):
        index = random.randrange(len(steps))
        steps = steps[:index] + create_steps(random, ["fill_disks"]) + steps[index:]
    return steps


def choose_restart_rounds(random: Random, recovery: str) -> tuple[Step, ...]:
    """Return some of the `RESTART_SEQUENCES`, each followed by the step `recovery`."""
    sequences = choose_names(random, RESTART_SEQUENCES, _RESTART_ROUNDS)
    return create_steps(random, [name for sequence in sequences for name in (sequence, recovery)])


def generate_fixture_plan(seed: int, *, native: bool = True) -> Plan:
    """Return the plan of `seed` that calls the fixtures' methods. `native` says whether the native engine is available."""
    random = Random(f"fixture {seed}")
    features = Features(
        native=random.random() < 0.7 and native,
        shards=random.choice((1, 2, 2, 3)),
        replicas=random.choice((0, 1, 1)),
        tls=random.random() < 0.25,
        acl=random.random() < 0.3,
        appendfsync=random.choice(("", "", "everysec", "always")),
        sync=random.random() < 0.4,
    )
    return Plan(seed, features, (), create_steps(random, choose_names(random, FIXTURE_METHODS, 12)), is_on_fixture=True)


def _choose_rounds(random: Random, features: Features) -> list[str]:
    """Return the steps of a focused plan."""
    names: list[str] = []
    has_empty_shards = features.spare_shards > 0
    for _ in range(_ROUNDS):
        opening = _choose_opening(random, features, has_empty_shards=has_empty_shards)
        if opening in ("grow", "shrink"):
            has_empty_shards = opening == "shrink"
        names += _choose_special_round(random, opening) if opening else _choose_round(random)
    return names


def _choose_opening(random: Random, features: Features, *, has_empty_shards: bool) -> str:
    """Return a key of `ROUND_OPENINGS` that suits the cluster, or "" for an ordinary round."""
    weights = {"": 6, "export": 1}
    if has_empty_shards:
        weights |= {"grow": 6, "renew": 1}
    elif features.shards + features.spare_shards >= 5:
        weights |= {"shrink": 4, "import": 3}
    if features.unequal_timeouts:
        weights["strand"] = 3
    if features.replica_migration:
        weights["orphan"] = 2
    return choose_names(random, weights, 1)[0]


def _choose_special_round(random: Random, opening: str) -> list[str]:
    """Return the steps of `opening`, and sometimes an operation and a crash that disturb them."""
    names = [*ROUND_OPENINGS[opening], *choose_names(random, INTERRUPTED_OPERATIONS, random.choice((0, 0, 1)))]
    names += choose_names(random, _CRASHES, random.choice((0, 0, 1)))
    return [*names, "check_progress", "wait_for_recovery"]


def _choose_round(random: Random) -> list[str]:
    """Return steps in which a node misses some operations, or learns of them late, and then a node fails."""
    names = choose_names(random, _DELAYS, random.choice((0, 1, 1))) + choose_names(
        random, _DISCONNECTIONS, random.choice((0, 1))
    )
    names += choose_names(random, INTERRUPTED_OPERATIONS, random.randint(2, 3))
    names += choose_names(random, _CRASHES if random.random() < 0.85 else _DISCONNECTIONS, 1)
    names += choose_names(random, INTERRUPTED_OPERATIONS, random.randint(0, 2))
    return names + ["check_progress"] * (random.random() < 0.6) + ["wait_for_recovery"]


def _choose_chain(random: Random, features: Features) -> list[str]:
    """Return steps whose faults pile up anywhere in the cluster, with only an occasional recovery."""
    # A plan with few kinds of steps repeats them, and so reaches the combinations that a mix of all kinds rarely does.
    share = random.choice((0.25, 0.5, 1))
    operations, faults = (_choose_kinds(random, weights, share) for weights in (INTERRUPTED_OPERATIONS, OVERLAPPING_FAULTS))
    if features.replica_migration:
        faults["orphan_primary"] = 2
    if features.spare_shards:
        operations |= {"add_shards": 3, "remove_shard": 2}
    names: list[str] = []
    for _ in range(random.randint(4, 12)):
        for weights, count in ((operations, random.choice((0, 1, 1, 2))), (faults, random.choice((1, 1, 2)))):
            names += choose_names(random, weights, count)
        names += ["check_progress"] * (random.random() < 0.3) + ["wait_for_recovery"] * (random.random() < 0.4)
    return names


def choose_names(random: Random, weights: dict[str, int], count: int) -> list[str]:
    return random.choices(list(weights), list(weights.values()), k=count)


def _choose_kinds(random: Random, weights: dict[str, int], share: float) -> dict[str, int]:
    """Return about a `share` of the `weights`, but at least two, preferring the heavy ones."""
    order = sorted(weights, key=lambda name: -(random.random() ** (1 / weights[name])))
    return {name: weights[name] for name in order[: max(2, round(share * len(weights)))]}


def create_steps(random: Random, names: list[str]) -> tuple[Step, ...]:
    return tuple(Step(name, random.getrandbits(32)) for name in names)


def list_simpler_plans(plan: Plan) -> Iterator[Plan]:
    """Yield each plan that lacks one operation, client or optional feature of `plan`."""
    for field in ("operations", "clients"):
        steps = getattr(plan, field)
        for index in reversed(range(len(steps))):
            yield replace(plan, **{field: steps[:index] + steps[index + 1 :]})
    defaults = Features()
    for name in _OPTIONAL_FEATURES:
        if getattr(plan.features, name) != getattr(defaults, name):
            yield replace(plan, features=replace(plan.features, **{name: getattr(defaults, name)}))
