"""Clients that cache what they have read, and are told when it is out of date (CLIENT TRACKING). No I/O.

An `Observer` of the node only while somebody caches. The native engine goes on serving all others, and says afterwards which
keys it has changed that may be cached (`Native`).

What a client hears of its own changes stands behind the reply. Whoever gave prefixes hears once a loop turn, of all keys
together. Defined at https://redis.io/docs/latest/develop/reference/client-side-caching/ and in Redis's `tracking.c`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from hashslot.node.clients.tracking_table import PrefixTable, TrackingTable
from hashslot.node.engine.client import Client, SlowPathFlags, TrackingOptions
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import Push

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node

INVALIDATION_CHANNEL: Final = b"__redis__:invalidate"
"""Where a client that speaks RESP2 hears in place of another one."""

_READS = int(Flag.READONLY)
_READ_ONLY_SCRIPT_COMMANDS = frozenset(("eval_ro", "evalsha_ro", "fcall_ro"))
"""They read nothing themselves: what they call does."""
_SERVER_EVENTS = frozenset(("expired", "evicted"))
"""Changes that are no client's, whose request ever brought them about."""


class NativeTracking(Protocol):
    """`Service` of the native engine: it calls `changed_natively` before any other Python code runs."""

    def adjust_tracked_count(self, key: bytes, by: int) -> None: ...
    def clear_tracked_keys(self) -> None: ...
    def set_tracked_prefixes(self, prefixes: list[bytes]) -> None: ...


