"""Pooled connections to the client ports of other nodes, for queries and control requests. Performs I/O.

They are authenticated and encrypted like the links of slot migrations. A connection carries one request at a time, so a long
query delays no other, and closing the connection cancels the request. `queries/lanes.py` limits the concurrent requests.
"""

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Any

import hiredis

from hashslot.gossip.ids import NodeId
from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.memory.working import WorkingMemory
from hashslot.node.net.transport.transports import NodeConnection, TransportFactory, get_replication_port
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.settings.config import Config
from hashslot.node.state.core import NodeCore
from hashslot.node.state.node_io import CONTROL_TIMEOUT_S, PeerFailure, PeerReply

_NO_PASSWORD_NEEDED = "ERR AUTH <password> called without any password"
_IDLE_TIMEOUT_S = 10.0
_KEPT_BUFFER_BYTES = 16 << 10

_Destination = tuple[str, int, bool, tuple[bytes, ...]]
"""The host, the port, whether to use TLS, and the AUTH request if any."""


PeerReplies = list[Any] | CommandError | PeerFailure
"""The replies to a pipeline of requests, or its first error."""


def find_peer_address(core: NodeCore, node_id: NodeId) -> tuple[str, int] | None:
    """Return the IP and replication port of a cluster member, or None if the member or its address is unknown."""
    member = None if core.cluster is None else core.cluster.members.get(node_id)
    if member is None or not member.address.ip:
        return None
    return member.address.ip, get_replication_port(core.config, member.address)


def build_auth_request(config: Config) -> tuple[bytes, ...]:
    """Return the AUTH request for other nodes, built from `masteruser` and `masterauth`; empty if no password is set."""
    user = [config.masteruser.encode()] if config.masteruser else []
    return (b"AUTH", *user, config.masterauth.encode()) if config.masterauth else ()


class PeerPool:
    """The connections to other nodes. There are as many to a node as there were recently concurrent requests to it."""

    def __init__(self, core: NodeCore, memory: WorkingMemory, transports: TransportFactory) -> None:
        """Create an empty pool of connections to other nodes' client ports, for queries and control requests."""
        self._core, self._memory, self._transports = core, memory, transports
        self._idle: dict[_Destination, dict[_PeerConnection, float]] = {}
        """The idle connections, with the loop's time at which each became idle. The most recent one is last."""
        self._sweep: asyncio.TimerHandle | None = None

    def send(
        self, node_id: NodeId, args: list[bytes], done: Callable[[PeerReply], None], timeout_s: float = 0
    ) -> Callable[[], None]:
        """Send the request `args` to the node `node_id`, and pass its reply to `done`. Return a function that cancels it.

        Implements `NodeIO.send_to_peer`, so the reply must be a string.
        """

        def finish(replies: PeerReplies) -> None:
            """Call `done` with the other node's reply to the single request, or with the failure.

            Any other result than a string, an error or a failure is replaced by an error.
            """
            reply = replies[0] if isinstance(replies, list) else replies
            done(reply if isinstance(reply, PeerReply) else CommandError("ERR unexpected reply"))

        return self.send_pipeline(node_id, [args], finish, timeout_s)

    def send_pipeline(
        self, node_id: NodeId, requests: list[list[bytes]], done: Callable[[PeerReplies], None], timeout_s: float
    ) -> Callable[[], None]:
        """Send `requests` to the node `node_id` on one connection, and return a function that cancels them.

        `done` is called with the list of replies, which may be of any type, or with the failure.
        """
        config, loop = self._core.config, self._transports.loop
        if (address := find_peer_address(self._core, node_id)) is None:
            return loop.call_soon(done, PeerFailure.NOT_SENT).cancel
        destination = *address, config.tls_replication, build_auth_request(config)
        idle = self._idle.get(destination)
        if not idle or (connection := idle.popitem()[0]).transport.is_closing():
            connection = _PeerConnection(self, destination)
            self._transports.connect(connection, *address, encrypted=config.tls_replication, timeout_s=CONTROL_TIMEOUT_S)
        timer = loop.call_later(timeout_s, connection.abort) if timeout_s else None
        if config.target:  # REPLCONF exempts the connection from the peer's target, and `masteruser` may send it.
            requests, done = [[b"REPLCONF"], *requests], partial(_skip_first_reply, done)
        return connection.send(requests, done, self._memory.active, timer)

    def on_idle(self, connection: _PeerConnection) -> None:
        """Return `connection` to the pool, so that the next request to the same node can reuse it."""
        loop = self._transports.loop
        self._idle.setdefault(connection.destination, {})[connection] = loop.time()
        if self._sweep is None:
            self._sweep = loop.call_later(_IDLE_TIMEOUT_S, self._close_unused)

    def on_closed(self, connection: _PeerConnection) -> None:
        """Remove the closed `connection` from the pool's idle connections."""
        self._idle.get(connection.destination, {}).pop(connection, None)

    def _close_unused(self) -> None:
        """Close the connections that have been idle for `_IDLE_TIMEOUT_S`."""
        loop = self._transports.loop
        for idle in self._idle.values():
            for connection in [each for each, since_s in idle.items() if loop.time() - since_s >= _IDLE_TIMEOUT_S]:
                connection.close()
        self._idle = {destination: idle for destination, idle in self._idle.items() if idle}
        self._sweep = loop.call_later(_IDLE_TIMEOUT_S, self._close_unused) if self._idle else None


