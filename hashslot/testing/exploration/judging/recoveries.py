"""Finds the mistakes that an application makes when it recovers from a failed request. No I/O."""

from collections.abc import Iterator
from typing import Literal

from hashslot.testing.exploration.faults import Fault
from hashslot.testing.exploration.judging.double_writes import has_changed_again
from hashslot.testing.exploration.judging.paired_writes import DELETIONS, get_command, takes_lock
from hashslot.testing.exploration.judging.unfinished_operations import is_same_statement
from hashslot.testing.exploration.recording import Recording, Request

Mistake = Literal["repeated operation", "busy retry", "missed handler", "unchecked release"]

BUSY_RETRIES_MIN = 30


def find_mistakes(usual: Recording, actual: Recording) -> Iterator[tuple[Mistake, Request, Request]]:
    """Yield (mistake, the request that identifies it, a related request) for the failed request of `actual`.

    `usual` is the run without faults.
    """
    failed = actual.fired[0].request
    if actual.missed_handler:
        yield "missed handler", failed, failed
    if deletion := _find_unchecked_release(usual, actual, failed):
        yield "unchecked release", deletion, failed
    usual_requests = _list_operation(usual, failed)
    requests = _list_operation(actual, failed)
    if repeated := _find_repeated_write(usual_requests, requests, failed):
        yield "repeated operation", *repeated
    # A loop that sends the same request many times without faults is no retry.
    retries = sum(not error.has_pause() for error in actual.client_errors) - len(_list_peers(usual_requests, failed))
    has_outlasted_fault = any(later.index > failed.index for later in _list_peers(requests, failed))
    has_skipped_waits = actual.fired[0].fault is Fault.TIMED_OUT_REQUEST
    if retries >= BUSY_RETRIES_MIN and has_outlasted_fault and not has_skipped_waits:
        yield "busy retry", failed, failed


def _list_operation(recording: Recording, request: Request) -> list[Request]:
    """Return the requests of `recording` that are known to come from the same line of the test as `request`."""
    if request.call is None:
        return []
    return [each for each in recording.requests if each.call and each.call.test_lines == request.call.test_lines]


def _list_peers(requests: list[Request], request: Request) -> list[Request]:
    """Return those `requests` that have run with the command of `request`, from the same line."""
    return [each for each in requests if each.outcome and is_same_statement(each, request) and each.source == request.source]


def _find_repeated_write(usual: list[Request], actual: list[Request], failed: Request) -> tuple[Request, Request] | None:
    """Return a write before `failed` that has taken effect again because the application started over, and its repeat."""
    earlier = {each.digests.request: each for each in actual if each.index < failed.index and each.changes and each.digests}
    for later in actual:
        if later.index <= failed.index or later.digests is None or not (first := earlier.pop(later.digests.request, None)):
            continue
        if later.call is first.call or not has_changed_again(first, later):
            continue
        writes, usual_writes = (sum(each.has_effect for each in _list_peers(run, first)) for run in (actual, usual))
        if writes > usual_writes > 0:
            return first, later
    return None


def _find_unchecked_release(usual: Recording, actual: Recording, failed: Request) -> Request | None:
    """Return the DEL with which the application replaces `failed`, a script that is given the token of a lock's owner."""
    if get_command(failed) not in ("eval", "evalsha", "fcall"):
        return None
    uses = [each for each in actual.requests if each.arrived.key == failed.arrived.key]
    following = next((each for each in uses if each.index > failed.index), None)
    if following is None or get_command(following) not in DELETIONS or _list_peers(usual.requests, following):
        return None
    tokens = {argument for argument in failed.arrived.args[4:] if not argument.isdigit()}
    acquisitions = (each for each in uses if each.index < failed.index and takes_lock(each))
    return following if any(tokens.intersection(each.arrived.args[2:]) for each in acquisitions) else None
