"""Client-side caching: a tracking client gets an invalidation for every change, even if the write takes the fast path."""

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.net.clients.connection import Connection
from tests.support.engines.connections import ClientConnection, ServedNode


@pytest.fixture(params=["native", "front", "plain"])
def serve(request: pytest.FixtureRequest) -> Callable[..., ServedNode]:
    kind = request.param
    return lambda **options: ServedNode(native=kind == "native", front=kind == "front", **options)


def connect_tracking_client(served: ServedNode, *how: str) -> ClientConnection:
    wire = served.connect()
    wire.execute("HELLO 3", " ".join(["CLIENT TRACKING ON", *how]))
    return wire


def invalidation_message(*keys: str) -> bytes:
    """Return the invalidation message for `keys`."""
    listed = b"".join(b"$%d\r\n%b\r\n" % (len(key), key.encode()) for key in keys)
    return b">2\r\n$10\r\ninvalidate\r\n*%d\r\n%b" % (len(keys), listed)


def run_deferred_calls(served: ServedNode) -> None:
    """Run the calls that are deferred to the end of the event-loop iteration."""
    soon, served.harness.io.pending_callbacks = served.harness.io.pending_callbacks, []
    for action in soon:
        action()
    served.run_pending()


ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"

CHANGES = [
    "SET k 1", "INCR k", "DEL k", "MSET a 1 k 2", "DEL none k", "SET k 1 PX 5", "EXPIRE k 100", "GETDEL k", "EXPIRE k -1",
    "LPUSH l 1", "RPOP l", "HSET h f 1", "HDEL h f", "SADD s 2", "SREM s 1", "ZADD z 5 a", "ZREM z a", "XADD x 1-1 f v",
]  # fmt: skip
KEYS = {"k": "GET", "l": "LLEN", "h": "HLEN", "s": "SCARD", "z": "ZCARD", "x": "XLEN"}


@pytest.mark.parametrize("change", CHANGES)
def test_tracking_client_gets_one_invalidation_when_a_key_it_read_changes(
    serve: Callable[..., ServedNode], change: str
) -> None:
    served = serve()
    other = served.connect()
    other.execute("SET k 5", "RPUSH l a b", "HSET h f v g v", "SADD s 1 a", "ZADD z 1 a 2 b")
    wire = connect_tracking_client(served)
    wire.execute(*(f"{read} {key}" for key, read in KEYS.items()))
    (key,) = KEYS.keys() & set(change.split())
    other.execute(change, change)
    assert wire.take() == invalidation_message(key)


def test_write_that_changes_nothing_sends_no_invalidation(serve: Callable[..., ServedNode]) -> None:
    served = serve()
    wire, other = connect_tracking_client(served), served.connect()
    wire.execute("GET k", "GET none")
    other.execute("SET k 1 XX", "DEL none", "MGET k none", "SET other 1")
    assert wire.take() == b""


def test_clients_without_tracking_stay_on_the_fast_path() -> None:
    served = ServedNode(native=True)
    wire, everything, other = (
        connect_tracking_client(served),
        connect_tracking_client(served, "BCAST PREFIX user:"),
        served.connect(),
    )
    wire.execute("GET k")
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        other.execute("SET k 1", "GET k", "SET user:1 x", "SET else 1", "MSET a 1 b 2")
        run_deferred_calls(served)
        assert wire.take() == invalidation_message("k") and everything.take() == invalidation_message("user:1")
        assert not in_python.called
        other.execute("MSET user:3 1 b 2")
        run_deferred_calls(served)
        assert not in_python.called and everything.take() == invalidation_message("user:3")
    wire.close()
    everything.close()
    served.run_pending()
    assert not served.node.tracking.clients and not served.node.observers


def test_invalidation_arrives_before_later_replies(serve: Callable[..., ServedNode]) -> None:
    served = serve()
    wire, other = connect_tracking_client(served), served.connect()
    assert wire.execute("GET k") == b"_\r\n"
    other.execute("SET k 1")
    assert wire.execute("GET k") == invalidation_message("k") + b"$1\r\n1\r\n"


def test_oldest_key_is_invalidated_when_the_tracking_table_is_full(serve: Callable[..., ServedNode]) -> None:
    served = serve(settings={"tracking-table-max-keys": "2"})
    wire, other = connect_tracking_client(served), served.connect()
    assert wire.execute("GET a", "GET b", "GET a", "GET c") == b"_\r\n" * 4 + invalidation_message("a")
    other.execute("SET a 1")
    assert wire.take() == b""
    other.execute("CONFIG SET tracking-table-max-keys 1")
    assert wire.take() == invalidation_message("b")
    other.execute("CONFIG SET tracking-table-max-keys 0")
    wire.execute("GET a", "GET b", "GET d")
    assert wire.take() == b"" and served.node.tracking.keys.pair_count == 4


def test_keys_are_invalidated_when_their_slot_is_removed(serve: Callable[..., ServedNode]) -> None:
    served = serve(clustered=True)
    node: Any = served.node
    wire = connect_tracking_client(served)
    wire.execute("GET {t}a", "GET {t}b", "GET stays")
    node.cluster.operations.del_slots([key_slot(b"{t}")], node.now_ms)
    node.on_slots_changed()
    served.run_pending()
    received = wire.take()
    assert {received[: len(received) // 2], received[len(received) // 2 :]} == {
        invalidation_message("{t}a"),
        invalidation_message("{t}b"),
    }
    assert list(node.tracking.keys.slots) == [key_slot(b"stays")]


def test_key_read_by_many_clients_is_invalidated_for_all(serve: Callable[..., ServedNode]) -> None:
    served = serve()
    wires, other = [connect_tracking_client(served) for _ in range(300)], served.connect()
    for wire in wires:
        wire.execute("GET k", "GET k")
    assert served.node.tracking.keys.pair_count == 300
    other.execute("SET k 1")
    assert all(wire.take() == invalidation_message("k") for wire in wires)
    assert not served.node.tracking.keys.readers


def test_flush_invalidates_everything_and_empties_the_tracking_table(serve: Callable[..., ServedNode]) -> None:
    served = serve()
    wire, prefixes, other = connect_tracking_client(served), connect_tracking_client(served, "BCAST"), served.connect()
    wire.execute("GET k")
    other.execute("FLUSHALL", "SET k 1")
    run_deferred_calls(served)
    assert wire.take() == ALL and prefixes.take() == ALL + invalidation_message("k")


def test_invalidation_precedes_a_message_that_was_published_after_the_write(serve: Callable[..., ServedNode]) -> None:
    served = serve()
    reader = connect_tracking_client(served)
    reader.execute("GET k", "SUBSCRIBE news")
    served.connect().execute("SET k 1", "PUBLISH news changed")
    assert reader.execute("PING").startswith(invalidation_message("k") + b">3\r\n$7\r\nmessage\r\n")
