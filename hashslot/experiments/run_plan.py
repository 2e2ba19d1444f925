"""Turns one value for each parameter into the checked plan of a run. No I/O."""

import inspect
from annotationlib import Format
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from hashslot.experiments.existing import ExistingCluster
from hashslot.experiments.parameters import AUTO, DEFAULTS, GENERATED_LOAD, MEANINGS, UNIT_ADVICE, find_setting
from hashslot.experiments.schedule import MAX_NODES, PlannedStep, SchedulePlanner, check_load
from hashslot.experiments.throttle import CAN_THROTTLE
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.definitions import choose_hot_slot
from hashslot.lab.load_spec import MAX_RATE, InvalidLoadError, LoadSpec, escape_commas, parse_load
from hashslot.lab.own_nodes import MAX_LAG_MS, MAX_SLOW_MS
from hashslot.lab.user_load import read_key_weights
from hashslot.local.launching.node_options import SYNC_SETTINGS
from hashslot.local.remote_control.server_programs import ServerProgram
from hashslot.node.base.hidden_passwords import contains_password
from hashslot.simulation.values import ScenarioError, format_name, resolve_name
from hashslot.sweeps.scenario import Scenario

_MIN_MEASURED_MS = 100
_MAX_RUN_MS = 20 * 60_000
"""The checked writes must be read back well before they expire."""
MAX_REQUESTS = 3_000_000
"""Each request takes about 400 bytes until its run has been analysed."""
_MIN_NODE_CPU = 0.01
_NODE_BYTES = 50_000_000
_KEY_OVERHEAD_BYTES = 200
_ALLOCATION_FACTOR = 1.25
_RANGES = {
    "shards": (1, MAX_NODES),
    "nodes": (1, MAX_NODES),
    "replicas": (0, MAX_NODES),
    "zones": (1, MAX_NODES),
    "node_timeout": (100, 120_000),
    "sync": (0, 1),
    "pipeline": (1, 100_000),
    "fill": (0, 1),
    "lag": (0, MAX_LAG_MS),
    "latency": (0, MAX_SLOW_MS),
    "writes": (0, 1000),
    "wait": (0, MAX_NODES),
    "request_timeout": (100, 120_000),
    "warmup": (0, _MAX_RUN_MS),
    "settle": (0, _MAX_RUN_MS),
    "after": (_MIN_MEASURED_MS, _MAX_RUN_MS),
    "lasts": (0, _MAX_RUN_MS),
    "turns": (0, 1000),
}
_NODE_SETTINGS = {"save": "", "appendonly": "no", "repl-diskless-sync-delay": "0", "cluster-allow-replica-migration": "no"}
"""As in the simulator, nodes keep no data on disk, and a replica stays in its shard. Replicas sync without delay."""
_RESERVED_SETTINGS = (
    "port", "bind", "dir", "daemonize", "cluster-enabled", "cluster-port", "requirepass", "tls-port", "unixsocket"
)  # fmt: skip
_SETTINGS_WITH_PARAMETERS = {"cluster-node-timeout": "node-timeout", **dict.fromkeys(SYNC_SETTINGS, "sync")}


