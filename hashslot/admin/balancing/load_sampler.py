"""Measure the requests and the CPU time of each slot of a running cluster over a period. Performs I/O.

The counters of CLUSTER SLOT-STATS include everything since a reset at an unknown time, so only the difference between two
readings is used. No server counts the requests of a slot. They are estimated by dividing a node's calls of commands with
keys (INFO commandstats) among its slots by `network-bytes-in`. Only hashslot says how many of those calls came from scripts.
"""

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from hashslot.admin.balancing.slot_statistics import (
    SLOT_STATS,
    SlotMetrics,
    explain_missing_counters,
    merge_slot_metrics,
    parse_slot_metrics,
    query_owners,
)
from hashslot.admin.remote.connection import AdminError, raise_first_error
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import parse_info_fields, reply_to_text
from hashslot.gossip.ids import NodeId
from hashslot.placement.load_coverage import CommandTimes, find_unmeasured_node
from hashslot.placement.load_history import MIN_RATE, LoadHistory, cap_spikes
from hashslot.placement.moves import SlotsByNode
from hashslot.placement.slot_loads import BYTES, COUNTERS, CPU, KEYS, REQUESTS, BlindSpot, SlotLoads

_TOO_LITTLE_LOAD = "there was too little load to measure. Take the sample while the application is busy"
_INTERVALS = 5
"""A period is divided into this many samples, whose differences show the noise."""
_SCRIPT_COMMANDS = ("eval", "evalsha", "fcall", "eval_ro", "evalsha_ro", "fcall_ro")
_TRANSACTION_COMMANDS = ("multi", "exec")
_DIVIDED_BY_BYTES = BlindSpot(
    (REQUESTS,),
    "a node's requests are divided among its slots by their bytes, which overrates slots with long requests, such as large "
    "writes and scripts. A MONITOR log counts them exactly",
)
_UNCHARGED_SCRIPTS = BlindSpot(
    COUNTERS, "a few scripts ran. Redis and Valkey count their commands as requests, and may charge them to no slot"
)


def require_complete_costs(loads: SlotLoads, metric: str) -> Sequence[float]:
    """Return each slot's value of `metric` in `loads`, if that is good enough to move slots by.

    Raises: AdminError, with the remedy, if it was not measured, or only in part.
    """
    if metric not in loads.costs or loads.is_partial(metric):
        raise AdminError(loads.explain_missing(metric))
    return loads.costs[metric]


class _Reading(Struct, frozen=True):
    """The cumulative counters of a cluster at one moment."""

    at_s: float
    slots: SlotsByNode
    counters: SlotMetrics
    key_counts: list[int]
    requests: dict[NodeId, int]
    times: dict[NodeId, CommandTimes]


class LoadSampler:
    """Takes successive samples of the counters of each slot."""

    def __init__(self, cluster: RemoteCluster) -> None:
        """Create a sampler of the primaries in `cluster.observed`, which the caller must keep up to date."""
        self._cluster = cluster
        self._previous: _Reading | None = None
        self._previous_cpu_rates: list[float] | None = None
        self._has_keys: dict[str, bool] = {}
        """Whether each command takes keys, by its name in INFO commandstats."""

    def reset(self) -> None:
        """Forget the previous counters, so that the next sample excludes what has happened until now."""
        self._previous = None

    def take_sample(self) -> SlotLoads | None:
        """Return each slot's load since the previous call, and its keys, or only a blind spot if the nodes do not count.

        Returns None at the first call, and if slots have changed owners or counters were reset meanwhile.

        Raises: AdminError if a node does not answer.
        """
        # One pipeline, so that all replies describe the same moment.
        replies = query_owners(self._cluster, [("INFO", "commandstats"), ("INFO", "stats"), SLOT_STATS])
        at_s = time.monotonic()
        by_node = {node: parse_slot_metrics(slot_stats) for node, (*_, slot_stats) in replies.items()}
        if reason := explain_missing_counters(self._cluster, by_node):
            return SlotLoads(blind_spots=(BlindSpot(COUNTERS, reason),))
        previous = self._previous
        current = self._previous = self._build_reading(at_s, by_node, replies)
        if previous is None or (costs := _subtract_readings(previous, current)) is None:
            return None
        period_s = max(current.at_s - previous.at_s, 1e-3)
        spent = {node: times - previous.times[node] for node, times in current.times.items()}
        if (unmeasured := find_unmeasured_node(spent)) is not None:
            return SlotLoads(period_s=period_s, blind_spots=(self._describe_unmeasured(unmeasured),))
        if CPU in costs:
            costs[CPU] = self._cap_spikes(costs[CPU], period_s, len(replies))
        return SlotLoads({**costs, KEYS: current.key_counts}, {}, period_s, tuple(_list_blind_spots(list(spent.values()))))

    def _build_reading(self, at_s: float, by_node: dict[NodeId, SlotMetrics], replies: dict[NodeId, list[Any]]) -> _Reading:
        """Return the counters at `at_s`, from each node's slot statistics and its `replies` to INFO."""
        observed = self._cluster.observed
        requests, times = {}, {}
        for node, metrics in by_node.items():
            raise_first_error(replies[node][:2])
            commandstats, stats, _ = replies[node]
            calls, usec = self._parse_commands_with_keys(node, commandstats)
            requests[node] = sum(calls.values()) - int(parse_info_fields(stats).get("script_calls_with_keys", 0))
            if CPU in metrics:
                scripts_us = sum(usec.get(name, 0) for name in _SCRIPT_COMMANDS)
                # The time of EXEC is that of its commands.
                commands_us = sum(usec.values()) - scripts_us - sum(usec.get(name, 0) for name in _TRANSACTION_COMMANDS)
                charges_scripts = observed.members[node].server.startswith("hashslot")
                times[node] = CommandTimes(sum(metrics[CPU]), scripts_us, commands_us, charges_scripts)
        merged = merge_slot_metrics(by_node)
        counters = {metric: row for metric, row in merged.items() if metric in COUNTERS}
        return _Reading(at_s, observed.slots, counters, merged[KEYS], requests, times)

    def _cap_spikes(self, cpu_us: list[float], period_s: float, node_count: int) -> list[float]:
        """Return each slot's `cpu_us` in `period_s`, without sudden increases since the previous sample."""
        earlier, rates = self._previous_cpu_rates, [cost / period_s for cost in cpu_us]
        self._previous_cpu_rates = rates
        return cpu_us if earlier is None else [rate * period_s for rate in cap_spikes(rates, earlier, node_count)]

    def _describe_unmeasured(self, node: NodeId) -> BlindSpot:
        """Return the blind spot, with its remedy, of a `node` whose slot statistics miss much of its load."""
        member = self._cluster.observed.members[node]
        text = (
            f"the slot statistics of {member.name} ({member.server}) miss much of its time in commands. Redis and Valkey "
            "charge no slot for EVAL and EVALSHA, and no server does for a script without keys. Measure keys or memory, "
            f"or let `hashslot plan {self._cluster.seed}` count the requests with MONITOR and list the slots to move"
        )
        return BlindSpot(COUNTERS, text, is_partial=True)

    def _parse_commands_with_keys(self, node: NodeId, commandstats: Any) -> tuple[dict[str, int], dict[str, int]]:
        """Return the calls and the microseconds of each command with keys, and of MULTI and EXEC, on `node`.

        Monitoring and this tool's own queries have no keys.

        Raises: AdminError if the node does not answer.
        """
        rows = re.findall(r"cmdstat_(\S+):calls=(\d+),usec=(\d+)", reply_to_text(commandstats))
        if unknown := [name for name, _, _ in rows if name not in self._has_keys]:
            for name, info in zip(unknown, self._cluster.execute(node, "COMMAND", "INFO", *unknown), strict=True):
                self._has_keys[name] = bool(info) and (info[3] > 0 or b"movablekeys" in info[2])
        rows = [row for row in rows if self._has_keys[row[0]] or row[0] in _TRANSACTION_COMMANDS]
        return {name: int(calls) for name, calls, _ in rows}, {name: int(usec) for name, _, usec in rows}


