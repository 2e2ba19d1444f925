"""Simulated nodes. Each runs the real `ClusterMachine`, with a disk that holds only what the machine has persisted.

A node's data is a list of writes whose length is the replication offset. It is lost with the process unless the node is
durable. A replica copies its primary's list at every tick, if the network allows it.

Each host has two clocks. Its wall clock may differ from the world's and may jump. Its monotonic clock starts from the
wall clock's value when the process starts.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import product
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from hashslot.cluster import events, roles
from hashslot.cluster.driver import ClusterDriver, Transition
from hashslot.cluster.failover import restarts
from hashslot.cluster.failover.failover_state import ChallengeStage, DataOrigin, ReplicationLinkState
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.cluster.synchronous import commits, in_sync_set
from hashslot.cluster.synchronous.sync_state import MAX_OFFSET
from hashslot.gossip.codec import decode, encode
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import LightPublish, Message, MessageFlag, Ping
from hashslot.simulation import numbered_writes
from hashslot.simulation.network import ConnectionEnd, SimConnection

if TYPE_CHECKING:
    from hashslot.simulation.world import World

TICK_MS = 100
_STORAGE = "file"


class _SimHostState:
    """Implements `cluster.driver.HostState` for a simulated node."""

    def __init__(self, node: SimNode) -> None:
        """Create the view of `node`, whose replication link is down."""
        self._node = node
        self.is_connected = False

    def get_offset(self) -> int:
        """Return the replication offset, which is the number of writes."""
        return len(self._node.writes)

    def get_data_end(self) -> int:
        """Return the replication offset, because a simulated stream has only writes."""
        return self.get_offset()

    def is_holding_replies(self) -> bool:
        """Return whether a reply is waiting until its data is safe."""
        return self._node.is_holding_replies()

    def get_history(self) -> int:
        """Return the history number of the last write, or 0 if it has none."""
        return numbered_writes.get_history(self._node.writes)

    def get_stored_offset(self) -> int:
        """Return the highest possible offset, because a simulated node stores each write at once."""
        return MAX_OFFSET

    def is_offset_comparable(self) -> bool:
        """Return True, because a simulated node loads only its own files."""
        return True

    def is_loading(self) -> bool:
        """Return whether the node is still loading its file."""
        return self._node.now_ms < self._node.loaded_ms

    def get_replication_link(self) -> ReplicationLinkState | None:
        """Return the state of the connection to the primary, or None if the node follows none."""
        node = self._node
        if node.following[0] is None:
            return None
        last_io_ms = None if node.reports_stale_data else node.link_heard_ms
        return ReplicationLinkState(self.is_connected, last_io_ms, node.last_full_sync_ms)

    def get_wall_ahead_ms(self) -> int:
        """Return the wall clock minus the monotonic clock."""
        return self._node.wall_offset_ms - self._node.clock_offset_ms


class SimNode:
    """One simulated host and the node process on it. Its `ip` may change at a restart.

    Attributes:
        saved: The contents of its nodes.conf.
        durable: Whether its data, and the ID of the shard that the data belongs to, survive a restart.
        load_ms: How long loading that data takes.
        lag: How many writes it stays behind as a replica.
        behaves_like_redis: Whether it lacks the protection against primaries that restart empty.
        has_numbers: Whether it has handover numbers from its next start on. Redis and Valkey have none.
        reports_stale_data: Whether, as a replica, it acts as if it had no data for a failover, without telling its peers.
        full_sync_ms: How long a full sync takes. The replica keeps its old data until then.
    """

    def __init__(self, world: World, name: str, ip: str, settings: MachineSettings) -> None:
        """Create a simulated host called `name` at `ip` in `world`, with no data. Its node runs once `start` is called.

        `settings` configure its cluster state machine.
        """
        self.world = world
        self.name = name
        self.ip = ip
        self.settings = settings
        self.random = Random(f"{world.seed} {name}")
        self.saved: SavedState | None = None
        self.synced: SavedState | None = None
        """The last fsynced version of `saved`, which survives a power failure."""
        self.running = False
        self.paused_events: list[events.Event] | None = None
        self.ends: dict[int, tuple[SimConnection, ConnectionEnd]] = {}
        self.incarnation = 0
        """The number of starts. Scheduled callbacks compare it so that they do not act on a later process."""
        self.lost_slots: set[int] = set()
        self.following: tuple[NodeId | None, str] = (None, "")
        self.delivered: list[bytes] = []
        self.logs: list[str] = []
        self.writes: list[int] = []
        self.file_shard = ""
        self.file_ms = 0
        self.durable = False
        self.has_lost_data = False
        """Whether it has restarted without its data, and has not saved that in nodes.conf yet."""
        self.load_ms = 0
        self.loaded_ms = 0
        self.lag = 0
        self.behaves_like_redis = False
        self.has_numbers = True
        self.reports_stale_data = False
        self.full_sync_ms = 0
        self.current_full_sync: tuple[NodeId | None, int] = (None, 0)
        """The primary that is sending a full sync, and the time at which the sync started."""
        self.link_heard_ms: int | None = None
        self.last_full_sync_ms: int | None = None
        self.role_changes = 0
        self.sync_connection: tuple[SimNode, int, int] | None = None
        """In synchronous mode: the primary that this replica is connected to, with its `incarnation` and `role_changes`."""
        self.paused_writes = False
        self.wall_offset_ms = 0
        """The offset of this host's wall clock from the world's clock."""
        self.clock_offset_ms = 0
        self.clock_ppm = 0
        """The drift of this host's clocks, in parts per million."""
        self.cluster = ClusterMachine(settings, self.random, now_ms=world.now_ms)
        self._host_state = _SimHostState(self)
        self._driver = ClusterDriver(self.cluster, self._host_state)

    @property
    def id(self) -> NodeId:
        """The node's cluster ID, as CLUSTER MYID would report it."""
        return self.cluster.myself.id

    @property
    def now_ms(self) -> int:
        """The time on this host's monotonic clock."""
        now_ms = self.world.clock.now_ms + self.clock_offset_ms
        return now_ms if not self.clock_ppm else now_ms + self.world.age_ms * self.clock_ppm // 1_000_000

    # Lifecycle --------------------------------------------------------------------------------------------------------

    def start(self, saved: SavedState | None = None) -> None:
        """Start or restart the process from the state `saved`, or else from its nodes.conf, or else as a new node."""
        self.clock_offset_ms = self.wall_offset_ms
        now_ms = self.now_ms
        if saved is None and self.saved is not None:
            saved = parse_nodes_conf(format_nodes_conf(self.saved))
        if saved is not None:
            saved = saved if self.has_numbers else replace(saved, handovers=(), pending_handovers=())
            self.cluster = ClusterMachine.from_saved(saved, self.settings, self.random, now_ms=now_ms)
            self.saved = self.synced = saved
        self._driver = ClusterDriver(self.cluster, self._host_state)
        if not self.has_numbers:
            self.cluster.capabilities &= ~int(MessageFlag.NUMBERED)
            self.cluster.myself.lacks_numbers = True
        if self.behaves_like_redis:
            self._disable_protections()
        self.running = True
        self.following = (None, "")
        self.loaded_ms = now_ms
        self.link_heard_ms = self.last_full_sync_ms = self.sync_connection = None
        self.has_lost_data = self.has_lost_data or not self.durable
        if self.durable and self.writes:
            self._load_data_file(now_ms)
        else:
            self.writes = []
        self.paused_writes = False
        self.incarnation += 1
        self.world.clock.call_later(self.random.randrange(TICK_MS), self._make_tick_callback(self.incarnation))

    def _load_data_file(self, now_ms: int) -> None:
        """Simulate loading the data that this node has persisted, which takes `load_ms`, at a restart.

        Reports the data's shard ID and replication offset to the cluster state machine.
        """
        self.loaded_ms = now_ms + self.load_ms
        self.cluster.loading = self.load_ms > 0
        self.cluster.on_data_loaded(self.file_shard, len(self.writes))
        self.link_heard_ms = now_ms - (self.world.now_ms - self.file_ms)

    def kill(self) -> None:
        """Kill the process. Its peers see the connections close."""
        self.file_shard, self.file_ms = self.cluster.data_shard_name, self.world.now_ms
        self.running = False
        self.paused_events = None
        self._close_sync_connection()
        self.world.forget_unsent(self)
        for connection, end in list(self.ends.values()):
            self.world.close(connection, end)
        self.ends.clear()

    def pause(self) -> None:
        """Freeze the process. Incoming events are queued."""
        self.paused_events = []

    def resume(self) -> None:
        """Unfreeze the process and handle the queued events."""
        waiting, self.paused_events = self.paused_events or [], None
        for event in waiting:
            self.step(event)

    def _make_tick_callback(self, incarnation: int) -> Callable[[], None]:
        """Return a callback that runs the node's periodic work every 100 simulated ms, once it is first called.

        `incarnation` counts how often the node has been started. The ticks end when the node is killed or started
        again.
        """

        def tick() -> None:
            """Run one 100 ms tick of the simulated node.

            Then schedules itself again. A paused node skips the work. The ticks end once the node has stopped or
            restarted.
            """
            if self.running and self.incarnation == incarnation:
                if self.paused_events is None:
                    self._tick()
                self.world.clock.call_later(TICK_MS, tick)

        return tick

    # Data ---------------------------------------------------------------------------------------------------------

    def write(self, slot: int, value: int) -> bool:
        """Append the simulated client write `value` to the node's data if it serves `slot` now. Return whether it did."""
        if not self.running or self.paused_events is not None or self.paused_writes or not self.cluster.served_slots[slot]:
            return False
        if self.cluster.handovers.pending and self.cluster.handovers.pending_bits >> slot & 1:
            return False
        self.writes.append(value)
        self._mark_history()
        return True

    def _mark_history(self) -> None:
        """Make the data of this serving primary belong to its own history, as the marker in a real stream does."""
        if self.cluster.history.own_number:
            number = 0 if self.cluster.myself.lacks_numbers else self.cluster.history.own_number
            numbered_writes.set_history(self.writes, number)

    def is_holding_replies(self) -> bool:
        """Return False, because only a `ServingNode` has clients."""
        return False

    def notify_writes(self) -> None:
        """Notify the state machine that writes have been executed and their replies are about to be sent."""
        self._run_machine(self.cluster.on_writes)

    def check_lease(self) -> None:
        """Make the state machine recheck whether this primary may still serve, and apply the resulting effects.

        Called while a client's write or reply is waiting for the lease or for write confirmation.
        """
        self._run_machine(self.cluster.check_lease)

    def _request_replica_acks(self) -> None:
        """Send REPLCONF GETACK to all replicas, after all writes in the replication stream."""
        self._driver.on_getack_sent()
        for node in self.world.nodes:
            if node.following == (self.id, self.ip):
                self.world.clock.call_later(
                    self.world.network.draw_delay_ms(), self._make_getack_callback(node, node.incarnation, self.incarnation)
                )

    def _make_getack_callback(self, replica: SimNode, replica_incarnation: int, incarnation: int) -> Callable[[], None]:
        """Return a callback that simulates this primary's REPLCONF GETACK arriving at `replica`.

        The callback makes the replica catch up and send back an ACK with its offset. `incarnation` and
        `replica_incarnation` count how often the primary and the replica had been started when the GETACK was sent. No
        ACK arrives if either node has restarted since, or is paused or unreachable.
        """
        can_connect = self.world.network.can_connect

        def on_ack() -> None:
            """Report the replica's offset to the primary's state machine when its REPLCONF ACK arrives.

            The ACK is dropped if the primary has stopped, restarted or paused, or is partitioned from the replica.
            """
            if (
                self.running
                and self.incarnation == incarnation
                and self.paused_events is None
                and can_connect(self.name, replica.name)
            ):
                self._run_machine(partial(self.cluster.on_replica_ack, replica.ip, self.settings.port, len(replica.writes)))

        def on_arrival() -> None:
            """Simulate a REPLCONF GETACK arriving at the replica, which copies its primary's new writes and sends an ACK.

            The ACK reaches the primary after a network delay. Nothing is sent if the replica has stopped, restarted or
            paused, or its replication link is down.
            """
            if (
                replica.running
                and replica.incarnation == replica_incarnation
                and replica.paused_events is None
                and replica.replicate()
            ):
                self.world.clock.call_later(self.world.network.draw_delay_ms(), on_ack)

        return on_arrival

    def replicate(self) -> bool:
        """Make this simulated replica copy its primary's new writes, and return whether the replication link is up.

        If the replica has writes that the primary lacks, a full sync replaces its data instead. That takes
        `full_sync_ms`, and calls return False until it is complete.
        """
        if self._host_state.is_loading():
            return False
        node, ip = self.following
        primary = self.world.find_host(ip)
        if primary is None or primary.id != node or not primary.running or primary.paused_events is not None:
            return False
        if not self.world.network.can_connect(self.name, primary.name):
            return False
        primary_writes = primary.writes
        if self.is_refused_by(primary):
            return False
        if primary_writes[: len(self.writes)] == self.writes:
            if not self.connect_to_primary(primary, is_full=False):
                return False
            if not self.writes and self.cluster.history.origin is not DataOrigin.LIVE:
                self.last_full_sync_ms = self.now_ms  # A real replica without data cannot continue a stream.
            self.writes = primary_writes[: max(len(self.writes), len(primary_writes) - self.lag)]
            return True
        if restarts.refuses_replica(primary.cluster):
            return False
        if not self.behaves_like_redis and restarts.refuses_to_overwrite(primary.cluster, self.id):
            return False
        if not self.behaves_like_redis and not self._driver.can_accept_full_sync(len(primary_writes)):
            self._run_machine(self.cluster.on_full_sync_refused)
            return False
        if not self.connect_to_primary(primary, is_full=True):
            return False
        if self.current_full_sync[0] != node:
            self.current_full_sync = (node, self.world.now_ms)
        elapsed_ms = self.world.now_ms - self.current_full_sync[1]
        if elapsed_ms < self.full_sync_ms:
            return False
        self.current_full_sync = (None, 0)
        self.last_full_sync_ms = self.now_ms - elapsed_ms
        self.writes = list(primary_writes)
        return True

    def is_refused_by(self, primary: SimNode) -> bool:
        """Return whether `primary` refuses to let this replica sync."""
        expected = None if self.behaves_like_redis else roles.find_expected_shard(self.cluster)
        may_lack_data = restarts.refuses_replica(primary.cluster) and not self.is_connected_to(primary)
        is_unlinked_replica = primary.following[0] is not None and not primary._host_state.is_connected
        return may_lack_data or is_unlinked_replica or roles.has_left_shard(primary.cluster, expected)

    def is_connected_to(self, primary: SimNode) -> bool:
        """Return whether this replica has a connection, in synchronous mode, to `primary` in its current role."""
        return self.sync_connection == (primary, primary.incarnation, primary.role_changes)

    def connect_to_primary(self, primary: SimNode, *, is_full: bool) -> bool:
        """Connect this replica to `primary` if the rules of synchronous mode allow it, and return whether it may replicate.

        A new connection is reported to the state machine. Outside synchronous mode, this only returns True.
        """
        if not self.cluster.sync.is_in_use or (self.is_connected_to(primary) and not is_full):
            return True
        if restarts.refuses_replica(primary.cluster) or not in_sync_set.may_sync_from_primary(self.cluster):
            return False
        self._close_sync_connection()
        self.sync_connection = primary, primary.incarnation, primary.role_changes
        self._run_machine(partial(self.cluster.on_sync_accepted, is_full=is_full))
        return self.running

    def _close_sync_connection(self) -> None:
        """Close this simulated replica's synchronous replication link, and notify the primary if it is reachable."""
        self._send_to_primary(None)
        self.sync_connection = None

    def drop_silent_link(self, since_ms: int) -> None:
        """Close this replica's synchronous replication link if it has had no contact with its primary since `since_ms`."""
        if self.link_heard_ms is not None and self.link_heard_ms < since_ms:
            self._close_sync_connection()

    def send_sync_ack(self) -> None:
        """In synchronous mode, acknowledge this replica's offset to its primary."""
        self._send_to_primary(len(self.writes))

    def _send_to_primary(self, offset: int | None) -> None:
        """Send this simulated replica's acknowledgement of `offset` to its synchronous primary, with a network delay.

        If `offset` is None, the primary is notified that the connection has closed instead.
        """
        link = self.cluster.sync.link
        if self.sync_connection is None or not link:
            return
        primary, incarnation, role_changes = self.sync_connection

        def on_arrival() -> None:
            """Pass the message to the primary, unless it has restarted or changed its role, or cannot be reached."""
            is_same = primary.running and (primary.incarnation, primary.role_changes) == (incarnation, role_changes)
            if is_same and primary.paused_events is None and self.world.network.can_connect(self.name, primary.name):
                primary.on_sync_ack(link, offset)

        self.world.clock.call_later(self._draw_ack_delay_ms(primary), on_arrival)

    def _draw_ack_delay_ms(self, primary: SimNode) -> int:
        """Return a random delay for an acknowledgement from this replica to `primary`, in synchronous mode."""
        return self.world.network.draw_delay_ms()

    def on_sync_ack(self, link: int, offset: int | None) -> None:
        """Record that the replica on `link` has acknowledged `offset` or, if that is None, has disconnected."""
        cluster = self.cluster
        if offset is None:
            cluster.forget_sync_link(link)
        if offset is None or commits.record_ack(cluster.sync, link, offset):
            self._run_machine(cluster.on_sync_link_changed)

    def _tick(self) -> None:
        """Copy the primary's new writes if this is a replica, and give the state machine a tick if it needs one."""
        cluster = self.cluster
        if self.behaves_like_redis:
            self._disable_protections()
        self._mark_history()
        if cluster.sync.is_in_use and not self._host_state.is_loading():
            self._report_storage()
        is_connected = self.running and self.following[0] is not None and self.replicate()
        self._host_state.is_connected = is_connected
        if is_connected:
            self.link_heard_ms = self.now_ms
        if self.running and is_connected and not cluster.sync.has_stream:
            self._run_machine(self._driver.on_stream_started)
        if self.running and is_connected:
            self.send_sync_ack()
        if self.running and self._driver.is_tick_due(self.now_ms):
            self.apply_effects(self._driver.report_state(self.now_ms))
            self.step(events.Tick())

    def _disable_protections(self) -> None:
        """Make the state machine behave like that of a Redis node, which has none of hashslot's additions."""
        cluster = self.cluster
        cluster.capabilities = int(MessageFlag.EXTENSIONS)
        cluster.myself.lacks_numbers = True
        cluster.recovery.is_pending = False
        cluster.challenge.stage = ChallengeStage.ABANDONED

    def _report_storage(self) -> None:
        """Report to the state machine where this node's data has been loaded from and is stored, unless it knows."""
        cluster = self.cluster
        if not cluster.sync.is_loaded:
            cluster.on_loading_done([] if self.has_lost_data else [_STORAGE])
        if cluster.sync.storage != _STORAGE:
            self._run_machine(partial(cluster.set_storage, _STORAGE))

    def _pause_writes(self) -> None:
        """Pause client writes for a manual failover, then report the final offset to the state machine."""
        self.paused_writes = True
        self._report_writes_paused()

    def _report_writes_paused(self) -> None:
        """Report the final offset of a manual failover to the state machine, after the current step."""
        incarnation = self.incarnation

        def report_paused() -> None:
            """Report to the state machine that client writes are paused for a manual failover, with the final offset.

            Does nothing if the simulated node has stopped or restarted since the pause began.
            """
            if self.incarnation == incarnation and self.running:
                self._run_machine(partial(self.cluster.on_writes_paused, len(self.writes)))

        self.world.clock.call_later(0, report_paused)

    # Steps --------------------------------------------------------------------------------------------------------

    def step(self, event: events.Event) -> None:
        """Feed `event` to the state machine and apply its effects.

        A paused node queues the event; a stopped one drops it.
        """
        if not self.running:
            return
        if self.paused_events is not None:
            self.paused_events.append(event)
            return
        self.apply_effects(self._driver.step(event, self.now_ms), event)

    def _run_machine(self, transition: Transition) -> None:
        """Run a `transition` of the state machine, and apply its effects."""
        self.apply_effects(self._driver.run(transition, self.now_ms))

    def apply_effects(self, effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
        """Carry out the state machine's `effects` (send, connect, save and so on) in the simulation, in order.

        `cause` is the event that produced them, or None for an admin command. It is only passed on to the world's
        `watch` hook.
        """
        if self.world.watch is not None:
            self.world.watch(self, cause, effects)
        for effect in effects:
            self._apply_effect(effect)
        if self.world.after_step is not None:
            self.world.after_step(self)

    def on_disconnected(self, end: ConnectionEnd) -> None:
        """Tell this node's state machine that the other side has closed the bus connection whose local end is `end`.

        Does nothing if this node has already closed that connection itself.
        """
        entry = self.ends.get(end.link)
        if entry is not None and entry[1] is end:
            del self.ends[end.link]
            self.step(events.LinkClosed(end.link))

    def _apply_effect(self, effect: events.Effect) -> None:
        """Apply one effect of the state machine to the simulated network, disk or data."""
        match effect:
            case events.SendMessage():
                self._send(effect.link, effect.message)
            case events.SendLightMessages():
                for link, message in product(effect.links, effect.messages):
                    self._send(link, LightPublish(*message, effect.sharded))
            case events.Connect():
                self.world.connect(self, effect)
            case events.CloseLink():
                entry = self.ends.pop(effect.link, None)
                if entry is not None:
                    self.world.close(*entry)
            case events.Persist():
                self._persist(effect.durable)
            case events.RoleChanged():
                self.change_role(effect)
            case events.PauseWrites():
                self._pause_writes()
            case events.RequestReplicaAcks():
                self._request_replica_acks()
            case events.DropSilentLink():
                self.drop_silent_link(effect.since_ms)
            case events.ResumeWrites():
                self.paused_writes = False
            case events.SlotsLost():
                self.lost_slots.update(effect.slots)
            case events.DeliverPublish():
                self.delivered.append(effect.message)
            case events.Log():
                self.logs.append(effect.text)

    def change_role(self, effect: events.RoleChanged) -> None:
        """Start following the primary that `effect` names, or stop following one."""
        self.following = (effect.primary, effect.address.ip if effect.address else "")
        self.last_full_sync_ms = self.sync_connection = None
        self.role_changes += 1

    def _persist(self, lasting: bool) -> None:
        """Save the cluster state as the simulated nodes.conf. `lasting` fsyncs it, so that it survives a power failure."""
        self.saved = self.cluster.saved_state()
        self.synced = self.saved if lasting else self.synced
        self.has_lost_data = self.has_lost_data and not (lasting and self.cluster.sync.is_loaded)

    def _send(self, link: int, message: Message) -> None:
        """Send `message` over the bus `link`, or queue it if the link is still connecting."""
        if self.world.before_send is not None:
            self.world.before_send(self, link, message)
        entry = self.ends.get(link)
        if entry is None:
            self.world.unsent_messages.setdefault((self.name, link), []).append(message)
            return
        connection, end = entry
        if self.world.on_the_wire and not isinstance(message, LightPublish):
            message = decode(encode(message))
        self.world.network.transmit(
            connection,
            end,
            lambda target: target.host.step(events.MessageReceived(target.link, message)),
            may_repeat=not isinstance(message, Ping),
        )
