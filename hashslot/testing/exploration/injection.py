"""Traces one block on test servers, and injects the faults of its run. Performs I/O: commands to the nodes, and files.

The nodes hold the request at a breakpoint, and its client learns of a crash only when the successor serves. So the result of
a run does not depend on how long a failover takes on this machine.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import msgspec

from hashslot.local.remote_control.messages import NodeHandle, NotStarted
from hashslot.node.net.clock import monotonic_ms, ticks_ns
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.rehearse.trace import Breakpoint
from hashslot.testing.exploration.attribution.call_sites import CallLog, is_called_by_application
from hashslot.testing.exploration.attribution.handlers import locate_handler, locate_missed_handler
from hashslot.testing.exploration.clients.client_errors import ClientError, ClientErrorLog
from hashslot.testing.exploration.clients.client_retries import check_retry_policies, force_retries, limit_retries
from hashslot.testing.exploration.clients.client_waits import (
    EarlyTimeout,
    skip_backoff,
    skip_cluster_pauses,
    skip_refresh_wait,
)
from hashslot.testing.exploration.containment.log_tracebacks import log_plain_tracebacks
from hashslot.testing.exploration.failed_request import FailedRequest
from hashslot.testing.exploration.faults import (
    FAILED_CALL_FAULTS,
    LASTING_FAULTS,
    NO_SLOTS,
    UNKNOWN_TIMEOUT_S,
    UNRETRIED_FAULTS,
    ExploreOptions,
    Fault,
    Injection,
    choose_duration_s,
)
from hashslot.testing.exploration.judging.ended_tasks import record_ended_tasks
from hashslot.testing.exploration.judging.responses import observe_responses
from hashslot.testing.exploration.recording import FiredFault, Recording, Request, Response, TraceReader

if TYPE_CHECKING:
    from hashslot.testing.cluster import Cluster
    from hashslot.testing.servers import ManagedServers

POLL_INTERVAL_S = 0.001
_CLIENT_POLL_INTERVAL_S = 0.02
_TIMEOUT_MARGIN_S = 2.0
_SKIPPED_WAIT_S = 0.2
_RECOVERY_S = 1.0
"""The time that a block is assumed to need for handling a timeout."""
_CLOSE_CLIENTS = [["CLIENT", "KILL", "TYPE", kind] for kind in ("normal", "pubsub")]
_FAILED_REQUEST_PERIODS_MAX = 5
_REFUSALS_MAX = 200
"""Downtime ends after this number of refused requests, because a client may retry for ever without waiting."""


@dataclass(frozen=True, slots=True)
class ExplorationTarget:
    """Test servers, with the internal operations that a trace needs. `list_nodes` returns the running data nodes."""

    servers: ManagedServers
    directory: RehearseDirectory
    execute: Callable[..., list[list[Any]]]
    list_nodes: Callable[[], list[NodeHandle]]
    find_primary: Callable[[bytes], NodeHandle]
    find_replicas: Callable[[NodeHandle], list[NodeHandle]]
    primary_count: int
    is_clustered: bool

    @classmethod
    def from_servers(cls, servers: ManagedServers) -> ExplorationTarget:
        """Return the target for the running `servers`."""
        group = servers._parts.group
        topology = servers._parts.topology
        return cls(
            servers,
            group.shared_directory,
            group.execute,
            lambda: list(filter(topology.serves_data, group.running_nodes)),
            topology.find_primary,
            topology.find_replicas,
            len(topology.get_initial_primaries()),
            topology.is_clustered,
        )


class _Stop(NamedTuple):
    """A request that waits at a breakpoint."""

    request: Request
    node: NodeHandle
    client_id: int


class TracedBlock:
    """One block of one run. Between `begin` and `end`, call `poll` every `POLL_INTERVAL_S` while it returns True."""

    def __init__(self, target: ExplorationTarget, options: ExploreOptions, injections: Sequence[Injection]) -> None:
        """Prepare to trace one `explore()` block on the servers of `target`, and inject the `injections` in order."""
        self._target = target
        self._servers = target.servers
        self._injections = injections
        self.recording = Recording(options, usual_statuses=injections[0].usual_statuses if injections else ())
        self._steps = self._inject_all()
        self._cleanup = ExitStack()
        self._repairs = ExitStack()
        self._remaining_s = max((injection.block_s for injection in injections), default=0) + _RECOVERY_S
        """How long the block may go on after a timeout. A skipped wait would be missing from any deadline in that time."""
        self._early_timeout = EarlyTimeout(self._remaining_s)
        self._failed_request = FailedRequest(target.directory)
        self._fails_call = any(injection.fault in FAILED_CALL_FAULTS for injection in injections)
        self._breakpoint_count = 0
        self._is_ending = False
        self._has_lost_trace = False
        """Whether a node has stopped tracing before the end, as it does at a reset."""

    def begin(self) -> None:
        """Start recording the requests of an `explore()` block, and set the breakpoint for its first planned fault.

        Raises: ValueError if the servers are already being traced, or a planned fault is impossible on them.
            RuntimeError if the option `retry` does not work with an installed client library.
        """
        path = self._target.directory.trace_path
        calls = CallLog(self._failed_request.on_call)
        if path.exists():
            raise ValueError("These servers are being explored already. Blocks cannot be nested.")
        self.recording.impossible = self._list_impossible_faults()
        for injection in self._injections:
            if reason := self.recording.impossible.get(injection.fault):
                raise ValueError(f"Cannot inject {injection.fault.value}: {reason}.")
        if self.recording.options.retry:
            check_retry_policies()
        self._earlier_faults = self._count_faults()
        with ExitStack() as cleanup:
            cleanup.callback(path.unlink, missing_ok=True)
            self._reader = TraceReader(cleanup.enter_context(path.open("w+b", buffering=0)), calls, self.recording.requests)
            if self._fails_call:
                cleanup.enter_context(skip_backoff())  # From the start, so that a forked child inherits it.
                cleanup.enter_context(skip_cluster_pauses())
                cleanup.enter_context(limit_retries(self._failed_request.is_failing_again))
            if self._injections:
                cleanup.enter_context(ClientErrorLog(self.recording.client_errors, self._failed_request.on_error).observe())
            cleanup.enter_context(calls.observe())  # Its wrappers must be the outermost, to see the caller's stack.
            cleanup.enter_context(log_plain_tracebacks())
            if self.recording.options.knows_errors:
                cleanup.enter_context(observe_responses(self._on_response))
            if self._injections:
                cleanup.enter_context(record_ended_tasks(self.recording))
            if self.recording.options.retry and any(each.fault not in UNRETRIED_FAULTS for each in self._injections):
                cleanup.enter_context(force_retries())
            if any(injection.fault in (Fault.LATE_REPLY, Fault.TIMED_OUT_REQUEST) for injection in self._injections):
                cleanup.enter_context(self._early_timeout.observe())
            cleanup.callback(self._end_trace)
            first = [self._build_break(injection.breakpoint) for injection in self._injections[:1]]
            self._target.execute(self._target.list_nodes(), ["REHEARSE", "TRACE", "START"], *first)
            self._cleanup = cleanup.pop_all()
        self._began_ms = monotonic_ms()

    def poll(self) -> bool:
        """Inject the next planned fault if a request has reached its breakpoint. Return whether to poll again."""
        try:
            return next(self._steps, False) is None
        except BaseException:
            self._end_trace()  # No client may stay at a breakpoint.
            raise

    def end(self) -> None:
        """Stop recording the requests of this `explore()` block, and undo the faults that were injected into it."""
        self._is_ending = True
        ended_ms = monotonic_ms()
        self.recording.duration_s = (ended_ms - self._began_ms) / 1000
        self.recording.has_crossed_second = ended_ms // 1000 != self._began_ms // 1000
        with self._repairs, self._cleanup:
            self.poll()
        if error := self._find_injected_error():
            self.recording.handler = locate_handler(error.path, error.kind)
            if error.kind is not error.timeout_kind:
                self.recording.last_handler = locate_handler(error.path, error.kind, may_raise=True)
            self.recording.missed_handler = locate_missed_handler(error.path, error.kind)
        if not self._injections:
            self.recording.has_own_faults = self._has_lost_trace or self._count_faults() != self._earlier_faults

    def _find_injected_error(self) -> ClientError | None:
        """Return the error with which a client has given up on the request of the last fault, or None."""
        errors = self.recording.client_errors
        if not (errors and self.recording.fired):
            return None
        fired = self.recording.fired[-1]
        if fired.fault in FAILED_CALL_FAULTS:
            return errors[-1]  # The earlier ones were followed by the application's retries.
        if (call := fired.request.call) is None:
            return None
        # Other faults also hit other threads and later requests.
        later = (error for error in errors if error.time_ns > call.time_ns)
        return next((error for error in later if error.origin.thread_id == call.origin.thread_id), None)

    def _on_response(self, error_status: int) -> None:
        """Record an HTTP response or an exit status. A client is no longer retrying a failed request by then."""
        self.recording.responses.append(Response(ticks_ns(), error_status, is_called_by_application()))
        self._failed_request.end()

    def _count_faults(self) -> int:
        """Return a number that changes with each injected fault and each restart."""
        parts = self._servers._parts
        return parts.group.starts + sum(not str(event).startswith("clock") for event in parts.history.events)

    def _end_trace(self) -> None:
        """Stop tracing on all nodes that still answer, and read the last events."""
        for node in self._target.list_nodes():
            with suppress(OSError, NotStarted):
                self._has_lost_trace |= not self._send(node, "REHEARSE", "TRACE", "END")
        self._reader.read()

    def _list_impossible_faults(self) -> dict[Fault, str]:
        """Return the faults that these servers cannot have, each with the reason."""
        nodes = self._target.list_nodes()
        impossible = {}
        if self._target.primary_count == 1:
            impossible[Fault.SLOT_MOVE] = "there is only one primary" if self._target.is_clustered else NO_SLOTS
        if len(nodes) <= self._target.primary_count:
            impossible[Fault.STALE_REPLICA] = "there are no replicas"
        elif self._is_synchronous(nodes[0]):
            impossible[Fault.LOST_WRITE] = "synchronous replication loses no acknowledged write"
        return impossible

    def _is_synchronous(self, node: NodeHandle) -> bool:
        """Return whether `node` replicates synchronously."""
        return bool(self._send(node, "CONFIG", "GET", "sync-eligible")[1:] == [b"yes"])

    def _send(self, node: NodeHandle, *request: object) -> Any:
        """Send `request` to `node`, and return its reply."""
        return self._target.execute([node], request)[0][0]

    # Breakpoints ------------------------------------------------------------------------------------------------------

    def _build_break(self, at: Breakpoint) -> list[object]:
        """Return the REHEARSE TRACE BREAK command that sets the breakpoint `at`, counting matching requests from zero."""
        self._breakpoint_count += 1
        counter = b"breakpoint-%d" % self._breakpoint_count
        self._target.directory.remove_matches(counter)
        return [
            "REHEARSE",
            "TRACE",
            "BREAK",
            counter,
            msgspec.json.encode(msgspec.structs.replace(at, measures_all=self._fails_call)),
        ]

    def _set_breakpoint(self, at: Breakpoint) -> None:
        """Set the breakpoint `at` on all nodes, so that they hold back the matching request. Matches count from now."""
        self._target.execute(self._target.list_nodes(), self._build_break(at))

    def _await_stop(self) -> Generator[None, None, _Stop | None]:
        """Keep yielding until a node holds a request at the breakpoint, and return that request with its node and client.

        Returns None if the test's `explore()` block ends first.
        """
        self._reader.read()
        while not (self._reader.stops or self._is_ending):
            yield
            self._reader.read()
        if not self._reader.stops:
            return None
        request, client_id = self._reader.stops.pop(0)
        return _Stop(request, self._servers.node(request.arrived.id[0]), client_id)

    def _sleep(self, seconds: float) -> Iterator[None]:
        """Keep yielding until `seconds` of real time have passed, or the test's `explore()` block ends."""
        deadline_ns = ticks_ns() + seconds * 1e9
        while not self._is_ending and ticks_ns() < deadline_ns:
            yield

    def _resume(self, stop: _Stop | None) -> None:
        """Release the client that a node holds at the breakpoint `stop`, unless that node has been killed."""
        if stop is not None and self._servers.node(stop.node).pid:
            self._send(stop.node, "REHEARSE", "TRACE", "RESUME", stop.client_id)

    # Faults -----------------------------------------------------------------------------------------------------------

    def _inject_all(self) -> Iterator[None]:
        """Inject the planned faults in order, each when its request reaches the breakpoint. Yields while it waits."""
        for number, injection in enumerate(self._injections, 1):
            if (stop := (yield from self._await_stop())) is None:
                return
            if injection.only_delay_s:
                yield from self._sleep(injection.only_delay_s)
                self._resume(stop)
                return
            fault = injection.fault
            waiting: _Stop | None = stop
            if fault is Fault.LOST_WRITE:
                waiting = yield from self._acknowledge_write(stop)
            for following in self._injections[number : number + 1]:
                self._set_breakpoint(following.breakpoint)
            self._reader.read()
            next_index = len(self.recording.requests)
            if fault is not Fault.LATE_REPLY:
                self._inject(fault, stop)
            elif not (yield from self._await_timeout(stop, injection.wait_s_max)):
                self._end_trace()
                return
            held_s = (ticks_ns() - stop.request.arrived.time_ns) / 1e9
            self.recording.fired.append(FiredFault(fault, stop.request, next_index, held_s))
            self._resume(waiting)
            if fault in LASTING_FAULTS:
                yield from self._await_end_of_fault(fault, stop.request)
                self._repairs.close()

    def _await_end_of_fault(self, fault: Fault, request: Request) -> Iterator[None]:
        """Keep yielding while the lasting `fault` at `request` goes on.

        A failed request is extended while its client still retries, which can take seconds on a busy machine.
        """
        is_call_known = request.call is not None
        for _ in range(_FAILED_REQUEST_PERIODS_MAX if fault in FAILED_CALL_FAULTS and is_call_known else 1):
            attempts = self._failed_request.count_attempts()
            yield from self._sleep(choose_duration_s(fault, is_call_known=is_call_known))
            if self._failed_request.count_attempts() == attempts:
                return

    def _inject(self, fault: Fault, stop: _Stop) -> None:
        """Inject `fault`, such as a crash or a closed connection, while a node holds a request at the breakpoint `stop`."""
        servers = self._servers
        node = stop.node
        match fault:
            case Fault.CLOSED | Fault.LOST_REPLY:
                self._send(node, "CLIENT", "KILL", "ID", stop.client_id)
            case Fault.CRASH_BEFORE | Fault.CRASH_AFTER:
                self._crash(stop)
            case Fault.DOWNTIME:
                self._repairs.enter_context(skip_backoff())
                self._repairs.callback(self._send, node, "REHEARSE", "TRACE", "REFUSE", 0)
                self._target.execute([node], ["REHEARSE", "TRACE", "REFUSE", _REFUSALS_MAX], *_CLOSE_CLIENTS)
            case Fault.FAILED_REQUEST | Fault.FAILED_REPLY | Fault.TIMED_OUT_REQUEST:
                if fault is Fault.TIMED_OUT_REQUEST:
                    self._early_timeout.arm_all()
                self._repairs.callback(self._failed_request.end)
                self._target.execute(self._target.list_nodes(), self._failed_request.begin(stop.request))
                self._send(node, "CLIENT", "KILL", "ID", stop.client_id)
            case Fault.LOST_WRITE:
                if self._is_primary(node):
                    self._send(node, "REHEARSE", "ROLLBACK")
                self._crash(stop)
            case Fault.SLOT_MOVE:
                self._move_slot(stop.request.arrived.key or b"")
            case Fault.STALE_REPLICA:
                self._repairs.callback(servers.heal)
                for replica in self._target.find_replicas(node):
                    servers.lag(replica)
            case Fault.OOM:
                settings = self._send(node, "CONFIG", "GET", "maxmemory", "maxmemory-policy")
                self._repairs.callback(self._send, node, "CONFIG", "SET", *settings)
                self._send(node, "CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 1)
            case Fault.OUTAGE:
                self._repairs.callback(servers.heal)
                servers.kill(node, failover=False)

    def _crash(self, stop: _Stop) -> None:
        """Crash the node that holds a request at the breakpoint `stop`: promote a replica, and then kill the node.

        If no replica can take over, imitate a restart that takes no time: the node keeps its data, and loses its scripts
        and clients. A script that has just been loaded stays. Clients reload a script only once for each call, and this
        client has done so only because tests start with an empty cache.
        """
        failed = [fired.request for fired in self.recording.fired if fired.fault is not Fault.LOST_WRITE]
        loads = [["SCRIPT", "LOAD", body] for body in self._reader.list_unused_scripts(stop.request, failed)]
        node = stop.node
        waits_for_primary = self._target.primary_count == 1 and self._is_synchronous(node)
        if not waits_for_primary and (replicas := self._target.find_replicas(node)):
            self._target.execute(replicas, *loads)
            self._repairs.callback(self._servers.heal)
            self._repairs.enter_context(skip_refresh_wait())
            self._servers.partition(node)
            self._servers.kill(node, failover=False, save=False)
        else:
            self._target.execute([node], ["SCRIPT", "FLUSH"], *loads, *_CLOSE_CLIENTS)

    def _is_primary(self, node: NodeHandle) -> bool:
        """Return whether `node` is a primary."""
        return bool(self._send(node, "ROLE")[0] == b"master")

    def _move_slot(self, key: bytes) -> None:
        """Move the slot of `key` to another primary."""
        cluster = cast("Cluster", self._servers)
        source = self._target.find_primary(key)
        group = cluster._parts.group
        others = (node for node in self._target.list_nodes() if node != source and group.describe_state(node) == "up")
        cluster.move_slot(key, next(filter(self._is_primary, others), source))
        if len(self._injections) == 1:  # With the slot back in place, the next reset need not restart the nodes.
            self._repairs.callback(cluster.move_slot, key, source)

    def _acknowledge_write(self, stop: _Stop) -> Generator[None, None, _Stop | None]:
        """Set up a lost write: checkpoint the node, then let the client held at `stop` run until a write takes effect.

        Returns the breakpoint stop at which its next request is held, or None if the `explore()` block ends first.
        """
        self._send(stop.node, "REHEARSE", "CHECKPOINT")
        waiting: _Stop | None = stop
        while waiting is not None and not any(later.has_effect for later in self.recording.requests[stop.request.index :]):
            self._set_breakpoint(Breakpoint())
            self._resume(waiting)
            waiting = yield from self._await_stop()
        return waiting

    def _await_timeout(self, stop: _Stop, wait_s_max: float) -> Generator[None, None, bool]:
        """Wait for a client to time out while its reply is withheld at the breakpoint `stop`. Return whether it has.

        Most clients disconnect when they time out. A client that stays connected counts as timed out only if the test has
        stated its timeout. A timeout above `wait_s_max` happens only if its wait can be skipped.
        """
        stated_s = self.recording.options.timeout_s
        call = stop.request.call
        if stated_s is not None:
            limit_s = 1.5 * stated_s + 0.1
        elif call is not None and call.timeout_s is not None and call.timeout_s < inf:
            limit_s = call.timeout_s + _TIMEOUT_MARGIN_S
        else:
            limit_s = UNKNOWN_TIMEOUT_S
        may_skip = self._may_skip_wait(stop.request)
        timeout_s = stated_s or (call.timeout_s if call else None) or UNKNOWN_TIMEOUT_S
        if timeout_s > wait_s_max:
            limit_s = _SKIPPED_WAIT_S if may_skip else POLL_INTERVAL_S
            stated_s = None
        deadline_ns = ticks_ns() + limit_s * 1e9
        while not self._is_ending and self._send(stop.node, "CLIENT", "LIST", "ID", stop.client_id):
            if may_skip and self._early_timeout.arm():
                self._send(stop.node, "CLIENT", "KILL", "ID", stop.client_id)
                break
            if may_skip and call is not None and call.timeout_s is not None:
                self._early_timeout.expire_callers_timeout(call.timeout_s)
            if ticks_ns() > deadline_ns:
                self.recording.waited_s = limit_s if stated_s is None else 0
                return stated_s is not None
            yield from self._sleep(_CLIENT_POLL_INTERVAL_S)
        return True

    def _may_skip_wait(self, request: Request) -> bool:
        """Return whether the client of `request` may be made to time out at once, instead of after its real timeout.

        The request must come from the block's own thread, and no key may expire before the timeout and the rest of the
        block would have passed. A timeout that the test has given as an option is never skipped.
        """
        call = request.call
        recording = self.recording
        if call is None or call.timeout_s is None or recording.options.timeout_s is not None:
            return False
        replies = self._target.execute(self._target.list_nodes(), ["REHEARSE", "TRACE", "EXPIRY"])
        expires = any(ttl_ms is not None and ttl_ms <= (call.timeout_s + self._remaining_s) * 1000 for (ttl_ms,) in replies)
        return call.origin.thread_id == recording.thread_id and not expires
