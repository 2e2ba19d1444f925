"""Large values are sent straight from the keyspace (`net/borrowed_values.h`). A reply must show the value as of its GET."""

import socket

import pytest

from hashslot.node.protocol.resp import encode_request
from tests.support.engines.connections import ServedNode, SocketClient
from tests.support.seeds import seeded_random

_SIZE = 5000
_OLD, _NEW = "a" * _SIZE, "b" * _SIZE


def bulk(text: str) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(text), text.encode())


def connect(served: ServedNode) -> SocketClient:
    client = served.connect()
    assert isinstance(client, SocketClient)
    return client


@pytest.mark.parametrize(
    "change",
    [
        [f"SET k {_NEW}"],
        ["SETRANGE k 0 bbbb"],
        ["DEL k", f"SET j {_NEW}"],
        ["COPY other k REPLACE", f"SET j {_NEW}"],
        ["FLUSHALL SYNC", f"SET j {_NEW}"],
        ["MULTI", "GET k", f"SET k {_NEW}", "GET k", "EXEC"],
        [["EVAL", "local old = redis.call('GET', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1]) return old", "1", "k", _NEW]],
        ["HELLO 3", "SUBSCRIBE c", "GET k", "PUBLISH c m", "GET k"],
        ["HELLO 3", "CLIENT TRACKING ON", "GET k", f"SET k {_NEW}"],
        ["GET expired", "GET list", "GET none"],
    ],
    ids=lambda change: change[0][0] if isinstance(change[0], list) else " ".join(change)[:24],
)
def test_later_requests_do_not_change_the_reply(change):
    replies = []
    for is_native in (True, False):
        served = ServedNode(native=is_native)
        client = served.connect()
        client.execute(f"SET k {_OLD}", f"SET other {_NEW}", f"SET expired {_NEW} PX 5", "RPUSH list a")
        served.now_ms += 10
        replies.append(client.execute("GET k", "GET k", *change, "GET k"))
    assert replies[0] == replies[1] and replies[0].startswith(bulk(_OLD) * 2)


def test_another_client_in_the_same_iteration_does_not_change_the_reply():
    served = ServedNode(native=True)
    reader, writer = connect(served), connect(served)
    writer.execute(f"SET k {_OLD}")
    reader.socket.sendall(encode_request([b"GET", b"k"]))
    writer.execute(f"SET k {_NEW}")
    assert reader.read_at_least(_SIZE) == bulk(_OLD)


def test_what_the_socket_does_not_accept_survives_a_change():
    random = seeded_random("borrowed values")
    served = ServedNode(native=True)
    reader, writer = connect(served), connect(served)
    reader.connection.transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
    values = [random.randbytes(random.randrange(2000, 6000)).hex() for _ in range(90)]
    for number, value in enumerate(values):
        writer.execute(f"SET k{number} {value}")
    expected = b"".join(map(bulk, values))
    reader.send(b"".join(encode_request([b"GET", b"k%d" % number]) for number in range(len(values))))
    assert reader.connection.transport.get_write_buffer_size()
    for number, value in enumerate(values):
        writer.execute(f"SET k{number} {'x' * len(value)}")
    assert reader.read_at_least(len(expected)) == expected
