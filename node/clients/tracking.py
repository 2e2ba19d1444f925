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

from hashslot.node.clients.tracking_table import Prefixes, ReadKeys
from hashslot.node.engine.client import Caching, Client, Unusual
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import Push

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node

CHANNEL: Final = b"__redis__:invalidate"
"""Where a client that speaks RESP2 hears in place of another one."""

_READS = int(Flag.READONLY)
_SCRIPTS = frozenset(("eval_ro", "evalsha_ro", "fcall_ro"))
"""They read nothing themselves: what they call does."""
_OF_NOBODY = frozenset(("expired", "evicted"))
"""Changes that are no client's, whose request ever brought them about."""


class Native(Protocol):
    """`Service` of the native engine: it calls `changed_natively` before any other Python code runs."""

    def count_cached(self, key: bytes, by: int) -> None: ...
    def forget_cached(self) -> None: ...
    def tell_beginnings(self, prefixes: list[bytes]) -> None: ...


class Tracking:
    """Who caches what, and tells them."""

    awaited: Final[dict[tuple[int, bytes], None]] = {}
    """As an `Observer`: there is no key that the native engine must leave to Python."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.native: Native | None = None
        self.keys = ReadKeys(node.clustered)
        self.prefixes = Prefixes()
        self.clients: dict[int, Client] = {}
        """All clients that are told something, by id."""
        self._own: list[list[bytes] | None] = []
        """What the client whose request runs has to hear: it is told at the end, as it wants to be by then."""
        node.config.on_change("tracking-table-max-keys", self._limit)

    # What clients do ----------------------------------------------------------------------------------------------

    def start(self, client: Client, caching: Caching) -> None:
        """CLIENT TRACKING ON. Prefixes are added to those that the client gave before."""
        before = client.caching
        if caching.prefixes is not None:
            self.prefixes.add(client.id, caching.prefixes)
            self._tell_beginnings()
            if before is not None and before.prefixes is not None:
                caching.prefixes |= before.prefixes
        client.caching = caching
        client.mark(Unusual.TRACKED, True)
        self.clients[client.id] = client
        if self not in self._node.observers:
            self._node.observers.append(self)

    def stop(self, client: Client) -> None:
        """CLIENT TRACKING OFF, RESET, or the client is gone. What it has read is forgotten when it changes, as in Redis, or
        with the last client that caches."""
        if client is self._node.pubsub.held_for:
            self._tell_own(client)
        caching, client.caching = client.caching, None
        if caching is None:
            return
        if caching.prefixes is not None:
            self.prefixes.remove(client.id, caching.prefixes)
            self._tell_beginnings()
        client.mark(Unusual.TRACKED, False)
        del self.clients[client.id]
        if not self.clients:
            self._forget_readers()
            self._node.observers.remove(self)

    def note_read(self, client: Client, command: Command, args: Args) -> None:
        """A command was run for a client that is told of changes: it may cache what it read."""
        caching = client.caching
        if caching is None or caching.prefixes is not None or not command.flags & _READS or command.name in _SCRIPTS:
            return
        if caching.choice and caching.chosen is not (caching.choice == "optin"):
            return
        slot = self._node.context.slot
        for key in command.keys_of(args):
            if self.keys.add(key, client.id, slot) and self.native is not None:
                self.native.count_cached(key, 1)
        self._limit(self._node.config.tracking_table_max_keys)

    def end_request(self, client: Client, command: Command | None) -> None:
        """What the client's own request has changed is told behind the reply. CLIENT CACHING was for this request, or this
        transaction."""
        self._tell_own(client)
        queueing = client.unusual & Unusual.QUEUEING
        if client.caching is not None and not queueing and (command is None or not command.name.startswith("client|")):
            client.caching.chosen = False

    def _tell_own(self, client: Client) -> None:
        own, self._own = self._own, []
        for keys in own:
            self._send(client, keys)

    def _limit(self, keys_max: int) -> None:
        """tracking-table-max-keys: the clients are told that what was read first is out of date, so that they forget it."""
        readers = self.keys.readers
        while keys_max and len(readers) > keys_max:
            self._out_of_date(next(iter(readers)))

    def _forget_readers(self) -> None:
        self.keys.clear()
        if self.native is not None:
            self.native.forget_cached()

    def _tell_beginnings(self) -> None:
        if self.native is not None:
            self.native.tell_beginnings(list(self.prefixes.listeners))

    # What becomes of the data -------------------------------------------------------------------------------------

    def changed(self, database: Database, event: str, key: bytes) -> None:
        """A key was changed."""
        self._changed(key, None if event in _OF_NOBODY else self._node.pubsub.held_for)

    def changed_natively(self, keys: Iterable[bytes]) -> None:
        """The native engine has changed these keys, for clients that do not cache."""
        for key in keys:
            self._changed(key, None)

    def _changed(self, key: bytes, writer: Client | None) -> None:
        if self.prefixes.listeners and self.prefixes.note(key, 0 if writer is None else writer.id):
            self._node.io.call_soon(self.end_turn)
        if key in self.keys.readers:
            self._out_of_date(key, writer)

    def replaced(self, database: Database, by: Database | None) -> None:
        """Whoever replaces databases says once that all is out of date (`forget_all`)."""
        return

    def forget_all(self) -> None:
        """All data, or all of a database, is another from now on."""
        self._forget_readers()
        for client in list(self.clients.values()):
            self._tell(client, None)

    def keep_slots(self, is_ours: Callable[[int], bool]) -> None:
        """Slots may have other owners: nobody here hears of changes to their keys any more."""
        for slot in [slot for slot in self.keys.slots if not is_ours(slot)]:
            for key in list(self.keys.slots[slot]):
                self._out_of_date(key)

    def touch(self, keys: Iterable[bytes]) -> None:
        """These keys have left this node."""
        if self.clients:
            self.changed_natively(keys)

    # Telling ------------------------------------------------------------------------------------------------------

    def _out_of_date(self, key: bytes, writer: Client | None = None) -> None:
        if self.native is not None:
            self.native.count_cached(key, -1)
        for number in self.keys.take(key, self._node.databases[0].slot_of(key)):
            client = self.clients.get(number)
            if client is None or client.caching is None or client.caching.prefixes is not None:
                continue
            if not (client.caching.noloop and client is writer):
                self._tell(client, [key])

    def end_turn(self) -> None:
        """Tell of all keys together that have changed since the last time; on the native engine before replies leave."""
        for listeners, changed in self.prefixes.take():
            every = list(changed)
            for number in listeners:
                client = self.clients[number]
                noloop = client.caching is not None and client.caching.noloop
                keys = [key for key in every if changed[key] != number] if noloop else every
                if keys:
                    self._tell(client, keys)

    def _tell(self, client: Client, keys: list[bytes] | None) -> None:
        """Say that these keys are out of date, None for all."""
        if client is self._node.pubsub.held_for:
            self._own.append(keys)
        else:
            self._send(client, keys)

    def _send(self, client: Client, keys: list[bytes] | None) -> None:
        """To the client, or to the one that hears in its place."""
        caching, pubsub, receiver = client.caching, self._node.pubsub, client
        if caching is not None and caching.redirect:
            found = self._node.clients.get(caching.redirect)
            if found is None:
                caching.broken = True
                if client.protocol == 3:
                    pubsub.send([client], Push([b"tracking-redir-broken", caching.redirect]))
                return
            receiver = found
        if receiver.protocol == 3:
            message = Push([b"invalidate", keys])
        elif receiver is not client and receiver.subscriptions:
            message = Push([b"message", CHANNEL, keys])
        else:
            return
        if client is not receiver is self._node.context.client and receiver is not pubsub.held_for:
            # It may be its own request that runs, whose reply goes first.
            self._node.io.call_soon(partial(receiver.push, message))
        else:
            pubsub.send([receiver], message)
