"""Compare the connection and CLIENT commands with the real servers: replies, errors and the order of validation."""

import re
from pathlib import Path

import pytest

from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.client import SlowPathFlags
from tests.support.harness import Harness
from tests.support.oracle.oracle import KnownDifference, Oracle, start_reference_server
from tests.support.oracle.replies import RawConnection, parse_single_reply
from tests.support.processes.servers import start

TABLES = {
    "simple commands": """
        PING
        PING hello
        PING a b
        ECHO hello
        ECHO
        ECHO a b
        SELECT 3
        SELECT 16
        SELECT -1
        SELECT x
        SELECT 0
        SELECT
        QUIT_NOT
        AUTH
        AUTH secret
        AUTH default anything
        AUTH nobody anything
        AUTH a b c
    """,
    "hello": """
        HELLO 1
        HELLO 4
        HELLO x
        HELLO 2 AUTH
        HELLO 2 AUTH a
        HELLO 2 AUTH nobody b
        HELLO 2 WHAT
        HELLO 2 SETNAME
        HELLO 2 SETNAME "with space"
        HELLO 2 SETNAME "with space" WHAT
        HELLO 2 WHAT SETNAME "with space"
    """,
    "client about itself": """
        CLIENT SETNAME me
        CLIENT GETNAME
        CLIENT SETNAME "a b"
        CLIENT SETNAME "a\\nb"
        CLIENT GETNAME
        CLIENT SETNAME ''
        CLIENT GETNAME
        CLIENT GETREDIR
        CLIENT TRACKINGINFO
        CLIENT NO-EVICT on
        CLIENT NO-EVICT off
        CLIENT NO-EVICT x
        CLIENT NO-EVICT
        CLIENT REPLY x
        CLIENT REPLY on
        CLIENT WHAT
        CLIENT
        CLIENT ID x
    """,
    "client about others": """
        CLIENT KILL 1.2.3.4:5
        CLIENT KILL ID x
        CLIENT KILL ID 0
        CLIENT KILL ID -1
        CLIENT KILL ID 999999
        CLIENT KILL WHAT x
        CLIENT KILL TYPE x
        CLIENT KILL TYPE pubsub
        CLIENT KILL USER nobody
        CLIENT KILL SKIPME x
        CLIENT KILL ADDR 1.2.3.4:5
        CLIENT KILL LADDR 1.2.3.4:5 TYPE normal
        CLIENT KILL ID
        CLIENT LIST TYPE x
        CLIENT LIST TYPE
        CLIENT LIST WHAT
        CLIENT LIST ID
        CLIENT LIST ID x
        CLIENT PAUSE x
        CLIENT PAUSE -1
        CLIENT PAUSE 1 WHAT
        CLIENT PAUSE 0 WRITE
        CLIENT UNPAUSE
        CLIENT UNBLOCK x
        CLIENT UNBLOCK 999999
        CLIENT UNBLOCK 999999 TIMEOUT
        CLIENT UNBLOCK 999999 WHAT
    """,
}


@pytest.mark.real
@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    several = KnownDifference("valkey", "Valkey accepts several IDs, and has a shorter error for an invalid one")
    known_differences = {"CLIENT KILL ID x": several, "CLIENT LIST ID x": several}
    oracle.check_table(TABLES[name], known_differences)


@pytest.mark.real
def test_client_subcommands_of_redis_7_2_match_valkey(oracle: Oracle) -> None:
    if oracle.kind == "redis":
        pytest.skip("redis-server 7.0 has none of these")
    oracle.check_table("""
        CLIENT SETINFO LIB-NAME lib
        CLIENT SETINFO lib-ver 1.2
        CLIENT SETINFO LIB-NAME "a b"
        CLIENT SETINFO WHAT x
        CLIENT SETINFO LIB-NAME
        CLIENT NO-TOUCH on
        CLIENT NO-TOUCH off
        CLIENT NO-TOUCH x
        CLIENT KILL MAXAGE x
        CLIENT KILL ID 999999 MAXAGE x
        CLIENT KILL ID 999999 MAXAGE 0
        CLIENT KILL ID 999999 MAXAGE 5
    """)


@pytest.mark.real
def test_hello_reply_has_the_same_fields_in_the_new_protocol(oracle: Oracle) -> None:
    for version in (3, 2, oracle.protocol):
        theirs = oracle._call_real(b"HELLO", b"%d" % version)
        oracle.ours.wire("HELLO", version)
        ours = parse_single_reply(oracle.ours.client.encode(oracle.ours.run("HELLO", version)))
        assert theirs.kind == ours.kind
        assert (
            _get_field_names(theirs)
            == _get_field_names(ours)
            == [b"server", b"version", b"proto", b"id", b"mode", b"role", b"modules"]
        )


def _get_field_names(tree: object) -> list[bytes]:
    value = tree.value  # type: ignore[attr-defined]
    items = [pair[0] for pair in value] if tree.kind == "%" else value[::2]  # type: ignore[attr-defined]
    return [item.value for item in items]


