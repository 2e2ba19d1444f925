"""The accept loop for Windows, run on this system's event loop with the errors that Windows raises."""

import asyncio
import errno
import socket

import pytest

from hashslot.node.net.transport import accepting
from hashslot.node.net.transport.sockets import bind_socket

pytestmark = pytest.mark.real


class Greeter(asyncio.Protocol):
    def connection_made(self, transport):
        transport.write(b"hello")
        transport.close()


async def read_greeting(address) -> bytes:
    reader, writer = await asyncio.open_connection(*address)
    try:
        return await asyncio.wait_for(reader.read(), 10)
    finally:
        writer.close()


@pytest.mark.parametrize("number", [errno.ECONNRESET, errno.EINVAL, errno.EMFILE])
def test_port_stays_open_after_a_failed_accept_until_it_is_closed(number, monkeypatch):
    monkeypatch.setattr(accepting, "ACCEPT_RETRY_S", 0.01)

    async def run():
        loop, sock = asyncio.get_running_loop(), bind_socket("127.0.0.1", 0)
        address, accept, errors = sock.getsockname(), loop.sock_accept, 3 * [OSError(number, "failed")]

        async def fail_at_first(listening):
            if errors:
                raise errors.pop()
            return await accept(listening)

        loop.sock_accept = fail_at_first
        listener = accepting.AcceptLoop(loop, sock, Greeter, 10)
        assert await read_greeting(address) == b"hello" and not errors
        listener.close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)

    asyncio.run(run())


def test_connection_whose_protocol_fails_is_closed_and_the_next_is_served():
    async def run():
        sock, factories = bind_socket("127.0.0.1", 0), iter([lambda: 1 / 0, Greeter])
        listener = accepting.AcceptLoop(asyncio.get_running_loop(), sock, lambda: next(factories)(), 10)
        assert [await read_greeting(sock.getsockname()) for _ in range(2)] == [b"", b"hello"]
        listener.close()

    asyncio.run(run())
