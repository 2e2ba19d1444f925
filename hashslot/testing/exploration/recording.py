"""The requests of a block, as the nodes report them, and the result of a run. Performs I/O: reads the trace."""

import hashlib
import re
import threading
from collections.abc import Container
from dataclasses import dataclass, field
from typing import BinaryIO

import msgspec

from hashslot.node.rehearse.trace import (
    Arrived,
    Change,
    Digests,
    KeyState,
    Replied,
    RequestId,
    RequestOutcome,
    ScriptLoaded,
    Stopped,
    TraceEvent,
)
from hashslot.testing.exploration.attribution.call_sites import Call, CallLog
from hashslot.testing.exploration.clients.client_errors import ClientError
from hashslot.testing.exploration.faults import (
    FAILED_CALL_FAULTS,
    UNAVOIDABLE_FAULTS,
    UNRETRIED_FAULTS,
    ExploreOptions,
    Fault,
    RunPlan,
)
from hashslot.testing.exploration.judging.errors import ErrorTypes, is_explained

_DECODER: msgspec.json.Decoder[TraceEvent] = msgspec.json.Decoder(TraceEvent)
_NUMBERED_TOKEN = re.compile(r"\b[A-Za-z]*[0-9][A-Za-z0-9]*")


@dataclass(slots=True, eq=False)
class Request:
    """A request with its position in the block. Unless it has run, it has no `outcome`. See `Replied`."""

    index: int
    arrived: Arrived
    call: Call | None = None
    reply: str = ""
    outcome: RequestOutcome | None = None
    keys: tuple[KeyState, ...] = ()
    digests: Digests | None = None
    changes: tuple[Change, ...] = ()

    @property
    def has_effect(self) -> bool:
        """Whether this request has changed data or published a message."""
        return self.outcome in (RequestOutcome.WROTE, RequestOutcome.WROTE_EMPTY)

    @property
    def place(self) -> str:
        """The source location that sent this request or, if that is unknown, its command and key with numbers masked."""
        if self.call is not None and self.call.site:
            return self.call.site
        return f"{self.arrived.command} {_NUMBERED_TOKEN.sub('*', (self.arrived.key or b'').decode(errors='replace'))}"

    @property
    def source(self) -> str:
        """The `place` of this request, with the caller's location if that place is in a helper."""
        caller = self.call.caller if self.call else ""
        return f"{self.place}, for {caller}" if caller else self.place


