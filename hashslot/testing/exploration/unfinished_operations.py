"""Finds the damage that an operation leaves if one of its requests fails for good. No I/O.

The error usually ends the test, so no assertion sees that damage. The run without faults shows which later write would
have released a lock, or stored what an earlier write has taken away. Other writes are not required to be atomic.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Literal

from hashslot.node.rehearse.trace import Breakpoint, RequestOutcome
from hashslot.testing.exploration.recording import Recording, Request

Damage = Literal["leaked lock", "half-finished update"]

_POPS = frozenset(("lpop", "rpop", "blpop", "brpop", "lmpop", "blmpop", "zpopmin", "zpopmax", "bzpopmin", "bzpopmax"))
_REMOVALS = frozenset(("srem", "zrem", "lrem", "hdel"))
_ADDITIONS = frozenset(("sadd", "zadd", "lpush", "rpush", "hset"))
_AMOUNTS = {"incrby": (2, 1), "decrby": (2, -1), "incrbyfloat": (2, 1), "hincrby": (3, 1), "hincrbyfloat": (3, 1)}
"""For each command that changes a number, the position of the amount, and its sign."""


def find_unfinished(usual: Recording, at: Breakpoint, actual: Recording) -> Iterator[tuple[Damage, Request, Request]]:
    """Yield (damage, write in `actual`, its missing counterpart in `usual`) for the failed request of `actual`.

    `usual` is the run without faults, and `at` the breakpoint of the failed request.
    """
    failed = actual.fired[0].request
    matches = [request for request in usual.requests if at.matches(request.arrived)]
    if len(matches) < at.ordinal or not _is_same_statement(counterpart := matches[at.ordinal - 1], failed):
        return
    writes = [request for request in usual.requests if request.has_effect and _share_operation(usual, request, counterpart)]
    actual_before = [request for request in actual.requests[: failed.index] if request.has_effect]
    actual_after = [request for request in actual.requests[failed.index :] if request.has_effect]
    for position, first in enumerate(writes):
        if first.index >= counterpart.index:
            return
        damage, missing = _find_counterpart(first, writes[position + 1 :])
        if missing is None or missing.index < counterpart.index or (damage == "leaked lock" and missing is counterpart):
            continue  # No code can release a lock if that very request fails.
        done = next((request for request in reversed(actual_before) if _is_same_statement(request, first)), None)
        if done is not None and not any(_may_repair(later, done, missing) for later in actual_after):
            yield damage, done, missing


def _is_same_statement(request: Request, other: Request) -> bool:
    """Return whether two requests, perhaps of different runs, have the same command and come from the same place."""
    return request.arrived.command == other.arrived.command and request.place == other.place


def _share_operation(recording: Recording, request: Request, other: Request) -> bool:
    """Return whether the test has caused both requests by one call, one HTTP request or one child process."""
    responses = recording.response_times_ns
    if bisect(responses, request.arrived.time_ns) != bisect(responses, other.arrived.time_ns):
        return False
    if request.call is None or other.call is None:
        return request.call is other.call
    return request.call.operation == other.call.operation


def _may_repair(later: Request, done: Request, missing: Request) -> bool:
    """Return whether the write `later` does the work of `missing`, or may undo the write `done`."""
    return _is_same_statement(later, missing) or any(state.key == done.arrived.key for state in later.keys)


def _find_counterpart(first: Request, following: Sequence[Request]) -> tuple[Damage, Request | None]:
    """Return the damage that the write `first` does alone, and the one of the `following` writes that prevents it."""
    if _takes_lock(first):
        return "leaked lock", next((later for later in following if _deletes(later, first.arrived.key)), None)
    return "half-finished update", next((later for later in following if _stores_what_was_taken(first, later)), None)


def _takes_lock(request: Request) -> bool:
    """Return whether `request` has created a key only because it did not exist."""
    arrived = request.arrived
    return arrived.command == "setnx" or (arrived.command == "set" and b"NX" in map(bytes.upper, arrived.args[3:]))


def _deletes(request: Request, key: bytes | None) -> bool:
    """Return whether `key` no longer exists after the write `request`."""
    return any(state.key == key and not state.exists for state in request.keys)


def _stores_what_was_taken(first: Request, later: Request) -> bool:
    """Return whether `first` takes an element or an amount away, and the write `later` is needed to account for it."""
    command = first.arrived.command
    if command in _POPS:
        return first.outcome is RequestOutcome.WROTE
    if command in _REMOVALS:
        return later.arrived.command in _ADDITIONS and first.arrived.args[-1] in later.arrived.args[2:]
    amount = _read_amount(first)
    return bool(amount) and _read_amount(later) == -amount


def _read_amount(request: Request) -> float:
    """Return the amount that `request` adds to a number, or 0 if it is another command."""
    with suppress(LookupError, ValueError):
        position, sign = _AMOUNTS[request.arrived.command]
        return sign * float(request.arrived.args[position])
    return 0