class ClientTracking:
    """Who caches what, and tells them."""

    observed_keys: Final[dict[tuple[int, bytes], None]] = {}
    """As an `Observer`: there is no key that the native engine must leave to Python."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.native: NativeTracking | None = None
        self.keys = TrackingTable(node.clustered)
        self.prefixes = PrefixTable()
        self.clients: dict[int, Client] = {}
        """All clients that are told something, by id."""
        self._own_invalidations: list[list[bytes] | None] = []
        """What the client whose request runs has to hear: it is told at the end, as it wants to be by then."""
        node.config.on_change("tracking-table-max-keys", self._enforce_key_limit)

    # What clients do ----------------------------------------------------------------------------------------------

    def enable(self, client: Client, caching: TrackingOptions) -> None:
        """CLIENT TRACKING ON. Prefixes are added to those that the client gave before."""
        before = client.tracking
        if caching.prefixes is not None:
            self.prefixes.add(client.id, caching.prefixes)
            self._sync_native_prefixes()
            if before is not None and before.prefixes is not None:
                caching.prefixes |= before.prefixes
        client.tracking = caching
        client.set_slow_path_flag(SlowPathFlags.TRACKED, True)
        self.clients[client.id] = client
        if self not in self._node.observers:
            self._node.observers.append(self)

    def disable(self, client: Client) -> None:
        """CLIENT TRACKING OFF, RESET, or the client is gone. What it has read is forgotten when it changes, as in Redis, or
        with the last client that caches."""
        if client is self._node.pubsub.buffering_client:
            self._flush_own_invalidations(client)
        caching, client.tracking = client.tracking, None
        if caching is None:
            return
        if caching.prefixes is not None:
            self.prefixes.remove(client.id, caching.prefixes)
            self._sync_native_prefixes()
        client.set_slow_path_flag(SlowPathFlags.TRACKED, False)
        del self.clients[client.id]
        if not self.clients:
            self._clear_tracking_table()
            self._node.observers.remove(self)

    def record_read(self, client: Client, command: Command, args: Args) -> None:
        """A command was run for a client that is told of changes: it may cache what it read."""
        caching = client.tracking
        if (
            caching is None
            or caching.prefixes is not None
            or not command.flags & _READS
            or command.name in _READ_ONLY_SCRIPT_COMMANDS
        ):
            return
        if caching.opt_mode and caching.caching_requested is not (caching.opt_mode == "optin"):
            return
        slot = self._node.context.slot
        for key in command.get_keys(args):
            if self.keys.add(key, client.id, slot) and self.native is not None:
                self.native.adjust_tracked_count(key, 1)
        self._enforce_key_limit(self._node.config.tracking_table_max_keys)

    def end_request(self, client: Client, command: Command | None) -> None:
        """What the client's own request has changed is told behind the reply. CLIENT CACHING was for this request, or this
        transaction."""
        self._flush_own_invalidations(client)
        queueing = client.slow_path_flags & SlowPathFlags.QUEUEING
        if client.tracking is not None and not queueing and (command is None or not command.name.startswith("client|")):
            client.tracking.caching_requested = False

    def _flush_own_invalidations(self, client: Client) -> None:
        own, self._own_invalidations = self._own_invalidations, []
        for keys in own:
            self._send_invalidation(client, keys)

    def _enforce_key_limit(self, keys_max: int) -> None:
        """tracking-table-max-keys: the clients are told that what was read first is out of date, so that they forget it."""
        readers = self.keys.readers
        while keys_max and len(readers) > keys_max:
            self._invalidate_key(next(iter(readers)))

    def _clear_tracking_table(self) -> None:
        self.keys.clear()
        if self.native is not None:
            self.native.clear_tracked_keys()

    def _sync_native_prefixes(self) -> None:
        if self.native is not None:
            self.native.set_tracked_prefixes(list(self.prefixes.listeners))

    # What becomes of the data -------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """A key was changed."""
        self._handle_change(key, None if event in _SERVER_EVENTS else self._node.pubsub.buffering_client)

    def on_native_changes(self, keys: Iterable[bytes]) -> None:
        """The native engine has changed these keys, for clients that do not cache."""
        for key in keys:
            self._handle_change(key, None)

    def _handle_change(self, key: bytes, writer: Client | None) -> None:
        if self.prefixes.listeners and self.prefixes.record_change(key, 0 if writer is None else writer.id):
            self._node.io.call_soon(self.flush_broadcasts)
        if key in self.keys.readers:
            self._invalidate_key(key, writer)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Whoever replaces databases says once that all is out of date (`forget_all`)."""
        return

    def invalidate_all(self) -> None:
        """All data, or all of a database, is another from now on."""
        self._clear_tracking_table()
        for client in list(self.clients.values()):
            self._send_or_defer(client, None)

    def on_slots_lost(self, is_ours: Callable[[int], bool]) -> None:
        """Slots may have other owners: nobody here hears of changes to their keys any more."""
        for slot in [slot for slot in self.keys.slots if not is_ours(slot)]:
            for key in list(self.keys.slots[slot]):
                self._invalidate_key(key)

    def invalidate_migrated_keys(self, keys: Iterable[bytes]) -> None:
        """These keys have left this node."""
        if self.clients:
            self.on_native_changes(keys)

    # Telling ------------------------------------------------------------------------------------------------------

    def _invalidate_key(self, key: bytes, writer: Client | None = None) -> None:
        if self.native is not None:
            self.native.adjust_tracked_count(key, -1)
        for number in self.keys.pop_readers(key, self._node.databases[0].get_slot(key)):
            client = self.clients.get(number)
            if client is None or client.tracking is None or client.tracking.prefixes is not None:
                continue
            if not (client.tracking.noloop and client is writer):
                self._send_or_defer(client, [key])

    def flush_broadcasts(self) -> None:
        """Tell of all keys together that have changed since the last time; on the native engine before replies leave."""
        for listeners, changed in self.prefixes.pop_pending():
            every = list(changed)
            for number in listeners:
                client = self.clients[number]
                noloop = client.tracking is not None and client.tracking.noloop
                keys = [key for key in every if changed[key] != number] if noloop else every
                if keys:
                    self._send_or_defer(client, keys)

    def _send_or_defer(self, client: Client, keys: list[bytes] | None) -> None:
        """Say that these keys are out of date, None for all."""
        if client is self._node.pubsub.buffering_client:
            self._own_invalidations.append(keys)
        else:
            self._send_invalidation(client, keys)

    def _send_invalidation(self, client: Client, keys: list[bytes] | None) -> None:
        """To the client, or to the one that hears in its place."""
        caching, pubsub, receiver = client.tracking, self._node.pubsub, client
        if caching is not None and caching.redirect:
            found = self._node.clients.get(caching.redirect)
            if found is None:
                caching.redirect_broken = True
                if client.protocol == 3:
                    pubsub.send([client], Push([b"tracking-redir-broken", caching.redirect]))
                return
            receiver = found
        if receiver.protocol == 3:
            message = Push([b"invalidate", keys])
        elif receiver is not client and receiver.subscriptions:
            message = Push([b"message", INVALIDATION_CHANNEL, keys])
        else:
            return
        if client is not receiver is self._node.context.client and receiver is not pubsub.buffering_client:
            # It may be its own request that runs, whose reply goes first.
            self._node.io.call_soon(partial(receiver.push, message))
        else:
            pubsub.send([receiver], message)
