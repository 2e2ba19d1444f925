"""The result of `hashslot verify`, as text and as JSON. No I/O."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import Struct

from hashslot.verify.checker import Anomaly, Violation
from hashslot.verify.faults import FaultEvent
from hashslot.verify.history import Action, Operation, Outcome

_JSON_EXAMPLES = 10
"""How many violations of each kind the JSON output lists in full."""
_TIMELINE_FAULTS = 12
"""A text timeline with more faults than this shows only this many, preferring those with violations."""
_LIST_TAIL = 5


class VerifyReport(Struct, frozen=True):
    """A recorded history and what the checker found in it."""

    seed: int
    duration_s: float
    key_prefix: str
    history: Sequence[Operation]
    timeline: Sequence[FaultEvent]
    violations: Sequence[Violation]
    unverified_keys: Sequence[str]
    """Lists that could not be read at the end, and so were not checked."""
    leftover_count: int
    """How many keys could not be deleted from an existing cluster."""

    @property
    def exit_status(self) -> int:
        """1 if there is a violation, 2 if some lists could not be checked, and otherwise 0."""
        return 1 if self.violations else 2 if self.unverified_keys else 0

    def to_json(self) -> dict[str, Any]:
        """Return the report as JSON data, with the whole timeline and the first few violations of each kind."""
        outcomes, anomalies = self._count_outcomes(), _count_anomalies(self.violations)
        examples = [violation for anomaly in Anomaly for violation in self._select(anomaly)[:_JSON_EXAMPLES]]
        return {
            "ok": self.exit_status == 0,
            "seed": self.seed,
            "duration_s": round(self.duration_s, 3),
            "key_prefix": self.key_prefix,
            "operations": {outcome.value: outcomes[outcome] for outcome in Outcome},
            "violations": {anomaly.value: anomalies[anomaly] for anomaly in Anomaly},
            "examples": [_violation_to_json(violation) for violation in examples],
            "timeline": [_event_to_json(event) for event in self.timeline],
            "unverified_keys": list(self.unverified_keys),
            "leftover_keys": self.leftover_count,
        }

    def to_text(self) -> str:
        """Return the report for a terminal: the timeline, one counterexample of each kind, and the verdict."""
        examples = [_format_violation(found[0]) for anomaly in Anomaly if (found := self._select(anomaly))]
        sections = ["\n".join(self._format_timeline()), *examples, "\n".join(self._format_verdict())]
        return "\n\n".join(filter(None, sections))

    def _count_outcomes(self) -> Counter[Outcome]:
        """Return how many operations had each outcome."""
        return Counter(operation.outcome for operation in self.history)

    def _select(self, anomaly: Anomaly) -> list[Violation]:
        """Return the violations of the kind `anomaly`, earliest first."""
        return [violation for violation in self.violations if violation.anomaly is anomaly]

    def _format_timeline(self) -> Iterator[str]:
        """Yield the steps of each fault, followed by the violations whose faulty operation ended during that fault."""
        faults: list[list[FaultEvent]] = []
        for event in self.timeline:
            if event.fault or not faults:
                faults.append([])
            faults[-1].append(event)
        if not faults:
            return
        starts = [events[0].at_s for events in faults]
        found: list[list[Violation]] = [[] for _ in faults]
        for violation in self.violations:
            found[max(0, bisect_right(starts, violation.evidence[0].end_s) - 1)].append(violation)
        shown = sorted(sorted(range(len(faults)), key=lambda index: not found[index])[:_TIMELINE_FAULTS])
        yield "Timeline" if len(shown) == len(faults) else f"Timeline ({len(shown)} of {len(faults)} faults; --json has all)"
        for index in shown:
            yield from (f"{event.at_s:9.3f} s  {event.fault:16} {event.text}" for event in faults[index])
            if found[index]:
                yield f"{'':30}=> {_format_counts(found[index])}"

    def _format_verdict(self) -> Iterator[str]:
        """Yield the closing lines: the numbers of operations, any keys that need attention, and the result."""
        outcomes, fault_count = self._count_outcomes(), sum(bool(event.fault) for event in self.timeline)
        yield (
            f"{len(self.history):,} operations in {self.duration_s:.0f} s: {outcomes[Outcome.OK]:,} acknowledged, "
            f"{outcomes[Outcome.REFUSED]:,} refused, {outcomes[Outcome.UNKNOWN]:,} with an unknown outcome. "
            f"Faults: {fault_count}. Seed: {self.seed}."
        )
        if self.leftover_count:
            yield f"{self.leftover_count:,} keys could not be deleted. Remove the keys that match {self.key_prefix}*."
        if self.unverified_keys:
            yield f"{len(self.unverified_keys):,} lists were unreadable at the end, and were not checked."
        if self.violations:
            yield f"FAILED: {_format_counts(self.violations)}."
        elif self.unverified_keys:
            yield "INCOMPLETE: no violation in the other keys. Run again when all slots are served."
        else:
            yield "OK: no lost, duplicated or stale operation. The history is linearizable."


def _count_anomalies(violations: Sequence[Violation]) -> Counter[Anomaly]:
    """Return how many of `violations` are of each kind."""
    return Counter(violation.anomaly for violation in violations)


def _format_counts(violations: Sequence[Violation]) -> str:
    """Return the number of `violations` of each kind that occurs, such as "12 lost, 3 stale"."""
    counts = _count_anomalies(violations)
    return ", ".join(f"{counts[anomaly]:,} {anomaly}" for anomaly in Anomaly if counts[anomaly])


def _format_violation(violation: Violation) -> str:
    """Return a counterexample: a heading with the key, and one line for each operation in order of time."""
    operations = sorted(violation.evidence, key=lambda operation: operation.start_s)
    heading = f"{violation.anomaly.capitalize()}: {violation.summary} Key: {operations[0].key}"
    return "\n".join([heading, *map(_format_operation, operations)])


def _format_operation(operation: Operation) -> str:
    """Return one line with the times, node, command and result of `operation`. A long list is cut to its last elements."""
    if operation.is_write:
        text = f"{operation.action} {operation.value} -> {operation.outcome}"
    elif operation.action is Action.READ:
        text = f"GET -> {operation.value or 'nil'}"
    else:
        hidden = len(operation.elements) - _LIST_TAIL
        shown = [str(value) for value in operation.elements[-_LIST_TAIL:]]
        if hidden > 0:
            shown.insert(0, f"({hidden} more)")
        text = f"LRANGE -> [{', '.join(shown)}]"
    return f"{operation.start_s:9.3f} to {operation.end_s:.3f} s  {operation.node}  {text}"


def _event_to_json(event: FaultEvent) -> dict[str, Any]:
    """Return the timeline `event` as JSON data."""
    return {"at_s": round(event.at_s, 3), "name": event.fault, "text": event.text}


def _violation_to_json(violation: Violation) -> dict[str, Any]:
    """Return `violation` as JSON data, with all the operations that prove it."""
    operations = [
        {
            "command": operation.action.value,
            "value": list(operation.elements) if operation.action is Action.READ_LIST else operation.value or None,
            "outcome": operation.outcome.value,
            "start_s": round(operation.start_s, 6),
            "end_s": round(operation.end_s, 6),
            "node": operation.node,
        }
        for operation in violation.evidence
    ]
    key = violation.evidence[0].key
    return {"kind": violation.anomaly.value, "key": key, "summary": violation.summary, "operations": operations}
