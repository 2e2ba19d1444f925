"""Finds damage that needs no assertion, by comparing a run with the run without faults. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Literal

from hashslot.node.rehearse.trace import Breakpoint, KeyState
from hashslot.node.text import glob
from hashslot.testing.exploration.call_sites import format_location
from hashslot.testing.exploration.faults import REPLY_FAULTS
from hashslot.testing.exploration.points import KeyGeneralizer
from hashslot.testing.exploration.recording import Recording, Request, RunResult


@dataclass(frozen=True, slots=True)
class SideEffect:
    """The subject of a warning.

    Attributes:
        request: The write that has taken effect twice, or the last write to the key without a TTL.
        other: Its repeat, or the request that sets the TTL in the run without faults.
        key: The key without a TTL.
    """

    kind: Literal["double write", "missing TTL"]
    run: RunResult
    request: Request
    other: Request
    key: bytes = b""


class Baseline:
    """The effects of a block without faults."""

    def __init__(self, recording: Recording) -> None:
        """Collect the requests of `recording`, a run without faults, and the keys to which they have given a TTL."""
        self._requests, self._options = recording.requests, recording.options
        self._ttl_setters: dict[tuple[int, bytes], Request | None] = {}
        """By database and key, the request that has given a written key its TTL, or None if it has none at last."""
        for request, state in _list_key_states(recording):
            name = state.database, state.key
            if state.exists:
                self._ttl_setters[name] = (self._ttl_setters.get(name) or request) if state.has_ttl else None
        self._patterns = KeyGeneralizer(key for _, key in self._ttl_setters)

    def compare(self, run: RunResult) -> Iterator[SideEffect]:
        """Yield the double writes and missing TTLs in `run`, provided that it has exactly one fault, which has fired."""
        if len(run.plan.injections) == 1 and run.has_fired:
            yield from self._find_double_write(run, run.plan.injections[0].breakpoint)
            yield from self._find_missing_ttls(run)

    def _find_double_write(self, run: RunResult, at: Breakpoint) -> Iterator[SideEffect]:
        """Yield the request whose reply is missing, if it was sent again and has then changed a value further.

        A repeat is harmless if it changes no value, as SET does, or restores the first result, as in a repeated pipeline
        of DEL and RPUSH.
        """
        requests, fired = run.recording.requests, run.recording.fired[0]
        first = fired.request
        if fired.fault not in REPLY_FAULTS or not first.has_effect or first.digests is None:
            return
        has_extra_write = _count_writes(requests, at) > _count_writes(self._requests, at)
        for later in requests[first.index + 1 :]:
            if later.digests is None or later.digests.request != first.digests.request:
                continue
            if later.outcome and later.arrived.connection != first.arrived.connection:
                is_retry = has_extra_write or (first.call is not None and later.call is first.call)
                if is_retry and later.digests.after not in (later.digests.before, first.digests.after):
                    yield SideEffect("double write", run, first, later)
                return

    def _find_missing_ttls(self, run: RunResult) -> Iterator[SideEffect]:
        """Yield the keys that `run` has written and left without a TTL, and that otherwise have one."""
        last = {(state.database, state.key): (request, state) for request, state in _list_key_states(run.recording)}
        for request, state in last.values():
            setter = self._find_ttl_setter(state) if state.exists and not state.has_ttl else None
            if setter is not None and not self._are_separate_steps(request, setter):
                yield SideEffect("missing TTL", run, request, setter, state.key)

    def _find_ttl_setter(self, state: KeyState) -> Request | None:
        """Return the request that gave the key of `state` its TTL in the run without faults, or None.

        That run may lack the key, because its name is random. All keys with a similar name must then have got a TTL.
        """
        if (state.database, state.key) in self._ttl_setters:
            return self._ttl_setters[state.database, state.key]
        pattern = self._patterns.choose(state.key)
        setters = [
            setter
            for (database, key), setter in self._ttl_setters.items()
            if database == state.database and glob.match(pattern, key)
        ]
        return setters[0] if setters and all(setters) else None

    def _are_separate_steps(self, write: Request, setter: Request) -> bool:
        """Return whether the block is a whole test that writes a key in one line, and sets its TTL in another."""
        lines = [request.call.origin.test_line if request.call else None for request in (write, setter)]
        return self._options.counts_errors and lines[0] != lines[1]


def has_asserted_repeated_delete(run: RunResult) -> bool:
    """Return whether `run` has failed an assertion in the line of the test whose DEL or UNLINK was sent again.

    The keys are gone as intended, and only the count in the reply differs. That is true of every client that retries.
    """
    if run.error is None or run.error.kind != "AssertionError" or len(run.recording.fired) != 1:
        return False
    fault, first = run.recording.fired[0].fault, run.recording.fired[0].request
    if fault not in REPLY_FAULTS or first.arrived.command not in ("del", "unlink") or not first.has_effect:
        return False
    if first.call is None or (line := first.call.origin.test_line) is None:
        return False
    is_repeated = any(later.call is first.call and later.outcome for later in run.recording.requests[first.index + 1 :])
    return is_repeated and format_location(*line) == run.error.location


def _list_key_states(recording: Recording) -> Iterator[tuple[Request, KeyState]]:
    """Yield each write of `recording` with the state in which it has left each of its keys, except ignored ones."""
    for request in recording.requests:
        for state in request.keys:
            if not any(glob.match(pattern, state.key) for pattern in recording.options.ignored):
                yield request, state


def _count_writes(requests: list[Request], at: Breakpoint) -> int:
    """Count the `requests` that have an effect and that match the command and key of the breakpoint `at`."""
    return sum(request.has_effect and at.matches(request.arrived) for request in requests)
