"""Decides whether a write whose reply is missing has taken effect a second time. No I/O.

A client library repeats the same bytes. An application builds the request again, perhaps with a new timestamp or ID, so its
repeat is recognized by its effect.
"""

from collections.abc import Callable, Sequence
from math import isclose
from typing import NamedTuple

from hashslot.node.rehearse.trace import Breakpoint, Change
from hashslot.testing.exploration.points import KeyGeneralizer
from hashslot.testing.exploration.recording import Request


class _SimilarWrites(NamedTuple):
    """A kind of write. `extra` is how many more of them this run has than the run without faults."""

    includes: Callable[[Request], bool]
    extra: int


def find_repeat(first: Request, at: Breakpoint, requests: Sequence[Request], usual: Sequence[Request]) -> Request | None:
    """Return the request among `requests` that has applied the write `first` a second time, or None.

    `at` is the breakpoint of `first`, and `usual` holds the requests of the run without faults. An identical request is
    harmless if it changes no value, as SET does, or restores the first result, as in a repeated pipeline of DEL and RPUSH.
    So is a script that only refreshes timestamps, which the digests leave out.
    """
    if not first.has_effect or first.digests is None:
        return None
    groups = _group_similar_writes(first, at, requests, usual)
    names = KeyGeneralizer(state.key for request in usual for state in request.keys)
    # A client drops the connection on which a reply is missing, so a repeat arrives on another.
    following = [
        later
        for later in requests[first.index + 1 :]
        if later.outcome and later.arrived.connection != first.arrived.connection
    ]
    for later in following:
        if later.digests is not None and later.digests.request == first.digests.request:
            is_retry = any(group.extra > 0 for group in groups) or (first.call is not None and later.call is first.call)
            has_changed_more = later.digests.after not in (later.digests.before, first.digests.after)
            return later if is_retry and (has_changed_more or _duplicates_effect(first, later, requests, names)) else None
    return _find_rebuilt_repeat(first, following, groups, requests, names)


def _group_similar_writes(
    first: Request, at: Breakpoint, requests: Sequence[Request], usual: Sequence[Request]
) -> list[_SimilarWrites]:
    """Return two kinds of writes that resemble `first`: the same command from the same line, and those that match `at`."""

    def is_from_same_line(other: Request) -> bool:
        """Return whether `other` is a write with the command of `first`, from the same place in the code."""
        return other.has_effect and other.arrived.command == at.command and other.place == first.place

    def matches_breakpoint(other: Request) -> bool:
        """Return whether `other` is a write that the breakpoint of `first` describes."""
        return other.has_effect and at.matches(other.arrived)

    return [
        _SimilarWrites(includes, sum(map(includes, requests)) - sum(map(includes, usual)))
        for includes in (is_from_same_line, matches_breakpoint)
    ]


def _find_rebuilt_repeat(
    first: Request,
    following: Sequence[Request],
    groups: Sequence[_SimilarWrites],
    requests: Sequence[Request],
    names: KeyGeneralizer,
) -> Request | None:
    """Return the request among `following` that differs from the write `first` but duplicates its effect, or None."""
    written = {earlier.arrived.key for earlier in requests[: first.index + 1] if earlier.has_effect}
    for group in groups:
        if group.extra <= 0:
            continue
        similar = list(filter(group.includes, following))
        repeats = [later for later in similar if _duplicates_effect(first, later, requests, names)]
        # Writing an earlier key again is harmless, and may account for all the extra writes.
        overwrites = [later for later in similar if later.arrived.key in written and later not in repeats]
        if repeats and group.extra > len(overwrites):
            return repeats[0]
    return None


def _duplicates_effect(first: Request, later: Request, requests: Sequence[Request], names: KeyGeneralizer) -> bool:
    """Return whether the write `later` has duplicated the effect of the write `first`.

    It has if it changes the same quantity again, such as a counter, or creates a second key with a similar name.
    """
    if has_changed_again(first, later):
        return True
    since = requests[first.index : later.index + 1]
    deleted = {state.key for request in since for state in request.keys if not state.exists}
    return any(
        new != old and (len(new) == len(old) or (later.place == first.place and names.is_variant(old, new)))
        for old in _list_created_keys(first) - deleted - {state.key for state in later.keys}
        for new in _list_created_keys(later)
    )


def has_changed_again(first: Request, later: Request) -> bool:
    """Return whether the write `later` has moved a quantity further that the write `first` has changed."""
    earlier = {change.subject: change for change in first.changes}
    return any(change.subject in earlier and _repeats_change(earlier[change.subject], change) for change in later.changes)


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
