"""Checks the steps of a run against its cluster and its server, before anything starts. No I/O."""

import re
import shlex
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from hashslot.cluster.topology import plan_zones
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.load_spec import InvalidLoadError, LoadSpec, parse_load
from hashslot.lab.own_nodes import ActionError, parse_delay_ms
from hashslot.local.remote_control.fault_table import FAULTS
from hashslot.local.remote_control.server_programs import ServerProgram
from hashslot.simulation.cluster import SLOW_MS
from hashslot.simulation.values import (
    ScenarioError,
    format_name,
    list_values,
    normalize_name,
    parse_duration_ms,
    resolve_name,
    split_values,
)
from hashslot.sweeps.schedule_file import EXPERIMENT_KEYS, FAULT_KEYS, ScheduledStep, parse_steps

MAX_NODES = 100
_STEP_FAULTS = {key: FAULTS[format_name(key)] for key in (*FAULT_KEYS, *EXPERIMENT_KEYS) if format_name(key) in FAULTS}
"""The faults that a schedule can name."""
STEP_OPTIONS = {
    **{key: () if fault.revives else ("lasts", *fault.options) for key, fault in _STEP_FAULTS.items()},
    "failover": (),
    "heal": (),
    "add_shard": (),
    "remove_shard": (),
    "move_slot": ("to",),
    "balance": (),
    "load": (),
    "command": ("to",),
    "call": (),
}
"""The actions of real clusters, each with the options that it accepts."""
MOVING_ACTIONS = ("add_shard", "remove_shard", "move_slot", "balance")
EXISTING_CLUSTER_ACTIONS = ("failover", "move_slot", "command", "load")


class PlannedStep(Struct):
    """One checked step.

    Attributes:
        text: Its description for the report.
        hosts: The names of the nodes that it acts on. For "add_shard", those are the new primaries.
        arguments: The arguments of the lab's action, apart from the nodes.
        value: The `LoadSpec` of "load", the slots of "move_slot", the request of "command" or the function of "call".
    """

    at_ms: int
    action: str
    text: str
    lasts_ms: int | None = None
    hosts: list[str] = []
    arguments: dict[str, str] = {}
    value: Any = None


class SchedulePlanner:
    """Follows a schedule in the order of time, to know which hosts and which load each step finds.

    Attributes:
        shards: The host names of each shard, primary first, including the shards that are added. They are the simulator's.
        shard_counts: The number of shards with slots at the start, and after each change.
    """

    def __init__(self, server: ServerProgram, shards: int, replicas: int, zones: int, load: LoadSpec) -> None:
        """Begin with a cluster of `server` that has `shards` shards with `replicas` replicas each, under `load`."""
        self._server = server
        self._replicas = replicas
        self._load = load
        hosts = [f"p{index + 1}" for index in range(shards)] + [f"r{index + 1}" for index in range(shards * replicas)]
        self._zones = dict(zip(hosts, plan_zones(len(hosts), replicas, zones), strict=True)) if zones > 1 else {}
        self._members = hosts
        self.shards = [hosts[index::shards] for index in range(shards)]
        self.shard_counts = [shards]
        self._is_existing = False

    def adopt_cluster(self, shard_sizes: Sequence[int]) -> None:
        """Plan for a running cluster instead, whose shards have `shard_sizes` nodes. Some may lack replicas."""
        self._is_existing = True
        self.shards = [hosts[:size] for hosts, size in zip(self.shards, shard_sizes, strict=True)]
        self._members = [host for hosts in self.shards for host in hosts]

    def plan(self, tables: Any) -> list[PlannedStep]:
        """Return the steps that `tables` describe, in the order of time. Raises: ScenarioError if one cannot be done."""
        planned = []
        for step in sorted(parse_steps(tables), key=lambda step: step.at_ms):
            try:
                planned.append(self._plan_step(step))
            except (ScenarioError, ActionError, InvalidLoadError) as error:
                raise ScenarioError(f"Step {step.number} ({format_name(step.action)}): {error}") from None
        return planned

    def _plan_step(self, step: ScheduledStep) -> PlannedStep:
        """Check `step`, and return it with its hosts and arguments."""
        action = step.action
        self._check_action(action, list(step.options))
        planned = PlannedStep(step.at_ms, action, _describe_step(step))
        if "lasts" in step.options:
            planned.lasts_ms = parse_duration_ms(step.options["lasts"])
        if action == "add_shard":
            planned.hosts = self._add_shards(step.value)
        elif action == "remove_shard":
            planned.hosts = self._remove_shards(step.value)
        elif action == "load":
            planned.value = self._change_load(step.value)
        elif action == "move_slot":
            planned.value = _check_slots(step.value)
            planned.hosts = self._find_hosts(step.options["to"]) if "to" in step.options else []
            if len(planned.hosts) != 1:
                raise ScenarioError('Name the one primary that gets the slots, as in to = "p2".')
        elif action == "command":
            planned.value = _split_command(step.value)
            planned.hosts = self._find_hosts(step.options.get("to", "all"))
        elif action == "call":
            if not callable(step.value):
                raise ScenarioError("It needs a function, which only `experiment.run` in Python can be given.")
            planned.value = step.value
        elif action == "balance":
            if step.value is not True:
                raise ScenarioError("Write balance = true.")
        elif action != "heal":
            planned.hosts = self._find_hosts(step.value)
            planned.arguments = _build_fault_arguments(action, step.options)
        return planned

    def _check_action(self, action: str, options: Sequence[str]) -> None:
        """Raise ScenarioError unless this cluster can do `action` with `options`."""
        if action not in STEP_OPTIONS:
            raise ScenarioError("Only `hashslot simulate` has it. On real servers, pause makes a node fall silent.")
        if self._is_existing and action not in EXISTING_CLUSTER_ACTIONS:
            raise ScenarioError(
                "With cluster=, the only steps are failover, move-slot, command and load. Try `failover fault=planned`, or "
                "run `steady lasts=5min` and act by hand."
            )
        for option in options:
            if option not in STEP_OPTIONS[action]:
                raise ScenarioError(f"It does not accept {option!r}.")
        if action in _STEP_FAULTS and _STEP_FAULTS[action].record and not self._server.is_hashslot:
            raise ScenarioError(f"{self._server} cannot inject network faults. Use pause or kill, or server=hashslot.")
        if action == "balance" and not self._server.has_slot_stats:
            raise ScenarioError(f"{self._server} does not measure the load of slots. Use Redis 8.2, Valkey 8 or hashslot.")
        if action in ("lag", "failover") and not self._replicas:
            raise ScenarioError("It needs a replica. Set replicas=1.")

    def _find_hosts(self, which: Any) -> list[str]:
        """Return the current members that `which` names: hosts, zones or "all", in a list or separated by commas."""
        groups = {"all": self._members} | {host: [host] for host in self._members}
        for host, zone in self._zones.items():
            if host in self._members:
                groups.setdefault(normalize_name(zone), []).append(host)
        names = [name for text in list_values(which) for name in split_values(str(text))] or [""]
        if not self._zones and any(name.lower().startswith("zone") for name in names):
            raise ScenarioError("The cluster has no zones. Set zones, such as zones=3.")
        return list(dict.fromkeys(host for name in names for host in groups[resolve_name(name, list(groups), "host")]))

    def _add_shards(self, count: Any) -> list[str]:
        """Name the hosts of `count` new shards, and return their primaries."""
        if not isinstance(count, int) or count < 1 or (len(self.shards) + count) * (1 + self._replicas) > MAX_NODES:
            raise ScenarioError(f"Give the number of new shards, such as 1. A run can have up to {MAX_NODES} nodes.")
        for index in range(len(self.shards), len(self.shards) + count):
            replicas = [f"r{index * self._replicas + number + 1}" for number in range(self._replicas)]
            self.shards.append([f"p{index + 1}", *replicas])
            self._members += self.shards[-1]
        self.shard_counts.append(self.shard_counts[-1] + count)
        return [shard[0] for shard in self.shards[-count:]]

    def _remove_shards(self, which: Any) -> list[str]:
        """Remove the shards of the hosts that `which` names, and return all their hosts."""
        named = set(self._find_hosts(which))
        shards = [shard for shard in self.shards if named.intersection(shard)]
        hosts = [host for shard in shards for host in shard]
        self._members = [host for host in self._members if host not in hosts]
        if not self._members:
            raise ScenarioError("At least one shard must remain.")
        self.shard_counts.append(self.shard_counts[-1] - len(shards))
        return hosts

    def _change_load(self, changes: Any) -> LoadSpec:
        """Apply `changes`, such as "rate=5000", to the current load, and return the new load."""
        self._load = parse_load(f"{self._load},{changes}")
        check_load(self._load, self._replicas)
        return self._load


