"""Nodes in memory for the load generator, which reaches them over the event loop's connections as usual."""

import asyncio
from types import SimpleNamespace

import hiredis

FIRST, SECOND = ("127.0.0.1", 1), ("127.0.0.1", 2)
DROP, HANG = object(), object()
"""In place of a reply, the node closes the connection, or stays silent."""


class FakeNodes:
    """Answers each request with `answer(port, arguments)`: a value, None, or a line of RESP as text, such as "+OK".

    It also stands in for the pool over which the generator fetches `slots`, the reply to CLUSTER SLOTS.
    """

    def __init__(self, answer, slots=()):
        self.answer = answer
        self.slots = slots
        self.requests_seen = []
        self.pipelines = []
        self.connection_count = 0

    def install(self):
        asyncio.get_running_loop().create_connection = self._connect
        return self

    async def _connect(self, create_protocol, host, port, ssl, server_hostname):
        self.connection_count += 1
        protocol = create_protocol()
        loop = asyncio.get_running_loop()
        write = lambda data: loop.call_soon(self._serve, protocol, port, data)  # noqa: E731
        protocol.connection_made(SimpleNamespace(write=write, abort=lambda: None))

    def _serve(self, protocol, port, data):
        reader = hiredis.Reader()
        reader.feed(data)
        requests = list(iter(reader.gets, False))
        self.pipelines.append((port, requests))
        self.requests_seen += [(port, request[0].decode()) for request in requests]
        replies = [self.answer(port, request) for request in requests]
        if DROP in replies:
            protocol.connection_lost(None)
        elif HANG not in replies:
            encoded = b"".join(map(_encode_reply, replies))
            protocol.get_buffer(-1)[: len(encoded)] = encoded
            protocol.buffer_updated(len(encoded))

    def get_random_connection(self):
        return self.get_connection(SECOND)

    def get_connection(self, address):
        async def execute(requests, timeout_s):
            self.requests_seen.append((address[1], "CLUSTER"))
            return self.slots

        return SimpleNamespace(address=address, is_busy=False, execute=execute)


def _encode_reply(reply):
    if isinstance(reply, str):
        return f"{reply}\r\n".encode()
    return b"$-1\r\n" if reply is None else b"$%d\r\n%s\r\n" % (len(reply), reply)


def serve(port, request):
    """Answer as a node that has every key."""
    return b"value" if request[0] == b"GET" else "+OK"


def fail_first(reply):
    """Return an `answer` with which the first node gives `reply` to everything."""
    return lambda port, request: reply if port == FIRST[1] else serve(port, request)
