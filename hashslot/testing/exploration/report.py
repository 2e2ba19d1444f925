"""Describes the findings of an exploration. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Literal, NamedTuple

from hashslot.testing.exploration.explorer import Findings
from hashslot.testing.exploration.faults import Fault, RunPlan
from hashslot.testing.exploration.recording import Request, RunResult

_FOLLOWING_MAX = 8
_GAPS_MAX = 10
_SENTENCES = {
    Fault.CLOSED: "The connection closed before the request ran.",
    Fault.LOST_REPLY: "The request ran, and the connection closed before its reply.",
    Fault.LATE_REPLY: "The request ran, and its reply came after the client's timeout.",
    Fault.CRASH_BEFORE: "The server crashed before the request ran.",
    Fault.CRASH_AFTER: "The request ran, and the server crashed before its reply.",
    Fault.SLOT_MOVE: "The key's slot moved to another primary just before the request.",
    Fault.LOST_WRITE: "The write was acknowledged, and then lost in a crash of the primary.",
    Fault.STALE_REPLICA: "The replicas received neither this write nor later ones.",
    Fault.OOM: "The server was out of memory from this request on.",
    Fault.OUTAGE: "The server was down from this request on, without a failover.",
}


class Entry(NamedTuple):
    """One finding of a report.

    Attributes:
        key: Equal for the same finding in different tests: its kind, and the application's line.
        text: Its formatted block.
        runs: The number of runs that have shown it.
    """

    kind: Literal["warning", "failure"]
    key: str
    text: str
    runs: int


def summarize(findings: Findings) -> str:
    """Return one sentence with the number of runs and their results."""
    failed = sum(bool(run.recording.fired) for runs in findings.failures.values() for run in runs)
    runs = f"{_count(findings.passed + failed, 'run')} with faults at {_count(findings.requests, 'request')}"
    if findings.failures:
        return f"{failed} of {runs} failed." if failed else "The test failed in a run without faults."
    return f"Incomplete: {runs} passed, but others are missing." if findings.gaps else f"{runs} passed."


def list_omissions(findings: Findings) -> list[str]:
    """Return a sentence for each thing that has not been checked."""
    lines = findings.gaps[:_GAPS_MAX]
    if len(findings.gaps) > _GAPS_MAX:
        lines.append(f"... and {len(findings.gaps) - _GAPS_MAX} more.")
    if findings.missed_polls:
        lines.append(f"Not counted: {_count(findings.missed_polls, 'run')} without the poll that was to get the fault.")
    return [*lines, *findings.notes]


def format_report(findings: Findings, format_replay: Callable[[RunPlan], str]) -> str:
    """Return the whole report. `format_replay` returns the way to repeat one run."""
    head = "\n".join([summarize(findings), *list_omissions(findings)])
    return "\n\n".join([head, *(entry.text for entry in list_entries(findings, format_replay))])


def list_entries(findings: Findings, format_replay: Callable[[RunPlan], str]) -> list[Entry]:
    """Return the warnings, and then the failures. Several entries can have one key."""
    entries = []
    for runs in findings.failures.values():
        error = runs[0].error
        assert error is not None
        text = _format_block(_describe_failure(runs, format_replay))
        entries.append(Entry("failure", f"{error.kind} {error.location}", text, len(runs)))
    return entries


def _format_block(parts: Iterable[tuple[str, str]]) -> str:
    """Return the labelled `parts` in two columns."""
    return "\n".join(f"{label + ':':9}{text}".replace("\n", "\n" + " " * 9) for label, text in parts)


def _describe_failure(runs: list[RunResult], format_replay: Callable[[RunPlan], str]) -> Iterator[tuple[str, str]]:
    """Yield the labelled parts of the report on `runs`, which have failed in the same way at the same request."""
    run, recording = runs[0], runs[0].recording
    assert run.error is not None
    if not recording.fired:
        yield "Fault", "None. If the test passes at first, it depends on chance, or on state that an earlier run has left."
    for fired in recording.fired:
        yield "Fault", _SENTENCES[fired.fault]
        yield "Request", _format_request(fired.request)
        if fired.request.call is not None and fired.request.call.site:
            yield "From", fired.request.call.site
    if recording.fired:
        following = recording.requests[recording.fired[0].request.index + 1 :]
        more = [f"... and {len(following) - _FOLLOWING_MAX} more"] if len(following) > _FOLLOWING_MAX else []
        yield "Then", "\n".join([*map(_format_request, following[:_FOLLOWING_MAX]), *more]) or "No further request ran."
    yield "Error", ": ".join(filter(None, (run.error.location, run.error.kind, run.error.message)))
    names = list(dict.fromkeys("+".join(fired.fault.value for fired in other.recording.fired) for other in runs))
    if names[1:]:
        yield "Also by", ", ".join(names[1:])
    if recording.fired:
        yield "Replay", format_replay(run.plan)


def _format_request(request: Request) -> str:
    """Return `request` with its reply, if it has one."""
    return f"{request.arrived.text} -> {request.reply}" if request.reply else request.arrived.text


def _count(number: int, noun: str) -> str:
    """Return `number` with `noun` in the singular or plural."""
    return f"{number} {noun}{'' if number == 1 else 's'}"
