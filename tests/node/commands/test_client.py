"""CLIENT in process: listing, filters, pausing and unblocking."""

from pathlib import Path

import pytest

from hashslot.node.engine.executor import Postponed
from hashslot.node.protocol.resp import NO_REPLY, Verbatim
from hashslot.node.state.client import Client
from tests.support.harness import Harness
from tests.support.processes.servers import start


@pytest.fixture
def redis() -> Harness:
    return Harness()


def connect_client(redis: Harness, address: str) -> tuple[Client, list[str]]:
    """Return a new client with the given `address`, and a list that records when it is closed."""
    client = redis.connect()
    events: list[str] = []
    client.address = address
    client.local_address = "127.0.0.1:6379"
    client.close = lambda: events.append("closed")
    return client, events


def parse_client_list(reply: Verbatim) -> list[dict[str, str]]:
    return [dict(part.split("=", 1) for part in line.split(" ")) for line in reply.text.decode().splitlines()]


def test_list_reports_the_clients_settings(redis: Harness) -> None:
    redis.run("CLIENT", "SETNAME", "me")
    redis.run("CLIENT", "SETINFO", "LIB-NAME", "lib")
    redis.run("CLIENT", "SETINFO", "LIB-VER", "1.2")
    redis.run("SELECT", 3)
    redis.run("CLIENT", "NO-EVICT", "on")
    redis.run("CLIENT", "NO-TOUCH", "on")
    redis.advance(5000)
    (propagated,) = parse_client_list(redis.run("CLIENT", "LIST"))
    assert propagated["name"] == "me" and propagated["lib-name"] == "lib" and propagated["lib-ver"] == "1.2"
    assert (
        propagated["db"] == "3"
        and propagated["flags"] == "eT"
        and propagated["age"] == "5"
        and propagated["cmd"] == "client|list"
    )
    assert parse_client_list(redis.run("CLIENT", "INFO"))[0]["id"] == propagated["id"]


def test_list_names_the_last_command(redis: Harness) -> None:
    other, _ = connect_client(redis, "10.0.0.1:1000")
    for request, name in (([], "NULL"), ([b"GET", b"k"], "get"), ([b"config", b"GET"], "config|get"), ([b"x"], "NULL")):
        other.last_request = request
        assert parse_client_list(redis.run("CLIENT", "LIST", "ID", other.id))[0]["cmd"] == name


def test_list_filters(redis: Harness) -> None:
    other, _ = connect_client(redis, "10.0.0.1:1000")
    replica, _ = connect_client(redis, "10.0.0.2:1000")
    replica.is_replica = True
    assert [one["id"] for one in parse_client_list(redis.run("CLIENT", "LIST", "TYPE", "replica"))] == [str(replica.id)]
    assert [one["flags"] for one in parse_client_list(redis.run("CLIENT", "LIST", "TYPE", "slave"))] == ["S"]
    ids = parse_client_list(redis.run("CLIENT", "LIST", "ID", other.id, 999, redis.client.id))
    assert [one["id"] for one in ids] == [str(other.id), str(redis.client.id)]


@pytest.mark.parametrize(
    ("filters", "killed"),
    [
        (("ADDR", "10.0.0.1:1"), {1}),
        (("LADDR", "127.0.0.1:6379"), {1, 2}),
        (("TYPE", "normal"), {1}),
        (("TYPE", "replica"), {2}),
        (("USER", "default"), {1, 2}),
        (("USER", "default", "TYPE", "replica"), {2}),
        (("ADDR", "10.0.0.1:1", "TYPE", "replica"), set()),
        (("MAXAGE", "10"), {1}),
        (("MAXAGE", "11"), set()),
    ],
)
def test_kill_filters(redis: Harness, filters: tuple[str, ...], killed: set[int]) -> None:
    _, first = connect_client(redis, "10.0.0.1:1")
    redis.advance(10_000)
    redis.client.created_ms = redis.node.now_ms
    replica, second = connect_client(redis, "10.0.0.2:1")
    replica.is_replica = True
    assert redis.run("CLIENT", "KILL", *filters) == len(killed)
    assert {number for number, events in ((1, first), (2, second)) if events == ["closed"]} == killed
    assert not redis.client.closing


def test_kill_by_address_and_kill_of_the_calling_client(redis: Harness) -> None:
    _, events = connect_client(redis, "10.0.0.1:1")
    assert redis.run("CLIENT", "KILL", "10.0.0.1:1") == "OK" and events == ["closed"]
    assert redis.error("CLIENT", "KILL", "10.0.0.1:1") == "ERR No such client"
    assert redis.run("CLIENT", "KILL", "ID", redis.client.id) == 0
    assert redis.run("CLIENT", "KILL", "ID", redis.client.id, "SKIPME", "no") == 1
    assert redis.client.closing


def test_pause_holds_requests_until_unpause(redis: Harness) -> None:
    redis.run("CLIENT", "PAUSE", 1000, "WRITE")
    assert redis.run("GET", "k") is None
    with pytest.raises(Postponed):
        redis.run("SET", "k", "v")
    redis.run("CLIENT", "PAUSE", 10)
    with pytest.raises(Postponed):
        redis.run("GET", "k")
    assert redis.node.pause.until_ms == redis.node.now_ms + 1000
    with pytest.raises(Postponed):
        redis.run("CLIENT", "UNPAUSE")
    redis.client.is_controller = True  # The fixtures end a test's pause in this way.
    redis.run("CLIENT", "UNPAUSE")
    assert redis.run("SET", "k", "v") == "OK"
    assert redis.io.calls == [("resume_clients",)]


