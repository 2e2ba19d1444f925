"""Finds the outages in a log of requests, and divides a run into the phases before, during and after its events. No I/O."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from msgspec import Struct

from hashslot.lab.request_log import RequestRecord

MIN_OUTAGE_S = 0.1
"""A shorter wait shows only in the latency."""
_MIN_PHASE_S = 0.05
_LEAD_S = 0.02
"""An event also affects the requests that are in flight, so its phase begins this much earlier."""


class TimeSpan(Struct, frozen=True):
    """A span of time. An event or a phase has a `name`."""

    start_s: float
    end_s: float
    name: str = ""

    @property
    def length_s(self) -> float:
        """The time from the start to the end."""
        return self.end_s - self.start_s

    def __contains__(self, time_s: float) -> bool:
        """Return whether `time_s` is at or after the start, and before the end."""
        return self.start_s <= time_s < self.end_s

    def measure_overlap_s(self, other: TimeSpan) -> float:
        """Return the time that this span shares with `other`."""
        return max(0.0, min(self.end_s, other.end_s) - max(self.start_s, other.start_s))


def find_outages(records: Iterable[RequestRecord], groups: Sequence[tuple[str, ...]]) -> list[TimeSpan]:
    """Return the spans in which the reads or the writes of one group of slots were waiting, and none was served.

    `groups` has a value for each slot, which is equal for slots that have always had the same owner. Its first item
    becomes the name of the span.
    """
    grouped = defaultdict[tuple[tuple[str, ...], bool], list[RequestRecord]](list)
    for record in records:
        is_cached = record.is_served and record.node is None
        is_rejected = not record.is_served and not record.has_failed
        if record.slot is not None and not is_cached and not is_rejected:
            grouped[groups[record.slot], record.is_read].append(record)
    outages = (
        TimeSpan(wait.start_s, wait.end_s, group[0])
        for (group, _), members in grouped.items()
        for run in _split_at_idle_times(members)
        for wait in _find_waits(run)
    )
    return sorted(outages, key=lambda outage: outage.start_s)


def _split_at_idle_times(records: Iterable[RequestRecord]) -> Iterator[list[RequestRecord]]:
    """Yield `records` in the order of sending, split wherever no request was waiting. Nothing is known of those times."""
    run: list[RequestRecord] = []
    busy_until_s = -math.inf
    for record in sorted(records, key=lambda record: record.sent_s):
        if run and record.sent_s > busy_until_s + MIN_OUTAGE_S:
            yield run
            run = []
        run.append(record)
        busy_until_s = max(busy_until_s, record.ended_s)
    yield run


def _find_waits(records: Sequence[RequestRecord]) -> Iterator[TimeSpan]:
    """Yield each long span from the sending of one of `records` until it, or one that was sent later, is served."""
    last_s = max(record.ended_s for record in records)
    served_s = (record.ended_s if record.is_served else last_s for record in reversed(records))
    next_served_s = reversed(list(accumulate(served_s, min)))
    previous_s = -math.inf
    for record, end_s in zip(records, next_served_s, strict=True):
        start_s = max(record.sent_s, previous_s)  # A slow node that keeps replying has no outage.
        if end_s - start_s >= MIN_OUTAGE_S:
            yield TimeSpan(start_s, end_s)
        previous_s = end_s


def merge_outages(outages: Iterable[TimeSpan]) -> list[TimeSpan]:
    """Return one span for each series of overlapping `outages`, which are sorted by their start, with all their names."""
    merged: list[TimeSpan] = []
    for outage in outages:
        if not merged or outage.start_s > merged[-1].end_s:
            merged.append(outage)
            continue
        names = sorted({*merged[-1].name.split(", "), outage.name})
        merged[-1] = TimeSpan(merged[-1].start_s, max(merged[-1].end_s, outage.end_s), ", ".join(names))
    return merged


def name_phases(number: int) -> tuple[str, str]:
    """Return the names of the phases during and after the event with `number`, counted from 1."""
    suffix = str(number) if number > 1 else ""
    return f"during{suffix}", f"after{suffix}"


def divide_run(
    run: TimeSpan, events: Sequence[TimeSpan], outages: Sequence[TimeSpan], failures_s: Sequence[float], settle_s: float
) -> list[TimeSpan]:
    """Return the phases of `run`: "before", and "during" and "after" for each event, with a number from the second on.

    An event's phase lasts until it has ended, the `outages` that began meanwhile are over, no more requests fail, and
    `settle_s` has passed. `failures_s` are the due times of the failed requests. The next event ends the phase early.
    Phases that are too short to measure are left out.
    """
    if not events:
        return []
    starts_s = [max(run.start_s, event.start_s - _LEAD_S) for event in events]
    phases = [TimeSpan(run.start_s, starts_s[0], "before")]
    end_s = run.start_s
    limits_s = [*starts_s[1:], run.end_s]
    for number, (event, start_s, limit_s) in enumerate(zip(events, starts_s, limits_s, strict=True), 1):
        end_s = max([end_s, event.end_s, *(time_s for time_s in failures_s if time_s < limit_s)])
        for outage in outages:
            if outage.start_s <= end_s + MIN_OUTAGE_S:
                end_s = max(end_s, outage.end_s)
        settled_s = min(end_s + settle_s, limit_s)
        during, after = name_phases(number)
        phases += [TimeSpan(start_s, settled_s, during), TimeSpan(settled_s, limit_s, after)]
    return [phase for phase in phases if phase.length_s >= _MIN_PHASE_S]
