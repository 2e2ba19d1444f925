"""Measure the load of each slot of a running cluster, for `rebalance --by` and `simulate what-if`. Performs I/O.

No server reports everything, so two of the metrics are estimates:

| Metric | Source |
|---|---|
| cpu | `cpu-usec` of CLUSTER SLOT-STATS |
| requests | A node's calls of commands with keys (INFO commandstats), divided among its slots by `network-bytes-in` |
| memory | `memory-bytes` where it is reported (Redis 8.8), otherwise MEMORY USAGE of a sample of each slot's keys |
| keys | `key-count`, or CLUSTER COUNTKEYSINSLOT where there is no CLUSTER SLOT-STATS |
"""

import re
import time
from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from hashslot.admin.remote.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.remote.databases import count_slot_keys
from hashslot.admin.remote.memory_usage import choose_keys_per_slot, estimate_slot_bytes
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import reply_to_text
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.load_coverage import CommandTimes, find_unmeasured_node
from hashslot.placement.load_history import cap_spikes
from hashslot.placement.moves import SlotsByNode

KEY_COUNT, CPU_USEC, BYTES_IN, MEMORY_BYTES = "key-count", "cpu-usec", "network-bytes-in", "memory-bytes"
RATE_COUNTERS = {"cpu": CPU_USEC, "requests": BYTES_IN}
"""The metrics that are measured over time, each with its counter in CLUSTER SLOT-STATS."""

SlotMetrics = dict[str, list[int]]
"""A metric of CLUSTER SLOT-STATS -> its value for each slot."""

