"""Computes the metrics of any span of a run from what its clients have observed. No I/O."""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from operator import attrgetter
from typing import Any

from msgspec import Struct, field

from hashslot.cluster.slots import key_slot
from hashslot.experiments.phases import MIN_OUTAGE_S, TimeSpan, find_outages
from hashslot.lab.load import get_quantile
from hashslot.lab.request_log import RequestLog, RequestRecord
from hashslot.verify.history import Operation, Outcome

SpanMetrics = dict[str, float | None]

METRIC_LABELS = {
    "length_s": "length, s",
    "throughput": "requests served per second",
    "p50_ms": "p50 latency, ms",
    "p99_ms": "p99 latency, ms",
    "p999_ms": "p99.9 latency, ms",
    "max_ms": "longest latency, ms",
    "send_delay_ms": "p99 delay in sending, ms",
    "errors": "errors",
    "abandoned": "requests abandoned",
    "abandoned_after_ms": "earliest abandoned after, ms",
    "skipped": "requests not sent",
    "redirects": "redirects",
    "outage_ms": "longest outage, ms",
    "acknowledged": "checked writes acknowledged",
    "lost": "checked writes lost later",
    "write_p50_ms": "p50 of checked writes, ms",
    "stale_percent": "stale reads, %",
    "staleness_ms": "stalest read, ms",
    "hit_percent": "hit rate, %",
    "busiest_percent": "busiest node, % of requests",
    "node_cpu_percent": "busiest node, % of a core",
    "generator_cpu_percent": "load generator, % of a core",
    "machine_cpu_percent": "this machine, % of all cores",
}
"""The metrics of every span, in the order of the report."""

LATENCY_METRICS = ("p50_ms", "p99_ms", "p999_ms", "max_ms")


class CpuTimeline:
    """Samples of a counter of CPU time. It starts again if its process does."""

    def __init__(self) -> None:
        """Begin without samples."""
        self._times_s: list[float] = []
        self._totals: list[float] = []
        self._counter = 0.0

    def add(self, time_s: float, counter: float) -> None:
        """Record that the counter was at `counter` at the monotonic time `time_s`."""
        increase = counter - self._counter if counter >= self._counter else counter
        self._counter = counter
        self._times_s.append(time_s)
        self._totals.append(self._totals[-1] + increase if self._totals else 0.0)

    def measure_rate(self, *spans: TimeSpan) -> float | None:
        """Return the increase per second within `spans`, or None without samples. Outside the samples, there is none."""
        if len(self._times_s) < 2:
            return None
        increase = sum(self._interpolate(span.end_s) - self._interpolate(span.start_s) for span in spans)
        return increase / sum(span.length_s for span in spans)

    def _interpolate(self, time_s: float) -> float:
        """Return the total at `time_s`."""
        later = bisect_right(self._times_s, time_s)
        if later in (0, len(self._times_s)):
            return self._totals[max(0, later - 1)]
        start_s, end_s = self._times_s[later - 1 : later + 1]
        low, high = self._totals[later - 1 : later + 1]
        return low + (high - low) * (time_s - start_s) / (end_s - start_s)


class CpuUse(Struct):
    """The CPU time of a run's processes, and the ticks of this machine's cores.

    Attributes:
        shared_cores: The number of cores that the generator and the nodes can use together, or 0 for nodes elsewhere.
    """

    shared_cores: int = 0
    nodes: list[CpuTimeline] = []
    generator: CpuTimeline = field(default_factory=CpuTimeline)
    busy_ticks: CpuTimeline = field(default_factory=CpuTimeline)
    all_ticks: CpuTimeline = field(default_factory=CpuTimeline)

    def measure(self, *spans: TimeSpan) -> SpanMetrics:
        """Return the metrics of CPU use for `spans` together."""
        nodes = [rate for timeline in self.nodes if (rate := timeline.measure_rate(*spans)) is not None]
        generator = self.generator.measure_rate(*spans)
        shares = []
        if all_ticks := self.all_ticks.measure_rate(*spans):
            shares.append((self.busy_ticks.measure_rate(*spans) or 0) / all_ticks)
        if self.shared_cores:  # A container may have used up its quota on an idle machine.
            shares.append((sum(nodes) + (generator or 0)) / self.shared_cores)
        return {
            "node_cpu_percent": round(100 * max(nodes), 2) if nodes else None,
            "generator_cpu_percent": None if generator is None else round(100 * generator, 1),
            "machine_cpu_percent": round(100 * max(shares), 1) if shares else None,
        }