def _skip_first_reply(done: Callable[[PeerReplies], None], replies: PeerReplies) -> None:
    """Call `done` with the list `replies` minus its first item. If `replies` is a failure, pass it on unchanged."""
    done(replies[1:] if isinstance(replies, list) else replies)


def _create_parser() -> hiredis.Reader:
    """Return a parser of replies, with an empty buffer."""
    return hiredis.Reader(replyError=CommandError, notEnoughData=...)


class _PeerConnection(NodeConnection):
    """One connection to another node."""

    def __init__(self, pool: PeerPool, destination: _Destination) -> None:
        """Create the protocol for one connection of `pool` to another node's client port, `destination`."""
        self._pool, self.destination = pool, destination
        self._parser = _create_parser()
        self._account: MemoryAccount | None = None
        """That of the query that waits for the reply."""
        self._unsent = b""
        """The first requests, until the connection is open and authenticated."""
        self._done: Callable[[PeerReplies], None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._replies: list[Any] = []
        self._expected_replies = self._use_count = 0

    def send(
        self,
        requests: list[list[bytes]],
        done: Callable[[PeerReplies], None],
        account: MemoryAccount | None,
        timer: asyncio.TimerHandle | None,
    ) -> Callable[[], None]:
        """Send `requests` to the other node once the connection is ready, and return a function that cancels them.

        When the replies have arrived, the timeout `timer` is stopped and `done` is called with them.
        """
        self._done, self._account, self._timer, self._expected_replies = done, account, timer, len(requests)
        self._use_count = number = self._use_count + 1
        self._unsent = b"".join(map(encode_request, requests))
        if self.is_open:
            self._send_unsent()
        return lambda: self.close() if self._done is not None and self._use_count == number else None

    def on_open(self) -> None:
        """Authenticate the newly opened connection to another node or, if no AUTH is needed, send the waiting requests."""
        if auth := self.destination[3]:
            self.write(encode_request(auth))
        else:
            self._send_unsent()

    def _send_unsent(self) -> None:
        """Write the queued requests to the other node, now that the connection is open and authenticated."""
        requests, self._unsent = self._unsent, b""
        self.write(requests)

    def data_received(self, data: bytes) -> None:
        """Parse the other node's replies in `data`, and pass them to the caller's callback once all have arrived.

        After the reply to AUTH, the waiting requests are sent instead.
        """
        replies = self._replies
        with self._account or nullcontext():
            self._parser.feed(data)
            try:
                replies += iter(self._parser.gets, ...)
            except hiredis.ProtocolError:
                replies.append(CommandError("ERR unexpected reply"))
            is_complete = len(replies) >= (1 if self._unsent else self._expected_replies)
            if is_complete and isinstance(replies[-1], bytes) and len(replies[-1]) > _KEPT_BUFFER_BYTES:
                self._parser = _create_parser()
        error = next((reply for reply in replies if isinstance(reply, CommandError)), None)
        if error is not None and not (self._unsent and error.text.startswith(_NO_PASSWORD_NEEDED)):
            self._fail(error)  # It may concern the connection, such as a missing login.
        elif self._done is None or len(replies) > self._expected_replies:
            self._fail(CommandError("ERR unexpected reply"))
        elif is_complete and self._unsent:
            replies.clear()
            self._send_unsent()
        elif is_complete:
            done = self._done
            self._forget_requests()
            self._pool.on_idle(self)
            done(replies)

    def on_lost(self, error: Exception | None) -> None:
        """Fail any requests that still await a reply, because the connection to the other node has been lost."""
        self._fail(PeerFailure.NOT_SENT if self._unsent else PeerFailure.NO_REPLY)

    def _fail(self, failure: PeerFailure | CommandError) -> None:
        """Close the connection, and end the requests in progress with `failure`."""
        done = self._done
        self.close()
        if done is not None:
            done(failure)

    def _forget_requests(self) -> None:
        """Drop the callback, the replies and the timeout of the requests in progress."""
        self._done, self._replies = None, []
        if self._timer is not None:
            self._timer.cancel()

    def close(self) -> None:
        """Close the connection and remove it from the pool, without calling the callback of any pending requests."""
        self._forget_requests()
        self._parser = _create_parser()
        self._pool.on_closed(self)
        self.abandon()
