"""Describes the findings of an exploration. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Literal, NamedTuple

from hashslot.formats.quantities import format_count
from hashslot.node.rehearse.recent_requests import format_request
from hashslot.testing.exploration.effects import SideEffect
from hashslot.testing.exploration.explorer import Findings
from hashslot.testing.exploration.faults import LASTING_FAULTS, Fault, RunPlan
from hashslot.testing.exploration.identities import has_wrong_result
from hashslot.testing.exploration.recording import Request, RunError, RunResult

_FOLLOWING_MAX = 8
_GAPS_MAX = 10
_TASKS_MAX = 3
_UNSTABLE = "Unstable. This did not repeat, so it does not fail the test."
_SENTENCES = {
    Fault.CLOSED: "The connection closed before the request ran.",
    Fault.LOST_REPLY: "The request ran, and the connection closed before its reply.",
    Fault.LATE_REPLY: "The request ran, and its reply came after the client's timeout.",
    Fault.CRASH_BEFORE: "The server crashed before the request ran.",
    Fault.CRASH_AFTER: "The request ran, and the server crashed before its reply.",
    Fault.SLOT_MOVE: "The key's slot moved to another primary just before the request.",
    Fault.DOWNTIME: "The server closed all connections from this request on, for longer than the client retries.",
    Fault.FAILED_REQUEST: "The connection closed before the request ran, and again at each retry.",
    Fault.LOST_WRITE: "The write was acknowledged, and then lost in a crash of the primary.",
    Fault.STALE_REPLICA: "The replicas received neither this write nor later ones.",
    Fault.OOM: "The server was out of memory from this request on.",
    Fault.OUTAGE: "The server was down from this request on, without a failover.",
}
_DAMAGES = {
    "leaked lock": "A lock was not released after an error.",
    "half-finished update": "An update stopped halfway, so that an element or an amount was lost.",
    "dangling reference": "An update stopped halfway, so that a collection lists a record that does not exist.",
}
_REPEAT_REMEDY = "Make the request safe to repeat, for example with an ID that a script records together with the write."
_ERROR_REMEDY = "Let the error reach the caller, instead of going on as if the request had succeeded or found nothing."
_REMEDIES = {
    "double write": _REPEAT_REMEDY,
    "missing TTL": "Set the TTL in the same command, transaction or script as the write.",
    "leaked lock": "Release the lock in a `finally` block.",
    "half-finished update": "Make both writes in one transaction or script. Keep a job with LMOVE until it is done.",
    "dangling reference": "Make both writes in one transaction, or create the record first and delete it last.",
}


class Entry(NamedTuple):
    """One finding of a report.

    Attributes:
        key: Equal for the same finding in different tests: its kind, and the application's line.
        text: Its formatted block.
        runs: The number of runs that have shown it.
    """

    kind: Literal["warning", "failure", "unstable"]
    key: str
    text: str
    runs: int


def summarize(findings: Findings) -> str:
    """Return one line with the number of runs and their results."""
    if not findings.warnings:
        return _summarize_runs(findings)
    strictness = ", and `strict` is set" if findings.is_strict else ""
    return f"{_summarize_runs(findings)} {format_count(len(findings.warnings), 'warning')}{strictness}."


def _summarize_runs(findings: Findings) -> str:
    """Return one sentence with the number of runs and their results."""
    failed = findings.failed
    total = format_count(findings.passed + findings.raised + findings.accepted + failed, "run")
    runs = f"{total} with faults at {format_count(findings.requests, 'request')}"
    raised = f", and {findings.raised} ended with the injected error" if findings.raised else ""
    raised += f", and {findings.accepted} failed with an accepted finding" if findings.accepted else ""
    if findings.failures:
        return f"{failed} of {runs} failed{raised}." if failed else "The test failed in a run without faults."
    passed = f"{runs}: {findings.passed} passed{raised}" if raised else f"{runs} passed"
    return f"Incomplete: {passed}, but others are missing." if findings.gaps else f"{passed}."


def list_omissions(findings: Findings) -> list[str]:
    """Return the report's sentences about what the fault exploration has left unchecked, according to `findings`."""
    lines = findings.gaps[:_GAPS_MAX]
    if len(findings.gaps) > _GAPS_MAX:
        lines.append(f"... and {len(findings.gaps) - _GAPS_MAX} more.")
    if findings.missed_polls:
        lines.append(
            f"Not counted: {format_count(findings.missed_polls, 'run')} without the poll that was to get the fault."
        )
    return [*lines, *findings.notes]


def format_report(findings: Findings, format_replay: Callable[[RunPlan], str]) -> str:
    """Return the text report of one test's fault exploration: a summary, what was not checked, and each finding.

    `format_replay` returns the command with which the user can repeat one run.
    """
    head = "\n".join([summarize(findings), *list_omissions(findings)])
    return "\n\n".join([head, *(entry.text for entry in list_entries(findings, format_replay))])


