"""The parameters of every experiment, and the values that a sweep gives them. No I/O."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from hashslot.lab.load import REQUEST_TIMEOUT_S
from hashslot.lab.load_spec import MAX_RATE, LoadSpec
from hashslot.node.settings.config_file import is_node_option
from hashslot.node.text.numbers import parse_memory
from hashslot.simulation.cluster import DEFAULTS as SIMULATOR_DEFAULTS
from hashslot.simulation.values import ScenarioError, format_name, list_values, normalize_name
from hashslot.sweeps.scenario import Scenario

AUTO = "auto"
_PARAMETERS: dict[str, tuple[Any, str]] = {
    "server": ("hashslot", "hashslot, or the name or path of a redis-server or valkey-server"),
    "cluster": ("", "HOST:PORT or URL of a running cluster to measure, instead of new ones"),
    "shards": (3, "shards at the start"),
    "replicas": (SIMULATOR_DEFAULTS["replicas"], "replicas per primary"),
    "nodes": (0, "all nodes, instead of shards"),
    "zones": (SIMULATOR_DEFAULTS["zones"], "availability zones"),
    "node_timeout": (SIMULATOR_DEFAULTS["node_timeout"], "node timeout, ms"),
    "sync": (0, "synchronous replication, 0 or 1 (hashslot only)"),
    "lag": (0, "delay of replication, ms (hashslot only)"),
    "latency": (0, "added one-way latency between nodes, ms (hashslot only)"),
    "node_cpu": (AUTO, "share of a core for each node, or none; auto sets one if rate=max"),
    "method": ("auto", "how slots move: atomic, classic or auto"),
    "pipeline": (100, "most keys of one slot per MIGRATE with method=classic"),
    "rate": (2000, "requests per second, or max for all that the cluster takes"),
    "connections": (LoadSpec().connections, "most connections to each node"),
    "depth": (0, "most requests in a pipeline; 0 is all that are due, or 16 if rate=max"),
    "request_timeout": (round(1000 * REQUEST_TIMEOUT_S), "time after which the client abandons a request, ms"),
    "fanout": (1, "requests that the client waits for together"),
    "keys": (10_000, "number of keys, or a file with keys"),
    "size": (100, "value size, bytes"),
    "reads": (0.8, "fraction of the requests that are reads"),
    "skew": (0.0, "request skew (Zipf exponent)"),
    "tags": (0.0, "fraction of the keys that share ten hash tags"),
    "split": (1, "keys into which the hottest key is split"),
    "hot": (0.0, "fraction of the requests for 24 keys of p1"),
    "fill": (0, "1 starts empty, and writes a key after each miss"),
    "local_cache": (0, "lifetime of the client's own copies, ms"),
    "replica_reads": (0.0, "fraction of the reads that go to replicas"),
    "log": ("", "a MONITOR log to replay, instead of generated requests"),
    "speed": (1.0, "multiple of the log's own pace"),
    "rdb": ("", "an RDB file or a backup to load before the log"),
    "tag": ("", "hash tag rules for the log's keys, separated by spaces"),
    "writes": (SIMULATOR_DEFAULTS["writes"], "checked writes per second and shard"),
    "wait": (0, "replicas that a checked write waits for with WAIT"),
    "warmup": (1000, "time under load before measuring, ms"),
    "settle": (250, "time after an event that still counts as during it, ms"),
    "after": (3000, "time to measure after the last event, ms"),
    "lasts": (0, "shortest time to measure in all, ms"),
    "turns": (0, "parts of that time, in which the compared clusters take turns"),
}
DEFAULTS = {name: default for name, (default, _) in _PARAMETERS.items()}
MEANINGS = {name: meaning for name, (_, meaning) in _PARAMETERS.items()} | {"before": "time before the event, ms"}
GENERATED_LOAD = (
    "rate", "connections", "depth", "fanout", "keys", "size", "reads", "skew", "tags", "split", "hot", "fill", "local_cache"
)  # fmt: skip
REPLAYED_LOAD = ("log", "speed", "rdb", "tag")
OWN_CLUSTER = (
    "server", "shards", "replicas", "nodes", "zones", "node_timeout", "node_cpu", "sync", "lag", "latency", "turns"
)  # fmt: skip
"""The parameters of a cluster that the experiment starts."""
UNIT_ADVICE = "A time without a unit is in milliseconds. For seconds, write 5s."
SETTING_PREFIX = "setting_"
"""Marks a setting that hashslot does not know, but another server may."""
_SWITCH_VALUES = {"yes": 1, "true": 1, "on": 1, "no": 0, "false": 0, "off": 0}


def find_setting(name: str) -> str:
    """Return the redis.conf setting that the parameter `name` stands for, or "" if it is not one."""
    if name.startswith(SETTING_PREFIX):
        return format_name(name.removeprefix(SETTING_PREFIX))
    return format_name(name) if name not in DEFAULTS and is_node_option(format_name(name)) else ""


def resolve_values(scenario: Scenario, given: Mapping[str, Any]) -> dict[str, list[Any]]:
    """Return the values to run for each parameter of `scenario` that applies, with `given` overriding the defaults.

    Raises: ScenarioError for an unknown parameter, an invalid value, or parameters that exclude each other.
    """
    given = {normalize_name(name): values for name, values in given.items()}
    if "nodes" in given and "shards" in given:
        raise ScenarioError("Give the number of shards or the number of nodes, not both.")
    for name in given.keys() & SIMULATOR_DEFAULTS.keys() - scenario.defaults.keys():
        raise ScenarioError(f"Only `hashslot simulate` has {format_name(name)}. In a file, put it below [simulate].")
    chosen = scenario.defaults | given
    # The type of a default decides how a value is read. A setting is text, and three parameters are numbers or text.
    types = scenario.defaults | DEFAULTS | {name: "" for name in chosen if find_setting(name)}
    types |= dict.fromkeys(("keys", "rate", "node_cpu"))
    values = replace(scenario, defaults=types).resolve_parameters(
        {name: [_convert_value(name, value) for value in list_values(each)] for name, each in chosen.items()}
    )
    unused = ["shards" if any(values["nodes"]) and "shards" not in given else "nodes"]
    if not any(values["log"]):
        unused += REPLAYED_LOAD
    elif values["rate"] == [MAX_RATE] and "speed" not in given and values["speed"] == [DEFAULTS["speed"]]:
        unused += ["speed", *(name for name in GENERATED_LOAD if name != "rate")]
    else:
        unused += GENERATED_LOAD
    if all(isinstance(keys, str) for keys in values["keys"]):
        unused.append("skew")
    for name in given.keys() & unused:
        raise ScenarioError(f"{format_name(name)} does not apply to {_describe_load(values)}. Leave it out.")
    if any(values["cluster"]):
        _check_for_existing_cluster(values, given)
        unused += OWN_CLUSTER
    else:
        unused.append("cluster")
    if "classic" not in map(normalize_name, values["method"]):
        if values["pipeline"] != [DEFAULTS["pipeline"]]:
            raise ScenarioError("pipeline applies only to a migration key by key. Add method=classic.")
        unused.append("pipeline")
    return {name: each for name, each in values.items() if name not in unused}


def _check_for_existing_cluster(values: Mapping[str, list[Any]], given: Collection[str]) -> None:
    """Raise ScenarioError if the parameter `values`, of which the user has `given` some, need a new cluster."""
    for name, each in values.items():
        is_set = name in given or (name in ("sync", "lag", "latency") and any(each))
        if find_setting(name) or (name in OWN_CLUSTER and is_set):
            raise ScenarioError(f"{format_name(name)} does not apply to cluster=, which is measured as it is. Leave it out.")


def _describe_load(values: Mapping[str, list[Any]]) -> str:
    """Return the kind of run that the parameter `values` ask for, for an error message."""
    if any(values["log"]):
        return f"the replay of a log, whose pace is set by either speed or rate={MAX_RATE}"
    return "a run with the keys of a file" if isinstance(values["keys"][0], str) else "a run with generated requests"


def _convert_value(name: str, value: Any) -> Any:
    """Return `value` in the form that the parameter `name` takes, if it is a size such as "4kb" or a switch."""
    if name == "size" and isinstance(value, str):
        return parse_memory(value) or value
    if name == "rate" and str(value).lower() == MAX_RATE:
        return MAX_RATE
    if name == "node_cpu" and isinstance(value, str):
        return {"none": 0, AUTO: AUTO}.get(value.lower(), value)
    if name in ("sync", "fill"):
        return _SWITCH_VALUES.get(str(value).lower(), value)
    if isinstance(value, bool) and find_setting(name):
        return "yes" if value else "no"
    return value
