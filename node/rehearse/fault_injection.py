"""Fault injection for users' tests (the REHEARSE command): faults for matching requests, and for the network.

This costs nothing when unused: requests are matched against faults only while `SlowPathFlags.FAULT_INJECTION` is set.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct

from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import NodeId
from hashslot.node.access.launcher_login import is_launcher_login
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.engine.executor import Executor, Postponed
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError, InjectedError
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.protocol.resp import Reply
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from hashslot.node.rehearse.reply_hook import asks_for_retry, run_with_reply_hook
from hashslot.node.rehearse.tracer import RequestTracer
from hashslot.node.state.adjustable_clock import AdjustableClock, ClockState
from hashslot.node.state.client import NOT_QUEUED_IN_MULTI, Client, SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.state.expiry import ActiveExpiry
from hashslot.node.state.redirection import find_endpoint
from hashslot.node.text import glob

_KEYSPACE_COMMANDS = frozenset(("dbsize", "keys", "scan", "randomkey"))
"""The commands that touch all keys of a database."""


class InjectedFault(Struct, eq=False):
    """A fault for the next requests that match.

    Attributes:
        pattern: A key, or a glob pattern for keys.
        times: How many requests are affected.
        command: The only command that is affected, as in "get" or "xgroup|create"; "" for all that have keys.
        error: The error reply, or "" for none.
        redirect: "MOVED" or "ASK" to reply with a redirect, or "".
        target: The `host:port` of the redirect, or "" for this node.
        delay_ms: How long to delay each request.
        trickle_ms: The time over which each reply is spread.
        closes: Whether to close the client's connection. Without `error` the request still runs, and only its reply is lost.
        name: The name under which REHEARSE FIRED reports it, or b"".
        is_shared: Whether `times` counts the requests on all nodes, in `rehearse-dir`.
        fired: How many requests it has affected on this node.
    """

    pattern: bytes
    times: int
    command: str = ""
    error: str = ""
    redirect: str = ""
    target: str = ""
    delay_ms: int = 0
    trickle_ms: int = 0
    closes: bool = False
    name: bytes = b""
    is_shared: bool = False
    fired: int = 0

    @property
    def affects_reply(self) -> bool:
        """Whether the request runs, and only its reply is lost or trickles."""
        return bool(self.trickle_ms) or (self.closes and not self.error)

    def match(self, command: Command, args: Args, queued: Sequence[tuple[Command, Args]] | None) -> bytes | None:
        """Check whether this fault applies to a request. Return the matching key, b"" for a keyless match, or else None.

        Inside MULTI, `queued` holds the client's queued requests. A fault of the reply then applies to EXEC, because
        nothing runs earlier. Any other fault applies when the matching request is queued, as a real error would.
        """
        if queued is not None and command.name == "exec":
            if self.command == "exec":
                return self._match_keys([key for request in queued for key in _get_keys(*request)])
            matches = (self.match(*request, None) for request in queued if self.affects_reply)
            return next((key for key in matches if key is not None), None)
        if queued is not None and self.affects_reply and command.name not in NOT_QUEUED_IN_MULTI:
            return None
        if self.command and self.command not in (command.name, command.name.partition("|")[0]):
            return None
        return self._match_keys(_get_keys(command, args))

    def _match_keys(self, keys: Sequence[bytes]) -> bytes | None:
        """Return the first of a request's `keys` that matches this fault's key pattern, or None if none does.

        Returns b"" for a request without keys if the fault names a command and its pattern is `*`. That is a match too.
        """
        if not keys and self.command and self.pattern == b"*":
            return b""
        return next((key for key in keys if key == self.pattern or glob.match(self.pattern, key)), None)


def _get_keys(command: Command, args: Args) -> Sequence[bytes]:
    """Return the keys of the request `args`."""
    return command.get_keys(args) if command.key_index else ()


class MonitoredInstance(Struct, frozen=True):
    """A server that a test's Sentinel endpoint reports. `role` is "master", "slave" or "sentinel"."""

    role: str
    host: bytes
    port: int
    run_id: bytes
    is_down: bool
    offset: int


class MonitoredService(Struct, frozen=True):
    """What a test's Sentinel endpoint reports. The first of `instances` is the primary."""

    name: bytes
    epoch: int
    instances: tuple[MonitoredInstance, ...]


