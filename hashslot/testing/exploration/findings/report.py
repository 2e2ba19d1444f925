"""Describes the findings of an exploration. No I/O."""

from collections.abc import Callable, Iterable, Iterator
from typing import Literal, NamedTuple

from hashslot.formats.quantities import format_count
from hashslot.node.rehearse.recent_requests import format_request
from hashslot.testing.exploration.containment.time_limit import has_hung
from hashslot.testing.exploration.explorer import Findings
from hashslot.testing.exploration.faults import LASTING_FAULTS, Fault, RunPlan
from hashslot.testing.exploration.findings.identities import (
    classify_fault,
    has_handler_crashed,
    has_wrong_result,
    name_problem,
)
from hashslot.testing.exploration.judging.effects import SideEffect
from hashslot.testing.exploration.judging.errors import is_explained
from hashslot.testing.exploration.judging.recoveries import BUSY_RETRIES_MIN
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
    Fault.FAILED_REPLY: "The request ran, and the connection closed before its reply and at each retry of the client.",
    Fault.TIMED_OUT_REQUEST: "The request did not run, and the client timed out, also at each retry.",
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
_MISTAKES = {
    "repeated operation": "A write took effect twice, because the application started over after a later request failed.",
    "busy retry": f"The application retried at least {BUSY_RETRIES_MIN} times without a pause, until the fault ended.",
    "missed handler": "The client's error passed a handler for Python's built-in ConnectionError, which is another class.",
    "unchecked release": "After an error, a lock was deleted without a check of its owner.",
}
_FALLBACK_REMEDY = "If this fallback is intended, accept it: --hashslot-explore-accept=FILE --hashslot-explore-update."
_REPEAT_REMEDY = "Make the request safe to repeat, for example with an ID that a script records together with the write."
_ERROR_REMEDY = "Let the error reach the caller, instead of going on as if the request had succeeded or found nothing."
_CRASH_REMEDY = (
    "The error handler itself crashed. Fix the line under Error or, if it raises on purpose, use `raise ... from`."
)
_REMEDIES = {
    "double write": _REPEAT_REMEDY,
    "missing TTL": "Set the TTL in the same command, transaction or script as the write.",
    "leaked lock": "Release the lock in a `finally` block.",
    "half-finished update": "Make both writes in one transaction or script. Keep a job with LMOVE until it is done.",
    "dangling reference": "Make both writes in one transaction, or create the record first and delete it last.",
    "repeated operation": "Retry only the request that has failed, or make all writes in one script that is safe to repeat.",
    "busy retry": "Wait between the attempts, and limit their number.",
    "missed handler": "Catch the client's own class, such as redis.ConnectionError.",
    "unchecked release": "Retry the script, or let the lock expire. Another owner may hold it by now.",
}


class Entry(NamedTuple):
    """One finding of a report.

    Attributes:
        key: Equal for the entries with one cause, in any test: the application's handler, or its line and the fault.
        text: Its formatted block.
        symptom: Differs between the entries of one cause that are accepted separately. The lowest says the most.
        brief: The rows that stand for it below another entry with the same cause.
    """

    kind: Literal["warning", "failure", "unstable"]
    key: str
    text: str
    symptom: str
    brief: str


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
    return [*lines, *_describe_half_done(findings.half_done), *findings.notes]


def _describe_half_done(runs: list[tuple[RunResult, Request]]) -> Iterator[str]:
    """Yield lines that name the `runs` which ended between two writes, each with the write that it left out."""
    if not runs:
        return
    yield (
        f"Not checked: {format_count(len(runs), 'run')} ended between two writes, and skipped the assertions. "
        "Pass allow=redis.RedisError to explore(), and assert what must hold even then."
    )
    for run, missing in runs[:_GAPS_MAX]:
        site = f" from {missing.source}" if missing.call is not None and missing.call.site else ""
        yield f"  {run.plan} ended without {missing.arrived.text}{site}"
    if len(runs) > _GAPS_MAX:
        yield f"  and {len(runs) - _GAPS_MAX} more"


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
        entries.append(_build_warning_entry(key, (failed or effects)[0], format_replay))
    for group in findings.failures.values():
        if runs := [run for run in group if run.plan not in explained]:
            entries.append(_build_failure_entry(runs, format_replay))
    for entry in list_entries(findings.unstable, format_replay) if findings.unstable else ():
        entries.append(entry._replace(kind="unstable", text=f"{_format_block([('Status', _UNSTABLE)])}\n{entry.text}"))
    return entries


def _build_warning_entry(symptom: str, effect: SideEffect, format_replay: Callable[[RunPlan], str]) -> Entry:
    """Return the entry for the warning about `effect`."""
    key = f"{effect.kind} {effect.handler}" if effect.handler else symptom
    brief = [*_describe_request("Also", effect.request), ("Replay", format_replay(effect.run.plan))]
    return Entry("warning", key, _format_block(_describe_warning(effect, format_replay)), symptom, _format_block(brief))