def check_load(load: LoadSpec, replicas: int) -> None:
    """Raise ScenarioError unless `load` can measure a cluster with `replicas` replicas per primary."""
    if not load.rate:
        raise ScenarioError("rate must be at least 1, because the load's requests do the measuring.")
    if load.replica_reads and not replicas:
        raise ScenarioError("Reads from replicas need a replica. Set replicas=1, or run replicas=0 without replica-reads.")


def _describe_step(step: ScheduledStep) -> str:
    """Return `step` as text, such as "pause p1, lasts 200ms"."""
    values = [] if step.value is True else [getattr(value, "__name__", str(value)) for value in list_values(step.value)]
    options = [f"{name} {value}" for name, value in step.options.items()]
    return ", ".join([" ".join([format_name(step.action), *values]).strip(), *options])


def _build_fault_arguments(action: str, options: dict[str, Any]) -> dict[str, str]:
    """Return the arguments of the lab's `action` for a fault's `options`. Raises: ActionError if a delay is too long."""
    fault = _STEP_FAULTS.get(action)
    if fault is not None and (fault.needs_delay or "by" in options):
        return {"ms": str(parse_delay_ms(str(options.get("by", SLOW_MS)), fault))}
    return {"clients": "on"} if options.get("clients") else {}


def _check_slots(value: Any) -> str:
    """Return `value` as text such as "0-99,200". Raises: ScenarioError unless it is a list of slots and ranges."""
    ranges = re.sub(r" *([,-]) *", r"\1", str(value).strip())
    for part in ranges.split(","):
        match = re.fullmatch(r"(\d+)(?:-(\d+))?", part)
        if match is None or not int(match[1]) <= int(match[2] or match[1]) < SLOT_COUNT:
            raise ScenarioError(f'Give slots from 0 to {SLOT_COUNT - 1}, as in move-slot = "0-99,200".')
    return ranges


def _split_command(value: Any) -> list[str]:
    """Return the arguments of a command, given as a list or as a shell would read it. Raises: ScenarioError."""
    try:
        arguments = shlex.split(value) if isinstance(value, str) else list(map(str, list_values(value)))
    except ValueError as error:
        raise ScenarioError(f"{error}.") from None
    if not arguments:
        raise ScenarioError('Give a command, as in command = "BGSAVE".')
    return arguments
