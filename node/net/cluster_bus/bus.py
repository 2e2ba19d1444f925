"""The cluster bus: feeds messages and ticks to the cluster state machine, and applies its effects. Performs I/O.

`bus_connection.py` decodes the messages of each connection, and `bus_logins.py` decides which connections count.
"""

import asyncio
import errno
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from hashslot.cluster import abstention, events
from hashslot.cluster.driver import ClusterDriver, Transition
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.views import LinkView
from hashslot.gossip.codec import (
    decode_light_messages,
    encode,
    encode_light_messages,
)
from hashslot.gossip.hostnames import list_hostnames_to_resolve
from hashslot.gossip.messages import LightPublish, Message, Ping
from hashslot.gossip.outbox import message_type
from hashslot.node.access.bus_keys import has_password
from hashslot.node.aof.writer import STALLED_DISK
from hashslot.node.assembly.node import Node
from hashslot.node.base.files import Durability, write_atomically
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.net.clock import monotonic_ms
from hashslot.node.net.cluster_bus.bus_connection import UNKNOWN_PEER_MAX_BYTES, BusConnection
from hashslot.node.net.cluster_bus.bus_logins import BusLogins
from hashslot.node.net.cluster_bus.bus_protection import enforce_bus_protection
from hashslot.node.net.cluster_bus.cluster_settings import WATCHED_SETTINGS, build_cluster_settings
from hashslot.node.net.cluster_bus.delegated_confirmation import DelegatedConfirmation
from hashslot.node.net.cluster_bus.host_state import NodeHostState
from hashslot.node.net.cluster_bus.hostname_resolver import HostnameResolver
from hashslot.node.net.transport.accepting import Listener
from hashslot.node.net.transport.sockets import open_listeners
from hashslot.node.net.transport.transports import TransportFactory, get_replication_port
from hashslot.node.replication.connected_replica import ConnectedReplica
from hashslot.node.replies.gate import LeaseGuard
from hashslot.node.settings.process import ALL_PACKET_TYPES
from hashslot.node.state.client import Client, SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.native.core import NativeBus, StreamProbe

_SYNC_AFTER_MS = 1000
"""How long nodes.conf may stay without fsync. Only importing and migrating marks are written that way."""
_SILENT_LINK_GRACE_S = 0.1
"""A replica that was stalled may see its primary's failure before it has read the rest of that primary's stream."""
_TICK = events.Tick()
_POSTPONABLE = (events.Persist, events.SendMessage, events.Log)
"""The effects that change nothing in the node, and so can wait as if the disk or the network were slower."""
_DEPENDING_ON_SAVE = (events.RoleChanged, events.SlotsLost, events.SlotsClosed, events.DataDropped, events.InquiryEnded)
"""The effects that change the node's data or role, and so wait while nodes.conf cannot be saved."""
_AWAITING_SCRIPT = (*_DEPENDING_ON_SAVE, events.StateChanged, events.PauseWrites, events.ResumeWrites)
"""The effects that wait while a script is suspended, because its writes have yet to enter the replication stream."""
_LEVELS = {
    events.Level.DEBUG: logging.DEBUG,
    events.Level.VERBOSE: logging.INFO,
    events.Level.NOTICE: NOTICE,
    events.Level.WARNING: logging.WARNING,
}