class RunObservations(Struct):
    """What a run has observed. Times are monotonic.

    Attributes:
        span: The measured part of the run. If it has `turns`, only those parts of it count.
        events: For each time in the schedule, the span from the start of its steps until they were complete or undone.
        groups: For each slot, a value that is equal for the slots that have always had the same owner.
            It is a tuple that begins with the name of their first host.
        appends: The checked writes. `lost` has the acknowledged ones that are missing, or is None if that is unknown.
        is_paced: Whether all loads of the run had a fixed rate.
        has_recovered: Whether the cluster served all slots again after the last step.
        method: How slots have moved: "atomic", "classic", "atomic and classic", or "" if none has.
        clock_offset_s: The Unix time at which the monotonic clock was 0.
        totals: Further metrics of the whole run.
        notes: Sentences about the run that the reader must know.
    """

    span: TimeSpan
    log: RequestLog
    groups: Sequence[tuple[str, ...]]
    events: list[TimeSpan] = []
    turns: list[TimeSpan] = []
    appends: list[Operation] = []
    lost: list[Operation] | None = None
    cpu: CpuUse = field(default_factory=CpuUse)
    is_paced: bool = True
    has_recovered: bool = True
    method: str = ""
    clock_offset_s: float = 0.0
    totals: SpanMetrics = {}
    notes: list[str] = []


class SpanMeter:
    """Measures spans of one run. A request belongs to the span in which it was due, except for the throughput."""

    def __init__(self, observed: RunObservations, *, uses_wait: bool = False) -> None:
        """Index what was `observed`. With `uses_wait`, checked writes that WAIT does not confirm make an outage too."""
        self._observed = observed
        self._records = sorted(observed.log.records, key=attrgetter("due_s"))
        self._served = sorted((record.ended_s, record.count) for record in self._records if record.is_served)
        self._stale_reads = sorted(find_stale_reads(self._records))
        self._acknowledged = sorted(
            (append.end_s, append.end_s - append.start_s) for append in observed.appends if append.outcome is Outcome.OK
        )
        self.failures_s = [record.due_s for record in self._records if record.has_failed]
        self.outages = find_outages(self._records, observed.groups)
        if uses_wait:
            self.outages += find_outages(map(_convert_append, observed.appends), observed.groups)
            self.outages.sort(key=attrgetter("start_s"))

    def measure(self, *spans: TimeSpan) -> SpanMetrics:
        """Return the metrics of `METRIC_LABELS` for `spans` together. One that nothing in them has measured is None."""
        find = partial(bisect_left, self._records, key=attrgetter("due_s"))
        records = [record for span in spans for record in self._records[find(span.start_s) : find(span.end_s)]]
        length_s = sum(span.length_s for span in spans)
        served_count = sum(_select_values(self._served, spans))
        abandoned = [record for record in records if record.has_failed and not record.is_served]
        outage_s = max((span.measure_overlap_s(outage) for span in spans for outage in self.outages), default=0.0)
        write_times_ms = sorted(1000 * time_s for time_s in _select_values(self._acknowledged, spans))
        lost = self._observed.lost
        by_node = Counter[Hashable]()
        for record in records:
            if record.is_served:
                by_node[record.node] += record.count
        busiest_count = max((count for node, count in by_node.items() if node is not None), default=0)
        return {
            "length_s": round(length_s, 2),
            "throughput": round(served_count / length_s),
            **_measure_latencies(records),
            "send_delay_ms": get_quantile(sorted(1000 * (record.sent_s - record.due_s) for record in records), 0.99),
            "errors": sum(record.has_failed or not record.is_served for record in records),
            "abandoned": len(abandoned),
            "abandoned_after_ms": get_quantile(sorted(map(_compute_latency_ms, abandoned)), 0),
            "skipped": sum(_select_values(self._observed.log.skipped, spans)),
            "redirects": sum(record.redirects for record in records),
            "outage_ms": round(1000 * outage_s) if outage_s >= MIN_OUTAGE_S else 0,
            "acknowledged": len(write_times_ms),
            "lost": None if lost is None else sum(append.end_s in span for span in spans for append in lost),
            "write_p50_ms": get_quantile(write_times_ms, 0.5),
            **self._measure_reads([record for record in records if record.is_hit is not None], spans),
            "busiest_percent": _compute_percent(busiest_count, by_node.total()),
            **self._observed.cpu.measure(*spans),
        }

    def _measure_reads(self, reads: Sequence[RequestRecord], spans: Sequence[TimeSpan]) -> SpanMetrics:
        """Return the staleness and the hit rate of `reads`, the served GETs of `spans`."""
        ages_s = _select_values(self._stale_reads, spans)
        judged_count = sum(read.version is not None for read in reads)
        return {
            "stale_percent": _compute_percent(len(ages_s), judged_count),
            "staleness_ms": round(1000 * max(ages_s, default=0.0), 1) if judged_count else None,
            "hit_percent": _compute_percent(
                sum(read.count for read in reads if read.is_hit), sum(read.count for read in reads)
            ),
        }