def list_entries(findings: Findings, format_replay: Callable[[RunPlan], str]) -> list[Entry]:
    """Return the report entries for `findings`: warnings, other failures, and findings that did not reproduce.

    A failure that a warning explains gets no entry of its own. Several entries may have the same `key`.
    """
    entries, explained = [], set[RunPlan]()
    for key, effects in findings.warnings.items():
        failed = [effect for effect in effects if _has_failed_check(effect.run)]
        explained.update(effect.run.plan for effect in failed)
        text = _format_block(_describe_warning((failed or effects)[0], format_replay))
        entries.append(Entry("warning", key, text, len({effect.run.plan for effect in effects})))
    for group in findings.failures.values():
        if not (runs := [run for run in group if run.plan not in explained]):
            continue
        error = runs[0].error
        assert error is not None
        text = _format_block(_describe_failure(runs, format_replay))
        fired = runs[0].recording.fired
        is_wrong_result = fired and _has_failed_check(runs[0])  # Each test notices it in a way of its own.
        key = f"wrong result {fired[-1].request.place}" if is_wrong_result else f"{error.kind} {error.location}"
        entries.append(Entry("failure", key, text, len(runs)))
    for entry in list_entries(findings.unstable, format_replay) if findings.unstable else ():
        entries.append(entry._replace(kind="unstable", text=f"{_format_block([('Status', _UNSTABLE)])}\n{entry.text}"))
    return entries


def _has_failed_check(run: RunResult) -> bool:
    """Return whether `run` has failed a check of the test, for another reason than the injected error."""
    return has_wrong_result(run) and not run.has_raised_injected_error


def _format_error(error: RunError) -> str:
    """Return the line, the type and the message of `error`."""
    return ": ".join(filter(None, (error.location, error.kind, error.message)))


def _format_block(parts: Iterable[tuple[str, str]]) -> str:
    """Format the (label, text) pairs in `parts` as lines with two aligned columns."""
    return "\n".join(f"{label + ':':9}{text}".replace("\n", "\n" + " " * 9) for label, text in parts)


def _describe_warning(effect: SideEffect, format_replay: Callable[[RunPlan], str]) -> Iterator[tuple[str, str]]:
    """Yield the (label, text) report rows that explain the warning about `effect`."""
    fired = effect.run.recording.fired[0]
    if effect.kind == "double write":
        yield "Warning", "A write took effect twice, and the caller saw one success."
        yield from _describe_request("Request", effect.request)
        yield "Cause", _SENTENCES[fired.fault]
        yield "Repeat", _format_request(effect.other)
    else:
        lost_ttl = f"The key {format_request([effect.key]).decode()} was left without the TTL that it otherwise has."
        yield "Warning", _DAMAGES.get(effect.kind, lost_ttl)
        yield from _describe_request("Written", effect.request)
        yield "Cause", _SENTENCES[fired.fault]
        yield "Request", _format_request(fired.request)
        yield from _describe_request("Missing", effect.other)
    if effect.run.error is not None and _has_failed_check(effect.run):
        yield from _describe_ended_tasks(effect.run)
        yield "Error", _format_error(effect.run.error)
    yield "Remedy", _REMEDIES[effect.kind]
    yield "Replay", format_replay(effect.run.plan)


def _describe_ended_tasks(run: RunResult) -> Iterator[tuple[str, str]]:
    """Yield a ("Task", text) report row for each of the first few tasks or threads that the fault in `run` crashed."""
    for sentence in list(dict.fromkeys(run.recording.ended_tasks))[:_TASKS_MAX]:
        yield "Task", sentence


def _describe_request(label: str, request: Request) -> Iterator[tuple[str, str]]:
    """Yield (label, text) report rows: `request` under `label`, then the source line that sent it, if known."""
    yield label, _format_request(request)
    if request.call is not None and request.call.site:
        yield "From", request.call.site


def _describe_failure(runs: list[RunResult], format_replay: Callable[[RunPlan], str]) -> Iterator[tuple[str, str]]:
    """Yield the (label, text) report rows for `runs`, which have failed in the same way at the same request."""
    run, recording = runs[0], runs[0].recording
    assert run.error is not None
    if not recording.fired:
        yield "Fault", "None. If the test passes at first, it depends on chance, or on state that an earlier run has left."
    for fired in recording.fired:
        yield "Fault", _SENTENCES[fired.fault]
        yield from _describe_request("Request", fired.request)
    if recording.fired:
        following = recording.requests[recording.fired[0].request.index + 1 :]
        more = [f"... and {len(following) - _FOLLOWING_MAX} more"] if len(following) > _FOLLOWING_MAX else []
        yield "Then", "\n".join([*map(_format_request, following[:_FOLLOWING_MAX]), *more]) or "No further request ran."
    yield from _describe_ended_tasks(run)
    yield "Error", _format_error(run.error)
    faults = ("+".join(fired.fault.value for fired in other.recording.fired) for other in runs)
    names = [name or "a run without faults" for name in dict.fromkeys(faults)]
    if names[1:]:
        yield "Also by", ", ".join(names[1:])
    if recording.fired:
        yield "Remedy", _choose_remedy(run)
        yield "Replay", format_replay(run.plan)


def _choose_remedy(run: RunResult) -> str:
    """Return the usual remedy for the failure of `run`, in which a fault has fired."""
    fired = run.recording.fired[-1]
    if run.recording.ended_tasks:
        return "Let the task or thread handle the error and try again, or pass the error to the code that waits for it."
    if fired.fault is Fault.LOST_WRITE:
        return "Do not rely on a write that may be lost, or use synchronous replication."
    if fired.fault is Fault.STALE_REPLICA:
        return "Read from the primary where the result must include earlier writes."
    is_repeated = any(
        later.outcome and later.arrived.args == fired.request.arrived.args
        for later in run.recording.requests[fired.request.index + 1 :]
    )
    return _REPEAT_REMEDY if is_repeated and fired.fault not in LASTING_FAULTS else _ERROR_REMEDY


def _format_request(request: Request) -> str:
    """Format `request` for the report as "request -> reply", or without the reply if it has none."""
    return f"{request.arrived.text} -> {request.reply}" if request.reply else request.arrived.text
