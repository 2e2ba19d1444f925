"""Finds damage that needs no assertion, by comparing a run with the run without faults. No I/O."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal, get_args

from hashslot.testing.exploration.attribution.call_sites import format_location
from hashslot.testing.exploration.faults import FAILED_REQUEST_FAULTS, REPLY_FAULTS
from hashslot.testing.exploration.judging.double_writes import find_repeat
from hashslot.testing.exploration.judging.missing_ttls import UsualTtls
from hashslot.testing.exploration.judging.paired_writes import Damage
from hashslot.testing.exploration.judging.recoveries import Mistake, find_mistakes
from hashslot.testing.exploration.judging.unfinished_operations import find_unfinished, is_same_statement
from hashslot.testing.exploration.recording import Recording, Request, RunResult

_NAME_PART = re.compile(r"[\w-]+")


@dataclass(frozen=True, slots=True)
class SideEffect:
    """The subject of a warning.

    Attributes:
        request: The write that has taken effect twice, or that lacks a later request. See also `find_mistakes`.
        other: Its repeat, or that later request in the run without faults.
        key: The key without a TTL.
        renames: For parts of names in the run without faults, such as a random ID, what takes their place in `run`.
    """

    kind: Literal["double write", "missing TTL"] | Damage | Mistake
    run: RunResult
    request: Request
    other: Request
    key: bytes = b""
    renames: Mapping[str, str] = field(default_factory=dict)

    def rename(self, text: str) -> str:
        """Return `text`, which is from the run without faults, with the names that `run` has used."""
        return _NAME_PART.sub(lambda part: self.renames.get(part[0], part[0]), text)

    @property
    def causes(self) -> tuple[Request, ...]:
        """The requests that identify this warning: the write, and the later request that it lacks, if any.

        The second is needed because different lines may follow the same write.
        """
        return (self.request, self.other) if self.lacks_request else (self.request,)

    @property
    def handler(self) -> str:
        """The location of the error handler that has made the mistake, or "" if the warning is not about one."""
        if self.kind == "missed handler":
            return self.run.recording.missed_handler
        return self.run.recording.handler if self.kind in get_args(Mistake) else ""

    @property
    def lacks_request(self) -> bool:
        """Whether the damage is that the request `other` is missing."""
        return self.kind in ("missing TTL", *get_args(Damage))


class Baseline:
    """The effects of a block without faults."""

    def __init__(self, recording: Recording) -> None:
        """Collect the requests of `recording`, a run without faults, and the keys to which they have given a TTL."""
        self._recording = recording
        self._ttls = UsualTtls(recording)

    def compare(self, run: RunResult) -> Iterator[SideEffect]:
        """Compare the test run `run` with the fault-free run, and yield the damage that shows.

        Yields nothing unless `run` has exactly one fault, and that fault has fired.
        """
        if len(run.plan.injections) != 1 or not run.has_fired:
            return
        recording, at = run.recording, run.plan.injections[0].breakpoint
        fired = recording.fired[0]
        usual = self._recording
        if fired.fault in REPLY_FAULTS and (repeat := find_repeat(fired.request, at, recording.requests, usual.requests)):
            yield SideEffect("double write", run, fired.request, repeat)
        for write, setter, key in self._ttls.find_missing(recording):
            yield SideEffect("missing TTL", run, write, setter, key, self._pair_names(write, setter, fired.request))
        if fired.fault in FAILED_REQUEST_FAULTS:
            for damage, write, missing in find_unfinished(usual, at, recording):
                yield SideEffect(damage, run, write, missing, renames=self._pair_names(write, missing, fired.request))
            for mistake, request, other in find_mistakes(usual, recording):
                yield SideEffect(mistake, run, request, other)

    def _pair_names(self, write: Request, missing: Request, faulty: Request) -> dict[str, str]:
        """Return the `renames` for `missing`, a request of the run without faults that should have followed `write`.

        `faulty` is the request that has had the fault, in the run of `write`.
        """

        def rank(peer: Request) -> tuple[bool, bool, int]:
            """Return a value that is highest for the request that corresponds to `write` in the run without faults."""
            return peer.place == write.place, peer.arrived.key == missing.arrived.key, peer.index

        renames = _pair_parts(missing.arrived.text, faulty.arrived.text) if is_same_statement(missing, faulty) else {}
        earlier = self._recording.requests[: missing.index + 1]
        if usual := max((each for each in earlier if each.arrived.command == write.arrived.command), key=rank, default=None):
            renames |= _pair_parts(usual.reply, write.reply) | _pair_parts(usual.arrived.text, write.arrived.text)
        return renames


def _pair_parts(text: str, other: str) -> dict[str, str]:
    """Map the parts of the names in `text` to those at the same positions in `other`."""
    return dict(zip(_NAME_PART.findall(text), _NAME_PART.findall(other), strict=False))


def has_asserted_repeated_delete(run: RunResult) -> bool:
    """Return whether `run` has failed an assertion on the result of a DEL or UNLINK that the client has retried.

    The assertion must be on the line of the test that made the call.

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