class ClusterBus:
    """All cluster bus links of one node."""

    def __init__(self, node: Node, transports: TransportFactory, nodes_conf: Path, guard: LeaseGuard) -> None:
        """Connect the node's cluster state machine to the network and to replication. `start` then opens the bus port.

        The cluster state is saved to the file `nodes_conf`. `guard`, which makes clients wait while the lease is
        expired, is updated whenever the state machine has run.
        """
        assert node.cluster is not None
        self._node = node
        self._cluster: ClusterMachine = node.cluster
        self._driver = ClusterDriver(node.cluster, NodeHostState(node.replication, node.flags))
        self._transports = transports
        self._loop = transports.loop
        self._nodes_conf = nodes_conf  # A relative path follows CONFIG SET dir.
        node.config.after_change(("dir",), self._persist_if_possible)
        self.faults, self.python_entries = node.fault_injection, node.python_entries
        directory = self.faults.directory
        self._needs_fsync = directory is None or not directory.is_temporary
        self._guard = guard
        assert node.replication.synchronous is not None
        self._synchronous = node.replication.synchronous
        self._links: dict[int, BusConnection] = {}
        self.logins = BusLogins(node.config, node.users, node.cluster, self._links, self._loop, self._persist_if_possible)
        self.gossip_links = self._cluster.gossip.links
        self.native: NativeBus | None = None
        self.delegation: DelegatedConfirmation | None = None
        self._listeners: list[Listener] = []
        self._resolver = HostnameResolver(self._loop, self._on_hostname_resolved)
        self._encoded: tuple[Message, bytes] | None = None
        self._unsynced_ms: int | None = None
        """Since when nodes.conf has had changes that are not fsynced."""
        self._postponed_effects: list[events.Effect] = []
        """The effects that wait while a replaced primary redirects its paused clients (`_redirect_paused_clients`)."""
        self.save_error: OSError | None = None
        """Why nodes.conf cannot be saved. While this is set, the node abstains (`cluster/abstention.py`)."""
        self._unsaved_effects: list[events.Effect] = []
        """The effects that wait for the end of that."""
        self._busy_script = node.script_runner.busy
        self._busy_script.attach_cluster(self._on_script_ended)
        self._effects_after_script: list[events.Effect] = []
        self.on_tick_needed: Callable[[], None] = lambda: None
        """Called after each step that leaves the state machine in need of the next tick."""
        self._applied_step = -1
        """The state machine's `step_count` when the node was last brought up to date."""
        self._reviewed_tick = -1
        """Its number of ticks when the terms of `delegation` were last renewed."""
        self._applied_confirmation: tuple[int | None, ...] = ()
        self._confirmation_timer: asyncio.TimerHandle | None = None
        self._handlers = self._build_handlers()
        node.replication.attach_cluster(
            accepts_history=self._can_accept_full_sync,
            on_link_up=self._on_replication_link_up,
            on_replica_ack=self._on_replica_ack,
        )
        self._custody = node.migrations.cleaner.custody
        self._custody.attach_config_file(self._persist_if_possible)
        node.config.after_change(WATCHED_SETTINGS, self._apply_settings)

    def _build_handlers(self) -> dict[type, Callable[..., None]]:
        """Return the function that applies each type of effect."""
        return {
            events.SendMessage: self._send,
            events.SendLightMessages: self._send_light_messages,
            events.Connect: self._connect,
            events.CloseLink: self._close,
            events.Persist: self._persist_or_abstain,
            events.Log: self._log,
            events.RoleChanged: self._on_role_changed,
            events.SlotsLost: self._on_slots_lost,
            events.SlotsClosed: lambda effect: self._node.migrations.marks.propagate_closed_slots(effect.slots),
            events.DataDropped: self._on_data_dropped,
            events.StateChanged: self._on_state_changed,
            events.DeliverPublish: self._deliver,
            events.PauseWrites: self._pause_writes,
            events.ResumeWrites: lambda effect: self._node.pause.pause_for_failover(0),
            events.RequestReplicaAcks: self._request_replica_acks,
            events.DropSilentLink: self._drop_silent_link,
            events.InquiryEnded: self._on_inquiry_ended,
        }

    def attach_native(self, native: NativeBus, probe: StreamProbe) -> None:
        """Let the native engine deliver the pub/sub messages that arrive on bus connections opened from now on.

        Also let it check, through `probe`, that the replicas acknowledge this primary's writes (write confirmation).
        """
        self.native = native
        self.delegation = DelegatedConfirmation(self._cluster, self._node.replication, probe, self.report_writes)

    async def start(self) -> None:
        """Listen on the cluster bus port, write nodes.conf, and run the cluster state machine's periodic work once.

        Raises: ListenError if the port is unavailable; OSError if nodes.conf cannot be written.
        """
        config = self._node.config
        hosts = config.bind
        port = self._cluster.settings.bus_port
        self.logins.start()
        self._listeners = await open_listeners(
            self._loop, hosts, port, lambda: self._transports.accept_node(self._accept), config.tcp_backlog, "cluster bus"
        )
        enforce_bus_protection(config, port, has_password=has_password(self._node.users))
        try:
            self._persist(events.Persist())
        except OSError as error:  # Without a first save, there is no state that it could announce while it abstains.
            raise OSError(f"Cannot write {self._nodes_conf.absolute()}, which a start needs: {error.strerror}") from None
        self._cluster.on_saved()
        self.tick()

    def close(self) -> None:
        """Close all links and listeners, and save the changes of nodes.conf that have been postponed."""
        if self._cluster.slotmap.news.unsaved_since_ms or self._postponed_effects or self.save_error is not None:
            self._postponed_effects.clear()
            self._persist_if_possible()
        self._resolver.close()
        self.logins.close()
        for listener in self._listeners:
            listener.close()
        for link in list(self._links.values()):
            link.abandon()

    def is_tick_due(self) -> bool:
        """Return whether `tick` must run now, because the state machine needs it or nodes.conf awaits an fsync."""
        return self._unsynced_ms is not None or self._driver.is_tick_due(monotonic_ms())

    def get_idle_ms(self, now_ms: int) -> int:
        """Return the ms until the cluster bus next needs its periodic `tick`.

        The result no longer holds once `on_tick_needed` is called or the link to the primary is lost.

        Call this only after any tick that was due has run.
        """
        return self._driver.get_idle_ms(now_ms) if self._unsynced_ms is None else 0

    @property
    def watches_writes(self) -> bool:
        """Whether the result of `get_idle_ms` also ends with the next write."""
        return self._driver.watches_writes

    def tick(self) -> None:
        """Run the cluster state machine's periodic work, such as pings and failure detection.

        Also fsync nodes.conf if that is due, and close the bus connections that exceed `cluster-link-sendbuf-limit`.
        """
        self._apply_postponed_effects()
        if self.save_error is not None:
            self._retry_save()
        effects = self._driver.report_state(monotonic_ms())
        if effects or self._cluster.routine is None:
            self._apply_effects(effects)
        if self._unsynced_ms is not None and monotonic_ms() - self._unsynced_ms >= _SYNC_AFTER_MS:
            self._apply_effects([events.Persist()])
        limit = self._cluster.settings.link_sendbuf_limit
        if limit:
            for link in list(self._links.values()):
                if link.unsent_bytes > limit:
                    log.warning("Freeing outbound cluster link: its unsent bytes exceed cluster-link-sendbuf-limit")
                    self._cluster.count_overfull_link()
                    link.abort()
        self.step(_TICK)
        if self._node.config.cluster_dynamic_addresses and self._resolver.is_idle:
            self._resolver.start_round(list_hostnames_to_resolve(self._cluster.gossip, monotonic_ms()))

    def _on_hostname_resolved(self, hostname: str, ips: list[str]) -> None:
        """Pass the addresses `ips` of an unreachable member's `hostname` to the state machine."""
        self.run(lambda now_ms: self._cluster.on_hostname_resolved(hostname, ips, now_ms))

    def _on_replication_link_up(self) -> None:
        """Notify the cluster state machine that this replica has synced with its primary."""
        self.run(self._driver.on_stream_started)

    def step(self, event: events.Event) -> None:
        """Feed one event to the state machine, and apply the resulting effects."""
        cluster = self._cluster
        had_unconfirmed_writes = cluster.confirmation.unconfirmed_since_ms is not None
        committed = cluster.sync.committed
        effects = self._driver.step(event, monotonic_ms())
        if self._postponed_effects and all(isinstance(effect, _POSTPONABLE) for effect in effects):
            self._postponed_effects.extend(effects)
            return
        if effects and self._can_redirect_before(effects):
            self._redirect_paused_clients(effects)
            return
        # A message that leaves the routine running has changed nothing that the node keeps a copy of.
        is_routine = cluster.routine is not None and event is not _TICK and not had_unconfirmed_writes
        updates_node = not is_routine or (not effects and self._can_extend_delegation())  # Only a PONG can extend it.
        if effects or updates_node:
            self._apply_effects(effects, updates_node=updates_node)
        if cluster.sync.committed != committed:  # A step that takes a shortcut can advance it.
            self._synchronous.refresh()

    def _can_redirect_before(self, effects: Sequence[events.Effect]) -> bool:
        """Return whether `effects` only make this primary step down in a manual failover, and can wait for its redirects.

        They cannot during a slot migration. In a synchronous shard, the successor would wait for them anyway.
        """
        node = self._node
        if not node.pause.is_only_for_failover or not self._cluster.myself.is_replica or self._postponed_effects:
            return False
        if node.migrations.jobs or self._busy_script.is_suspended or node.replication.held_replies.is_synchronous:
            return False
        changes = {type(effect) for effect in effects if not isinstance(effect, _POSTPONABLE)}
        return changes == {events.ResumeWrites, events.RoleChanged}

    def _redirect_paused_clients(self, effects: Sequence[events.Effect]) -> None:
        """Send the paused clients to this node's successor, and only then apply `effects`, which begin with a save.

        The redirects depend on nothing that this node could forget: the successor has saved its victory, and this node its
        agreement. Until `effects` are applied, writes stay paused and no bus message is sent.
        """
        self._postponed_effects = list(effects)
        self._node.pause.redirect_to_successor()
        # The requests are retried in the next event-loop iteration, and their replies are sent at its end.
        self._loop.call_soon(self._loop.call_soon, self._apply_postponed_effects)

    def _apply_postponed_effects(self) -> None:
        """Apply the effects that `_redirect_paused_clients` has postponed, if there are any."""
        if self._postponed_effects:
            self._apply_effects(())

    def check_lease(self) -> None:
        """Make the cluster state machine re-evaluate this primary's lease now, and apply the resulting effects.

        Called when the lease or the wait for write confirmation has run out, and while replies are held.
        """
        self.run(self._cluster.check_lease)

    def report_writes(self) -> None:
        """Report the current replication offset to the cluster state machine, so that it can request write confirmation.

        Called after clients have written, and before the replies to those writes are sent.
        """
        if self.delegation is not None:
            self.delegation.stop()
        self.run(self._cluster.on_writes)

    def run(self, transition: Transition, *, is_batched: bool = False) -> None:
        """Run a `transition` of the cluster state machine, and apply its effects. See `NodeIO.run_cluster`."""
        self._apply_postponed_effects()
        effects = self._driver.run(transition, monotonic_ms())
        self._apply_effects(effects, updates_node=bool(effects) or not is_batched)

    def _apply_effects(self, effects: Sequence[events.Effect], *, updates_node: bool = True) -> None:
        """Perform the cluster state machine's `effects` (send, connect, save and so on) in order, after any postponed ones.

        With `updates_node`, then bring the node up to date: which slots it serves, when its lease ends, and whether
        writes are paused for lack of write confirmation.
        """
        if self._postponed_effects:
            effects = [*self._postponed_effects, *effects]
            self._postponed_effects = []
        was_saved = self.save_error is None
        for effect in effects:
            if self._busy_script.is_suspended and isinstance(effect, _AWAITING_SCRIPT):
                self._effects_after_script.append(effect)
            elif self.save_error is None:
                self._handlers[type(effect)](effect)
            else:
                self._apply_while_abstaining(effect)
        if was_saved and self.save_error is not None:
            self.check_lease()  # A step makes the state machine announce that it abstains, and stops the writes.
        elif updates_node:
            self._update_node()

    def _on_script_ended(self, client: Client) -> None:
        """Apply the effects that have waited for the suspended script of `client`.

        If they take the script's data from an asynchronous primary, that client must not get its reply.
        """
        effects, self._effects_after_script = self._effects_after_script, []
        loses_data = any(isinstance(effect, events.RoleChanged | events.SlotsLost) for effect in effects)
        replication = self._node.replication
        if loses_data and not (replication.is_replica or replication.held_replies.is_synchronous):
            log.warning("Closing client %s without replying: its script's writes may be lost in a failover", client.address)
            client.close()
        self._applied_step = -1
        self._apply_effects(effects)

    def _apply_while_abstaining(self, effect: events.Effect) -> None:
        """Apply `effect` as far as it does not depend on the changes that nodes.conf lacks."""
        if isinstance(effect, events.SendMessage):
            message = abstention.restrict_message(self._cluster, effect.message)
            if message is not None:
                self._send(events.SendMessage(effect.link, message))
            elif isinstance(effect.message, Ping) and effect.link in self._links:
                self._links[effect.link].abort()  # Otherwise a later PONG would be taken for the answer to this ping.
        elif isinstance(effect, events.RoleChanged) and effect.primary is not None:
            self._unsaved_effects.clear()  # A replica takes its data from its primary, once it can save again.
            self._on_role_changed(effect)
        elif isinstance(effect, _DEPENDING_ON_SAVE):
            self._unsaved_effects.append(effect)
        else:
            self._handlers[type(effect)](effect)

    def _update_node(self) -> None:
        """Apply the cluster state to the node: the slots that it serves, its lease, and the pause of unconfirmed writes."""
        node, cluster = self._node, self._cluster
        if node.replication.is_replica and cluster.myself.is_primary:
            return  # A promotion is applying the rest of the stream, and updates the node when that has ended.
        if self.delegation is not None and (cluster.step_count != self._applied_step or self._can_extend_delegation()):
            self._reviewed_tick = cluster.gossip.ticks
            self.delegation.review()
        state = cluster.confirmation
        confirmation = (
            state.unconfirmed_since_ms,
            state.required_offset,
            state.getack_sent_ms,
            state.voters_pinged_ms,
            state.stalled,
            cluster.lease.until_ms,
        )
        is_same, self._applied_confirmation = confirmation == self._applied_confirmation, confirmation
        if cluster.step_count != self._applied_step:
            self._applied_step = cluster.step_count
            if not self._busy_script.is_suspended:
                node.on_slots_changed()
            self._synchronous.refresh()
            if not cluster.idle_until_ms:
                self.on_tick_needed()
        elif is_same:
            return
        self._guard.refresh()
        self._schedule_confirmation()
        if cluster.are_writes_stalled is not node.pause.writes_unconfirmed:
            node.pause.pause_while_unconfirmed(cluster.are_writes_stalled)

    def _can_extend_delegation(self) -> bool:
        """Return whether the native engine's period for confirming writes can be extended.

        It can if such a period is running, and the voting primaries have answered a new round of heartbeats.
        """
        if self.delegation is None or not self.delegation.is_active:
            return False
        routine, ticks = self._cluster.routine, self._cluster.gossip.ticks
        return ticks != self._reviewed_tick and routine is not None and routine.have_voters_answered()

    def _schedule_confirmation(self) -> None:
        """Set a timer for the time to which the cluster state machine has postponed its next REPLCONF GETACK, if any.

        The periodic tick would send it too late. Any earlier timer is cancelled.
        """
        due_ms, timer = self._cluster.postponed_confirmation_ms, self._confirmation_timer
        if timer is not None:
            timer.cancel()
        delay_s = None if due_ms is None else max(1, due_ms - monotonic_ms()) / 1000
        self._confirmation_timer = None if delay_s is None else self._loop.call_later(delay_s, self.report_writes)

    # Links --------------------------------------------------------------------------------------------------------

    def _accept(self) -> BusConnection:
        """Create and register the protocol for an inbound bus connection."""
        link = BusConnection(self, self._cluster.new_link_id(), outgoing=False)
        self._links[link.id] = link
        return link

    def on_link_lost(self, link: BusConnection) -> None:
        """Remove a closed link, and report it to the state machine."""
        self.logins.on_lost(link)
        if self._links.pop(link.id, None) is not None:
            self.step(events.LinkClosed(link.id))

    def get_frame_limit(self, link: BusConnection) -> int:
        """Return the size limit in bytes of a bus message on `link`.

        It is 64 KiB until the peer is known to be a cluster member, and then twice `proto-max-bulk-len`.
        """
        known = link.is_admitted and self._cluster.member_of_link(link.id) is not None
        return self._node.config.proto_max_bulk_len * 2 if known else UNKNOWN_PEER_MAX_BYTES

    def deliver_light_messages(self, link: int, data: bytes) -> bytes:
        """Deliver the pub/sub messages at the start of `data`, received on the bus `link`, and return the remaining bytes.

        This bypasses the cluster state machine, whose step costs many times as much as a delivery. Any unusual message
        stays in the returned bytes.
        """
        messages, sharded, size = decode_light_messages(data)
        node, gossip = self._node, self._cluster.gossip
        if not messages or node.debug.drop_packet_filter >= 0 or not gossip.accept_light_messages(link, monotonic_ms()):
            return data
        gossip.outbox.count_published(len(messages), size, sharded, received=True)
        if node.pubsub.has_subscribers(sharded):
            for channel, message in messages:
                node.deliver_message(channel, message, sharded)
        return data[size:]

    def on_message(self, link: BusConnection, message: Message, size: int) -> None:
        """Pass a `message` received on `link` to the cluster state machine, and count its `size` in the bus statistics.

        The message is dropped if DEBUG DROP-CLUSTER-PACKET-FILTER matches it, or if a test has made its sender
        unreachable.
        """
        kind = message.type if type(message) is Ping else message_type(message)
        self._cluster.outbox.count_received_bytes(kind, size)
        debug = self._node.debug
        if debug.drop_packet_filter >= 0 and debug.drop_packet_filter in (kind, ALL_PACKET_TYPES):
            self._cluster.outbox.count_received(message)
            if debug.close_link_on_drop:
                link.abort()
            return
        unreachable = self.faults.unreachable
        if unreachable and not isinstance(message, LightPublish) and message.header.sender in unreachable:
            link.abort()
            return
        self.step(events.MessageReceived(link.id, message))

    def apply_network_faults(self) -> None:
        """Close the links from the nodes that a test has made unreachable, and release input that is no longer delayed."""
        for link in list(self._links.values()):
            if link.delayed_input and not self.faults.latency_ms:
                link.delayed_input.release()
            member = self._cluster.member_of_link(link.id)
            if not link.outgoing and member is not None and member.id in self.faults.unreachable:
                link.abort()

    def _connect(self, effect: events.Connect) -> None:
        """Start connecting to the cluster bus address in `effect`, in the background."""
        link = self._links[effect.link] = BusConnection(self, effect.link, outgoing=True)
        encrypted, timeout_s = self._node.config.tls_cluster, max(1.0, self._cluster.settings.node_timeout_ms / 1000)
        self._transports.connect(link, effect.ip, effect.bus_port, encrypted=encrypted, timeout_s=timeout_s)

    def _send(self, effect: events.SendMessage) -> None:
        """Encode a message and write it to its link, if the link still exists."""
        link = self._links.get(effect.link)
        if link is None:
            return
        message = effect.message
        if self._cluster.routine is not None and isinstance(message, Ping) and not message.gossip:
            frame = link.encoder.encode(message)
            self._cluster.outbox.count_sent_bytes(message.type, len(frame))
            link.write(frame)
            return
        if self._encoded is None or self._encoded[0] != message:
            self._encoded = (message, encode(message))  # A broadcast, or a run of heartbeats, is encoded only once.
        self._cluster.outbox.count_sent_bytes(message_type(message), len(self._encoded[1]))
        link.write(self._encoded[1])

    def find_publish_transports(self, sharded: bool) -> list[asyncio.Transport] | None:
        """Return the transports to which pub/sub messages may be written directly, until the state machine's next step.

        Return None if some receiver does not support light headers.
        """
        light_links, full_links = self._cluster.list_publish_links(sharded)
        if full_links:
            return None
        return [self._links[link].transport for link in light_links if link in self._links]

    def _send_light_messages(self, effect: events.SendLightMessages) -> None:
        """Encode pub/sub messages once, and write them to those of their links that still exist."""
        data, count = encode_light_messages(effect.messages, effect.sharded), 0
        for link_id in effect.links:
            if (link := self._links.get(link_id)) is not None:
                link.write(data)
                count += 1
        self._cluster.outbox.count_published(count * len(effect.messages), count * len(data), effect.sharded)

    def _close(self, effect: events.CloseLink) -> None:
        """Close a link at the state machine's request, or cancel its connection attempt."""
        link = self._links.pop(effect.link, None)
        if link is not None:
            self.logins.on_given_up(link)
            # Close gracefully, so that messages just written are still sent.
            if link.is_open:
                link.transport.close()
            else:
                link.abandon()

    def count_unsent_bytes(self) -> int:
        """Return the size of the send buffers of all open links."""
        return sum([link.transport.get_write_buffer_size() for link in self._links.values() if link.is_open])

    def list_bus_links(self) -> list[LinkView]:
        """Return the open links to known members, for CLUSTER LINKS."""
        views = []
        for link in self._links.values():
            member = self._cluster.member_of_link(link.id)
            if member is None or not link.is_admitted:
                continue
            unsent = link.unsent_bytes
            views.append(LinkView(member.id, link.outgoing, link.created_ms, "rw" if unsent else "r", unsent, unsent))
        return views

    # Other effects ------------------------------------------------------------------------------------------------

    def _persist(self, effect: events.Persist) -> None:
        """Write nodes.conf atomically. Unless the effect is durable, a power loss may bring back an earlier version."""
        if self._node.aof.writer.is_stalled:  # The fsync would block the event loop.
            raise OSError(errno.ETIMEDOUT, STALLED_DISK)
        self._custody.update()
        text = format_nodes_conf(self._cluster.saved_state(), tls_cluster=self._node.config.tls_cluster)
        durability = Durability.NEW if effect.durable else Durability.OLD_OR_NEW
        write_atomically(self._nodes_conf, text, durability=durability if self._needs_fsync else Durability.NONE)
        self._unsynced_ms = None if effect.durable else self._unsynced_ms or monotonic_ms()

    def _persist_if_possible(self) -> None:
        """Write nodes.conf for a change that no other node relies on, so that a failure has no consequences."""
        with suppress(OSError):
            self._persist(events.Persist())

    def _persist_or_abstain(self, effect: events.Persist) -> None:
        """Write nodes.conf, or record the error. While there is one, only ticks try again."""
        if self.save_error is not None:
            return
        try:
            self._persist(effect)
        except OSError as error:
            log.critical(
                "Can't update cluster config file %s: %s. This node neither votes nor accepts writes until it can.",
                self._nodes_conf.absolute(),
                error.strerror,
            )
            self.save_error = error
            self._cluster.on_save_failed()
        else:
            self._cluster.on_saved()

    def _retry_save(self) -> None:
        """Try to write nodes.conf again and, if that succeeds, apply the effects that have waited for it."""
        try:
            self._persist(events.Persist())
        except OSError:
            return
        self.save_error = None
        self._cluster.on_saved()
        effects, self._unsaved_effects = self._unsaved_effects, []
        self._apply_effects(effects)

    def _log(self, effect: events.Log) -> None:
        """Write a message from the cluster state machine to the node's log, at the level that the effect gives."""
        log.log(_LEVELS[effect.level], "%s", effect.text)

    def _on_role_changed(self, effect: events.RoleChanged) -> None:
        """Start replicating the primary named in `effect`, or stop replicating if this node has become a primary.

        Blocked clients whose requests this node can no longer serve are unblocked with an error.
        """
        replication = self._node.replication
        if replication.held_replies.is_synchronous:
            replication.held_replies.give_up()  # Their offsets may belong to a history that ends here.
        if effect.primary is None:
            replication.stop_following()
        elif effect.address is not None and effect.address.ip:
            replication.follow(effect.address.ip, get_replication_port(self._node.config, effect.address))
        self._node.blocking.recheck_routing()

    def _drop_silent_link(self, effect: events.DropSilentLink) -> None:
        """Make this replica reconnect if its primary has sent nothing since `effect.since_ms`.

        That is checked after a short delay, so that data in transit can still arrive.
        """
        if (replica_side := self._node.replication.replica_side) is not None:
            self._loop.call_later(_SILENT_LINK_GRACE_S, replica_side.disconnect_if_silent, effect.since_ms)

    def _on_inquiry_ended(self, effect: events.InquiryEnded) -> None:
        """Check the loaded keys against the slots that this node has just learned, unless loading has yet to do that."""
        if not self._node.flags.mask & SlowPathFlags.LOADING:
            self._node.migrations.cleaner.on_data_loaded()

    def _on_state_changed(self, effect: events.StateChanged) -> None:
        """After the cluster's state has changed, unblock the blocked clients that this node can no longer serve.

        Other clients are routed by `served`. Does nothing during an injected partition from the clients, because that takes
        the cluster down without a node timeout; the check waits for the partition's end.
        """
        if not self._node.pause.admitted_client_id:
            self._node.blocking.recheck_routing()

    def _on_slots_lost(self, effect: events.SlotsLost) -> None:
        """Delete the keys of slots that this node has lost, and redirect the clients blocked on them."""
        self._node.drop_slots(effect.slots)
        self._node.blocking.recheck_routing(only_lost_slots=True)

    def _on_data_dropped(self, effect: events.DataDropped) -> None:
        """Delete all keys and functions, and end the imports of the shard that this replica has left."""
        node = self._node
        node.migrations.end_mirrored_imports("This node has left the target's shard")
        node.replication.held_replies.drop_beyond(0)
        node.flush_databases(node.databases)
        node.replication.change_id()  # A partial resync with the former primary would not bring the keys back.
        node.propagator.propagate_within_shard(node.databases[0], [b"FLUSHALL"])  # Nor may the AOF, as it does in Redis.
        node.libraries.clear()
        node.propagator.propagate_within_shard(node.databases[0], [b"FUNCTION", b"FLUSH"])

    def _pause_writes(self, effect: events.PauseWrites) -> None:
        """Pause client writes until `effect.until_ms` for a manual failover.

        The replication offset at the pause is reported to the cluster state machine in the next event-loop iteration.
        """
        self._node.pause.pause_for_failover(effect.until_ms)
        # Report only after the remaining effects are applied, because they were decided first.
        self._loop.call_soon(self._wait_for_held_replies)

    def _wait_for_held_replies(self) -> None:
        """Let a manual failover continue once this primary has released the replies that wait for a synchronous commit.

        Becoming a replica would drop those replies, so the state machine learns only then that writes are paused.
        """
        replication = self._node.replication
        if replication.held_replies.is_synchronous and replication.held_replies:
            replication.held_replies.call_when_released(
                replication.offset, lambda kept: self._loop.call_soon(self._report_writes_paused)
            )
        else:
            self._report_writes_paused()

    def _report_writes_paused(self) -> None:
        """Report to the cluster state machine the replication offset at which a manual failover paused client writes."""
        self.run(lambda now_ms: self._cluster.on_writes_paused(self._node.replication.offset, now_ms))

    def _request_replica_acks(self, effect: events.RequestReplicaAcks) -> None:
        """Send REPLCONF GETACK to the replicas, so that their acknowledgements can confirm recent writes.

        The cluster state machine is given the replication offset just after the GETACK.
        """
        replication = self._node.replication
        replication.request_acks()
        replication.flush()
        self._driver.on_getack_sent()

    def _on_replica_ack(self, replica: ConnectedReplica) -> None:
        """Report the offset that `replica` has acknowledged to the cluster state machine, for write confirmation.

        Does nothing unless the state machine is waiting for answers to a REPLCONF GETACK.
        """
        if self._cluster.is_awaiting_replica_acks:
            self.run(lambda now_ms: self._cluster.on_replica_ack(*replica.address, replica.acked_offset, now_ms))
            if self.delegation is not None and not self._guard.has_waiters:
                self.delegation.start_if_possible()
                self._update_node()

    def _can_accept_full_sync(self, offset: int) -> bool:
        """Return whether this replica may replace its data with a full sync from its primary, which is at `offset`.

        It may not if the primary has restarted with less data than this replica has. A failover request is then
        scheduled.
        """
        if self._driver.can_accept_full_sync(offset):
            return True
        self._loop.call_soon(self._request_failover)
        return False

    def _request_failover(self) -> None:
        """Notify the cluster state machine that this replica refused a full sync from a primary with less data.

        The state machine then requests a failover.
        """
        self.run(self._cluster.on_full_sync_refused)

    def _deliver(self, effect: events.DeliverPublish) -> None:
        """Deliver a pub/sub message from the bus to local subscribers."""
        self._node.deliver_message(effect.channel, effect.message, effect.sharded)

    def _apply_settings(self) -> None:
        """Pass the current cluster settings to the state machine."""
        settings = build_cluster_settings(self._node.config)
        # The bus port stays when the client port changes.
        updated = replace(settings, bus_port=self._cluster.settings.bus_port)
        self.run(lambda now_ms: self._cluster.reconfigure(updated, now_ms))