def _build_failure_entry(runs: list[RunResult], format_replay: Callable[[RunPlan], str]) -> Entry:
    """Return the entry for `runs`, which have failed in the same way at the same request."""
    run = runs[0]
    assert run.error is not None
    text = _format_block(_describe_failure(runs, format_replay))
    if not run.recording.fired or has_handler_crashed(run):
        return Entry("failure", f"{run.error.kind} {run.error.location}", text, "", "")
    fired = run.recording.fired[-1]
    request = f"{fired.request.arrived.command.upper()} from {fired.request.source}"
    key = run.recording.handler or f"{request} {classify_fault(fired.fault, fired.request).value}"
    rank = 1 if has_wrong_result(run) or has_hung(run) else 0  # An exception in the application is never intended.
    symptom = f"{name_problem(run)} at {request}"
    error = _format_error(run.error).partition("\n")[0]
    brief = _format_block([("Also", f"{symptom}\n{error}"), ("Replay", format_replay(run.plan))])
    return Entry("failure", key, text, f"{rank} {symptom}", brief)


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
    elif effect.kind in _MISTAKES:
        yield "Warning", _MISTAKES[effect.kind]
        yield from _describe_request("Request", effect.request)
        yield "Cause", _SENTENCES[fired.fault]
        if effect.request is not fired.request:
            yield from _describe_request("Failed", fired.request)
        if effect.other is not fired.request:
            yield "Repeat", _format_request(effect.other)
    else:
        lost_ttl = f"The key {format_request([effect.key]).decode()} was left without the TTL that it otherwise has."
        yield "Warning", _DAMAGES.get(effect.kind, lost_ttl)
        yield from _describe_request("Written", effect.request)
        yield "Cause", _SENTENCES[fired.fault]
        yield "Request", _format_request(fired.request)
        yield from _describe_request("Missing", effect.other, effect.rename)
    if handler := effect.handler or effect.run.recording.handler:
        yield "Handler", handler
    if effect.run.error is not None and _has_failed_check(effect.run):
        yield from _describe_ended_tasks(effect.run)
        yield "Error", _format_error(effect.run.error)
    yield "Remedy", _REMEDIES[effect.kind]
    yield "Replay", format_replay(effect.run.plan)


def _describe_ended_tasks(run: RunResult) -> Iterator[tuple[str, str]]:
    """Yield a ("Task", text) report row for each of the first few tasks or threads that the fault in `run` crashed."""
    for sentence in list(dict.fromkeys(run.recording.ended_tasks))[:_TASKS_MAX]:
        yield "Task", sentence


def _describe_request(label: str, request: Request, rename: Callable[[str], str] = str) -> Iterator[tuple[str, str]]:
    """Yield (label, text) report rows: `request` under `label` and after `rename`, then the line that sent it, if known."""
    yield label, rename(_format_request(request))
    if request.call is not None and request.call.site:
        yield "From", request.source


def _describe_failure(runs: list[RunResult], format_replay: Callable[[RunPlan], str]) -> Iterator[tuple[str, str]]:
    """Yield the (label, text) report rows for `runs`, which have failed in the same way at the same request."""
    run, recording = runs[0], runs[0].recording
    assert run.error is not None
    if not recording.fired:
        yield "Fault", "None. If the test passes at first, it depends on chance, or on state that an earlier run has left."
    for fired in recording.fired:
        yield "Fault", _SENTENCES[fired.fault]
        yield from _describe_request("Request", fired.request)
    if recording.handler:
        yield "Handler", recording.handler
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
    if has_handler_crashed(run):
        return _CRASH_REMEDY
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
    if is_repeated and fired.fault not in LASTING_FAULTS:
        return _REPEAT_REMEDY
    if name := run.recording.allowed_error:
        return (
            f"The block has raised {name}. Handle it in your code, or let the assertions expect an unfinished block.\n"
            "Writes that belong together need one script, or one hash tag and pipeline(transaction=True)."
        )
    if run.error and run.error.chains and all(is_explained(causes, [fired.fault]) for causes in run.error.chains):
        return "The client's error has reached the test. Retry or handle it, or expect it with explore(allow=RedisError)."
    remedy = _ERROR_REMEDY
    if fired.fault is Fault.FAILED_REPLY:
        remedy = "Let the error reach the caller, or allow for a write that has taken effect in spite of its error."
    return f"{remedy}\n{_FALLBACK_REMEDY}" if run.recording.handler and has_wrong_result(run) else remedy


def _format_request(request: Request) -> str:
    """Format `request` for the report as "request -> reply", or without the reply if it has none."""
    return f"{request.arrived.text} -> {request.reply}" if request.reply else request.arrived.text
