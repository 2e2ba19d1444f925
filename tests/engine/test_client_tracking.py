"""Clients that cache, beside others whose requests stay native: who reads is told of every change, whoever makes it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.net.connection import Connection
from tests.engine.connections import Served, Wire


@pytest.fixture(params=["native", "front", "plain"])
def serve(request: pytest.FixtureRequest) -> Callable[..., Served]:
    kind = request.param
    return lambda **options: Served(native=kind == "native", front=kind == "front", **options)


def cacher(served: Served, *how: str) -> Wire:
    wire = served.connect()
    wire.ask("HELLO 3", " ".join(["CLIENT TRACKING ON", *how]))
    return wire


def invalid(*keys: str) -> bytes:
    """The message that these keys are out of date."""
    listed = b"".join(b"$%d\r\n%b\r\n" % (len(key), key.encode()) for key in keys)
    return b">2\r\n$10\r\ninvalidate\r\n*%d\r\n%b" % (len(keys), listed)


def settle(served: Served) -> None:
    """What is told once a turn is told."""
    soon, served.harness.io.soon = served.harness.io.soon, []
    for action in soon:
        action()
    served.turn()


ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"

CHANGES = [
    "SET k 1", "INCR k", "DEL k", "MSET a 1 k 2", "DEL none k", "SET k 1 PX 5", "EXPIRE k 100", "GETDEL k", "EXPIRE k -1",
    "LPUSH l 1", "RPOP l", "HSET h f 1", "HDEL h f", "SADD s 2", "SREM s 1", "ZADD z 5 a", "ZREM z a", "XADD x 1-1 f v",
]  # fmt: skip
KEYS = {"k": "GET", "l": "LLEN", "h": "HLEN", "s": "SCARD", "z": "ZCARD", "x": "XLEN"}


@pytest.mark.parametrize("change", CHANGES)
def test_who_has_read_a_key_is_told_once(serve: Callable[..., Served], change: str) -> None:
    served = serve()
    other = served.connect()
    other.ask("SET k 5", "RPUSH l a b", "HSET h f v g v", "SADD s 1 a", "ZADD z 1 a 2 b")
    wire = cacher(served)
    wire.ask(*(f"{read} {key}" for key, read in KEYS.items()))
    (key,) = KEYS.keys() & set(change.split())
    other.ask(change, change)
    assert wire.take() == invalid(key)


def test_a_write_that_changes_nothing_tells_nothing(serve: Callable[..., Served]) -> None:
    served = serve()
    wire, other = cacher(served), served.connect()
    wire.ask("GET k", "GET none")
    other.ask("SET k 1 XX", "DEL none", "MGET k none", "SET other 1")
    assert wire.take() == b""


def test_clients_that_do_not_cache_are_served_natively() -> None:
    served = Served(native=True)
    wire, everything, other = cacher(served), cacher(served, "BCAST PREFIX user:"), served.connect()
    wire.ask("GET k")
    with patch.object(Connection, "serve", autospec=True, side_effect=Connection.serve) as in_python:
        other.ask("SET k 1", "GET k", "SET user:1 x", "SET else 1", "MSET a 1 b 2")
        settle(served)
        assert wire.take() == invalid("k") and everything.take() == invalid("user:1")
        assert not in_python.called
        other.ask("MSET user:3 1 b 2")  # Of several keys, Python says which were changed.
        settle(served)
        assert in_python.called and everything.take() == invalid("user:3")
    wire.close()
    everything.close()
    served.turn()
    assert not served.node.tracking.clients and not served.node.observers


def test_messages_stand_before_what_is_read_later(serve: Callable[..., Served]) -> None:
    served = serve()
    wire, other = cacher(served), served.connect()
    assert wire.ask("GET k") == b"_\r\n"
    other.ask("SET k 1")
    assert wire.ask("GET k") == invalid("k") + b"$1\r\n1\r\n"


def test_what_was_read_first_goes_when_the_table_is_full(serve: Callable[..., Served]) -> None:
    served = serve(settings={"tracking-table-max-keys": "2"})
    wire, other = cacher(served), served.connect()
    assert wire.ask("GET a", "GET b", "GET a", "GET c") == b"_\r\n" * 4 + invalid("a")
    other.ask("SET a 1")
    assert wire.take() == b""
    other.ask("CONFIG SET tracking-table-max-keys 1")
    assert wire.take() == invalid("b")
    other.ask("CONFIG SET tracking-table-max-keys 0")
    wire.ask("GET a", "GET b", "GET d")
    assert wire.take() == b"" and served.node.tracking.keys.pairs == 4


def test_the_keys_of_a_slot_that_leaves_are_out_of_date(serve: Callable[..., Served]) -> None:
    served = serve(clustered=True)
    node: Any = served.node
    wire = cacher(served)
    wire.ask("GET {t}a", "GET {t}b", "GET stays")
    node.cluster.operations.del_slots([key_slot(b"{t}")], node.now_ms)
    node.slots_changed()
    served.turn()
    told = wire.take()
    assert {told[: len(told) // 2], told[len(told) // 2 :]} == {invalid("{t}a"), invalid("{t}b")}
    assert list(node.tracking.keys.slots) == [key_slot(b"stays")]


def test_a_key_that_many_have_read(serve: Callable[..., Served]) -> None:
    served = serve()
    wires, other = [cacher(served) for _ in range(300)], served.connect()
    for wire in wires:
        wire.ask("GET k", "GET k")
    assert served.node.tracking.keys.pairs == 300
    other.ask("SET k 1")
    assert all(wire.take() == invalid("k") for wire in wires)
    assert not served.node.tracking.keys.readers


def test_a_flush_tells_all_and_the_table_is_empty(serve: Callable[..., Served]) -> None:
    served = serve()
    wire, prefixes, other = cacher(served), cacher(served, "BCAST"), served.connect()
    wire.ask("GET k")
    other.ask("FLUSHALL", "SET k 1")
    settle(served)
    assert wire.take() == ALL and prefixes.take() == ALL + invalid("k")
