"""The pool of connections to other nodes, against a scripted server on a loopback socket."""

import asyncio

import hiredis
import pytest
from msgspec.structs import replace

from hashslot.node.net.peers.peer_pool import PeerPool
from hashslot.node.net.transport.transports import TransportFactory
from hashslot.node.state.node_io import PeerFailure
from tests.support.fakes.machines import B, three_shard_machine
from tests.support.harness import Harness

pytestmark = pytest.mark.real

_REPLIES = {b"AUTH": b"+OK\r\n", b"GET": b"$2\r\nok\r\n", b"FAIL": b"-ERR no\r\n", b"COUNT": b":1\r\n", b"HANG": b""}


class Peer:
    """Records the command names of each connection, and closes it on a name that has no reply."""

    async def __aenter__(self):
        self.connections, self.replies, self.closed = [], dict(_REPLIES), asyncio.Event()
        self.server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        node, loop = Harness(cluster=three_shard_machine()).node, asyncio.get_running_loop()
        member = node.cluster.members[B]
        member.address = replace(member.address, ip="127.0.0.1", port=self.server.sockets[0].getsockname()[1])
        self.config, self.transports = node.config, TransportFactory(node.config, loop, lambda: 1, lambda *_: False)
        self.pool = PeerPool(node.core, node.memory.working, self.transports)
        return self

    async def __aexit__(self, *_):
        self.transports.close()
        self.server.close()

    async def _serve(self, reader, writer):
        self.connections.append(names := [])
        parser = hiredis.Reader()
        try:
            while data := await reader.read(4096):
                parser.feed(data)
                names.append(parser.gets()[0])
                if names[-1] not in self.replies:
                    break
                writer.write(self.replies[names[-1]])
        finally:
            writer.close()
            self.closed.set()

    def call(self, name, timeout_s=0):
        reply = asyncio.get_running_loop().create_future()
        self.cancel = self.pool.send(B, [name], reply.set_result, timeout_s)
        return reply


def test_connection_logs_in_once_and_is_reused_but_not_shared():
    async def check():
        async with Peer() as peer:
            peer.config.set_many({"masterauth": "secret"})
            assert await peer.call(b"GET") == b"ok"
            peer.cancel()  # This has no effect after the reply.
            assert await asyncio.gather(peer.call(b"GET"), peer.call(b"GET")) == [b"ok", b"ok"]
            assert peer.connections == [[b"AUTH", b"GET", b"GET"], [b"AUTH", b"GET"]]

    asyncio.run(check())


def test_failure_says_whether_the_request_may_have_run():
    async def check():
        async with Peer() as peer:
            assert (await peer.call(b"FAIL")).text == "ERR no"
            assert (await peer.call(b"COUNT")).text == "ERR unexpected reply"
            assert await peer.call(b"CLOSE") is PeerFailure.NO_REPLY
            peer.config.set_many({"masterauth": "secret"})
            del peer.replies[b"AUTH"]
            assert await peer.call(b"GET") is PeerFailure.NOT_SENT
            peer.server.close()
            assert await peer.call(b"GET") is PeerFailure.NOT_SENT

    asyncio.run(check())


def test_cancelling_a_request_closes_its_connection():
    async def check():
        async with Peer() as peer:
            await peer.call(b"GET")
            reply = peer.call(b"HANG")
            peer.cancel()
            await peer.closed.wait()
            assert not reply.done()

    asyncio.run(check())


def test_request_times_out():
    async def check():
        async with Peer() as peer:
            await peer.call(b"GET")
            assert await peer.call(b"HANG", 0.001) is PeerFailure.NO_REPLY

    asyncio.run(check())


def test_failed_login_fails_the_request_unless_the_peer_needs_no_password():
    async def check():
        async with Peer() as peer:
            peer.config.set_many({"masterauth": "secret"})
            peer.replies[b"AUTH"] = b"-WRONGPASS no\r\n"
            assert (await peer.call(b"GET")).text == "WRONGPASS no"
            peer.replies[b"AUTH"] = f"-{Harness().error('AUTH', 'secret')}\r\n".encode()
            assert await peer.call(b"GET") == b"ok"

    asyncio.run(check())
