"""A write handler that fails unexpectedly does not leave the replicas and the AOF different in silence."""

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.commands.generic import transfer
from hashslot.node.commands.lists import moves
from hashslot.node.protocol.parser import RequestParser
from tests.support.engines.connections import ClientConnection, ServedNode, attach_replica
from tests.support.engines.python_source import load_python_source
from tests.support.fakes import aof_nodes
from tests.support.harness import Harness
from tests.support.simulated.world import World, follow, pair

MOVE = "LMOVEM source target LEFT LEFT"
"""A write whose handler is interpreted, so that a test can replace what it calls."""
CALLS = {
    "request": [MOVE],
    "transaction": ["MULTI", "INCR n", MOVE, "EXEC"],
    "script": [["EVAL", "return redis.pcall(unpack(ARGV))", "0", *MOVE.split()]],
}


@pytest.fixture(params=[False, True], ids=["python", "native"])
def stream(request: pytest.FixtureRequest) -> Iterator[ClientConnection]:
    """Yield a connection that receives the replication stream of a node, which the AOF records too."""
    served = ServedNode(native=False, front=request.param)
    served.node.replication.open_backlog()
    yield attach_replica(served)
    served.node.script_runner.close()


def fail_after_change(monkeypatch: pytest.MonkeyPatch, error: type[Exception] = ValueError) -> None:
    """Make LMOVEM raise `error` after it has moved its element, and before it deletes an empty source."""
    monkeypatch.setattr(moves, "record_pop", Mock(side_effect=error))


def fail_after_copy(monkeypatch: pytest.MonkeyPatch, error: type[Exception]) -> None:
    """Make COPY raise `error` after it has stored its target."""
    source = load_python_source(transfer.__name__)  # The compiled form calls `store_value` directly.
    store_value = source.store_value

    def store_and_fail(*arguments):
        store_value(*arguments)
        raise error

    monkeypatch.setattr(source, "store_value", store_and_fail)
    monkeypatch.setattr(COMMANDS.find(b"copy"), "handler", source.copy)


def assert_stream_gives_the_same_data(stream: ClientConnection) -> None:
    copy = Harness()
    for args in RequestParser().feed(stream.take()):
        copy.run(*args)
    for key in ("source", "target", "n"):
        for command in ("DUMP", "PEXPIRETIME"):
            assert copy.run(command, key) == stream.served.harness.run(command, key)


@pytest.mark.parametrize("error", [ValueError, MemoryError])
@pytest.mark.parametrize("elements", ["a", "a b"])
@pytest.mark.parametrize("call", CALLS)
def test_partial_change_is_propagated(
    stream: ClientConnection, monkeypatch: pytest.MonkeyPatch, call: str, elements: str, error: type[Exception]
) -> None:
    client = stream.served.connect()
    client.execute(f"RPUSH source {elements}", "EXPIRE source 100")
    fail_after_change(monkeypatch, error)
    assert (b"-OOM" if error is MemoryError else b"-ERR internal error") in client.execute(*CALLS[call])
    assert client.execute("LLEN target") == b":1\r\n"
    assert_stream_gives_the_same_data(stream)


def test_failure_of_a_woken_client_reaches_only_that_client(
    stream: ClientConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    blocked = stream.served.connect()
    blocked.execute(f"B{MOVE} 0")
    fail_after_change(monkeypatch)
    assert stream.served.connect().execute("RPUSH source a b") == b":2\r\n"
    assert blocked.take().startswith(b"-ERR internal error")
    assert_stream_gives_the_same_data(stream)


def test_failure_beyond_the_keys_of_the_request_gives_the_replica_a_new_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    with monkeypatch.context() as patch, pytest.raises(ValueError):
        fail_after_copy(patch, ValueError)
        primary.run("COPY", "key:1", "target", "DB", 1)
    primary.run("SET", "later", 1)
    world.settle()
    assert (1, b"target") in replica.content()
    assert replica.content() == primary.content()


def test_failure_beyond_the_keys_of_the_request_rewrites_the_aof(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    request.addfinalizer(aof_nodes.close_all_nodes)
    server = aof_nodes.start(tmp_path)
    server.run("SET", "source", "v")
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        fail_after_copy(patch, ZeroDivisionError)
        server.run("COPY", "source", "target", "DB", 1)
    aof_nodes.tick(server)
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    aof_nodes.close_all_nodes()
    restarted = aof_nodes.start(tmp_path)
    restarted.run("SELECT", 1)
    assert restarted.run("GET", "target") == b"v"


def test_restore_with_an_overflowing_ttl_changes_nothing() -> None:
    redis = Harness()
    redis.run("MSET", "z", "old", "other", "new")
    error = redis.error("RESTORE", "z", 2**63 - 1, redis.run("DUMP", "other"), "REPLACE")
    assert error == "ERR invalid expire time in 'restore' command"
    assert redis.run("GET", "z") == b"old"
