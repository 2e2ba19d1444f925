"""Hosts that replicate as real nodes do: over a connection of their own, in order, as fast as the network lets it.

What a process has sent before it is killed still arrives. Of a host that loses its power nothing more comes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.saved_state import SavedState
from hashslot.cluster.settings import MachineSettings
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.network import ConnectionEnd, SimConnection
from hashslot.simulation.serving import ServingNode

if TYPE_CHECKING:
    from hashslot.simulation.cluster import SimulatedCluster


class SimReplicationLink:
    """A replica's link to its primary, made when it had all of the primary's data. log: what the primary has written."""

    def __init__(self, primary: SimulatedHost, replica: SimulatedHost) -> None:
        self.primary = primary
        self.replica = replica
        self.log = primary.writes
        self._connection = SimConnection(
            ConnectionEnd(primary, 0, incarnation=primary.incarnation),
            ConnectionEnd(replica, 0, incarnation=replica.incarnation),
        )

    @property
    def is_up(self) -> bool:
        """Whether both processes are still those that have made it."""
        ends = (self._connection.a, self._connection.b)
        return (
            all(end.host.running and end.host.incarnation == end.incarnation for end in ends)
            and self.log is self.primary.writes
        )

    @property
    def _is_current(self) -> bool:
        """Whether the replica still takes this for its primary's stream: who was elected hangs up."""
        return self.replica.stream is self and self.replica.following[0] == self.primary.id

    def send(self) -> None:
        """All that stands in the log by now is on its way."""
        until = len(self.log)
        self._transmit(self._connection.a, lambda: self._apply_log(until))

    def request_ack(self, heard: Callable[[int], None]) -> None:
        """REPLCONF GETACK, behind all that was written. heard: is told how much the replica has, if the answer comes."""
        until = len(self.log)

        def answer() -> None:
            if self._is_current:
                self._apply_log(until)
                offset = len(self.replica.writes)
                self._transmit(self._connection.b, lambda: heard(offset))

        self._transmit(self._connection.a, answer)

    def drop_in_flight(self) -> None:
        """The primary's host has no power: what has not arrived yet never will."""
        if self._connection.b.in_flight is not None:
            self._connection.b.in_flight.clear()

    def _transmit(self, source: ConnectionEnd, action: Callable[[], None]) -> None:
        network = self.primary.world.network
        network.transmit_reliably(self._connection, source, lambda target: target.host.receive(action))

    def _apply_log(self, until: int) -> None:
        replica = self.replica
        if self._is_current and len(replica.writes) < until:
            replica.writes += self.log[len(replica.writes) : until]


class SimulatedHost(ServingNode):
    """One host of a `Cluster`. stream: its link, while it is a replica; followers: its replicas' links."""

    world: SimulatedCluster

    def __init__(self, world: SimulatedCluster, name: str, ip: str, settings: MachineSettings) -> None:
        super().__init__(world, name, ip, settings)
        self.stream: SimReplicationLink | None = None
        self.followers: list[SimReplicationLink] = []
        self._deferred_actions: list[Callable[[], None]] = []
        self._busy_until_ms = 0
        """Until when the process waits for its disk, and does nothing else."""

    # Life ---------------------------------------------------------------------------------------------------------

    def start(self, saved: SavedState | None = None) -> None:
        self._busy_until_ms = 0
        super().start(saved)

    def step(self, event: events.Event) -> None:
        if not self._defer_if_disk_busy(lambda: self.step(event)):
            super().step(event)

    def _defer_if_disk_busy(self, then: Callable[[], None]) -> bool:
        """Whether something has to wait until nodes.conf is on disk. It is done afterwards, by the process as it is now."""
        wait_ms, life = self._busy_until_ms - self.world.now_ms, self.incarnation
        if wait_ms <= 0 or not self.running:
            return False

        def go_on() -> None:
            if self.incarnation == life:
                then()

        self.world.clock.call_later(wait_ms, go_on)
        return True

    def _persist(self, lasting: bool) -> None:
        super()._persist(lasting)
        if self.world.disk_ms and lasting:
            self._busy_until_ms = max(self._busy_until_ms, self.world.now_ms) + self.world.disk_ms
            self.world.network.busy_until_ms[self.name] = self._busy_until_ms

    def kill(self) -> None:
        """The process ends; the system closes its connections."""
        self.queued, self.held, self._deferred_actions = [], [], []
        self.replies.values.clear()
        super().kill()

    def power_off(self) -> None:
        """The host is gone at once: nobody is told, and of its disk only what was synced is left."""
        self.saved = self.synced
        for _, end in self.ends.values():
            end.open = False
        self.ends.clear()
        for stream in self.followers:
            stream.drop_in_flight()
        self.kill()

    def resume(self) -> None:
        super().resume()
        unread, self._deferred_actions = self._deferred_actions, []
        for action in unread:
            action()
        queued, self.queued = self.queued, []
        self.retry_writes(queued)

    # Data ---------------------------------------------------------------------------------------------------------

    def get_slot(self, value: int) -> int:
        return value % SLOT_COUNT

    def handle_client_write(self, value: int) -> bool:
        return self._defer_if_disk_busy(lambda: self.retry_writes([value])) or super().handle_client_write(value)

    def on_write_logged(self, slot: int, value: int) -> None:
        for stream in self._get_live_links():
            stream.send()

    def reply_to_client(self, value: int, kept: bool) -> None:
        self.world.on_write_reply(self, value, kept)

    def wait_for_replicas(self, replicas: int, done: Callable[[], None]) -> None:
        """WAIT: done is called when so many replicas have all that is written now."""
        life, until, confirmed = self.incarnation, len(self.writes), set[str]()

        def heard_from(name: str) -> Callable[[int], None]:
            def heard(offset: int) -> None:
                if self.running and self.incarnation == life and offset >= until and name not in confirmed:
                    confirmed.add(name)
                    if len(confirmed) == replicas:
                        done()

            return heard

        for stream in self._get_live_links():
            stream.request_ack(heard_from(stream.replica.name))

    def receive(self, action: Callable[[], None]) -> None:
        """Something has come over a replication link."""
        if self._defer_if_disk_busy(lambda: self.receive(action)):
            return
        if self.paused_events is not None:
            self._deferred_actions.append(action)
        else:
            action()

    def replicate(self) -> bool:
        """Whether the link to the primary is up. A new one begins with all that the primary has."""
        node, ip = self.following
        stream = self.stream
        if stream is None or not stream.is_up or stream.primary.id != node or stream.primary.ip != ip:
            if not super().replicate():
                return False
            primary = self.world.find_host(ip)
            assert isinstance(primary, SimulatedHost)
            stream = self.stream = SimReplicationLink(primary, self)
            primary.followers.append(stream)
        return self.world.network.can_connect(self.name, stream.primary.name) and stream.primary.paused_events is None

    def _get_live_links(self) -> list[SimReplicationLink]:
        if any(not stream.is_up or stream.replica.stream is not stream for stream in self.followers):
            self.followers = [one for one in self.followers if one.is_up and one.replica.stream is one]
        return self.followers

    def _request_replica_acks(self) -> None:
        life = self.incarnation
        self.cluster.stream_end = len(self.writes)
        self.cluster.on_getack_sent()

        def heard_from(replica: SimulatedHost) -> Callable[[int], None]:
            def heard(offset: int) -> None:
                if self.running and self.incarnation == life:
                    self.cluster.stream_end = len(self.writes)
                    self.apply_effects(self.cluster.on_replica_ack(replica.ip, self.settings.port, offset, self.now_ms))

            return heard

        for stream in self._get_live_links():
            stream.request_ack(heard_from(stream.replica))
