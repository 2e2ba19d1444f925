"""Finds the damage that an operation leaves if one of its requests fails for good. No I/O.

The error usually ends the test, so no assertion sees that damage. The run without faults shows which later write would
have released a lock, or stored what an earlier write has taken away. `paired_writes.py` defines those pairs.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from hashslot.node.rehearse.trace import Breakpoint
from hashslot.testing.exploration.judging.paired_writes import Damage, classify_pair
from hashslot.testing.exploration.recording import Recording, Request

_DISTANCE_MAX = 200
"""The number of writes within which a counterpart is sought, so that a long loop does not take quadratic time."""


def find_unfinished(usual: Recording, at: Breakpoint, actual: Recording) -> Iterator[tuple[Damage, Request, Request]]:
    """Yield (damage, write in `actual`, its missing counterpart in `usual`) for the failed request of `actual`.

    `usual` is the run without faults, and `at` the breakpoint of the failed request.
    """
    failed = actual.fired[0].request
    matches = [request for request in usual.requests if at.matches(request.arrived)]
    if len(matches) < at.ordinal or not is_same_statement(counterpart := matches[at.ordinal - 1], failed):
        return
    actual_before = [request for request in actual.requests[: failed.index] if request.has_effect]
    actual_after = [request for request in actual.requests[failed.index :] if request.has_effect]
    for damage, first, missing in _list_pairs_around(usual, counterpart):
        if damage == "leaked lock" and (missing is counterpart or counterpart.arrived.key == first.arrived.key):
            continue  # No code can release a lock if a request for that lock fails.
        done = next((request for request in reversed(actual_before) if is_same_statement(request, first)), None)
        if done is not None and not _may_repair(actual_after, done, missing):
            yield damage, done, missing


def _list_pairs_around(usual: Recording, request: Request) -> Iterator[tuple[Damage, Request, Request]]:
    """Yield (damage, write before `request`, the write that it needs) for the pairs that `request` can interrupt.

    Both writes belong to one operation. `request` may come from another line of the test, as in the body of `with lock:`.
    """
    flow = [each for each in usual.requests if each.outcome and _share_flow(usual, each, request)]
    successors = dict(pairwise(flow))
    writes = [each for each in flow if each.has_effect]
    for position, first in enumerate(writes):
        if first.index >= request.index:
            return
        for later in writes[position + 1 : position + 1 + _DISTANCE_MAX]:
            is_next = later is successors[first]
            if _get_test_lines(first) == _get_test_lines(later) and (damage := classify_pair(first, later, is_next=is_next)):
                if later.index >= request.index:
                    yield damage, first, later
                break


def is_same_statement(request: Request, other: Request) -> bool:
    """Return whether two requests, perhaps of different runs, have the same command and come from the same place."""
    is_same_command = (request.arrived.command, request.arrived.queued) == (other.arrived.command, other.arrived.queued)
    return is_same_command and request.place == other.place


def _share_flow(recording: Recording, request: Request, other: Request) -> bool:
    """Return whether both requests come from one thread or task, with no response to the test between them."""
    if recording.has_response_between(request, other):
        return False
    if request.call is None or other.call is None:
        return request.call is other.call
    return request.call.origin.flow == other.call.origin.flow


def _get_test_lines(request: Request) -> tuple[str, ...]:
    """Return the lines of test code that have led to `request`, as far as they are known."""
    return request.call.test_lines if request.call else ()


def _may_repair(following: Sequence[Request], done: Request, missing: Request) -> bool:
    """Return whether the `following` writes do the work of `missing`, or may undo the write `done`.

    A repeat of `done`, as when a worker takes its next job, undoes nothing and needs a counterpart of its own.
    """
    others = [later for later in following if not is_same_statement(later, done) or is_same_statement(later, missing)]
    repeat_count = len(following) - len(others)
    if sum(is_same_statement(later, missing) for later in others) > repeat_count:
        return True
    return any(state.key == done.arrived.key for later in others for state in later.keys)
