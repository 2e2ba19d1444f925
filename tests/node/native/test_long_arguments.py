"""Long arguments that arrive in chunks. On the native engine, the receive buffer becomes the value without a copy."""

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.protocol import resp
from tests.support.engines.socketless import ClientTransport, ReplicaTransport, SocketlessServer

LONG = bytes(range(251)) * 10_000
OTHER = LONG[::-1]
CHUNK_SIZE = 200_000


def send(stage: SocketlessServer, client: ClientTransport, data: bytes) -> bytes:
    """Send `data` in chunks and return the replies."""
    for at in range(0, len(data), CHUNK_SIZE):
        client.protocol.data_received(data[at : at + CHUNK_SIZE])
    stage.fake_loop.run_pending()
    return client.take()


@pytest.mark.parametrize("follows", [False, True], ids=["standalone", "with a replica"])
@pytest.mark.parametrize(
    ("requests", "copied"),
    [
        ([[b"SET", b"k", LONG]], False),
        ([[b"SET", b"k", LONG, b"PX", b"100000", b"NX"]], False),
        ([[b"SETNX", b"k", LONG]], False),
        ([[b"MSET", b"l", b"x", b"k", LONG, b"m", b"y"]], False),
        ([[b"MSET", b"l", OTHER, b"k", LONG]], True),
        ([[b"SET", b"k", LONG], [b"APPEND", b"k", b""], [b"SET", b"l", b"x"]], True),
        ([[b"SET", b"l", OTHER], [b"SET", b"k", LONG]], False),
        ([[b"SET", b"k", LONG], [b"SET", b"l", LONG[:-9]]], True),
    ],
)
def test_long_values_are_stored_as_sent(requests: list[list[bytes]], copied: bool, follows: bool) -> None:
    stage = SocketlessServer(None, 1_000)
    client = ClientTransport(stage)
    replica = ReplicaTransport(stage) if follows else None
    stage.fake_loop.run_pending()
    replies = send(stage, client, b"".join(map(resp.encode_request, requests)))
    assert replies.count(b"\r\n") == len(requests) and b"-" not in replies
    value = stage.node.databases[0].get_mapping(b"k")[b"k"]
    if NATIVE:
        exact_size = bytearray(len(value)).__alloc__()
        assert (value.__alloc__() == exact_size) == copied, "an adopted receive buffer has spare capacity"
    for expected in (LONG, LONG + b"more"):
        stages = [stage] if replica is None else [stage, replica.stage]
        assert [bytes(one.node.databases[0].get_mapping(b"k")[b"k"]) == expected for one in stages] == [True] * len(stages)
        send(stage, client, resp.encode_request([b"APPEND", b"k", b"more"]))


@pytest.mark.parametrize("count", [4095, 20_000])
@pytest.mark.parametrize("chunk_size", [997, 70_001, 10**7])
@pytest.mark.parametrize("follows", [False, True], ids=["standalone", "with a replica"])
def test_requests_with_many_arguments_stay_on_the_fast_path(count: int, chunk_size: int, follows: bool) -> None:
    stage = SocketlessServer(None, 1_000)
    client = ClientTransport(stage)
    stages = [stage, ReplicaTransport(stage).stage] if follows else [stage]
    send(stage, client, b"CONFIG RESETSTAT\r\n")
    elements = [b"$%d\r\n" % number for number in range(count)]
    requests = [[b"RPUSH", b"k", *elements], [b"LLEN", b"k"], [b"RPUSH", b"k", *elements[::-1], b"last"]]
    data = b"".join(map(resp.encode_request, requests))
    for at in range(0, len(data), chunk_size):
        client.protocol.data_received(data[at : at + chunk_size])
        stage.fake_loop.run_pending()
    assert client.take() == b":%d\r\n:%d\r\n:%d\r\n" % (count, count, 2 * count + 1)
    for one in stages:
        assert one.node.databases[0].get_mapping(b"k")[b"k"].elements() == [*elements, *elements[::-1], b"last"]
    if not follows:  # The nodes of a process share these counters.
        assert (b"slowpath_rpush" in send(stage, client, b"INFO slowpath\r\n")) != NATIVE


def test_error_late_in_a_request_with_many_arguments_is_reported() -> None:
    stage = SocketlessServer(None, 1_000)
    data = resp.encode_request([b"RPUSH", b"k", *[b"element"] * 30_000, b"last"]).replace(b"$4\r\nlast", b":4\r\nlast")
    assert send(stage, ClientTransport(stage), data) == b"-ERR Protocol error: expected '$', got ':'\r\n"