class FaultInjector:
    """The state of REHEARSE: pending faults, the simulated partition and the clock."""

    def __init__(
        self,
        core: NodeCore,
        directory: RehearseDirectory | None,
        clock: AdjustableClock,
        executor: Executor,
        blocking: BlockedClients,
        expiry: ActiveExpiry,
    ) -> None:
        """Create the state of the REHEARSE test command for a node: no faults and no partition."""
        self._core, self.directory, self.clock, self._executor = core, directory, clock, executor
        self._blocking, self._expiry = blocking, expiry
        config = core.config
        self._port = config.port or config.tls_port
        self._is_used: bool | None = None
        """What `set_used` has last recorded. An earlier process may have left either value."""
        self._faults: list[InjectedFault] = []
        self.named_faults: dict[bytes, InjectedFault] = {}
        """The faults that have a name, including those that are used up."""
        self._delayed: dict[int, bool] = {}
        """For each client ID with a delayed request, whether the delay has elapsed."""
        self._orphans: set[Client] = set()
        self._reply_fault: InjectedFault | None = None
        """The fault that would affect the reply to the request that has just been admitted."""
        self._losing_replies: set[Client] = set()
        """The clients whose connections are about to be closed. One pipeline uses up a fault only once."""
        self.tracer: RequestTracer | None = None
        self.unreachable: frozenset[NodeId] = frozenset()
        """The members on the other side of the simulated partition."""
        self.has_vanished = False
        """Whether attempts to connect to this node get no answer."""
        self.latency_ms = 0
        """How long input from other nodes is delayed."""
        self.delays_clients = False
        """Whether `latency_ms` also applies to clients."""
        self.lag_ms: float = 0
        """How long input from this node's primary is delayed, in addition to `latency_ms`. May be infinite."""
        self.drop_count = 0
        """How often the existing connections have been dropped since they were last healed."""
        self.monitored: MonitoredService | None = None
        """Set if this node serves as a Sentinel endpoint."""
        self._update_slow_path_flag()

    def set_used(self, is_used: bool = True) -> None:
        """Record in the test cluster's shared directory whether the next reset must include this node."""
        if self.directory is not None and is_used != self._is_used:
            self._is_used = is_used
            with suppress(OSError):  # The directory is being removed.
                self.directory.set_used(self._port, is_used)

    def serve_as_sentinel(self, service: MonitoredService) -> None:
        """Make this node answer SENTINEL commands as if it were a Sentinel that monitors `service`."""
        self.monitored = service
        self._update_slow_path_flag()

    def set_clock_state(self, state: ClockState) -> None:
        """Set the node's test clock to the offset or frozen time in `state`, without expiring keys or ending timeouts."""
        self.clock.set_state(state)
        self._update_slow_path_flag()

    def _follow_mocked_time(self, client: Client, command: Command, args: Args) -> None:
        """Apply a test's mocked time before the request `args` runs.

        Starts the clock if it is waiting for the first request. Then removes expired data that the request would see: hash
        fields of its keys or, for a command on the whole keyspace, all expired keys.
        """
        core, state = self._core, self.clock.state
        if state.start_id and self.directory is not None:
            self.set_clock_state(self.directory.start_clock(state, core.io.system_us() // 1000))
            core.io.clock_ms()
        queued = client.transaction.queued if command.name == "exec" and client.transaction is not None else None
        for touching, its_args in queued or [(command, args)]:
            if touching.name in _KEYSPACE_COMMANDS:
                self._expiry.expire_all_keys(client.database, core.context.expired_until_ms)
            else:
                self._expiry.expire_hashes(client.database, _get_keys(touching, its_args))

    def add_fault(self, fault: InjectedFault) -> None:
        """Queue `fault` after the faults that are already queued. It replaces one of the same name."""
        if fault.name:
            self.cancel_fault(fault.name)
            self.named_faults[fault.name] = fault
        self._faults.append(fault)
        self._update_slow_path_flag()

    def cancel_fault(self, name: bytes) -> None:
        """Remove the queued fault `name`, if there is one."""
        self._faults = [queued for queued in self._faults if queued.name != name]
        self._update_slow_path_flag()

    def clear_faults(self) -> None:
        """Remove all faults except the partition. Only connected clients keep their delayed requests."""
        if self.drop_count:
            self.set_drop_count(0)
        if self.latency_ms or self.lag_ms:
            self.set_lag(0)
            self.set_latency(0, delays_clients=False)
        self.set_tracer(None)
        for client in list(self._orphans):
            client.close()
        self._faults.clear()
        self.named_faults.clear()
        self._delayed = {number: over for number, over in self._delayed.items() if number in self._core.clients}
        self._update_slow_path_flag()

    def set_tracer(self, tracer: RequestTracer | None) -> None:
        """End the current trace, and pass the requests of applications to `tracer` from now on."""
        if self.tracer is not None:
            self.tracer.end()
        self.tracer = tracer
        self._update_slow_path_flag()

    def _update_slow_path_flag(self) -> None:
        """Send all requests through the slow path while a fault, a trace, a mocked clock or Sentinel mode is active.

        The native engine's fast handlers know about none of these.
        """
        is_needed = self._faults or self._delayed or self.latency_ms or self.clock.state.is_followed or self.monitored
        self._core.flags.set(SlowPathFlags.FAULT_INJECTION, bool(is_needed or self.tracer))

    def inject_fault(self, client: Client, command: Command, args: Args) -> None:
        """Apply the first queued fault that matches the request `args`: an error, a delay or a disconnect.

        Returns normally if the request should run now, which is always so if no fault matches.

        Raises: CommandError for an injected error, or Postponed for an injected delay.
        """
        self._reply_fault = None
        if not client.is_application:
            return
        if self.clock.state.is_followed:
            self._follow_mocked_time(client, command, args)
        if client.id in self._delayed:
            if not self._delayed[client.id]:
                raise Postponed(args)
            del self._delayed[client.id]
            self._update_slow_path_flag()
            return
        queued = None if client.transaction is None else client.transaction.queued
        for fault in list(self._faults):
            key = fault.match(command, args, queued)
            if key is None:
                continue
            # A request that is redirected anyway must meet the fault on the node that serves it.
            self._executor.bind_context(client, command, args, client.slow_path_flags)
            if fault.affects_reply and not self._is_used_up(fault):
                self._reply_fault = fault
                return
            if self._consume_fault(fault):
                self._apply_fault(fault, client, command, args, key)
                return

    def run_request(self, client: Client, command: Command, args: Args, run: Callable[[], Reply]) -> Reply:
        """Execute a request by calling `run`, and return its reply. Apply any tracing and any fault of the reply.

        Call this directly after `inject_fault` has let the request pass.

        Raises: The CommandError of `run`, or Postponed at a breakpoint.
        """
        if self._reply_fault is not None:
            run = partial(run_with_reply_hook, client, run, partial(self._disturb_reply, self._reply_fault, client))
        if self.tracer is None or not client.is_application:
            return run()
        return self.tracer.run(client, command, args, run)

    def _disturb_reply(self, fault: InjectedFault, client: Client, reply: Deferred) -> None:
        """Inject `fault`: let `reply` trickle, or withhold it and close the connection of `client`.

        Does nothing if `fault` is used up, or if `reply` only asks the client to retry, as a redirect does.
        """
        with suppress(CommandError):  # The fault cannot be counted, so it does not fire.
            is_first = client not in self._losing_replies
            if not (is_first and fault in self._faults and not asks_for_retry(reply.value) and self._consume_fault(fault)):
                return
            if fault.trickle_ms:
                self._core.io.trickle_next_output(client.id, fault.trickle_ms)
            else:
                reply.withhold()
                self._losing_replies.add(client)
                self._core.io.call_later(0, partial(self._close_without_reply, client))

    def _close_without_reply(self, client: Client) -> None:
        """Close the connection of `client`, now that the requests that arrived together have run."""
        self._losing_replies.remove(client)
        client.close()

    def _is_used_up(self, fault: InjectedFault) -> bool:
        """Return whether `fault` is shared by all nodes, and has already matched as many requests as it should affect."""
        return fault.is_shared and self.directory is not None and self.directory.count_matches(fault.name) >= fault.times

    def _consume_fault(self, fault: InjectedFault) -> bool:
        """Count a request that matches `fault`, and remove a fault that is used up. Return whether the fault fires."""
        number = fault.fired + 1
        if fault.is_shared and self.directory is not None:
            try:
                number = self.directory.add_match(fault.name)
            except OSError as error:
                raise CommandError(f"ERR Cannot count the injected fault in rehearse-dir: {error.strerror}") from None
        if number >= fault.times:
            self._faults.remove(fault)
            self._update_slow_path_flag()
        fault.fired += number <= fault.times
        return number <= fault.times

    def _apply_fault(self, fault: InjectedFault, client: Client, command: Command, args: Args, key: bytes) -> None:
        """Inject `fault` into the request `args`, which matched by `key`: close the connection, fail it or delay it.

        Raises: CommandError for an error, or Postponed for a delay, after which the request runs.
        """
        if fault.closes:
            client.close()
        if fault.error or fault.redirect:
            raise InjectedError(fault.error or f"{fault.redirect} {key_slot(key)} {fault.target or self._locate(client)}")
        if fault.delay_ms:
            self._delayed[client.id] = False
            self._update_slow_path_flag()
            self._core.io.call_later(fault.delay_ms, lambda: self._on_delay_elapsed(client))
            raise Postponed(args)

    def _locate(self, client: Client) -> str:
        """Return this node's `host:port` as a redirect would give it to `client`."""
        cluster = self._core.cluster
        if cluster is None:
            return client.local_address
        return find_endpoint(self._core, client, cluster.myself.id)

    def has_delayed_request(self, client: Client) -> bool:
        """Return whether a fault has delayed a request of `client`, which has yet to run."""
        return client.id in self._delayed

    def add_orphan(self, client: Client) -> None:
        """Note that `client` has disconnected while a fault holds back its requests."""
        self._orphans.add(client)

    def remove_orphan(self, client: Client) -> None:
        """Stop tracking `client`, which had disconnected while an injected fault was holding back its requests."""
        self._orphans.remove(client)

    def _on_delay_elapsed(self, client: Client) -> None:
        """Let the client's delayed request run, or discard the delay if this node has closed its connection."""
        if client.id in self._core.clients:
            self._delayed[client.id] = True
        else:
            self._delayed.pop(client.id, None)
            self._update_slow_path_flag()
        self._core.io.resume_clients()

    # The network ------------------------------------------------------------------------------------------------------

    def set_latency(self, latency_ms: int, *, delays_clients: bool) -> None:
        """Delay all input from other nodes, and from clients if `delays_clients`, by `latency_ms`. 0 ends the delay."""
        self.latency_ms, self.delays_clients = latency_ms, delays_clients
        self._update_slow_path_flag()
        self._core.io.apply_network_faults()

    def set_lag(self, lag_ms: float) -> None:
        """Delay all input from this node's primary by `lag_ms`, which may be infinite. 0 ends the lag.

        Input that is still delayed when the link breaks, or when this node is promoted, is lost.
        """
        self.lag_ms = lag_ms
        self._core.io.apply_network_faults()

    def set_drop_count(self, count: int) -> None:
        """Silently drop the connections that applications have now, unless `count` is unchanged. 0 closes dropped ones."""
        self.drop_count = count
        self._core.io.apply_network_faults()

    def get_input_delay_ms(self, client: Client) -> int:
        """Return the ms of injected latency that apply to the input from `client`, or 0 if it is not affected."""
        is_affected = client.is_replica or (self.delays_clients and not client.is_controller)
        return self.latency_ms if is_affected else 0

    @property
    def stream_delay_ms(self) -> float:
        """The ms by which injected faults delay the input from this node's primary. May be infinite."""
        return self.lag_ms + self.latency_ms

    def set_partition(self, members: frozenset[NodeId], admitted: Client | None, *, vanishes: bool = False) -> None:
        """Simulate a network partition between this node and the nodes in `members`. An empty set ends the partition.

        If `admitted` is given, the commands of all other clients are paused, and their output is held back; with None, all
        clients are served. If the node `vanishes`, new clients cannot connect either.
        """
        self.unreachable, self.has_vanished = members, vanishes
        self._core.pause.pause_all_except(admitted)
        self._core.io.apply_network_faults()
        if admitted is None and self._core.clustered:
            self._core.io.call_later(0, self._blocking.recheck_routing)

    def is_partitioned_from_client(self, client: Client) -> bool:
        """Return whether `client` is on the other side of the simulated partition."""
        return self._core.pause.admitted_client_id not in (0, client.id) and client.is_application

    def is_exempt_from_partition(self, command: Command, args: Args) -> bool:
        """Return whether the request is the launcher's AUTH during a simulated partition.

        It must be served, because a launcher that has reconnected could otherwise never end the partition.
        """
        if not self._core.pause.admitted_client_id or command.name != "auth" or len(args) != 3:
            return False
        return is_launcher_login(self._core.config.launcher_secret_file, args[1], args[2])

    def is_partitioned_from(self, ip: str, port: int) -> bool:
        """Return whether the member at this client or bus address is on the other side of the simulated partition."""
        cluster = self._core.cluster
        if cluster is None or not self.unreachable:
            return False
        addresses = [cluster.members[item].address for item in self.unreachable if item in cluster.members]
        return any(item.ip == ip and port in (item.port, item.secondary_port, item.bus_port) for item in addresses)
