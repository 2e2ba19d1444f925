"""The primary's side: who replicates us, who needs which bytes, who is late.

A replica asks with PSYNC and is answered in the next loop turn, so that those who ask at the same moment share one walk,
and who comes while one is under way gets the next. Redis waits five seconds for more of them unless told otherwise, since a
fork is dear; a walk is not, so here `repl-diskless-sync-delay` is 0 as long as nobody sets it.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from hashslot.gossip.ids import random_id
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.persistence.errors import UnsupportedValueError
from hashslot.node.persistence.options import (
    EncodingLimits,
    SaveOptions,
    supports_field_expiry,
)
from hashslot.node.persistence.rdb import build_aux_fields
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.replication import compatibility
from hashslot.node.replication.compatibility import FeatureLevel
from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaCapabilities, ReplicaPhase
from hashslot.node.replication.full_sync import CONGESTED_BYTES, FullSync
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.engine.client import Client
    from hashslot.node.engine.registry import Args
    from hashslot.node.replication.interfaces import Node
    from hashslot.node.replication.state import Replication
    from hashslot.node.settings.compound_types import BufferLimit

log = logging.getLogger("hashslot")

_CONGESTED_RETRY_MS = 1
_BUFFERED_BYTES_PER_SLICE = 256 * 1024
"""What takes less than a millisecond to send."""
_SYNC_DELAY_POLL_MS = 1000
_LINGER_MS = 1000
"""How long one who asked for the payload only may take to close the connection; output sizes are fresh by then."""


class PrimarySide:
    """All replicas of this node, by the id of their client."""

    def __init__(self, node: Node, replication: Replication) -> None:
        self._node = node
        self._replication = replication
        self.replicas: dict[int, ConnectedReplica] = {}
        self.last_seen_ms = node.io.monotonic_ms()
        """When the last replica was here: the backlog goes `repl-backlog-ttl` after that."""
        self._capabilities: dict[int, ReplicaCapabilities] = {}
        self._syncs: list[FullSync] = []
        self._last_offset_by_level: dict[FeatureLevel, int] = {}
        """Up to which byte the stream has what only those can follow who know as much."""
        self._unsupported_key = compatibility.UnsupportedKeyTracker()
        self._last_refusals: dict[tuple[str, int], str] = {}
        """What was said last to replicas that were refused: they ask every second."""
        self._serve_scheduled = False
        self._step_scheduled = False
        self.direct_links: list[object] | None = None
        """Where the stream goes, when nothing is done with it but to send it there and to keep it in the backlog: then the
        native engine does so itself with what it has written (`Stream.go_straight`)."""
        self._direct_links_valid = False

    # Requests -----------------------------------------------------------------------------------------------------

    def get_capabilities(self, client: Client) -> ReplicaCapabilities:
        """What this client has said of itself with REPLCONF, to be added to."""
        return self._capabilities.setdefault(client.id, ReplicaCapabilities())

    def request_sync(self, client: Client, wants: tuple[bytes, int] | None) -> None:
        """PSYNC or SYNC. The answer comes in the next loop turn."""
        if client.id in self.replicas:
            return
        client.is_replica = True
        peer = ConnectedReplica(client, self.get_capabilities(client), wants, self._node.io.monotonic_ms())
        peer.link = client.disable_write_buffering()
        self.replicas[client.id] = peer
        self.refresh()
        self._schedule_serve()

    def on_ack(self, client: Client, offset: int, on_disk: int | None = None) -> None:
        """REPLCONF ACK, with FACK from replicas with an append-only file."""
        peer = self.replicas.get(client.id)
        if peer is None:
            return
        peer.acked_ms = self._node.io.monotonic_ms()
        peer.acked_offset = max(peer.acked_offset, offset)
        if peer.waits_for_ack:
            self._replication.flush()
            self._send_buffered(peer)
        if peer.phase is ReplicaPhase.ONLINE:
            self._node.reply_gate.acknowledge(client.id, peer.acked_offset, on_disk)
            self._replication.on_replica_ack(peer)
            if self._node.slow_path_flags & SlowPathFlags.TOO_FEW_REPLICAS:
                self.refresh()

    def on_client_closed(self, client: Client) -> None:
        """The connection is down."""
        self._capabilities.pop(client.id, None)
        peer = self.replicas.pop(client.id, None)
        if peer is None:
            return
        for sync in self._syncs:
            sync.remove_replica(peer)
        self.last_seen_ms = self._node.io.monotonic_ms()
        self._node.reply_gate.remove_replica(client.id)
        self.refresh()

    def disconnect_all(self) -> None:
        """What we have is no longer what our replicas follow: they must ask again."""
        for peer in list(self.replicas.values()):
            peer.client.close()
            self.on_client_closed(peer.client)

    # The stream ---------------------------------------------------------------------------------------------------

    def deliver(self, data: bytes) -> None:
        """The stream went on with these bytes."""
        for peer in self.replicas.values():
            peer.deliver(data)
        self._node.stats.net_repl_output_bytes += len(data) * len(self.replicas)
        if self._syncs:
            self._enforce_buffer_limits()

    # Replicas of other kinds --------------------------------------------------------------------------------------

    def replica_level(self, peer: ConnectedReplica) -> FeatureLevel:
        """What this replica can follow."""
        return compatibility.supported_level(peer.capabilities, self._node.config.foreign_replicas_have_modules)

    def all_support(self, need: FeatureLevel) -> bool:
        """Whether no replica drops a transaction that takes this."""
        return all(self.replica_level(peer) >= need for peer in self.replicas.values())

    def require_level(self, need: FeatureLevel, args: Args, database: int, end: int) -> None:
        """What needs this much comes in the stream, up to the byte `end`: those who know less must not see it."""
        self._last_offset_by_level[need] = end
        if need >= FeatureLevel.MODULES and len(args) > 1:
            self._unsupported_key.remember(database, args[1])
        for peer in list(self.replicas.values()):
            if peer.phase is not ReplicaPhase.WAITING and self.replica_level(peer) < need:
                self._disconnect(
                    peer, f"it does not know {args[0].decode('utf-8', 'backslashreplace')}, so it would lose data"
                )

    def reset_required_levels(self) -> None:
        """The stream is another's, with offsets of its own."""
        self._last_offset_by_level.clear()

    def _has_unsupported_commands(self, peer: ConnectedReplica, offset: int) -> bool:
        """Whether the stream from this byte on has what the replica does not know."""
        known = self.replica_level(peer)
        return any(need > known and offset <= end for need, end in self._last_offset_by_level.items())

    def _refuse_sync(self, peer: ConnectedReplica, why: str) -> None:
        """Give it nothing now; with this word it tries again, and writes why into its log."""
        text = f"a replica of this kind can not read values of modules' types, and there is {why}"
        if self._last_refusals.get(peer.address) != why:
            self._last_refusals[peer.address] = why
            log.warning(
                "Replica %s:%d gets no data: %s. Delete or move such keys, or let the replica follow another primary. "
                "Set foreign-replicas-have-modules if it has the modules.", *peer.address, text
            )  # fmt: skip
        peer.client.send(f"-NOMASTERLINK {text}\r\n".encode())
        peer.client.is_replica = False
        del self.replicas[peer.client.id]
        self._node.reply_gate.remove_replica(peer.client.id)
        self.refresh()

    @property
    def output_limit(self) -> BufferLimit:
        """client-output-buffer-limit for replicas. Never less than the backlog, all of which may be what one has missed: it
        would be disconnected for it, again and again."""
        limit, least = self._node.config.client_output_buffer_limit.replica, self._node.config.repl_backlog_size
        return limit._replace(hard=max(limit.hard, least)) if limit.hard else limit

    def _enforce_buffer_limits(self) -> None:
        limit = self.output_limit
        now_ms = self._node.io.monotonic_ms()
        for peer in list(self.replicas.values()):
            if peer.buffered and peer.is_over_limit(limit, now_ms):
                self._node.stats.output_buffer_limit_disconnections += 1
                self._disconnect(peer, "it does not keep up with the stream while it syncs (client-output-buffer-limit)")

    def _disconnect(self, peer: ConnectedReplica, why: str) -> None:
        log.warning("Disconnecting replica %s:%d: %s", *peer.address, why)
        peer.client.close()
        self.on_client_closed(peer.client)

    # Syncing ------------------------------------------------------------------------------------------------------

    def _schedule_serve(self) -> None:
        if not self._serve_scheduled:
            self._serve_scheduled = True
            self._node.io.call_later(0, self._serve_sync_requests)

    def _serve_sync_requests(self) -> None:
        """Answer those who wait: from the backlog where it has what they miss, with a full sync otherwise."""
        self._serve_scheduled = False
        self._replication.flush()
        waiting = [peer for peer in self.replicas.values() if peer.phase is ReplicaPhase.WAITING]
        walking = bool(self._syncs)
        full = [peer for peer in waiting if not self._try_partial_resync(peer) and not walking]
        full = [peer for peer in full if peer.client.id in self.replicas and peer.phase is ReplicaPhase.WAITING]
        if full and not self._delay_full_sync(full):
            with_keys = [peer for peer in full if not peer.capabilities.without_keys]
            # Who knows more must not lose it for one who does not, and two versions say when fields expire: 12, or 80.
            alike: dict[tuple[FeatureLevel, int], list[ConnectedReplica]] = {}
            for peer in with_keys:
                version = peer.capabilities.rdb_version
                alike.setdefault((self.replica_level(peer), version if supports_field_expiry(version) else 0), []).append(
                    peer
                )
            for members in alike.values():
                self._start_full_sync(members, keys=True)
            self._start_full_sync([peer for peer in full if peer.capabilities.without_keys], keys=False)

    def _delay_full_sync(self, asking: list[ConnectedReplica]) -> bool:
        """Whether others may still come to share the walk (repl-diskless-sync-delay). Then this is looked at again."""
        config = self._node.config
        enough = config.repl_diskless_sync_max_replicas
        if not config.repl_diskless_sync or (enough and len(asking) >= enough):
            return False
        waited_ms = self._node.io.monotonic_ms() - min(peer.progress_ms for peer in asking)
        left_ms = config.repl_diskless_sync_delay * 1000 - waited_ms
        if left_ms > 0:
            self._node.io.call_later(min(left_ms, _SYNC_DELAY_POLL_MS), self._schedule_serve)
        return left_ms > 0

    def _try_partial_resync(self, peer: ConnectedReplica) -> bool:
        """Partial resync, where it is possible: the rest of the stream from the backlog. Decided once per PSYNC."""
        if peer.psync_request is None or peer.psync_request[0] == b"?":
            return False
        replid, offset = peer.psync_request
        peer.psync_request = (b"?", -1)
        missed = self._replication.read_backlog(replid, offset)
        if missed is None or self._has_unsupported_commands(peer, offset):
            self._node.stats.sync_partial_err += 1
            return False
        self._node.stats.sync_partial_ok += 1
        self._put_online(peer)
        peer.streaming = True
        known = b" " + self._replication.id.encode() if peer.capabilities.psync2 else b""
        peer.client.send(b"+CONTINUE%b\r\n%b" % (known, missed))
        log.log(NOTICE, "Partial resynchronization with replica %s:%d: %d bytes.", *peer.address, len(missed))
        return True

    def _start_full_sync(self, members: list[ConnectedReplica], keys: bool) -> None:
        """Start a full sync for these replicas."""
        node, replication = self._node, self._replication
        known = (
            max(map(self.replica_level, members), default=FeatureLevel.LEGACY_VALUES) if keys else FeatureLevel.LEGACY_VALUES
        )
        if why := self._unsupported_key.describe_blocking_key(node.databases, known):
            for peer in members:
                self._refuse_sync(peer, why)
            return
        if not members:
            return
        replication.open_backlog()
        offset = replication.offset
        options = self._build_save_options(members, known)
        codes = node.libraries.list_sources()
        walk = IncrementalSnapshot(
            node.databases, options, self._build_aux_fields(), keys=keys, functions=codes, free=node.io.free_later,
            eviction_info=node.key_access.rdb_access_encoder,
        )  # fmt: skip
        for peer in members:
            node.stats.sync_full += 1
            peer.phase = ReplicaPhase.SENDING
            peer.progress_ms = node.io.monotonic_ms()
            if peer.psync_request is not None:
                peer.client.send(b"+FULLRESYNC %b %d\r\n" % (replication.id.encode(), offset))
            log.log(NOTICE, "Full resync with replica %s:%d from offset %d.", *peer.address, offset)
        mark = random_id(node.random).encode()
        diskless, folder = node.config.repl_diskless_sync, node.config.dir
        self._syncs.append(FullSync(walk, members, mark, offset, self._on_payload_sent, diskless=diskless, directory=folder))
        replication.force_select()
        self.invalidate_direct_links()
        node.migrations.propagate_active_imports()
        if not self._step_scheduled:
            self._step_scheduled = True
            node.io.call_later(0, self._step_full_syncs)

    def _build_save_options(self, members: list[ConnectedReplica], known: FeatureLevel) -> SaveOptions:
        """How to write for all of them: in a version that everyone reads. known: what everyone can follow."""
        config = self._node.config
        version = min(peer.capabilities.rdb_version for peer in members)
        limits = EncodingLimits(
            hash_max_listpack_entries=config.hash_max_listpack_entries,
            hash_max_listpack_value=config.hash_max_listpack_value,
        )
        modules, old = known >= FeatureLevel.MODULES, known >= FeatureLevel.LEGACY_VALUES
        return SaveOptions(
            limits=limits, compress=config.rdbcompression, version=version, modules=modules, legacy_values=old
        )

    def _build_aux_fields(self) -> list[tuple[bytes, bytes | int]]:
        replication = self._replication
        place = (replication.stream_database, replication.id, replication.offset)
        return build_aux_fields(replication.server_version, self._node.now_ms // 1000, 0, False, place)

    def _step_full_syncs(self) -> None:
        """One slice of the syncs that are under way, and the next one in the next loop turn."""
        congested = False
        for sync in list(self._syncs):
            try:
                going_on = sync.step(self._node.io.monotonic_ms())
            except (OSError, TypeError, UnsupportedValueError) as error:
                log.warning("Full sync failed: %s", error)
                if isinstance(error, UnsupportedValueError):
                    self._unsupported_key.remember(error.database, error.key)
                for peer in sync.replicas:
                    self._disconnect(peer, "its full sync failed")
                sync.close()
                going_on = False
            if not going_on:
                self._syncs.remove(sync)
            congested = congested or bool(sync.congested_replicas())
        if self._syncs:
            self._node.io.call_later(_CONGESTED_RETRY_MS if congested else 0, self._step_full_syncs)
            return
        self._step_scheduled = False
        if any(peer.phase is ReplicaPhase.WAITING for peer in self.replicas.values()):
            self._schedule_serve()

    def _on_payload_sent(self, peer: ConnectedReplica) -> None:
        """All of the payload is on its way."""
        self._put_online(peer)
        self._last_refusals.pop(peer.address, None)
        if peer.capabilities.rdb_only:
            peer.buffered.clear()
            peer.buffered_bytes = 0
            self._node.io.call_later(_LINGER_MS, lambda: self._close_when_drained(peer))
        elif peer.psync_request is None or not peer.waits_for_ack:
            self._send_buffered(peer)

    def _send_buffered(self, peer: ConnectedReplica) -> None:
        """Slice by slice: a minute's stream may have come while the payload was sent."""
        peer.waits_for_ack = False
        if peer.client.id not in self.replicas:
            return
        congested = peer.client.output_bytes > CONGESTED_BYTES
        if not congested and peer.send_buffered(max(_BUFFERED_BYTES_PER_SLICE, peer.buffered_bytes // 32)):
            self.invalidate_direct_links()
        else:
            self._node.io.call_later(_CONGESTED_RETRY_MS if congested else 0, lambda: self._send_buffered(peer))

    def _put_online(self, peer: ConnectedReplica) -> None:
        """It counts as a replica from now on, with what it has acknowledged so far."""
        peer.phase = ReplicaPhase.ONLINE
        peer.acked_ms = self._node.io.monotonic_ms()
        self._node.reply_gate.acknowledge(peer.client.id, peer.acked_offset)
        self.refresh()
        self._replication.ping_if_stream_empty()

    def _close_when_drained(self, peer: ConnectedReplica) -> None:
        """End the connection of one who wanted the payload only, when it has read it. repl-timeout sees to the rest."""
        if peer.client.id not in self.replicas:
            return
        if peer.client.output_bytes:
            self._node.io.call_later(_LINGER_MS, lambda: self._close_when_drained(peer))
        else:
            peer.client.close()
            self.on_client_closed(peer.client)

    def abort_syncs(self) -> None:
        """The data is about to be replaced as a whole."""
        for sync in self._syncs:
            for peer in sync.replicas:
                self._disconnect(peer, "our own data is replaced")
            sync.close()
        self._syncs.clear()

    # Time ---------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Once a second: signs of life to those who wait, an end to those who are silent."""
        for peer in self.replicas.values():
            if peer.phase is ReplicaPhase.WAITING:
                peer.client.send(b"\n")
        for sync in self._syncs:
            for peer in sync.waiting_replicas():
                peer.client.send(b"\n")
        timeout_ms = self._node.config.repl_timeout * 1000
        for peer in list(self.replicas.values()):
            since_ms = now_ms - (peer.progress_ms if peer.phase is ReplicaPhase.SENDING else peer.acked_ms)
            if peer.phase is not ReplicaPhase.WAITING and peer.psync_request is not None and since_ms > timeout_ms:
                self._disconnect(peer, "it was silent for longer than repl-timeout")
        self._enforce_buffer_limits()
        self.refresh()

    def count_good_replicas(self, now_ms: int) -> int:
        """How many replicas count for min-replicas-to-write."""
        lag_max_s = self._node.config.min_replicas_max_lag
        online = [peer for peer in self.replicas.values() if peer.phase is ReplicaPhase.ONLINE]
        return sum(peer.lag_s(now_ms) <= lag_max_s for peer in online)

    def invalidate_direct_links(self) -> None:
        """Who gets the stream, or what else is done with it, has changed."""
        self.direct_links, self._direct_links_valid = None, False

    def update_direct_links(self) -> None:
        """All that is in the stream was sent: know how to go on."""
        if not self._direct_links_valid:
            straight = all(peer.streaming and peer.phase is ReplicaPhase.ONLINE for peer in self.replicas.values())
            self.direct_links = (
                [peer.link for peer in self.replicas.values()] if straight and not self._replication.recorder else None
            )
            self._direct_links_valid = True

    @property
    def online_replicas(self) -> list[ConnectedReplica]:
        """Those who follow the stream."""
        return [peer for peer in self.replicas.values() if peer.phase is ReplicaPhase.ONLINE]

    def refresh(self) -> None:
        """Recompute what depends on which replicas there are, and how many are well."""
        self.invalidate_direct_links()
        config = self._node.config
        needed = config.min_replicas_to_write
        too_few = (
            bool(needed and config.min_replicas_max_lag)
            and not self._replication.is_replica
            and self.count_good_replicas(self._node.io.monotonic_ms()) < needed
        )
        self._node.set_slow_path_flag(SlowPathFlags.TOO_FEW_REPLICAS, too_few)