_SLOT_STATS = ("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)
_SCRIPT_COMMANDS = ("eval", "evalsha", "fcall", "eval_ro", "evalsha_ro", "fcall_ro")


def query_slot_metrics(cluster: RemoteCluster) -> dict[NodeId, SlotMetrics]:
    """Return the CLUSTER SLOT-STATS of each primary that owns slots. A server without that command has no metrics.

    Raises: AdminError if a primary does not answer or refuses the command.
    """
    return {node: _parse_slot_metrics(reply) for node, (reply,) in _query_owners(cluster, [_SLOT_STATS]).items()}


def _query_owners(cluster: RemoteCluster, requests: Sequence[Sequence[CommandArg]]) -> dict[NodeId, list[Any]]:
    """Run `requests` in one pipeline on each primary that owns slots, and return the replies, errors included."""
    return cluster.execute_on_each([node for node, owned in cluster.observed.slots.items() if owned], requests)


def _parse_slot_metrics(reply: Any) -> SlotMetrics:
    """Return the metrics in a `reply` to CLUSTER SLOT-STATS; none if the server lacks that command.

    Raises: AdminError if `reply` is any other error.
    """
    metrics: SlotMetrics = {}
    if isinstance(reply, ErrorReply) and "unknown subcommand" in reply.text.lower():
        return metrics
    if isinstance(reply, AdminError):
        raise reply
    for index, name in enumerate(reply[0][1][::2] if reply else ()):
        values = metrics[reply_to_text(name)] = [0] * SLOT_COUNT
        for slot, fields in reply:
            values[slot] = fields[2 * index + 1]
    return metrics


def merge_slot_metrics(cluster: RemoteCluster, by_node: dict[NodeId, SlotMetrics]) -> SlotMetrics:
    """Merge each node's per-slot metrics in `by_node` into one table for the whole cluster.

    Only the metrics that all nodes report are kept, but `key-count` is always included.

    Raises: AdminError if keys must be counted and a primary does not answer.
    """
    merged = {
        name: _sum_metric(by_node, name)
        for name in next(iter(by_node.values()), {})
        if all(name in metrics for metrics in by_node.values())
    }
    if KEY_COUNT not in merged:
        counts = merged[KEY_COUNT] = [0] * SLOT_COUNT
        for node in by_node:
            owned = cluster.observed.slots[node]
            for slot, count in zip(owned, count_slot_keys(cluster.connection_to(node), owned), strict=True):
                counts[slot] = count
    return merged


def _sum_metric(by_node: dict[NodeId, SlotMetrics], name: str) -> list[int]:
    """Return each slot's value of the metric `name`, whichever node reports it."""
    return list(map(sum, zip(*(metrics[name] for metrics in by_node.values()), strict=True)))


def choose_statistics_setting(server: str, metrics: SlotMetrics) -> str:
    """Return the shell-quoted value for `CONFIG SET cluster-slot-stats-enabled` that enables it on this `server`.

    `server` is its name and version, and `metrics` are those that it reports now.
    """
    name, _, version = server.partition(" ")
    # From 8.6 on, Redis takes a list. Its "yes" includes memory, which it can only track from the start.
    takes_list = name == "redis" and [int(number) for number in re.findall(r"\d+", version)] >= [8, 6]
    return "'cpu net'" if takes_list and MEMORY_BYTES not in metrics else "yes"


class UnmeasuredLoad(AdminError):
    """The slot statistics miss so much of a node's load that no plan can rest on them."""


class _Reading(Struct, frozen=True):
    """The cumulative counters of a cluster at one moment."""

    at_s: float
    slots: SlotsByNode
    counters: list[int]
    requests: dict[NodeId, int]
    times: dict[NodeId, CommandTimes]


class LoadSampler:
    """Takes successive samples of the metric `by`: "cpu", "requests", "memory" or "keys"."""

    def __init__(self, cluster: RemoteCluster, by: str) -> None:
        """Create a sampler that measures the load metric `by` for each slot of `cluster`.

        It queries the primaries in `cluster.observed`, which the caller must keep up to date.
        """
        self._cluster = cluster
        self._by = by
        self._previous: _Reading | None = None
        self._previous_rates: list[float] | None = None
        self._has_keys: dict[str, bool] = {}
        """Whether each command takes keys, by its name in INFO commandstats."""

    def reset(self) -> None:
        """Forget the previous counters, so that the next rate excludes what has happened until now."""
        self._previous = None

    def take_sample(self) -> Sequence[float] | None:
        """Return the load of each slot: its memory or keys now, or its rate per second since the previous call.

        Returns None for a rate at the first call, and if slots have changed owners or counters were reset meanwhile.

        Raises: AdminError if a node does not answer or does not report the metric, or UnmeasuredLoad.
        """
        cluster = self._cluster
        if self._by not in RATE_COUNTERS:
            metrics = merge_slot_metrics(cluster, query_slot_metrics(cluster))
            if self._by == "keys":
                return metrics[KEY_COUNT]
            return metrics[MEMORY_BYTES] if any(metrics.get(MEMORY_BYTES, ())) else self._estimate_memory(metrics[KEY_COUNT])
        previous, current = self._previous, self._take_reading()
        self._previous = current
        if previous is None or (rates := _compute_rates(previous, current)) is None:
            return None
        self._check_coverage(previous, current)
        if self._by != "cpu":
            return rates
        earlier, self._previous_rates = self._previous_rates, rates
        return rates if earlier is None else cap_spikes(rates, earlier, sum(map(bool, current.slots.values())))

    def _take_reading(self) -> _Reading:
        """Read the counters of all primaries.

        Raises: AdminError if a node does not answer, or does not report the metric.
        """
        cluster, counter = self._cluster, RATE_COUNTERS[self._by]
        # One pipeline, so that both replies describe the same moment.
        replies = _query_owners(cluster, [("INFO", "commandstats"), _SLOT_STATS])
        at_s = time.monotonic()
        by_node = {node: _parse_slot_metrics(slot_stats) for node, (_, slot_stats) in replies.items()}
        requests, times = {}, {}
        for node, metrics in by_node.items():
            if counter not in metrics:
                raise AdminError(self._explain_missing_metric(node, by_node))
            commands = self._parse_commands_with_keys(node, replies[node][0])
            if self._by == "requests":
                requests[node] = sum(calls for calls, _ in commands.values())
            if CPU_USEC in metrics:
                scripts_us = sum(usec for name, (_, usec) in commands.items() if name in _SCRIPT_COMMANDS)
                commands_us = sum(usec for _, usec in commands.values()) - scripts_us
                charges_scripts = cluster.observed.members[node].server.startswith("hashslot")
                times[node] = CommandTimes(sum(metrics[CPU_USEC]), scripts_us, commands_us, charges_scripts)
        return _Reading(at_s, cluster.observed.slots, _sum_metric(by_node, counter), requests, times)

    def _check_coverage(self, previous: _Reading, current: _Reading) -> None:
        """Check that the slot statistics account for each node's load between two readings.

        Raises: UnmeasuredLoad if they miss much of it.
        """
        spent = {node: times - previous.times[node] for node, times in current.times.items() if node in previous.times}
        node = find_unmeasured_node(spent)
        if node is not None:
            member = self._cluster.observed.members[node]
            raise UnmeasuredLoad(
                f"the slot statistics of {member.name} ({member.server}) miss much of its time in commands, so no slots "
                "are moved. Redis and Valkey charge no slot for EVAL and EVALSHA, and no server does for a script without "
                "keys. Use --by keys or --by memory, or choose the slots with `hashslot cluster reshard`"
            )

    def _explain_missing_metric(self, node: NodeId, by_node: dict[NodeId, SlotMetrics]) -> str:
        """Return an error message, with a remedy, for a `node` whose CLUSTER SLOT-STATS lacks the metric of `--by`.

        `by_node` has the metrics that each node reports.
        """
        members = self._cluster.observed.members
        member = members[node]
        if not by_node[node]:
            return (
                f"{member.name} ({member.server}) has no CLUSTER SLOT-STATS, which --by {self._by} needs. "
                "Use --by keys or --by memory, or upgrade to Redis 8.2, Valkey 8.0 or later"
            )
        names_by_value: dict[str, list[str]] = {}
        for other in self._cluster.observed.reachable_nodes:
            value = choose_statistics_setting(other.server, by_node[node])
            names_by_value.setdefault(value, []).append(other.name)
        command = "CONFIG SET cluster-slot-stats-enabled"
        remedy = ", and ".join(f"`{command} {value}` on {', '.join(names)}" for value, names in names_by_value.items())
        if len(names_by_value) == 1:
            remedy = f"hashslot cluster call {self._cluster.seed} {command} {next(iter(names_by_value))}"
        return (
            f"slot statistics are off on {member.name} ({member.server}), and --by {self._by} needs them. "
            f"Turn them on: {remedy}"
        )

    def _parse_commands_with_keys(self, node: NodeId, commandstats: Any) -> dict[str, tuple[int, int]]:
        """Return the calls and microseconds of each command with keys, from the INFO `commandstats` reply of `node`.

        Monitoring and this tool's own queries have no keys.

        Raises: AdminError if the reply is an error, or the node does not answer.
        """
        if isinstance(commandstats, AdminError):
            raise commandstats
        commands = {
            name: (int(calls), int(usec))
            for name, calls, usec in re.findall(r"cmdstat_(\S+):calls=(\d+),usec=(\d+)", reply_to_text(commandstats))
        }
        if unknown := [name for name in commands if name not in self._has_keys]:
            for name, info in zip(unknown, self._cluster.execute(node, "COMMAND", "INFO", *unknown), strict=True):
                self._has_keys[name] = bool(info) and (info[3] > 0 or b"movablekeys" in info[2])
        return {name: counters for name, counters in commands.items() if self._has_keys[name]}

    def _estimate_memory(self, key_counts: Sequence[int]) -> list[float]:
        """Return each slot's number of keys times the mean MEMORY USAGE of some of them, or all in a small cluster."""
        per_slot = choose_keys_per_slot(key_counts)
        sizes: dict[int, float] = {}
        for node, owned in self._cluster.observed.slots.items():
            sizes |= estimate_slot_bytes(
                self._cluster.connection_to(node), {slot: key_counts[slot] for slot in owned}, per_slot
            )
        return [sizes.get(slot, 0.0) for slot in range(SLOT_COUNT)]


def _compute_rates(previous: _Reading, current: _Reading) -> list[float] | None:
    """Return each slot's load per second between two readings, or None if they cannot be compared."""
    elapsed_s = max(current.at_s - previous.at_s, 1e-3)
    rates = [(new - old) / elapsed_s for old, new in zip(previous.counters, current.counters, strict=True)]
    if current.slots != previous.slots or min(rates) < 0:
        return None
    for node, count in current.requests.items():
        if count < previous.requests[node]:
            return None
        owned = current.slots[node]
        scale = (count - previous.requests[node]) / elapsed_s / (sum(rates[slot] for slot in owned) or 1.0)
        for slot in owned:
            rates[slot] *= scale
    return rates
