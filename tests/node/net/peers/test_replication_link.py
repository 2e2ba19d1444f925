"""The replica's socket when its primary dies: everything that had arrived is applied before the connection is dropped."""

import asyncio
import socket
import struct
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from hashslot.node.net.peers.unread import UnreadInput
from hashslot.node.net.server import new_event_loop
from tests.node.net.peers.link_sockets import connect_pair
from tests.support.certificates import CertificateSet, create_certificates

RESET = struct.pack("ii", 1, 0)
"""SO_LINGER value that closes with a reset, as the kernel does for a killed process with unread input."""
STREAM = bytes(range(256)) * 200


@pytest.fixture(scope="module")
def good(tmp_path_factory: pytest.TempPathFactory) -> CertificateSet:
    """Return TLS certificates for both sides."""
    return create_certificates(tmp_path_factory.mktemp("papers"))


@pytest.mark.real
@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("end", ["reset", "closed"])
@pytest.mark.parametrize("encrypted", [False, True])
def test_data_from_a_killed_primary_is_applied_even_if_an_ack_fails(
    new_loop: Callable[[], asyncio.AbstractEventLoop], end: str, encrypted: bool, good: CertificateSet
) -> None:
    async def scenario() -> None:
        link, replica_side, primary = await connect_pair(good if encrypted else None)
        primary.sendall(STREAM)
        if end == "reset":
            primary.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        primary.close()
        for _ in range(3):  # The first may still succeed; it provokes the reset.
            replica_side.send(b"REPLCONF ACK")
            await asyncio.sleep(0)
        await replica_side.over.wait()
        assert (replica_side.applied_at_disconnect, replica_side.applied) == (len(STREAM), STREAM)
        link.close()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(scenario(), 20))


@pytest.mark.real
@pytest.mark.parametrize("encrypted", [False, True])
def test_replica_being_promoted_can_read_what_has_arrived(encrypted: bool, good: CertificateSet) -> None:
    async def scenario() -> None:
        link, replica_side, primary = await connect_pair(good if encrypted else None)
        primary.sendall(b"the last write")
        assert replica_side.read_rest() == b"the last write" and replica_side.read_rest() == b""
        primary.close()
        await replica_side.over.wait()
        link.close()

    asyncio.run(asyncio.wait_for(scenario(), 20))


def test_peer_sees_eof_once_the_last_socket_handle_is_closed() -> None:
    one, other = socket.socketpair()
    unread = UnreadInput(SimpleNamespace(get_extra_info={"socket": one}.get))  # type: ignore[arg-type]
    other.sendall(b"x")
    one.close()
    assert unread.read() == b"x"
    unread.close()
    unread.close()
    assert other.recv(1) == b"" and unread.read() == b""
    other.close()
