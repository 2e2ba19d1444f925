"""Simulated hosts that replicate as real nodes do: in order, over a dedicated connection, with network delays.

Data that a process sent before it was killed still arrives. Data in flight from a host that loses power does not.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.network import ConnectionEnd, SimConnection, round_randomly
from hashslot.simulation.nodes import SimNode
from hashslot.simulation.serving import ServingNode

if TYPE_CHECKING:
    from hashslot.simulation.client_world import ClientWorld


class SimReplicationLink:
    """A replica's link to its primary, created once the replica has all the primary's data.

    `log` is the primary's write log.
    """

    def __init__(self, primary: SimulatedHost, replica: SimulatedHost) -> None:
        """Open a simulated replication connection from `primary` to `replica`, which has already done its full sync.

        The link lasts only until either process restarts.
        """
        self.primary = primary
        self.replica = replica
        self.log = primary.writes
        self._arrived_count = 0
        """How many writes of `log` have reached the replica's host."""
        self._is_cut = False
        """Whether the primary's host has lost power, so that the rest of `log` will never arrive."""
        self._connection = SimConnection(
            ConnectionEnd(primary, 0, incarnation=primary.incarnation),
            ConnectionEnd(replica, 0, incarnation=replica.incarnation),
        )

    @property
    def is_up(self) -> bool:
        """Whether this replication link is still alive: neither the primary nor the replica has stopped or restarted.

        The link also ends when the primary's own data is replaced, as by a full sync.
        """
        ends = (self._connection.a, self._connection.b)
        return (
            all(end.host.running and end.host.incarnation == end.incarnation for end in ends)
            and self.log is self.primary.writes
        )

    @property
    def _is_current(self) -> bool:
        """Whether the replica still replicates over this link. False once it is promoted or follows another primary."""
        return self.replica.stream is self and self.replica.following[0] == self.primary.id

    def list_pending_writes(self) -> list[int]:
        """Return the writes that the replica has yet to apply, because they are in flight or it is paused or lagging."""
        if not self._is_current or self._connection.b.incarnation != self.replica.incarnation:
            return []
        return self.log[len(self.replica.writes) : self._arrived_count if self._is_cut else None]

    def send(self) -> None:
        """Send the primary's write log over the simulated network. On arrival, the replica applies the writes that it
        lacks.
        """
        until = len(self.log)
        self._transmit(self._connection.a, lambda: self._apply_log(until))

    def request_ack(self, on_ack: Callable[[int], None]) -> None:
        """Simulate REPLCONF GETACK: have the replica apply all writes so far and acknowledge its offset.

        If the acknowledgement reaches the primary, `on_ack` is called with that offset.
        """
        until = len(self.log)

        def send_ack() -> None:
            """Handle a simulated REPLCONF GETACK on the replica: apply the writes sent before it, and reply with the
            offset.

            Does nothing if the replica no longer replicates over this link.
            """
            if self._is_current:
                self._apply_log(until)
                offset = len(self.replica.writes)
                self._transmit(self._connection.b, lambda: on_ack(offset))

        self._transmit(self._connection.a, send_ack)

    def drop_in_flight(self) -> None:
        """Discard the data in flight to the replica, because the primary's host has lost power."""
        self._is_cut = True
        if self._connection.b.in_flight is not None:
            self._connection.b.in_flight.clear()

    def _transmit(self, source: ConnectionEnd, action: Callable[[], None]) -> None:
        """Simulate a message from `source`, one end of this replication link, to the other end.

        The message has no content: `action` is called when the other host receives it.
        """
        sent_count = len(self.log)

        def deliver(_: ConnectionEnd) -> None:
            """Hand the message to the host at the other end."""
            if source is self._connection.a:
                self._arrived_count = sent_count
                self.replica.receive_stream(action)
            else:
                self.primary.receive(action)

        self.primary.world.network.transmit_reliably(self._connection, source, deliver)

    def _apply_log(self, until: int) -> None:
        """Apply to the replica those of the primary's first `until` writes that it lacks.

        Does nothing if the replica no longer replicates over this link.
        """
        replica = self.replica
        if self._is_current and len(replica.writes) < until:
            replica.writes += self.log[len(replica.writes) : until]
            replica.send_sync_ack()