def test_reply_modes(redis: Harness) -> None:
    client = redis.client

    def sent(*args: object) -> bytes:
        reply = redis.run(*args)
        return client.encode(reply)

    assert sent("CLIENT", "REPLY", "SKIP") == b"" and sent("ECHO", 1) == b"" and sent("ECHO", 2) == b"$1\r\n2\r\n"
    assert redis.run("CLIENT", "REPLY", "OFF") is NO_REPLY
    assert sent("ECHO", 1) == b"" and sent("CLIENT", "REPLY", "SKIP") == b"" and sent("ECHO", 2) == b""
    assert sent("CLIENT", "REPLY", "ON") == b"+OK\r\n" and sent("ECHO", 3) == b"$1\r\n3\r\n"


def test_reply_skip_omits_one_reply_in_a_pipeline(redis: Harness) -> None:
    requests = [b"CLIENT REPLY SKIP", b"GET a", b"STRLEN b", b"EXISTS c"]
    out: list[bytes] = []
    redis.node.executor.run(redis.client, iter([request.split() for request in requests]), out)
    assert b"".join(out) == b":0\r\n:0\r\n"


def test_unblock_ends_waiting_with_the_timeout_reply_or_an_error(redis: Harness) -> None:
    for mode, expected in (((), 0), (("TIMEOUT",), 0), (("ERROR",), "UNBLOCKED client unblocked via CLIENT UNBLOCK")):
        other, _ = connect_client(redis, "10.0.0.1:1")
        other.blocked_on = redis.node.reply_gate.wait(100, lambda: 0, replicas=1)
        assert redis.run("CLIENT", "UNBLOCK", other.id, *mode) == 1
        assert other.blocked_on.ready
        assert getattr(other.blocked_on.value, "text", other.blocked_on.value) == expected
        assert redis.run("CLIENT", "UNBLOCK", other.id, "TIMEOUT") == 0
    assert redis.run("CLIENT", "UNBLOCK", redis.client.id) == 0


def test_names_with_special_characters_are_rejected(redis: Harness) -> None:
    for name in ("a b", "a\n", "é", "\x7f"):
        assert redis.error("CLIENT", "SETNAME", name).startswith("ERR Client names cannot contain")
        assert redis.error("CLIENT", "SETINFO", "LIB-NAME", name).startswith("ERR LIB-NAME cannot contain")
    redis.run("CLIENT", "SETNAME", "me")
    redis.run("CLIENT", "SETNAME", "")
    assert redis.run("CLIENT", "GETNAME") is None


def test_list_reports_transaction_state_and_unread_output(redis: Harness) -> None:
    redis.run("WATCH", "a", "b")
    redis.run("MULTI")
    redis.run("GET", "a")
    redis.client.output_bytes = 20_000
    line = redis.node.run(redis.connect(), [b"CLIENT", b"LIST"]).text.decode().splitlines()[0]
    fields = dict(word.split("=", 1) for word in line.split())
    assert (fields["flags"], fields["multi"], fields["watch"]) == ("x", "1", "2")
    assert (fields["obl"], fields["oll"], fields["omem"]) == ("0", "2", "20000")


def test_monitor_does_not_see_its_own_reset(redis: Harness) -> None:
    seen: dict[int, list[bytes]] = {}
    watchers = [redis.connect(), redis.connect()]
    for watcher in watchers:
        watcher.send = seen.setdefault(watcher.id, []).append
        redis.node.run(watcher, [b"MONITOR"])
    redis.node.run(watchers[0], [b"RESET"])
    assert not seen[watchers[0].id] and b'"RESET"' in seen[watchers[1].id][0]


FILTERS = """
ID 900001 900002 TYPE normal | ID 0 TYPE normal | DB 99 | DB x | DB 0 | IDLE -1 | IDLE x | MAXAGE 0 | SKIPME foo
SKIPME yes | FOO x | NOT-FOO x | USER nobody | USER default | NOT-USER default | NOT-DB 0 | NAME me | NOT-NAME me
IP 127.0.0.1 | NOT-IP 127.0.0.1 | CAPA x | CAPA r | NOT-CAPA r | FLAGS N | FLAGS ? | NOT-FLAGS N | LIB-NAME lib
NOT-LIB-NAME lib | LIB-VER 1 | NOT-TYPE normal | NOT-TYPE foo | TYPE foo | NOT-ID 900001 900002 | IDLE 1 | MAXAGE 1000
NAME | ADDR 1.2.3.4:5 NAME me
"""


@pytest.mark.real
def test_filters_match_valkey(tmp_path: Path) -> None:
    def observe(kind: str) -> list[tuple[str, object]]:
        seen: list[tuple[str, object]] = []
        with start(kind, tmp_path) as server, server.connect(protocol=2, single_connection_client=True) as client:
            client.client_setname("me")
            client.client_setinfo("LIB-NAME", "lib")
            for line in FILTERS.replace("\n", "|").split("|"):
                if words := line.split():
                    try:
                        reply = client.execute_command("CLIENT", "LIST", *words)
                        seen.append((line.strip(), reply.count(b"name=me ")))
                    except Exception as error:
                        seen.append((line.strip(), str(error)))
        return seen

    assert observe("hashslot") == observe("valkey")
