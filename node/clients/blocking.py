"""Commands that wait for a key: BLPOP and its kin. Who waits, in which order, and when they are tried again. No I/O.

A blocking command is written as if it did not block: it looks, and when there is nothing it says so with

    return ctx.block(args, keys, kind, timeout_ms, reply_at_timeout)

Its client then waits. When one of the keys has become a value of that kind, the command is simply run again, in the order
in which the clients came; it either finds something now or says the same again, and its client goes on waiting. Inside
MULTI nobody may wait: there `ctx.block` is the timeout at once. (Redis 7.2 works in the same way: `blocked.c`.)
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.cluster.routing import DOWN
from hashslot.cluster.slots import key_slot
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.context import STILL_BLOCKED
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import Reply
from hashslot.node.types.stream import Stream

if TYPE_CHECKING:
    from hashslot.node.clients.interfaces import Node

UNBLOCKED_BY_ROLE_CHANGE = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
UNBLOCKED_BY_DELETED_STREAM = "UNBLOCKED the stream key no longer exists"
"""For a consumer whose stream went with its database, in the words of Redis 7.0."""

BlockingKey = tuple[int, bytes]
"""Number of the database, key."""


class BlockedRequest(Struct, eq=False):
    """One client that waits. args: the request to run again. kind: what one of the keys has to be for that; None when it
    takes any change, for XREADGROUP, which fails when its stream is gone."""

    client: Client
    command: Command
    args: Args
    keys: tuple[BlockingKey, ...]
    kind: type | None
    deferred: Deferred
    deadline_ms: int | None
    timeout_reply: Reply
    retry_ms: int | None = None
    """When to try again even if nothing has changed."""


class BlockedClients:
    """Clients that wait for keys. An `Observer` of the node only while somebody does."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.observed_keys: dict[BlockingKey, dict[Client, BlockedRequest]] = {}
        """The clients that wait for each key."""
        self._by_client: dict[Client, BlockedRequest] = {}
        self.ready_keys: deque[BlockingKey] = deque()
        """Keys that somebody waits for and that have changed since `serve`."""
        self._replaced_keys: set[BlockingKey] = set()
        """Those of them whose database was flushed or swapped."""

    @property
    def key_count(self) -> int:
        """How many keys are waited for (INFO total_blocking_keys)."""
        return len(self.observed_keys)

    @property
    def timeout_count(self) -> int:
        """How many clients wait with a timeout (INFO clients_in_timeout_table)."""
        return sum(waiter.deadline_ms is not None for waiter in self._by_client.values())

    # Waiting ------------------------------------------------------------------------------------------------------

    def block(
        self,
        client: Client,
        request: tuple[Command, Args],
        keys: Sequence[bytes],
        kind: type | None,
        timeout_ms: int,
        at_timeout: Reply,
    ) -> Deferred:
        """Let a client wait until one of the keys gives it something. timeout_ms: 0 for as long as it takes."""
        command, args = request
        now_ms = self._node.now_ms
        waiter = BlockedRequest(
            client=client,
            command=command,
            args=args,
            keys=tuple(dict.fromkeys((client.database.index, key) for key in keys)),
            kind=kind,
            deferred=Deferred(blocks_client=True),
            deadline_ms=now_ms + timeout_ms if timeout_ms else None,
            timeout_reply=at_timeout,
        )
        self._by_client[client] = waiter
        client.blocked_key_count, client.arg_bytes = len(waiter.keys), sum(map(len, args))
        for key in waiter.keys:
            self.observed_keys.setdefault(key, {})[client] = waiter
        if self not in self._node.observers:
            self._node.observers.append(self)
        if timeout_ms:
            self._node.io.call_later(timeout_ms + 1, self._node.time_out_blocked_clients)  # Clocks count whole ms.
        return waiter.deferred

    def schedule_retry(self, client: Client, time_ms: int) -> None:
        """There may be something for this client at this time although nothing changes until then, if it still waits."""
        waiter = self._by_client.get(client)
        if waiter is None or (waiter.retry_ms is not None and waiter.retry_ms <= time_ms):
            return
        waiter.retry_ms = time_ms
        self._node.io.call_later(max(0, time_ms - self._node.now_ms) + 1, self._node.time_out_blocked_clients)

    def unblock(self, client: Client, reply: Reply) -> bool:
        """Answer a client that waits here. False when it does not."""
        waiter = self._by_client.get(client)
        if waiter is None:
            return False
        self._finish_without_retry(waiter, reply)
        return True

    def is_blocked(self, client: Client) -> bool:
        """Whether this client waits for a key."""
        return client in self._by_client

    def _finish_without_retry(self, waiter: BlockedRequest, reply: Reply) -> None:
        """Answer without running the request again: it ends here, as one call."""
        if isinstance(reply, CommandError):
            waiter.command.failed += 1
        self._node.executor.record_call(waiter.client, waiter.command, waiter.args, 0)
        self._send_reply(waiter, reply)

    def _send_reply(self, waiter: BlockedRequest, reply: Reply) -> None:
        if isinstance(reply, CommandError):
            self._node.stats.record_error(reply.code)
        self.remove_client(waiter.client)
        waiter.deferred.resolve(reply)

    def time_out(self, client: Client) -> bool:
        """Answer as at the timeout (CLIENT UNBLOCK). False when the client does not wait here."""
        waiter = self._by_client.get(client)
        return waiter is not None and self.unblock(client, waiter.timeout_reply)

    def remove_client(self, client: Client) -> None:
        """The client waits no longer."""
        waiter = self._by_client.pop(client, None)
        if waiter is None:
            return
        client.blocked_key_count = client.arg_bytes = 0
        for key in waiter.keys:
            waiting = self.observed_keys[key]
            del waiting[client]
            if not waiting:
                del self.observed_keys[key]
        if not self._by_client and self in self._node.observers:
            self._node.observers.remove(self)

    def tick(self, now_ms: int) -> None:
        """Answer those whose time is up, and try those again that asked for it, or whose key has expired."""
        self.serve_ready_keys()
        for waiter in list(self._by_client.values()):
            if waiter.deadline_ms is not None and waiter.deadline_ms <= now_ms:
                self.unblock(waiter.client, waiter.timeout_reply)
            elif waiter.retry_ms is not None and waiter.retry_ms <= now_ms:
                waiter.retry_ms = None
                self._retry(waiter)

    def recheck_routing(self) -> None:
        """The node's role, the slots it serves or the cluster's state have changed: nobody goes on waiting for what comes
        elsewhere, or not at all."""
        cluster = self._node.cluster
        for waiter in list(self._by_client.values()):
            if waiter.command.flags & Flag.WRITE and self._node.slow_path_flags & SlowPathFlags.REPLICA:
                self.unblock(waiter.client, CommandError(UNBLOCKED_BY_ROLE_CHANGE))
            elif cluster is not None and not cluster.ok:  # Those who may read meanwhile wait for a write all the same.
                self.unblock(waiter.client, CommandError(DOWN.text))
            else:
                self._redirect_if_moved(waiter)

    def on_slots_changed(self) -> None:
        """Slots have other owners, or are on the move: whose keys are elsewhere is sent there (MOVED, ASK). What comes to
        this node is waited for by those who were ASKING, and goes on to be."""
        cluster = self._node.cluster
        for waiter in list(self._by_client.values()):
            if cluster is not None and key_slot(waiter.keys[0][1]) not in cluster.slotmap.importing:
                self._redirect_if_moved(waiter, ("MOVED", "ASK"))

    def _redirect_if_moved(self, waiter: BlockedRequest, codes: Container[str] | None = None) -> None:
        """Send a client on whose request another node serves by now. codes: with these errors only."""
        try:
            self._node.executor.bind_context(waiter.client, waiter.command, waiter.args, waiter.client.slow_path_flags)
        except CommandError as error:
            if codes is None or error.code in codes:
                self._finish_without_retry(waiter, error)

    # Observer -----------------------------------------------------------------------------------------------------

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """A key was changed: whoever waits for it is tried when the command that did it is done."""
        changed = (database.index, key)
        if changed in self.observed_keys:
            self.ready_keys.append(changed)
            if event == "expired":  # No command need have done that, or none that writes.
                self._node.io.call_later(0, self._node.time_out_blocked_clients)

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        """FLUSHALL, SWAPDB: what is waited for may be in the database that comes, and what has to be there in the one that
        goes."""
        databases = [database] if by is None else [database, by]
        changed = [
            (index, key)
            for index, key in self.observed_keys
            if index == database.index and any(key in one.get_mapping(key) for one in databases)
        ]
        self.ready_keys.extend(changed)
        self._replaced_keys.update(changed)

    # Serving ------------------------------------------------------------------------------------------------------

    def serve_ready_keys(self) -> None:
        """Run again what waits for the keys that have changed, first come first served."""
        while self.ready_keys:
            index, key = waited = self.ready_keys.popleft()
            for waiter in list(self.observed_keys.get(waited, {}).values()):
                if self._by_client.get(waiter.client) is not waiter:
                    continue
                if waiter.kind is None and waited in self._replaced_keys and not self._has_type(Stream, index, key):
                    self._finish_without_retry(waiter, CommandError(UNBLOCKED_BY_DELETED_STREAM))
                elif waiter.kind is None or self._has_type(waiter.kind, index, key):
                    self._retry(waiter)
            self._replaced_keys.discard(waited)

    def _has_type(self, kind: type, index: int, key: bytes) -> bool:
        """Whether the key is of this kind now, and has not expired meanwhile."""
        database, now_ms = self._node.databases[index], self._node.now_ms
        found = type(database.get_mapping(key).get(key)) is kind
        return found and database.expires.get(key, now_ms + 1) > now_ms

    def retry_all(self) -> None:
        """Run again whatever waits: something may have been held up that was not for want of a key."""
        self.ready_keys.extend(self.observed_keys)
        self.serve_ready_keys()

    def _retry(self, waiter: BlockedRequest) -> None:
        try:
            reply = self._node.executor.retry_blocked(waiter.client, waiter.command, waiter.args)
        except CommandError as error:
            reply = error
        if reply is not STILL_BLOCKED:
            self._send_reply(waiter, reply)