class SimulatedHost(ServingNode):
    """One host of a `SimulatedCluster`.

    `stream` is its link to its primary while it is a replica, and `followers` are the links of its own replicas.
    """

    world: ClientWorld

    def __init__(self, world: ClientWorld, name: str, ip: str, settings: MachineSettings) -> None:
        """Create a stopped host called `name` at `ip` in the simulated cluster `world`, with no replication links yet."""
        super().__init__(world, name, ip, settings)
        self.stream: SimReplicationLink | None = None
        self.followers: list[SimReplicationLink] = []
        self._deferred_actions: list[Callable[[], None]] = []
        self._unread_stream: list[Callable[[], None]] | None = None
        """The messages from its primary that wait while it lags. None if it does not lag."""
        self._busy_until_ms = 0
        """The time until which the process is blocked on its disk."""

    # Lifecycle --------------------------------------------------------------------------------------------------------

    def start(self, saved: SavedState | None = None) -> None:
        """Start the simulated node from the cluster state `saved`, or else from its nodes.conf, or else as a new node.

        The new process starts at once, even if the previous one was waiting for an fsync.
        """
        self._busy_until_ms = 0
        super().start(saved)

    def step(self, event: events.Event) -> None:
        """Feed `event` to the node's cluster state machine: now, or once a simulated fsync stops blocking the process."""
        if not self._defer_if_disk_busy(lambda: self.step(event)):
            super().step(event)

    def _defer_if_disk_busy(self, action: Callable[[], None]) -> bool:
        """If the simulated node is blocked on an fsync of nodes.conf, schedule `action` for afterwards and return True.

        Otherwise return False without running `action`. A scheduled action is dropped if the node restarts first.
        """
        wait_ms, incarnation = self._busy_until_ms - self.world.now_ms, self.incarnation
        if wait_ms <= 0 or not self.running:
            return False

        def run_deferred() -> None:
            """Run the `action` that was postponed during a simulated fsync, unless the node has
            restarted in the meantime.
            """
            if self.incarnation == incarnation:
                action()

        self.world.clock.call_later(wait_ms, run_deferred)
        return True

    def _persist(self, lasting: bool) -> None:
        """Save the simulated nodes.conf, with an fsync if `lasting` is true.

        An fsync blocks the process and its outgoing messages for the cluster's `disk` time.
        """
        super()._persist(lasting)
        if self.world.disk_ms and lasting:
            disk_ms = round_randomly(self.world.random, self.world.disk_ms)
            self._busy_until_ms = max(self._busy_until_ms, self.world.now_ms) + disk_ms
            self.world.network.busy_until_ms[self.name] = self._busy_until_ms

    def kill(self) -> None:
        """Kill the process, dropping its queued input and ending its lag. Its peers see the connections close."""
        self.queued, self.held, self._deferred_actions, self._unread_stream = [], [], [], None
        super().kill()

    def power_off(self) -> None:
        """Cut the host's power. Peers are not notified, and only the fsynced version of nodes.conf survives."""
        self.saved = self.synced
        for _, end in self.ends.values():
            end.open = False
        self.ends.clear()
        for link in self.followers:
            link.drop_in_flight()
        self.kill()

    def resume(self) -> None:
        """Unfreeze the process, and handle its queued bus events, replication data and client writes."""
        super().resume()
        deferred, self._deferred_actions = self._deferred_actions, []
        for action in deferred:
            action()
        queued, self.queued = self.queued, []
        self.retry_writes(queued)

    def change_role(self, effect: events.RoleChanged) -> None:
        """Apply a change of role, and report it to the world if this replica has replaced its primary."""
        former_primary, _ = self.following
        super().change_role(effect)
        if former_primary is not None and self.cluster.myself.is_primary:
            self.world.on_failover(former_primary)

    @property
    def is_lagging(self) -> bool:
        """Whether this replica has stopped applying its primary's replication stream."""
        return self._unread_stream is not None

    def begin_lag(self) -> None:
        """Stop applying the primary's replication stream. The link stays up."""
        self._unread_stream = self._unread_stream or []

    def end_lag(self) -> None:
        """Apply the part of the replication stream that has arrived since `begin_lag`, and keep up from then on."""
        unread, self._unread_stream = self._unread_stream or [], None
        for action in unread:
            self.receive(action)

    # Data ---------------------------------------------------------------------------------------------------------

    def list_received_writes(self) -> list[int]:
        """Return the data that this running node has once it has read all that its primary has sent."""
        return self.writes + (self.stream.list_pending_writes() if self.stream else [])

    def get_slot(self, value: int) -> int:
        """Return the hash slot of a simulated client write, which is encoded in its integer `value` (modulo 16384)."""
        return value % SLOT_COUNT

    def handle_client_write(self, value: int) -> bool:
        """Execute or queue the simulated client write identified by `value`. Return False if the node refuses it.

        While an fsync blocks the process, the write is deferred and True is returned.
        """
        return self._defer_if_disk_busy(lambda: self.retry_writes([value])) or super().handle_client_write(value)

    def on_write_logged(self, slot: int, value: int) -> None:
        """Replicate a simulated client write that this node has just executed to all its connected replicas.

        `slot` and `value`, which identify the write, are unused: each replica is sent all the writes that it lacks.
        """
        for link in self._get_live_links():
            link.send()

    def reply_to_client(self, value: int, confirmed: bool) -> None:
        """Answer the simulated client write identified by `value`: OK if `confirmed`, otherwise by
        closing the connection.
        """
        self.world.on_write_reply(self, value, confirmed)

    def wait_for_replicas(self, replicas: int, done: Callable[[], None]) -> None:
        """Simulate WAIT: call `done` once `replicas` replicas have acknowledged everything written so far."""
        incarnation, until, confirmed = self.incarnation, len(self.writes), set[str]()

        def make_ack_handler(name: str) -> Callable[[int], None]:
            """Return a callback that counts an acknowledgement from the replica called `name` towards the simulated WAIT.

            The callback takes the replica's acknowledged offset.
            """

            def on_ack(offset: int) -> None:
                """Count a replica towards the simulated WAIT if its acknowledged `offset` includes all writes before
                the WAIT.

                Each replica counts once, and the WAIT's `done` callback is called when enough have. Does nothing if the
                primary has stopped or restarted since the WAIT began.
                """
                if self.running and self.incarnation == incarnation and offset >= until and name not in confirmed:
                    confirmed.add(name)
                    if len(confirmed) == replicas:
                        done()

            return on_ack

        for link in self._get_live_links():
            link.request_ack(make_ack_handler(link.replica.name))

    def receive(self, action: Callable[[], None]) -> None:
        """Deliver a simulated replication message to this host by calling `action`, which applies the message.

        If the node is paused or blocked on an fsync, the call is postponed until the node runs again.
        """
        if self._defer_if_disk_busy(lambda: self.receive(action)):
            return
        if self.paused_events is not None:
            self._deferred_actions.append(action)
        else:
            action()

    def receive_stream(self, action: Callable[[], None]) -> None:
        """Deliver a message from this replica's primary as `receive` does, or keep it for later if the replica lags."""
        if self._unread_stream is None:
            self.receive(action)
        else:
            self._unread_stream.append(action)

    def _draw_ack_delay_ms(self, primary: SimNode) -> int:
        """Return a random delay for an acknowledgement to `primary`, including that of slow hosts and of zones."""
        return super()._draw_ack_delay_ms(primary) + self.world.network.draw_extra_delay_ms(self.name, primary.name)

    def replicate(self) -> bool:
        """Connect this simulated replica to its primary if necessary, and return whether the replication link is up.

        A new link starts with a copy of all the primary's data, so a lagging replica opens none.
        """
        node, ip = self.following
        link = self.stream
        if link is None or not link.is_up or link.primary.id != node or link.primary.ip != ip or self._must_reconnect(link):
            if self.is_lagging or not super().replicate():
                return False
            primary = self.world.find_host(ip)
            assert isinstance(primary, SimulatedHost)
            link = self.stream = SimReplicationLink(primary, self)
            primary.followers.append(link)
        return self.world.network.can_connect(self.name, link.primary.name) and link.primary.paused_events is None

    def _must_reconnect(self, link: SimReplicationLink) -> bool:
        """Return whether this replica must reopen `link`, as synchronous mode requires after either end changes its role."""
        return self.cluster.sync.is_in_use and not self.is_connected_to(link.primary)

    def _get_live_links(self) -> list[SimReplicationLink]:
        """Return the links of the replicas that are still connected, dropping the others."""
        if any(not link.is_up or link.replica.stream is not link for link in self.followers):
            self.followers = [
                follower for follower in self.followers if follower.is_up and follower.replica.stream is follower
            ]
        return self.followers

    def _request_replica_acks(self) -> None:
        """Ask every connected replica for its offset (REPLCONF GETACK), so that this primary can confirm its writes.

        Each acknowledgement is passed to the cluster state machine when it arrives.
        """
        incarnation = self.incarnation
        self._driver.on_getack_sent()

        def make_ack_handler(replica: SimulatedHost) -> Callable[[int], None]:
            """Return the callback that reports the offset acknowledged by `replica` to this primary's state machine."""

            def on_ack(offset: int) -> None:
                """Report a replica's acknowledged `offset` to the primary's cluster state machine, which confirms
                writes with it.

                Does nothing if the primary has stopped or restarted since it requested the acknowledgement.
                """
                if self.running and self.incarnation == incarnation:
                    self._run_machine(partial(self.cluster.on_replica_ack, replica.ip, self.settings.port, offset))

            return on_ack

        for link in self._get_live_links():
            link.request_ack(make_ack_handler(link.replica))
