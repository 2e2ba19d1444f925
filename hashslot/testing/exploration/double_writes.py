"""Decides whether a write whose reply is missing has taken effect a second time. No I/O.

A client library repeats the same bytes. An application builds the request again, perhaps with a new timestamp or ID, so its
repeat is recognized by its effect.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import isclose

from hashslot.node.rehearse.trace import Breakpoint, Change
from hashslot.testing.exploration.points import KeyGeneralizer
from hashslot.testing.exploration.recording import Request


def find_repeat(first: Request, at: Breakpoint, requests: Sequence[Request], usual: Sequence[Request]) -> Request | None:
    """Return the request among `requests` that has applied the write `first` a second time, or None.

    `at` is the breakpoint of `first`, and `usual` holds the requests of the run without faults. An identical request is
    harmless if it changes no value, as SET does, or restores the first result, as in a repeated pipeline of DEL and RPUSH.
    """
    if not first.has_effect or first.digests is None:
        return None
    kinships: tuple[Callable[[Request], bool], ...] = (
        lambda other: other.has_effect and other.arrived.command == at.command and other.place == first.place,
        lambda other: other.has_effect and at.matches(other.arrived),
    )
    extra_writes = [sum(map(is_related, requests)) - sum(map(is_related, usual)) for is_related in kinships]
    names = KeyGeneralizer(state.key for request in usual for state in request.keys)
    following = [
        later
        for later in requests[first.index + 1 :]
        if later.outcome and later.arrived.connection != first.arrived.connection
    ]
    for later in following:
        if later.digests is not None and later.digests.request == first.digests.request:
            is_retry = max(extra_writes) > 0 or (first.call is not None and later.call is first.call)
            has_changed_more = later.digests.after not in (later.digests.before, first.digests.after)
            return later if is_retry and (has_changed_more or _duplicates_effect(first, later, requests, names)) else None
    written = {earlier.arrived.key for earlier in requests[: first.index + 1] if earlier.has_effect}
    for is_related, extra in zip(kinships, extra_writes, strict=True):
        related = list(filter(is_related, following)) if extra > 0 else []
        repeats = [later for later in related if _duplicates_effect(first, later, requests, names)]
        overwrites = [later for later in related if later.arrived.key in written and later not in repeats]
        if repeats and extra > len(overwrites):
            return repeats[0]
    return None


def _duplicates_effect(first: Request, later: Request, requests: Sequence[Request], names: KeyGeneralizer) -> bool:
    """Return whether the write `later` has duplicated the effect of the write `first`.

    It has if it changes the same quantity again, such as a counter, or creates a second key with a similar name.
    """
    earlier = {change.subject: change for change in first.changes}
    if any(change.subject in earlier and _repeats_change(earlier[change.subject], change) for change in later.changes):
        return True
    since = requests[first.index : later.index + 1]
    deleted = {state.key for request in since for state in request.keys if not state.exists}
    return any(
        new != old and (len(new) == len(old) or (later.place == first.place and names.is_variant(old, new)))
        for old in _list_created_keys(first) - deleted - {state.key for state in later.keys}
        for new in _list_created_keys(later)
    )


def _repeats_change(first: Change, later: Change) -> bool:
    """Return whether the change `later` repeats the change `first`, as a second INCRBY or RPUSH does.

    A stored number must change by the same amount again, which rules out timestamps. Any other quantity, such as a length,
    must only change in the same direction.
    """
    first_step, later_step = first.after - first.before, later.after - later.before
    if later.after == first.after:
        return False
    return isclose(first_step, later_step) if first.subject.kind == "number" else first_step * later_step > 0


def _list_created_keys(request: Request) -> set[bytes]:
    """Return the keys that `request` has created."""
    return {change.subject.key for change in request.changes if change.subject.kind == "existence" and change.after}
