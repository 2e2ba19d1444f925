"""Client-side caching (CLIENT TRACKING): send invalidation messages when keys that clients have cached change. No I/O.

`ClientTracking` is a `KeyspaceObserver` only while some client has tracking enabled. The native engine records reads and
sends the simplest invalidations itself, and reports other changes of keys that may be cached (`on_key_written`).

Invalidations caused by a client's own request follow its reply. BCAST clients get one message per prefix and event-loop
iteration. Defined at https://redis.io/docs/latest/develop/reference/client-side-caching/ and in Redis's `tracking.c`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from hashslot.node.clients.pubsub import PubSub
from hashslot.node.clients.tracking_table import PrefixTable, TrackingFilter, TrackingTable
from hashslot.node.keyspace.database import Database
from hashslot.node.keyspace.observers import KeyspaceObservers
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.protocol.resp import Push
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client, SlowPathFlags, TrackingOptions
from hashslot.node.state.context import Context
from hashslot.node.state.node_io import NodeIO

INVALIDATION_CHANNEL: Final = b"__redis__:invalidate"
"""The channel on which a RESP2 client receives invalidations redirected from another client."""

_READS = int(Flag.READONLY)
_READ_ONLY_SCRIPT_COMMANDS = frozenset(("eval_ro", "evalsha_ro", "fcall_ro"))
"""These commands read nothing themselves; the commands that the script calls are tracked instead."""
_SERVER_EVENTS = frozenset(("expired", "evicted"))
"""Changes attributed to no client, whichever request triggered them."""


class ClientTracking:
    """Records which clients cache which keys, and sends them invalidation messages."""

    is_notified_natively = True

    def __init__(
        self,
        config: Config,
        context: Context,
        databases: Sequence[Database],
        io: NodeIO,
        observers: KeyspaceObservers,
        pubsub: PubSub,
        all_clients: Mapping[int, Client],
        filter_readable_keys: Callable[[Client, list[bytes]], list[bytes]],
    ) -> None:
        """Create the client-side caching state (CLIENT TRACKING), with no tracking clients and no tracked keys."""
        self._config, self._context, self._databases, self._io = config, context, databases, io
        self._observers, self._pubsub = observers, pubsub
        self._all_clients = all_clients
        self._filter_readable_keys = filter_readable_keys
        self.keys = TrackingTable(databases[0].clustered)
        self.prefixes = PrefixTable()
        self.clients: dict[int, Client] = {}
        """The clients that have tracking enabled, by ID."""
        self.own_invalidations: list[list[bytes] | None] = []
        """Invalidations for the client whose request is running.

        They are sent when it ends, with the options in effect then.
        """
        self._config.on_change("tracking-table-max-keys", self.enforce_key_limit)

    def attach_native(self, native: TrackingFilter) -> None:
        """Keep the native engine informed of the keys and prefixes that clients cache, so that it reports their changes.

        Call this before any client has enabled CLIENT TRACKING.
        """
        self.keys, self.prefixes = TrackingTable(self._databases[0].clustered, native), PrefixTable(native)

    # Client requests --------------------------------------------------------------------------------------------------

    def enable(self, client: Client, options: TrackingOptions) -> None:
        """Enable client-side caching for `client` with `options` (CLIENT TRACKING ON).

        If the client is already tracking in BCAST mode, the prefixes in `options` are added to its earlier ones.
        """
        previous = client.tracking
        if options.prefixes is not None:
            self.prefixes.add(client.id, options.prefixes)
            if previous is not None and previous.prefixes is not None:
                options.prefixes |= previous.prefixes
        client.tracking = options
        client.set_slow_path_flag(SlowPathFlags.TRACKED, True)
        self.clients[client.id] = client
        self._observers.set_observing(self, True)

    def disable(self, client: Client) -> None:
        """Disable tracking for `client` (CLIENT TRACKING OFF, RESET or disconnect).

        As in Redis, the keys that it read stay in the table until they change. The table is cleared when the last
        tracking client leaves.
        """
        if client is self._pubsub.buffering_client:
            self._flush_own_invalidations(client)
        options, client.tracking = client.tracking, None
        if options is None:
            return
        if options.prefixes is not None:
            self.prefixes.remove(client.id, options.prefixes)
        client.set_slow_path_flag(SlowPathFlags.TRACKED, False)
        del self.clients[client.id]
        if not self.clients:
            self.keys.clear()
            self._observers.set_observing(self, False)

    def request_caching(self, options: TrackingOptions) -> None:
        """Apply CLIENT CACHING to the next request or transaction of the client with `options`."""
        options.caching_requested = True

    def record_read(self, client: Client, command: Command, args: Args) -> None:
        """Remember that `client` may cache the keys of the read-only command it has just run, to invalidate them later.

        Does nothing if its tracking is off or in BCAST mode, or if OPTIN or OPTOUT excludes this command.
        """
        options = client.tracking
        if (
            options is None
            or options.prefixes is not None
            or not command.flags & _READS
            or command.name in _READ_ONLY_SCRIPT_COMMANDS
        ):
            return
        if options.opt_mode and options.caching_requested is not (options.opt_mode == "optin"):
            return
        slot = self._context.slot
        for key in command.get_keys(args):
            self.keys.add(key, client.id, slot)
        self.enforce_key_limit(self._config.tracking_table_max_keys)

    def end_request(self, client: Client, command: Command | None) -> None:
        """Send `client` the invalidations that were deferred while its request, `command`, was running.

        Also clears its CLIENT CACHING choice, which lasts for one request or transaction, unless `command` is a CLIENT
        subcommand or MULTI is open.
        """
        self._flush_own_invalidations(client)
        queueing = client.slow_path_flags & SlowPathFlags.QUEUEING
        if client.tracking is not None and not queueing and (command is None or not command.name.startswith("client|")):
            client.tracking.caching_requested = False

    def _flush_own_invalidations(self, client: Client) -> None:
        """Send the invalidations that were deferred while the client's own request ran."""
        own, self.own_invalidations = self.own_invalidations, []
        for keys in own:
            self._send_invalidation(client, keys)

    def enforce_key_limit(self, keys_max: int) -> None:
        """Invalidate the oldest tracked keys in clients' caches until at most `keys_max` are tracked. 0 means no limit."""
        readers = self.keys.readers
        while keys_max and len(readers) > keys_max:
            self._invalidate_key(next(iter(readers)))

    # Changes to the data ----------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Send invalidation messages for the changed `key` to the clients that cache it.

        The client whose request made the change gets none if it uses NOLOOP, unless `event` is an expiry or an
        eviction.
        """
        context = self._context
        writer = context.client if context.is_retry else self._pubsub.buffering_client
        self.on_key_written(key, None if event in _SERVER_EVENTS else writer)

    def on_key_written(self, key: bytes, writer: Client | None) -> None:
        """Send an invalidation for `key` to the clients that have read it, and queue one for matching BCAST clients.

        `writer` is the client that changed the key, if any. It is not notified if it uses NOLOOP.
        """
        if self.prefixes.listeners and self.prefixes.record_change(key, 0 if writer is None else writer.id):
            self._io.call_soon(self.flush_broadcasts)
        if key in self.keys.readers:
            self._invalidate_key(key, writer)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """Do nothing: code that replaces databases calls `invalidate_all` once instead."""
        return

    def invalidate_all(self) -> None:
        """Invalidate the whole cache of all tracking clients, because a database was flushed or replaced."""
        self.keys.clear()
        for client in list(self.clients.values()):
            self.send_or_defer(client, None)

    def on_slots_lost(self, is_ours: Callable[[int], bool]) -> None:
        """Invalidate the tracked keys of slots for which `is_ours` is false, since this node will not see them change."""
        for slot in [slot for slot in self.keys.slots if not is_ours(slot)]:
            for key in list(self.keys.slots[slot]):
                self._invalidate_key(key)

    def invalidate_migrated_keys(self, keys: Iterable[bytes]) -> None:
        """Send invalidation messages to the clients that cache any of `keys`, which have been migrated to another node."""
        if self.clients:
            for key in keys:
                self.on_key_written(key, None)

    # Sending invalidations --------------------------------------------------------------------------------------------

    def _invalidate_key(self, key: bytes, writer: Client | None = None) -> None:
        """Send an invalidation for `key` to the clients that have read it, and remove it from the tracking table.

        `writer`, the client that changed the key, is skipped if it uses NOLOOP.
        """
        for client_id in self.keys.pop_readers(key, self._databases[0].get_slot(key)):
            client = self.clients.get(client_id)
            if client is None or client.tracking is None or client.tracking.prefixes is not None:
                continue
            if not (client.tracking.noloop and client is writer):
                self.send_or_defer(client, [key])

    def flush_broadcasts(self) -> None:
        """Send each CLIENT TRACKING BCAST client the queued invalidations for the readable keys that match its prefixes.

        The native engine calls this before it sends replies.
        """
        for listeners, changed in self.prefixes.pop_pending():
            all_keys = list(changed)
            for client_id in listeners:
                client = self.clients[client_id]
                noloop = client.tracking is not None and client.tracking.noloop
                keys = [key for key in all_keys if changed[key] != client_id] if noloop else all_keys
                keys = self._filter_readable_keys(client, keys)
                if keys:
                    self.send_or_defer(client, keys)

    def send_or_defer(self, client: Client, keys: list[bytes] | None) -> None:
        """Send `client` an invalidation for `keys` (None for all keys).

        If the client's own request is running, the invalidation is deferred until that request ends.
        """
        if client is self._pubsub.buffering_client:
            self.own_invalidations.append(keys)
        else:
            self._send_invalidation(client, keys)

    def _send_invalidation(self, client: Client, keys: list[bytes] | None) -> None:
        """Send an invalidation for `keys` (None for all keys) to `client`, or to its REDIRECT target."""
        options, pubsub, receiver = client.tracking, self._pubsub, client
        if options is not None and options.redirect:
            target = self._all_clients.get(options.redirect)
            if target is None:
                options.redirect_broken = True
                if client.protocol == 3:
                    pubsub.send([client], Push([b"tracking-redir-broken", options.redirect]))
                return
            receiver = target
        if receiver.protocol == 3:
            message = Push([b"invalidate", keys])
        elif receiver is not client and receiver.subscriptions:
            message = Push([b"message", INVALIDATION_CHANNEL, keys])
        else:
            return
        if client is not receiver is self._context.client and receiver is not pubsub.buffering_client:
            # The receiver's own request may be running, and its reply must go first.
            self._io.call_soon(partial(self._send_unless_closing, receiver, message))
        else:
            pubsub.send([receiver], message)

    def _send_unless_closing(self, receiver: Client, message: Push) -> None:
        """Send the push `message` to `receiver`, unless its connection is being closed."""
        self._pubsub.send([receiver], message)
