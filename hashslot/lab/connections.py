"""Connections of the lab to nodes, on its event loop. I/O."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Collection, Sequence
from typing import Any

import hiredis

from hashslot.admin.connection import ConnectOptions

Address = tuple[str, int]
RequestArgs = Sequence[Any]


class NoReplyError(Exception):
    """No reply came: the node is gone, or too slow."""


class NodeReplyError(Exception):
    """A reply that is an error; the text is the node's."""


class LabConnection:
    """A connection to one node, made when it is used, and again after it was lost. Whoever asks meanwhile waits."""

    def __init__(self, address: Address, access: ConnectOptions) -> None:
        self.address = address
        self._access = access
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._parser = hiredis.Reader()
        self._lock = asyncio.Lock()

    @property
    def is_busy(self) -> bool:
        """Whether who asks now has to wait for others."""
        return self._lock.locked()

    async def execute(self, requests: Sequence[RequestArgs], timeout_s: float) -> Any:
        """The reply to the last of these requests. Refused, Lost."""
        reply = (await self.execute_all(requests, timeout_s))[-1]
        if isinstance(reply, NodeReplyError):
            raise reply
        return reply

    async def execute_all(self, requests: Sequence[RequestArgs], timeout_s: float) -> list[Any]:
        """The replies to these requests, with a Refused in the place of an error. Lost."""
        async with self._lock:
            try:
                async with asyncio.timeout(timeout_s):
                    if self._streams is None:
                        await self._connect()
                    return await self._exchange(requests)
            except (OSError, TimeoutError, hiredis.ProtocolError) as error:
                self.close()
                raise NoReplyError(f"{self.address[0]}:{self.address[1]}: {error or 'no answer'}") from None
            except BaseException:
                self.close()  # What is still to come would be taken for the next one's.
                raise

    async def _connect(self) -> None:
        access, context = self._access, None
        if access.tls is not None:
            from redis.asyncio.connection import SSLConnection

            context = SSLConnection(**access.tls).ssl_context.get()  # redis-py reads its own options.
        self._parser = hiredis.Reader()
        self._streams = await asyncio.open_connection(*self.address, ssl=context)
        if access.password:
            names = (access.user,) if access.user else ()
            (reply,) = await self._exchange([("AUTH", *names, access.password)])
            if isinstance(reply, NodeReplyError):
                raise OSError(str(reply))

    async def _exchange(self, requests: Sequence[RequestArgs]) -> list[Any]:
        assert self._streams is not None
        reader, writer = self._streams
        writer.write(b"".join(hiredis.pack_command(tuple(words)) for words in requests))
        replies: list[Any] = []
        while len(replies) < len(requests):
            reply = self._parser.gets()
            if reply is not False:
                replies.append(NodeReplyError(str(reply)) if isinstance(reply, hiredis.ReplyError) else reply)
                continue
            data = await reader.read(65_536)
            if not data:
                raise OSError("the node has closed the connection")
            self._parser.feed(data)
        return replies

    def close(self) -> None:
        """Let go of it."""
        streams, self._streams = self._streams, None
        if streams is not None:
            streams[1].transport.abort()


class LabConnectionPool:
    """Connections to all nodes, by address. each: so many at most to one node, for those who do not want to wait for each
    other; there are as many as were needed at a time."""

    def __init__(self, access: ConnectOptions, each: int = 1) -> None:
        self._access = access
        self._connections_per_node = each
        self._connections: dict[Address, list[LabConnection]] = {}
        self._next = 0

    def get_connection(self, address: Address) -> LabConnection:
        """One to this node."""
        wires = self._connections.get(address)
        if wires is None:
            wires = self._connections[address] = [
                LabConnection(address, self._access) for _ in range(self._connections_per_node)
            ]
        self._next += 1
        return next((wire for wire in wires if not wire.is_busy), wires[self._next % self._connections_per_node])

    def set_addresses(self, addresses: Collection[Address]) -> None:
        """Have connections to these nodes, and to no others."""
        for address in [one for one in self._connections if one not in addresses]:
            for wire in self._connections.pop(address):
                wire.close()
        for address in addresses:
            self.get_connection(address)

    def get_random_connection(self) -> LabConnection:
        """One to any node."""
        return random.choice(random.choice(list(self._connections.values())))

    def close(self) -> None:
        """Let go of all."""
        for wires in self._connections.values():
            for wire in wires:
                wire.close()
