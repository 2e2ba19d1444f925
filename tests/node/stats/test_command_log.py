"""SLOWLOG and COMMANDLOG: which requests are logged, and how they are reported."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.engines.connections import ServedNode
from tests.support.harness import START_MS, Harness
from tests.support.processes.servers import start

EVERYTHING = {"slowlog-log-slower-than": "0"}


def get_logged_requests(redis: Harness, count: int = -1) -> list[list[bytes]]:
    return [entry[3] for entry in redis.run("SLOWLOG", "GET", count)]


def test_entry_records_all_details_of_a_request() -> None:
    redis = Harness(settings=EVERYTHING)
    redis.client.address, redis.client.name = "127.0.0.1:5000", b"worker"
    redis.run("SET", "k", "v")
    redis.advance(2000)
    redis.run("GET", "k")
    assert redis.run("SLOWLOG", "GET") == [
        [1, START_MS // 1000 + 2, 5, [b"GET", b"k"], b"127.0.0.1:5000", b"worker"],
        [0, START_MS // 1000, 5, [b"SET", b"k", b"v"], b"127.0.0.1:5000", b"worker"],
    ]
    assert redis.run("SLOWLOG", "GET", 1)[0][3] == [b"SLOWLOG", b"GET"] and redis.run("SLOWLOG", "LEN") == 4


def test_threshold_is_inclusive() -> None:
    redis = Harness(settings={"slowlog-log-slower-than": "5"})  # The harness's clock advances 5 microseconds per reading.
    redis.run("SET", "k", "v")
    redis.run("CONFIG", "SET", "slowlog-log-slower-than", 6)
    redis.run("SET", "k", "v")
    redis.run("CONFIG", "SET", "slowlog-log-slower-than", -1)
    redis.run("SET", "k", "v")
    assert get_logged_requests(redis) == [[b"SET", b"k", b"v"]]


def test_oldest_entries_are_dropped_and_ids_keep_increasing() -> None:
    redis = Harness(settings={**EVERYTHING, "slowlog-max-len": "3"})
    for number in range(5):
        redis.run("SET", "k", number)
    assert [entry[0] for entry in redis.run("SLOWLOG", "GET")] == [4, 3, 2]
    redis.run("SLOWLOG", "RESET")
    assert [entry[0] for entry in redis.run("SLOWLOG", "GET")] == [6]
    redis.run("CONFIG", "SET", "slowlog-max-len", 0)
    redis.run("GET", "k")
    redis.run("CONFIG", "SET", "slowlog-max-len", 1)
    assert len(get_logged_requests(redis)) == 1


def test_long_requests_are_truncated() -> None:
    redis = Harness(settings=EVERYTHING)
    redis.run("RPUSH", "l", *range(40))
    redis.run("SET", "k", "x" * 200)
    long, many = get_logged_requests(redis)
    assert long[2] == b"x" * 128 + b"... (72 more bytes)"
    assert len(many) == 32 and many[30:] == [b"28", b"... (11 more arguments)"]


def test_passwords_are_redacted() -> None:
    redis = Harness(settings=EVERYTHING)
    redis.wire("AUTH", "user", "secret")
    redis.wire("HELLO", 2, "AUTH", "user", "secret")
    redis.run("CONFIG", "SET", "requirepass", "secret", "maxclients", 10)
    redis.wire("MIGRATE", "127.0.0.1", 1, "k", 0, 1, "AUTH", "secret")
    assert b"secret" not in b" ".join(word for args in get_logged_requests(redis) for word in args)
    assert [b"CONFIG", b"SET", b"requirepass", b"(redacted)", b"maxclients", b"10"] in get_logged_requests(redis)


def test_commands_in_transactions_and_scripts_are_logged_individually() -> None:
    redis = Harness(settings=EVERYTHING)
    for request in ("MULTI", "INCR a", "EXEC"):
        redis.run(*request.split())
    redis.run("EVAL", "return redis.call('incr', KEYS[1])", 1, "a")
    assert [args[0] for args in get_logged_requests(redis)] == [b"EVAL", b"incr", b"INCR", b"MULTI"]


def test_blocked_request_is_logged_as_one_call() -> None:
    redis = Harness(settings=EVERYTHING)
    waiting, blpop = redis.connect(), redis.node.commands.by_name[b"blpop"]
    before = blpop.calls, blpop.failed
    redis.node.run(waiting, [b"BLPOP", b"l", b"0"])
    assert blpop.calls == before[0] and get_logged_requests(redis) == []
    redis.run("RPUSH", "l", "x")
    assert blpop.calls == before[0] + 1 and [b"BLPOP", b"l", b"0"] in get_logged_requests(redis)
    redis.node.run(waiting, [b"BLPOP", b"l", b"0"])
    assert redis.run("CLIENT", "UNBLOCK", waiting.id, "ERROR") == 1
    assert (blpop.calls, blpop.failed) == (before[0] + 2, before[1] + 1) and redis.node.stats.errors["UNBLOCKED"] == 1
    times = [entry[2] for entry in redis.run("SLOWLOG", "GET", -1) if entry[3][0] == b"BLPOP"]
    assert times == [5, 10], "the first one was tried twice"


@pytest.mark.parametrize("kind", ["native", "front", "plain"])
def test_large_requests_and_replies_are_logged(kind: str) -> None:
    settings = {"commandlog-request-larger-than": "1000", "commandlog-reply-larger-than": "2000"}
    served = ServedNode(native=kind == "native", front=kind == "front", settings=settings)
    wire = served.connect()
    wire.execute(["SET", "k", "x" * 1500], "APPEND k " + "y" * 600, "GET k", "GET none")
    wire.execute(["HSET", "h", "f", "x" * 1500], "HGETALL h")  # Python serves one of these.
    log = served.node.command_log
    requests = [(entry.args[0], entry.value) for entry in log.requests.entries]
    assert requests == [(b"HSET", 1500 + 37), (b"SET", 1500 + 29)]
    assert [(entry.args, entry.value) for entry in log.replies.entries] == [([b"GET", b"k"], 2100 + 9)]
    assert not log.slow.entries


def test_native_requests_are_logged_in_order() -> None:
    served = ServedNode(native=True, settings=EVERYTHING)
    wire = served.connect()
    assert wire.execute("SET a 1", "INCR a", "GET a") == b"+OK\r\n:2\r\n$1\r\n2\r\n"
    assert [entry.args[0] for entry in served.node.command_log.slow.entries] == [b"GET", b"INCR", b"SET"]


REQUESTS = """
GET x slow | GET -2 slow | GET 1 foo | GET 1 | LEN | LEN foo | LEN slow | RESET foo | RESET large-request | FOO | GET 0 SLOW
"""


@pytest.mark.real
def test_logs_match_real_servers(tmp_path: Path) -> None:
    """The same requests leave the same log."""

    def observe(kind: str) -> Any:
        with start(kind, tmp_path, "--slowlog-log-slower-than", "0") as server, server.connect(protocol=2) as client:
            execute = client.execute_command
            client.slowlog_reset()
            execute("SET", "a", "x" * 300)
            execute("MSET", *map(str, range(40)))
            for password in ("x", ""):
                client.config_set("requirepass", password)
            for request in ("GET", "NOSUCH", "INCR a", "LPUSH a 1"):
                execute_or_get_error(client, request)
            with client.pipeline() as unit:
                unit.incr("n").get("n").execute()
            client.eval("redis.call('incr', 'n') return redis.call('get', 'n')", 0)
            client.blpop(["none"], 0.01)
            log = [entry["command"] for entry in client.slowlog_get(100)]
            answers = [
                execute_or_get_error(client, f"SLOWLOG {one}")
                for one in ("GET x", "GET -2", "GET 1 2", "LEN 1", "FOO", "GET 0")
            ]
            if kind != "redis8":
                answers += [execute_or_get_error(client, f"COMMANDLOG {line.strip()}") for line in REQUESTS.split("|")]
        return [entry for entry in log if not entry.startswith(b"CLIENT SETINFO")], answers

    ours = observe("hashslot")
    assert ours == observe("valkey")
    theirs = observe("redis8")
    assert ours[0] == theirs[0] and ours[1][:6] == theirs[1]


def execute_or_get_error(client: Any, request: str) -> Any:
    """Run `request` and return its reply, or the text of its error."""
    try:
        return client.execute_command(*request.split())
    except Exception as error:
        return str(error)