@pytest.mark.real
def test_client_list_fields_match(oracle: Oracle) -> None:
    """We have Valkey's fields. Compared with 7.0, Redis 7.2 appends two, 7.4 inserts one, and 8.0 adds traffic counters."""
    theirs, ours = oracle.send_to_both("CLIENT", "LIST")
    assert theirs.kind == ours.kind
    expected = re.findall(rb"(\S+?)=", theirs.value.split(b"\n")[0])
    found = re.findall(rb"(\S+?)=", ours.value.split(b"\n")[0])
    if oracle.kind == "redis":
        expected += [b"lib-name", b"lib-ver", b"tot-net-in", b"tot-net-out", b"tot-cmds"]
        expected.insert(expected.index(b"multi") + 1, b"watch")
        expected.insert(expected.index(b"flags") + 1, b"capa")
    assert found == expected


@pytest.mark.real
@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_replies_match_before_and_after_authentication(kind: str) -> None:
    requests = [
        ("PING",),
        ("GET", "k"),
        ("SET", "k"),
        ("nosuch",),
        ("CLIENT", "LIST"),
        ("HELLO",),
        ("HELLO", "3"),
        ("HELLO", "2", "AUTH", "default", "wrong"),
        ("AUTH", "wrong"),
        ("AUTH", "default", "wrong"),
        ("AUTH", "nobody", "secret"),
        ("RESET",),
        ("PING",),
        ("AUTH", "secret"),
        ("PING",),
        ("RESET",),
        ("PING",),
        ("AUTH", "default", "secret"),
        ("AUTH", "wrong"),
        ("PING",),
        ("CONFIG", "SET", "requirepass", ""),
        ("RESET",),
        ("PING",),
        ("AUTH", "secret"),
    ]
    ours = Harness(settings={"requirepass": "secret"})
    with start_reference_server(kind) as server:
        first = RawConnection(server.port)
        first.call(b"CONFIG", b"SET", b"requirepass", b"secret")
        theirs = RawConnection(server.port)
        for request in requests:
            if kind == "valkey" and request in (("SET", "k"), ("nosuch",)):
                continue  # Valkey requires authentication before it validates the request.
            real = theirs.call(*(word.encode() for word in request))
            reply = _execute(ours, request)
            mine = parse_single_reply(ours.client.encode(reply))
            if kind == "redis" and request[0] == "HELLO" and b"must be called" in real.value:
                real = real._replace(value=real.value.replace(b"HELLO AUTH", b"HELLO <proto> AUTH"))  # the wording of 7.2
            assert mine == real, request
        theirs.close()
        first.close()


def _execute(ours: Harness, request: tuple[str, ...]) -> resp.Reply:
    return ours.node.run(ours.client, [word.encode() for word in request])


@pytest.mark.real
@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_client_reply_off_and_skip_suppress_the_same_replies(kind: str) -> None:
    requests = [
        "ECHO 1",
        "CLIENT REPLY SKIP",
        "ECHO 2",
        "ECHO 3",
        "CLIENT REPLY OFF",
        "ECHO 4",
        "CLIENT REPLY SKIP",
        "nosuch",
        "CLIENT REPLY ON",
        "ECHO 5",
        "CLIENT REPLY SKIP",
        "CLIENT REPLY SKIP",
        "ECHO 6",
        "ECHO 7",
        "CLIENT REPLY SKIP",
        "nosuch",
        "ECHO 8",
        "CLIENT REPLY OFF",
        "RESET",
        "ECHO 9",
    ]
    ours = Harness()
    mine = b""
    for line in requests:
        reply = _execute(ours, tuple(line.split()))
        if not (isinstance(reply, CommandError) and ours.client.slow_path_flags & SlowPathFlags.REPLY_OFF):
            mine += ours.client.encode(reply)
    with start_reference_server(kind) as server:
        connection = RawConnection(server.port)
        connection.socket.sendall("".join(line + "\r\n" for line in requests).encode())
        theirs = b""
        while not theirs.endswith(b"$1\r\n9\r\n"):
            theirs += connection.socket.recv(4096)
        connection.close()
    assert mine == theirs


@pytest.mark.real
@pytest.mark.parametrize("kind", ["hashslot", "redis", "valkey"])
def test_blocking_commands_still_block_with_client_reply_off(kind: str, tmp_path: Path) -> None:
    with start(kind, tmp_path) as server:
        connection = RawConnection(server.port)
        requests = "CLIENT REPLY OFF", "BLPOP list 0", "INCR n", "BLPOP list 0.01", "CLIENT REPLY ON", "ECHO end"
        connection.socket.sendall("\r\n".join([*requests, ""]).encode())
        server.until(lambda: server.info("clients")["blocked_clients"], "a blocked client")
        assert server.client.get("n") is None
        server.client.rpush("list", "a")
        assert [connection.read(), connection.read()] == [("+", b"OK"), ("$", b"end")]
        assert server.client.get("n") == b"1"
        connection.close()