class ExperimentPlan(Struct, frozen=True):
    """Everything that a run needs. `SchedulePlanner` explains `shards` and `shard_counts`.

    Attributes:
        source: The name or the file of the experiment, or "" if a program has passed it.
        step_tables: The steps as the experiment has given them.
        existing: The running cluster to measure, or None to start one.
    """

    parameters: dict[str, Any]
    server: ServerProgram
    settings: dict[str, str]
    load: LoadSpec
    steps: list[PlannedStep]
    shards: list[list[str]]
    shard_counts: list[int]
    source: str
    step_tables: Any
    existing: ExistingCluster | None

    @property
    def loads(self) -> list[LoadSpec]:
        """The first load, and those that the steps set."""
        return [self.load, *(step.value for step in self.steps if step.action == "load")]

    @property
    def is_paced(self) -> bool:
        """Whether all loads have a fixed rate."""
        return all(load.is_paced for load in self.loads)

    @property
    def turns_s(self) -> list[float]:
        """The length of each turn, or nothing if the run is measured in one piece. A short run has fewer turns."""
        length_ms = self.parameters["lasts"] or self.parameters["after"]
        count = int(min(self.parameters["turns"], length_ms // _MIN_MEASURED_MS))
        return [length_ms / count / 1000 for _ in range(count)]

    def get_seconds(self, name: str) -> float:
        """Return the duration that the parameter `name` holds, in seconds."""
        return float(self.parameters[name]) / 1000


def plan_run(scenario: Scenario, parameters: dict[str, Any], target: ServerProgram | ExistingCluster) -> ExperimentPlan:
    """Return the plan for running `scenario` with `parameters` on `target`. Raises: ScenarioError if it cannot be run."""
    existing = target if isinstance(target, ExistingCluster) else None
    server = target.server if isinstance(target, ExistingCluster) else target
    if existing:
        parameters = parameters | _describe_existing_cluster(existing)
    _check_parameters(parameters, server)
    shards = _count_shards(parameters)
    load = _build_load(parameters, shards)
    check_load(load, parameters["replicas"])
    planner = SchedulePlanner(server, shards, parameters["replicas"], parameters["zones"], load)
    if existing:
        planner.adopt_cluster(list(map(len, existing.shards)))
    tables = list_step_tables(scenario, parameters)
    steps = planner.plan(tables)
    if steps and parameters["turns"]:
        raise ScenarioError("A run with steps must be measured in one piece. Leave out turns.")
    settings = {} if existing else _build_settings(parameters)
    if any(step.action == "balance" for step in steps):
        if parameters["method"] != "auto":
            raise ScenarioError("The balancer chooses how it moves slots. Leave out method.")
        settings.setdefault("cluster-slot-stats-enabled", "yes")
    plan = ExperimentPlan(
        parameters, server, settings, load, steps, planner.shards, planner.shard_counts, scenario.source, tables, existing
    )
    _check_length(plan)
    if existing:
        _check_loads_for_existing_cluster(plan.loads, existing)
    return plan


def _describe_existing_cluster(cluster: ExistingCluster) -> dict[str, Any]:
    """Return the parameters that the running `cluster` determines. Its address replaces a URL, which may have a password."""
    return {
        "cluster": str(cluster),
        "server": cluster.server.name,
        "shards": len(cluster.shards),
        "replicas": max(map(len, cluster.shards)) - 1,
        "node_timeout": min(cluster.node_timeout_ms, _RANGES["node_timeout"][1]),
        "zones": 1,
        **dict.fromkeys(("node_cpu", "sync", "lag", "latency", "turns"), 0),
    }


def _check_loads_for_existing_cluster(loads: Sequence[LoadSpec], cluster: ExistingCluster) -> None:
    """Raise ScenarioError if `loads` could overwrite the keys of `cluster`, or make it evict them."""
    if any(load.replay for load in loads):
        raise ScenarioError("A log would overwrite keys of the cluster. With cluster=, use keys=FILE, which renames them.")
    sizes = {(load.key_source, load.fill, load.tags): 0 for load in loads}  # Other changes of a load reuse its keys.
    for load in loads:
        key_count = len(read_key_weights(load.key_source)) if load.key_source else load.keys
        key_set = load.key_source, load.fill, load.tags
        sizes[key_set] = max(sizes[key_set], round(key_count * (_ALLOCATION_FACTOR * load.size + _KEY_OVERHEAD_BYTES)))
    for free_bytes, share in cluster.free_bytes:
        if (needed_bytes := sum(sizes.values()) * share) > free_bytes / 2:
            raise ScenarioError(
                f"The keys would take {needed_bytes / 1e6:,.1f} MB of a shard that has {max(0, free_bytes) / 1e6:,.1f} MB "
                "left below maxmemory. Lower keys or size, so that they take at most half of that, and nothing is evicted."
            )


def list_step_tables(scenario: Scenario, parameters: Mapping[str, Any]) -> Any:
    """Call the function of `scenario` with those `parameters` that it takes, and return its unchecked steps."""
    accepted = inspect.signature(scenario.function, annotation_format=Format.STRING).parameters
    if "cluster" in accepted:
        raise ScenarioError("An experiment's function returns its steps. Only `simulate` passes a cluster to a function.")
    if "seed" in accepted:
        raise ScenarioError("All seeds of an experiment have the same steps. Rename the argument seed, and give it values.")
    arguments = {**parameters, "shards": _count_shards(parameters)}
    return scenario.function(**{name: value for name, value in arguments.items() if name in accepted})


def _check_parameters(parameters: Mapping[str, Any], server: ServerProgram) -> None:
    """Raise ScenarioError if one of `parameters` is out of range, or asks for something that `server` lacks."""
    for name, (low, high) in _RANGES.items():
        value = parameters.get(name, low)
        if not low <= value <= high or value != int(value):
            message = f"{format_name(name)} must be a whole number from {low} to {high:,}, not {value}."
            raise ScenarioError(f"{message} {UNIT_ADVICE}" if ", ms" in MEANINGS[name] else message)
    _check_node_cpu(parameters["node_cpu"])
    if isinstance(rate := parameters.get("rate"), str) and rate != MAX_RATE:
        raise ScenarioError(f"Invalid rate={rate}. Give the requests per second, such as 10000, or {MAX_RATE}.")
    if 0 < parameters["lasts"] < _MIN_MEASURED_MS:
        raise ScenarioError(f"lasts={parameters['lasts']} is too short to measure. {UNIT_ADVICE}")
    for name in ("sync", "lag", "latency"):
        if parameters[name] and not server.is_hashslot:
            raise ScenarioError(f"{server} cannot run with {name}, which only hashslot has. Leave it out for this server.")
    if parameters["wait"] > parameters["replicas"] or (parameters["lag"] and not parameters["replicas"]):
        raise ScenarioError("There are too few replicas for wait or lag. Raise replicas.")
    method = resolve_name(parameters["method"], ("auto", "atomic", "classic"), "method")
    if method == "atomic" and not server.has_atomic_migration:
        raise ScenarioError(f"{server} has no atomic slot migration. Use method=classic, Redis 8.4, Valkey 9 or hashslot.")


def _check_node_cpu(share: Any) -> None:
    """Raise ScenarioError unless nodes can be limited to `share` of a core, or need not be."""
    if share in (0, AUTO):
        return
    if isinstance(share, str) or not _MIN_NODE_CPU <= share <= 1:
        raise ScenarioError(f"node-cpu must be a share of a core from 1% to 100%, none or auto, not {share}.")
    if not CAN_THROTTLE:
        raise ScenarioError("node-cpu works only on Linux. Leave it out, or run the experiment in a container.")


def _count_shards(parameters: Mapping[str, Any]) -> int:
    """Return the number of shards at the start. Raises: ScenarioError unless they are whole and few enough."""
    shard_size = 1 + parameters["replicas"]
    nodes = parameters["nodes"] if "nodes" in parameters else parameters["shards"] * shard_size
    if nodes % shard_size:
        raise ScenarioError(f"{nodes} nodes do not make shards of {shard_size}. Give shards instead of nodes.")
    if nodes > MAX_NODES:
        raise ScenarioError(f"A run can have up to {MAX_NODES} nodes, not {nodes}. Try `hashslot simulate`.")
    return int(nodes // shard_size)


def _build_load(parameters: Mapping[str, Any], shards: int) -> LoadSpec:
    """Return the lab's load for `parameters`. Raises: ScenarioError if it is invalid."""
    pairs = [("replica_reads", parameters["replica_reads"])]
    if "log" in parameters:
        pace = "speed" if "speed" in parameters else "rate"
        pairs += [("file", parameters["log"]), (pace, parameters[pace])]
        pairs += [("tag", rule) for rule in parameters["tag"].split() if rule != "none"]
        if parameters["rdb"]:
            pairs.append(("rdb", parameters["rdb"]))
    else:
        values = {name: parameters[name] for name in GENERATED_LOAD if name in parameters}
        values["fill"] = "yes" if values["fill"] else "no"
        if values["hot"]:
            values["hotslot"] = choose_hot_slot(0, SLOT_COUNT // shards - 1)
        unused = [name for name in ("tags", "split") if values[name] == DEFAULTS[name]]  # Keys of a file refuse these.
        pairs += [(name, value) for name, value in values.items() if name not in unused]
    try:
        return parse_load(",".join(escape_commas(f"{name}={value}") for name, value in pairs))
    except InvalidLoadError as error:
        raise ScenarioError(str(error).replace("--load", "load")) from None


def _build_settings(parameters: Mapping[str, Any]) -> dict[str, str]:
    """Return the redis.conf settings of all nodes. Raises: ScenarioError for one that the experiment must control."""
    given = {find_setting(name): value for name, value in parameters.items() if find_setting(name)}
    for name, value in given.items():
        if name in _SETTINGS_WITH_PARAMETERS:
            raise ScenarioError(f"Use the parameter {_SETTINGS_WITH_PARAMETERS[name]} instead of the setting {name}.")
        if name in _RESERVED_SETTINGS or contains_password(f"{name}={value}"):  # The results show every setting.
            raise ScenarioError(f"An experiment chooses its nodes' addresses, files and login. Leave out {name}.")
    settings = _NODE_SETTINGS | {"cluster-node-timeout": str(parameters["node_timeout"])}
    if parameters["sync"]:
        settings |= SYNC_SETTINGS
    if "appendfsync" in given:
        settings["appendonly"] = "yes"
    return settings | given


def _check_length(plan: ExperimentPlan) -> None:
    """Raise ScenarioError if the schedule of `plan` is too long, or its load sends too many requests to record."""
    last_ms = max((step.at_ms + (step.lasts_ms or 0) for step in plan.steps), default=0)
    parameters = plan.parameters
    warmup_ms = parameters["warmup"] * max(1, len(plan.turns_s))
    length_ms = warmup_ms + max(parameters["lasts"], last_ms + parameters["settle"] + parameters["after"])
    if length_ms > _MAX_RUN_MS or max(load.rate for load in plan.loads) * length_ms / 1000 > MAX_REQUESTS:
        raise ScenarioError(
            f"A run can last {_MAX_RUN_MS // 60_000} minutes, and send {MAX_REQUESTS:,} requests. Shorten it, or lower rate."
        )


def _count_value_bytes(plan: ExperimentPlan) -> int:
    """Return the size of the generated values of `plan`, with their replicas."""
    loads = [load for load in plan.loads if not load.sources and not load.fill]
    return int(max((load.keys * load.size for load in loads), default=0) * (1 + plan.parameters["replicas"]))


def group_plans(plans: Sequence[ExperimentPlan], memory_bytes: int) -> list[list[ExperimentPlan]]:
    """Divide `plans` into those that take turns with each other, in order.

    The clusters of a group run at the same time, so they must fit into half of `memory_bytes`, which is 0 if unknown.
    """
    groups: list[list[ExperimentPlan]] = []
    for plan in plans:
        if groups and _can_take_turns([*groups[-1], plan], memory_bytes):
            groups[-1].append(plan)
        else:
            groups.append([plan])
    return groups


def _can_take_turns(plans: Sequence[ExperimentPlan], memory_bytes: int) -> bool:
    """Return whether `plans` have the same number of turns, and their clusters fit into half of `memory_bytes`."""
    if not plans[0].turns_s or len({len(plan.turns_s) for plan in plans}) > 1:
        return False
    node_count = sum(len(shard) for plan in plans for shard in plan.shards)
    needed_bytes = node_count * _NODE_BYTES + sum(map(_count_value_bytes, plans))
    return node_count <= MAX_NODES and (not memory_bytes or needed_bytes <= memory_bytes / 2)


def check_memory(plan: ExperimentPlan, memory_bytes: int) -> None:
    """Raise ScenarioError if the generated values of `plan` alone exceed `memory_bytes`, which is 0 if unknown."""
    if not memory_bytes or plan.existing or plan.settings.get("maxmemory", "0") != "0":
        return
    if (needed_bytes := _count_value_bytes(plan)) > memory_bytes:
        raise ScenarioError(
            f"The values and their replicas need {needed_bytes / 1e9:,.1f} GB, and this machine has "
            f"{memory_bytes / 1e9:,.1f} GB. Lower keys or size."
        )