@dataclass(frozen=True, slots=True)
class FiredFault:
    """A fault that has happened at `request`. The next breakpoint counts the requests from `next_index` on.

    `held_s` is how long the request has waited while the fault was prepared.
    """

    fault: Fault
    request: Request
    next_index: int
    held_s: float = 0


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response or the exit of a child process, as the test's process has received it.

    Attributes:
        error_status: Its status if that reports an error, and otherwise 0.
        is_for_application: Whether the application has received it in the middle of its work, and not the test.
    """

    time_ns: int
    error_status: int
    is_for_application: bool


@dataclass(slots=True)
class Recording:
    """One block of one run.

    Attributes:
        impossible: The faults that these servers cannot have, each with the reason.
        waited_s: How long a reply was withheld from a client that then did not time out, or 0.
        has_own_faults: Whether the test itself has injected a fault, or reset the servers, inside the block.
        thread_id: The thread that runs the block.
        duration_s: How long the block has lasted.
        has_crossed_second: Whether a new second of the real clock has begun during the block.
        ended_tasks: A sentence for each asyncio task or thread that the injected error has ended.
        usual_statuses: The `error_status` of each response in a run without faults, if that is known.
        client_errors: The errors that clients have raised after one of `FAILED_CALL_FAULTS`.
        handler: The location at which the application has caught the last of them and gone on, or "".
        last_handler: The same, or that of a handler which ends in `raise` but has returned or raised another error.
        missed_handler: The location of a handler that was meant for that error and has not caught it, or "".
        allowed_error: The class name of the exception that has ended the block and that `allow` has suppressed, or "".
    """

    options: ExploreOptions
    impossible: dict[Fault, str] = field(default_factory=dict)
    requests: list[Request] = field(default_factory=list)
    fired: list[FiredFault] = field(default_factory=list)
    waited_s: float = 0
    has_own_faults: bool = False
    thread_id: int = field(default_factory=threading.get_ident)
    duration_s: float = 0
    has_crossed_second: bool = False
    ended_tasks: list[str] = field(default_factory=list)
    responses: list[Response] = field(default_factory=list)
    usual_statuses: tuple[int, ...] = ()
    client_errors: list[ClientError] = field(default_factory=list)
    handler: str = ""
    last_handler: str = ""
    missed_handler: str = ""
    allowed_error: str = ""

    def has_response_between(self, request: Request, other: Request) -> bool:
        """Return whether a response has ended the operation of one request before the other has arrived."""
        began_ns, ended_ns = sorted((request.arrived.time_ns, other.arrived.time_ns))
        between = (response for response in self.responses if began_ns < response.time_ns < ended_ns)
        return any(request.call is None or not response.is_for_application for response in between)

    @property
    def is_absorbed(self) -> bool:
        """Whether each fault has hit only one call, which the client has then repeated with success."""
        for fired in self.fired:
            call = fired.request.call
            if call is None or fired.fault not in (Fault.CLOSED, Fault.LOST_REPLY, Fault.LATE_REPLY):
                return False
            if not any(later.call is call and later.outcome for later in self.requests[fired.request.index + 1 :]):
                return False
        return True

    @property
    def has_error_response(self) -> bool:
        """Whether a response has reported the injected error: the first after the fault, or one with an unusual status."""
        if self.is_absorbed:
            return False
        fault_ns = self.fired[0].request.arrived.time_ns
        usual = dict(enumerate(self.usual_statuses))
        later = {index: each.error_status for index, each in enumerate(self.responses) if each.time_ns > fault_ns}
        return any(status and (index == min(later) or status != usual.get(index)) for index, status in later.items())

    @property
    def has_passed_error_on(self) -> bool:
        """Whether the injected error has left the application in another way than as an exception in the test.

        A task or thread may end only with an error that the exploration has forced past the client's retries.
        """
        faults = {fired.fault for fired in self.fired}
        is_forced = bool(faults & FAILED_CALL_FAULTS) or (self.options.retry and not faults.isdisjoint(UNRETRIED_FAULTS))
        return self.has_error_response or (is_forced and bool(self.ended_tasks))


@dataclass(frozen=True, slots=True)
class RunError:
    """The exception that has ended a run: its type's name, its message, and the application's file and line.

    `chains` holds the types of the causes in each of its chains (`judging/errors.py`). It is empty if they are unknown.
    `is_from_client` is true if a test on the control port has reported it as an error of its client, after a fault.
    `caught` holds the same types as `chains` for the exceptions that the test has caught (`judging/caught_errors.py`).
    """

    kind: str
    message: str
    location: str = ""
    chains: tuple[ErrorTypes, ...] = ()
    is_from_client: bool = False
    caught: tuple[ErrorTypes, ...] = ()


@dataclass(slots=True)
class RunResult:
    """One run of a test, with its blocks by name."""

    plan: RunPlan
    blocks: dict[str, Recording] = field(default_factory=dict)
    error: RunError | None = None
    is_skipped: bool = False

    @property
    def recording(self) -> Recording:
        """The recording of the `explore()` block that this run injects faults into. Empty if it was never reached."""
        return self.blocks.get(self.plan.block) or Recording(ExploreOptions())

    @property
    def has_fired(self) -> bool:
        """Whether all planned faults have happened."""
        return len(self.recording.fired) == len(self.plan.injections)

    @property
    def has_verdict(self) -> bool:
        """Whether a fault has fired, and the run shows how the application copes with it.

        An injected error shows that only if no retry was meant to hide the fault, and only the faulty request has failed.
        """
        faults = {fired.fault for fired in self.recording.fired}
        if not self.has_raised_injected_error:
            return bool(faults)
        return faults <= FAILED_CALL_FAULTS | UNRETRIED_FAULTS

    @property
    def has_raised_injected_error(self) -> bool:
        """Whether the run ended only with the client error that its injected fault causes, which is not a test failure.

        Such an error is tolerated if the option `counts_errors` is set, if the fault was one that no client can
        hide, or if the test has itself reported the error as the client's.
        """
        options, faults = self.recording.options, [fired.fault for fired in self.recording.fired]
        if self.error is not None and self.error.is_from_client:
            return True
        if self.error is None or not self.error.chains or not (options.counts_errors or UNAVOIDABLE_FAULTS & set(faults)):
            return False
        if self.recording.has_passed_error_on:
            return True
        may_have_caught = options.counts_errors and not self.recording.is_absorbed
        if may_have_caught and any(is_explained(causes, faults, options.allow) for causes in self.error.caught):
            return True
        return all(is_explained(causes, faults, options.allow) for causes in self.error.chains)


class TraceReader:
    """Collects the requests of a trace that is being written."""

    def __init__(self, file: BinaryIO, calls: CallLog, requests: list[Request]) -> None:
        """Prepare to read the nodes' trace events from the unbuffered `file`, appending each request to `requests`.

        `calls` supplies the client call that sent each request.
        """
        self._file, self._calls, self._requests = file, calls, requests
        self._by_id: dict[RequestId, Request] = {}
        self._partial_line = b""
        self._scripts: dict[bytes, tuple[int, bytes]] = {}
        """By SHA-1, the number of requests before each script was last loaded, and its body."""
        self.stops: list[tuple[Request, int]] = []
        """The requests that have reached a breakpoint, with the IDs of their clients."""

    def read(self) -> None:
        """Read the events appended to the trace file, and update the recorded requests, replies, stops and scripts."""
        *lines, self._partial_line = (self._partial_line + self._file.read()).split(b"\n")
        for event in map(_DECODER.decode, lines):
            match event:
                case Arrived():
                    self._by_id[event.id] = Request(len(self._requests), event, self._calls.find(event))
                    self._requests.append(self._by_id[event.id])
                case Replied() if request := self._by_id.get(event.id):
                    request.reply, request.outcome = event.text, event.outcome
                    request.keys, request.digests, request.changes = event.keys, event.digests, event.changes
                case Stopped() if request := self._by_id.get(event.id):
                    self.stops.append((request, event.client_id))
                case ScriptLoaded():
                    sha = hashlib.sha1(event.body, usedforsecurity=False).hexdigest().encode()
                    self._scripts[sha] = len(self._requests), event.body

    def list_unused_scripts(self, before: Request, failed: Container[Request]) -> list[bytes]:
        """Return the source of each Lua script that was not called between its last load and the request `before`.

        Only loads inside the `explore()` block count. The calls in `failed` are ignored, because their clients are still
        retrying them.
        """
        calls = (request for request in self._requests[: before.index] if request not in failed)
        last_calls = {sha.lower(): call.index for call in calls for sha in call.arrived.args[1:2]}
        return [body for sha, (index, body) in self._scripts.items() if last_calls.get(sha, -1) < index]