def _list_blind_spots(spent: Sequence[CommandTimes]) -> Iterator[BlindSpot]:
    """Yield what makes a sample inexact, in which each node has `spent` those times."""
    yield _DIVIDED_BY_BYTES
    if any(times.scripts_us and not times.charges_scripts for times in spent):
        yield _UNCHARGED_SCRIPTS


def _subtract_readings(previous: _Reading, current: _Reading) -> dict[str, list[float]] | None:
    """Return each slot's load between two readings, or None if they cannot be compared."""
    if current.slots != previous.slots or current.counters.keys() != previous.counters.keys():
        return None
    costs: dict[str, list[float]] = {
        metric: [new - old for old, new in zip(previous.counters[metric], row, strict=True)]
        for metric, row in current.counters.items()
    }
    calls = {node: count - previous.requests[node] for node, count in current.requests.items()}
    if min(calls.values()) < 0 or any(min(row) < 0 for row in costs.values()):
        return None
    requests = costs[REQUESTS] = list(costs[BYTES])
    for node, count in calls.items():
        owned = current.slots[node]
        requests_per_byte = count / (sum(requests[slot] for slot in owned) or 1)
        for slot in owned:
            requests[slot] *= requests_per_byte
    return costs


def sample_load(
    cluster: RemoteCluster, period_s: float, on_start: Callable[[], None]
) -> tuple[SlotLoads, Mapping[str, LoadHistory]]:
    """Return the counters of each slot in the next `period_s`, with their noise removed, and the samples of each.

    If the nodes do not count, it returns at once, without calling `on_start`.

    Raises: AdminError if a node does not answer, or the cluster changes meanwhile.
    """
    sampler, slots = LoadSampler(cluster), cluster.observed.slots
    if (uncounted := sampler.take_sample()) is not None:
        return uncounted, {}
    on_start()
    samples = []
    for _ in range(_INTERVALS):
        time.sleep(period_s / _INTERVALS)
        cluster.refresh()
        if (sample := sampler.take_sample()) is None:
            raise AdminError("slots changed owners, or statistics were reset, during the sample: run the command again")
        if not sample.costs:
            return sample, {}
        samples.append(sample)
    return _combine_samples(samples, slots)


def _combine_samples(samples: Sequence[SlotLoads], slots: SlotsByNode) -> tuple[SlotLoads, Mapping[str, LoadHistory]]:
    """Return the total of successive `samples` of the nodes that own `slots`, and the history of each metric."""
    period_s = sum(sample.period_s for sample in samples)
    blind_spots = list(dict.fromkeys(spot for sample in samples for spot in sample.blind_spots))
    costs, histories = {}, {}
    for metric in filter(samples[0].costs.__contains__, COUNTERS):
        total = sum(sum(sample.costs[metric]) for sample in samples)
        if total < MIN_RATE * period_s:
            blind_spots.insert(0, BlindSpot((metric,), _TOO_LITTLE_LOAD))
            continue
        history = histories[metric] = LoadHistory(len(samples))
        for sample in samples:
            history.add(slots, sample.costs[metric])
        costs[metric] = [share * total for share in history.estimate_costs(samples[-1].costs[KEYS])]
    return SlotLoads(costs, {}, period_s, tuple(blind_spots)), histories
