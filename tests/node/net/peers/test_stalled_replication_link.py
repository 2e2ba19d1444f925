"""A replica that has stalled reads what the kernel of its dead primary still holds before it sends an acknowledgement."""

import asyncio
import contextlib
import socket
import time

import pytest

from hashslot.node.net.peers import replication_link
from hashslot.node.net.server import new_event_loop
from tests.node.net.peers.link_sockets import connect_pair

ACK = b"REPLCONF ACK"


def stall():
    """Block the event loop for long enough that the link must notice."""
    time.sleep(2.1 * replication_link._STALL_S)


def run(scenario, new_loop=new_event_loop):
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(asyncio.wait_for(scenario(), 20))


@pytest.mark.real
@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, new_event_loop], ids=["asyncio", "uvloop"])
def test_stream_left_in_the_send_queue_of_a_killed_primary_is_applied(new_loop):
    async def scenario():
        link, replica_side, primary = await connect_pair()
        primary.setblocking(False)
        queued = 0
        with contextlib.suppress(BlockingIOError):
            while queued < 500_000:  # Several times what the replica's socket holds.
                queued += primary.send(bytes(10_000))
        primary.close()
        stall()
        replica_side.send(ACK)
        await replica_side.over.wait()
        assert replica_side.applied_at_disconnect == queued
        link.close()

    run(scenario, new_loop)


def test_ack_is_sent_at_once_without_a_stall(monkeypatch):
    monkeypatch.setattr(replication_link, "_STALL_S", 60)

    async def scenario():
        link, replica_side, primary = await connect_pair()
        with primary:
            primary.settimeout(10)
            primary.sendall(b"unread")
            replica_side.send(ACK)
            assert primary.recv(100) == ACK  # The event loop does not run meanwhile.
        link.close()

    run(scenario)


def test_ack_follows_a_stall_even_if_the_stream_never_pauses():
    async def scenario():
        link, replica_side, primary = await connect_pair()
        with primary:
            stall()
            replica_side.send(ACK)
            received = b""
            while not received:
                primary.sendall(b"x")
                await asyncio.sleep(0.001)
                with contextlib.suppress(BlockingIOError):
                    received = primary.recv(100, socket.MSG_DONTWAIT)
        assert received == ACK
        link.close()

    run(scenario)
