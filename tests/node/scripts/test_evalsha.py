"""EVALSHA on a real node behaves like EVAL, and its writes reach observers and replicas."""

import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.support.processes.servers import ServerProcess, start

pytestmark = pytest.mark.real

SCRIPTS = [
    ("return redis.call('GET', KEYS[1])", "k"),
    ("return redis.call('SET', KEYS[1], ARGV[1])", "k", "v"),
    ("return redis.call('GET', KEYS[1])", "k"),
    ("return redis.call('GET', KEYS[1])", "none"),
    ("return redis.call('INCR', KEYS[1])", "n"),
    ("return redis.call('INCR', KEYS[1])", "k"),
    ("return redis.pcall('INCR', KEYS[1])", "k"),
    ("return {redis.call('GET', KEYS[1]), ARGV[1], 1.9, false, true}", "k", "x"),
    ("return redis.call('RPUSH', KEYS[1], 1, ARGV[1], ARGV[2])", "l", "a", "b"),
    ("return redis.call('LRANGE', KEYS[1], 0, -1)", "l"),
    ("return #redis.call('LRANGE', KEYS[1], 0, -1)", "l"),
    ("redis.call('SELECT', 3) return redis.call('SET', 'k', 'in 3')",),
    ("return redis.call('GET', 'k')",),
    ("if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end", "k", "v"),
    ("return undefined",),
    ("return redis.call('GET')", "k"),
    ("return redis.call('GET', KEYS[1], ARGV[1])", "k", "v"),
    ("return redis.call('TIME')[1] + 0 > 0",),
    ("redis.setresp(3) return redis.call('GET', 'none') == nil",),
    ("return redis.call('GET', 'none') == false",),
    ("return tostring(KEYS[2]) .. tostring(ARGV[3])", "a", "b"),
    ("return redis.call('SET', KEYS[1], ARGV[1], 'PX', 100000) and redis.call('PTTL', KEYS[1]) > 0", "t", "v"),
    ("return redis.call('HSET', KEYS[1], ARGV[1], ARGV[2]) + redis.call('HLEN', KEYS[1])", "h", "f", "v"),
    ("return KEYS", "k"),
    ("return redis.call", "k"),
    ("return redis", "k"),
    ("return nil",),
    ("return 'x'",),
]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with start("hashslot", tmp_path_factory.mktemp("scripts")) as server:
        yield server


def execute_or_get_error(client: Any, *request: object) -> object:
    try:
        return client.execute_command(*request)
    except redis.ResponseError as error:
        return str(error)


@pytest.mark.parametrize("protocol", [2, 3])
def test_evalsha_replies_match_eval(server: ServerProcess, protocol: int) -> None:
    client = server.connect(protocol=protocol)
    replies: list[list[object]] = []
    for by_name in (False, True):
        client.flushall()
        found = []
        for script, *arguments in SCRIPTS:
            keys = min(len(arguments), 1)
            for _ in range(2):
                what = ("EVALSHA", client.script_load(script)) if by_name else ("EVAL", script)
                found.append(execute_or_get_error(client, *what, keys, *arguments))
        replies.append(found)
    for (script, *_), one, other in zip([one for one in SCRIPTS for _ in range(2)], *replies, strict=True):
        assert one == other, script


def test_pipelined_evalsha(server: ServerProcess) -> None:
    client = server.client
    client.flushall()
    name = client.script_load("return redis.call('INCR', KEYS[1])")
    with client.pipeline(transaction=False) as pipe:
        for number in range(500):
            pipe.evalsha(name, 1, "n")
            pipe.get("n")
            if number % 7 == 0:
                pipe.evalsha("0" * 40, 1, "n")
        replies = pipe.execute(raise_on_error=False)
    numbers = [int(reply) for reply in replies if not isinstance(reply, Exception)]
    assert numbers == [number for number in range(1, 501) for _ in range(2)]
    assert sum(isinstance(reply, redis.exceptions.NoScriptError) for reply in replies) == 72
    assert client.info("commandstats")["cmdstat_evalsha"]["calls"] >= 500


def test_evalsha_writes_reach_watchers_and_blocked_clients(server: ServerProcess) -> None:
    client = server.client
    client.flushall()
    push = client.script_load("return redis.call('RPUSH', KEYS[1], ARGV[1])")
    with client.pipeline() as pipe:
        pipe.watch("l")
        client.evalsha(push, 1, "l", "x")
        pipe.multi()
        pipe.set("k", "v")
        with pytest.raises(redis.WatchError):
            pipe.execute()
    got: list[object] = []
    waiting = threading.Thread(target=lambda: got.append(server.connect().blpop("queue", 10)))
    waiting.start()
    server.until(lambda: client.info("clients")["blocked_clients"] == 1, "with a blocked client")
    assert client.evalsha(push, 1, "queue", "x") == 1
    waiting.join(10)
    assert got == [(b"queue", b"x")]


def test_evalsha_writes_are_replicated(server: ServerProcess, tmp_path: Path) -> None:
    client = server.client
    client.flushall()
    name = client.script_load("return redis.call('INCR', KEYS[1])")
    with start("hashslot", tmp_path) as replica:
        replica.client.replicaof("127.0.0.1", server.port)
        replica.until_in_sync()
        for _ in range(100):
            client.evalsha(name, 1, "n")
        replica.until_caught_up(server)
        assert replica.client.get("n") == b"100"
        assert replica.client.eval("return redis.call('GET', KEYS[1])", 1, "n") == b"100"