def _compute_latency_ms(record: RequestRecord) -> float:
    """Return the time from when `record` was due until it was served or abandoned."""
    return 1000 * (record.ended_s - record.due_s)


def _measure_latencies(records: Iterable[RequestRecord]) -> SpanMetrics:
    """Return the `LATENCY_METRICS` of the requests that `records` stand for."""
    ordered = sorted((_compute_latency_ms(record), record.count) for record in records if record.has_latency)
    if not ordered:
        return dict.fromkeys(LATENCY_METRICS)
    totals = list(accumulate(count for _, count in ordered))
    ranks = (min(totals[-1] - 1, int(totals[-1] * fraction)) for fraction in (0.5, 0.99, 0.999, 1))
    return {
        name: round(ordered[bisect_right(totals, rank)][0], 2) for name, rank in zip(LATENCY_METRICS, ranks, strict=True)
    }


def _select_values(pairs: Sequence[tuple[float, float]], spans: Sequence[TimeSpan]) -> list[float]:
    """Return the values of those sorted (time, value) `pairs` that lie in one of `spans`."""
    parts = (pairs[bisect_left(pairs, (span.start_s,)) : bisect_left(pairs, (span.end_s,))] for span in spans)
    return [value for part in parts for _, value in part]


def _compute_percent(part: int, total: int) -> float | None:
    """Return `part` as a percentage of `total`, or None if that is 0."""
    return round(100 * part / total, 4) if total else None


def _convert_append(append: Operation) -> RequestRecord:
    """Return the checked write `append` as a request of the load."""
    is_served = append.outcome is Outcome.OK
    return RequestRecord(
        key_slot(append.key.encode()), False, append.start_s, append.start_s, append.end_s, is_served, (append.node, 0),
        has_failed=not is_served,
    )  # fmt: skip


def find_stale_reads(records: Iterable[RequestRecord]) -> Iterator[tuple[float, float]]:
    """Yield the due time of each stale read, and for how many seconds its value had been overwritten when it was sent.

    A value is overwritten once a write is acknowledged that was sent after the value's own write was acknowledged.
    Concurrent writes have no known order. A write with a failed attempt may run at any time, so its value is never stale.
    """
    by_key = defaultdict[Any, list[RequestRecord]](list)
    for record in records:
        if record.is_served and record.version is not None:
            by_key[record.key].append(record)
    for requests in by_key.values():
        overwritten_s = _find_overwrite_times([record for record in requests if not record.is_read])
        for read in requests:
            if read.is_read and (age_s := read.sent_s - overwritten_s.get(read.version, read.sent_s)) > 0:
                yield read.due_s, age_s


def _find_overwrite_times(writes: Sequence[RequestRecord]) -> dict[int | None, float]:
    """Return the time from which each version was known to be overwritten, given the acknowledged `writes` of one key."""
    if not writes:
        return {}
    writes = sorted(writes, key=attrgetter("sent_s"))
    first_ends_s = list(accumulate((write.ended_s for write in reversed(writes)), min))[::-1]
    times_s: dict[int | None, float] = {0: first_ends_s[0]}
    for write in writes:
        later = bisect_right(writes, write.ended_s, key=attrgetter("sent_s"))
        if later < len(writes) and not write.has_failed:
            times_s[write.version] = first_ends_s[later]
    return times_s
