"""Hosts that replicate as real nodes do: over a connection of their own, in order, as fast as the network lets it.

What a process has sent before it is killed still arrives. Of a host that loses its power nothing more comes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster import events
from hashslot.cluster.saved_state import SavedState
from hashslot.cluster.settings import ClusterSettings
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.network import Connection, End
from hashslot.simulation.serving import Serving

if TYPE_CHECKING:
    from hashslot.simulation.cluster import Cluster


class Stream:
    """A replica's link to its primary, made when it had all of the primary's data. log: what the primary has written."""

    def __init__(self, primary: Host, replica: Host) -> None:
        self.primary = primary
        self.replica = replica
        self.log = primary.writes
        self._connection = Connection(End(primary, 0, life=primary.life), End(replica, 0, life=replica.life))

    @property
    def is_up(self) -> bool:
        """Whether both processes are still those that have made it."""
        ends = (self._connection.a, self._connection.b)
        return all(end.host.running and end.host.life == end.life for end in ends) and self.log is self.primary.writes

    @property
    def _is_read(self) -> bool:
        """Whether the replica still takes this for its primary's stream: who was elected hangs up."""
        return self.replica.stream is self and self.replica.following[0] == self.primary.id

    def send(self) -> None:
        """All that stands in the log by now is on its way."""
        until = len(self.log)
        self._carry(self._connection.a, lambda: self._take(until))

    def ask(self, heard: Callable[[int], None]) -> None:
        """REPLCONF GETACK, behind all that was written. heard: is told how much the replica has, if the answer comes."""
        until = len(self.log)

        def answer() -> None:
            if self._is_read:
                self._take(until)
                offset = len(self.replica.writes)
                self._carry(self._connection.b, lambda: heard(offset))

        self._carry(self._connection.a, answer)

    def vanish(self) -> None:
        """The primary's host has no power: what has not arrived yet never will."""
        if self._connection.b.on_its_way is not None:
            self._connection.b.on_its_way.clear()

    def _carry(self, source: End, action: Callable[[], None]) -> None:
        network = self.primary.world.network
        network.queue(self._connection, source, lambda target: target.host.receive(action))

    def _take(self, until: int) -> None:
        replica = self.replica
        if self._is_read and len(replica.writes) < until:
            replica.writes += self.log[len(replica.writes) : until]


class Host(Serving):
    """One host of a `Cluster`. stream: its link, while it is a replica; followers: its replicas' links."""

    world: Cluster

    def __init__(self, world: Cluster, name: str, ip: str, settings: ClusterSettings) -> None:
        super().__init__(world, name, ip, settings)
        self.stream: Stream | None = None
        self.followers: list[Stream] = []
        self._unread: list[Callable[[], None]] = []
        self._busy_until_ms = 0
        """Until when the process waits for its disk, and does nothing else."""

    # Life ---------------------------------------------------------------------------------------------------------

    def start(self, saved: SavedState | None = None) -> None:
        self._busy_until_ms = 0
        super().start(saved)

    def step(self, event: events.Event) -> None:
        if not self._waits_for_disk(lambda: self.step(event)):
            super().step(event)

    def _waits_for_disk(self, then: Callable[[], None]) -> bool:
        """Whether something has to wait until nodes.conf is on disk. It is done afterwards, by the process as it is now."""
        wait_ms, life = self._busy_until_ms - self.world.now_ms, self.life
        if wait_ms <= 0 or not self.running:
            return False

        def go_on() -> None:
            if self.life == life:
                then()

        self.world.clock.after(wait_ms, go_on)
        return True

    def _persist(self, lasting: bool) -> None:
        super()._persist(lasting)
        if self.world.disk_ms and lasting:
            self._busy_until_ms = max(self._busy_until_ms, self.world.now_ms) + self.world.disk_ms
            self.world.network.busy[self.name] = self._busy_until_ms

    def kill(self) -> None:
        """The process ends; the system closes its connections."""
        self.queued, self.held, self._unread = [], [], []
        self.replies.values.clear()
        super().kill()

    def power_off(self) -> None:
        """The host is gone at once: nobody is told, and of its disk only what was synced is left."""
        self.saved = self.synced
        for _, end in self.ends.values():
            end.open = False
        self.ends.clear()
        for stream in self.followers:
            stream.vanish()
        self.kill()

    def resume(self) -> None:
        super().resume()
        unread, self._unread = self._unread, []
        for action in unread:
            action()
        queued, self.queued = self.queued, []
        self.serve(queued)

    # Data ---------------------------------------------------------------------------------------------------------

    def slot_of(self, value: int) -> int:
        return value % SLOT_COUNT

    def client_writes(self, value: int) -> bool:
        return self._waits_for_disk(lambda: self.serve([value])) or super().client_writes(value)

    def written(self, slot: int, value: int) -> None:
        for stream in self._open_streams():
            stream.send()

    def answer(self, value: int, kept: bool) -> None:
        self.world.answered(self, value, kept)

    def wait(self, replicas: int, done: Callable[[], None]) -> None:
        """WAIT: done is called when so many replicas have all that is written now."""
        life, until, confirmed = self.life, len(self.writes), set[str]()

        def heard_from(name: str) -> Callable[[int], None]:
            def heard(offset: int) -> None:
                if self.running and self.life == life and offset >= until and name not in confirmed:
                    confirmed.add(name)
                    if len(confirmed) == replicas:
                        done()

            return heard

        for stream in self._open_streams():
            stream.ask(heard_from(stream.replica.name))

    def receive(self, action: Callable[[], None]) -> None:
        """Something has come over a replication link."""
        if self._waits_for_disk(lambda: self.receive(action)):
            return
        if self.paused_events is not None:
            self._unread.append(action)
        else:
            action()

    def replicate(self) -> bool:
        """Whether the link to the primary is up. A new one begins with all that the primary has."""
        node, ip = self.following
        stream = self.stream
        if stream is None or not stream.is_up or stream.primary.id != node or stream.primary.ip != ip:
            if not super().replicate():
                return False
            primary = self.world.host_at(ip)
            assert isinstance(primary, Host)
            stream = self.stream = Stream(primary, self)
            primary.followers.append(stream)
        return self.world.network.connects(self.name, stream.primary.name) and stream.primary.paused_events is None

    def _open_streams(self) -> list[Stream]:
        if any(not stream.is_up or stream.replica.stream is not stream for stream in self.followers):
            self.followers = [one for one in self.followers if one.is_up and one.replica.stream is one]
        return self.followers

    def _ask_replicas(self) -> None:
        life = self.life
        self.cluster.stream_end = len(self.writes)
        self.cluster.replicas_asked()

        def heard_from(replica: Host) -> Callable[[int], None]:
            def heard(offset: int) -> None:
                if self.running and self.life == life:
                    self.cluster.stream_end = len(self.writes)
                    self.carry_out(self.cluster.acknowledged(replica.ip, self.settings.port, offset, self.now_ms))

            return heard

        for stream in self._open_streams():
            stream.ask(heard_from(stream.replica))
