"""Compare pub/sub over sockets: several clients send the same requests to a real server and to ours.

A scenario is a table. The line `A2: SUBSCRIBE a | PING` makes client A, which uses RESP2, send two requests in one
write. After each line, everything that any client received is compared. A client connects when it is first named.
"""

from __future__ import annotations

from collections.abc import Container, Iterator
from itertools import groupby

import pytest

from hashslot.node.commands.pubsub import commands as pubsub
from hashslot.node.engine import resp
from tests.oracle.command_metadata import fetch_metadata, get_declared_metadata
from tests.oracle.conftest import ReferenceServers
from tests.oracle.oracle import split_arguments
from tests.oracle.replies import RawConnection, ReplyTree
from tests.servers import ServerProcess, start

SCENARIOS = {
    "channels": """
        A2: SUBSCRIBE a b a
        B3: SUBSCRIBE a c
        P2: PUBLISH a hello | PUBLISH b "" | PUBLISH none x
        A2: SUBSCRIBE d
        A2: UNSUBSCRIBE a none
        P2: PUBLISH a again
        A2: UNSUBSCRIBE b | UNSUBSCRIBE d | UNSUBSCRIBE
        A2: UNSUBSCRIBE a | PUNSUBSCRIBE | PUNSUBSCRIBE x | SUNSUBSCRIBE | SUNSUBSCRIBE x
        B3: UNSUBSCRIBE c | UNSUBSCRIBE | PUNSUBSCRIBE | SUNSUBSCRIBE
        P2: PUBLISH a nobody
        A2: SUBSCRIBE
        A2: PUBLISH a
        A2: PUBLISH a b c
        A2: SPUBLISH a
        A2: PUBSUB
        A2: "PUBSUB" nonsense
    """,
    "patterns": """
        A2: PSUBSCRIBE n* n*
        B3: PSUBSCRIBE news.? n[ae]ws*
        C2: SUBSCRIBE news.a | PSUBSCRIBE *
        P2: PUBLISH news.a x | PUBLISH news.ab x | PUBLISH nows x | PUBLISH "" x | PUBLISH n "\\x00\\r\\n"
        P2: PUBSUB NUMPAT | PUBSUB CHANNELS | PUBSUB NUMSUB n* news.a
        A2: PUNSUBSCRIBE
        C2: PUNSUBSCRIBE none | PUNSUBSCRIBE * | UNSUBSCRIBE
        P2: PUBLISH news.a x | PUBSUB NUMPAT
    """,
    "shard channels": """
        A2: SSUBSCRIBE a b
        B3: SSUBSCRIBE a
        C2: SUBSCRIBE a
        P2: SPUBLISH a hello | SPUBLISH none x | PUBLISH a plain
        P2: PUBSUB SHARDCHANNELS a* | PUBSUB SHARDCHANNELS x | PUBSUB SHARDNUMSUB | PUBSUB SHARDNUMSUB a b none
        A2: SUBSCRIBE a | SUNSUBSCRIBE a | GET x | SUNSUBSCRIBE | UNSUBSCRIBE | GET x
    """,
    "introspection": """
        A2: SUBSCRIBE a
        B2: SUBSCRIBE a | PSUBSCRIBE p
        P2: PUBSUB CHANNELS | PUBSUB CHANNELS a | PUBSUB CHANNELS b | PUBSUB CHANNELS a b
        P2: PUBSUB NUMSUB | PUBSUB NUMSUB a p x | PUBSUB NUMPAT | PUBSUB NUMPAT x
        P3: PUBSUB NUMSUB a x | pubsub channels a?
        P2: PUBSUB SHARDCHANNELS a b | PUBSUB SHARDNUMSUB a
    """,
    "restricted": """
        A2: SUBSCRIBE a
        A2: GET x | CLIENT LIST | PUBLISH a b | MULTI | HELLO 3 | AUTH x | SELECT 1 | SET a | nonsense | CLIENT nonsense
        A2: PING | PING text | PING a b | ECHO x
        A2: UNSUBSCRIBE | GET x | PING
        A2: PSUBSCRIBE p | GET x | PUNSUBSCRIBE | GET x
        A2: SSUBSCRIBE s | GET x | SUNSUBSCRIBE | GET x
        A2: SUBSCRIBE a | RESET | GET x
        P2: PUBLISH a nobody | PUBSUB NUMSUB a
        B3: SUBSCRIBE a | GET x | PING | PING text | CLIENT GETNAME
        B3: HELLO 2 | GET x | PING
        B2: RESET | PING
        P2: PUBLISH a nobody
    """,
    "to oneself": """
        A3: SUBSCRIBE a | PUBLISH a 1 | GET x | PUBLISH a 2 | PUBLISH a 3 | UNSUBSCRIBE a | PUBLISH a 4
        A3: PSUBSCRIBE * | SUBSCRIBE b | PUBLISH b 1 | SUBSCRIBE c
        A3: SET x y | INCR x | PUBLISH b 2 | GET x
    """,
    "transactions": """
        A2: MULTI | SUBSCRIBE a | EXEC
        A2: GET x | UNSUBSCRIBE
        A2: MULTI | SUBSCRIBE a b | GET x | UNSUBSCRIBE b a | EXEC
        A3: MULTI | SUBSCRIBE a b | GET x | EXEC
        A3: GET x | MULTI | UNSUBSCRIBE a b | PING | EXEC
        P2: MULTI | PUBLISH a x | PUBSUB NUMSUB a | EXEC
        B2: SUBSCRIBE a
        P2: MULTI | PUBLISH a x | PUBLISH a y | DISCARD | MULTI | PUBLISH a z | EXEC
    """,
    "transaction to oneself": """
        A3: MULTI | SUBSCRIBE a | PUBLISH a x | PUBLISH a y | GET x | EXEC | PING
        A3: MULTI | PUBLISH a x | GET x | EXEC | GET x
        A2: MULTI | SUBSCRIBE a | PUBLISH a x | UNSUBSCRIBE | EXEC | PING
    """,
    "replies off": """
        A2: CLIENT REPLY OFF | SUBSCRIBE a | PING | GET x | UNSUBSCRIBE | PING | CLIENT REPLY ON
        A2: CLIENT REPLY OFF | SUBSCRIBE a | RESET | PING
        P2: PUBLISH a x
        B3: CLIENT REPLY OFF | SUBSCRIBE a | GET x | PUBLISH a y | CLIENT REPLY ON
        C3: CLIENT REPLY SKIP | SUBSCRIBE a | GET x | CLIENT REPLY SKIP | GET x | GET x
    """,
}
_MESSAGE_FIRST = "Redis 7.0 sends a client's own message before its reply, 7.2 after it"
KNOWN_DIFFERENCES = {
    (
        "redis",
        "A3: SUBSCRIBE a | PUBLISH a 1 | GET x | PUBLISH a 2 | PUBLISH a 3 | UNSUBSCRIBE a | PUBLISH a 4",
    ): _MESSAGE_FIRST,
    ("redis", "A3: PSUBSCRIBE * | SUBSCRIBE b | PUBLISH b 1 | SUBSCRIBE c"): _MESSAGE_FIRST,
    ("redis", "A3: SET x y | INCR x | PUBLISH b 2 | GET x"): _MESSAGE_FIRST,
    ("redis", "A3: MULTI | SUBSCRIBE a | PUBLISH a x | PUBLISH a y | GET x | EXEC | PING"): _MESSAGE_FIRST,
    ("redis", "A3: MULTI | PUBLISH a x | GET x | EXEC | GET x"): _MESSAGE_FIRST,
    ("redis", "A2: MULTI | SUBSCRIBE a | PUBLISH a x | UNSUBSCRIBE | EXEC | PING"): _MESSAGE_FIRST,
}
"""Why a server differs from Redis 7.2, by server and line."""


class ClientGroup:
    """The named clients of a scenario, connected to one server."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._clients: dict[str, RawConnection] = {}
        self._ids: dict[str, str] = {}
        self._marks = 0
        self._connection = RawConnection(port)
        self._connection.call(b"FLUSHALL")

    def send(self, name: str, requests: str) -> dict[str, list[ReplyTree]]:
        """Send `requests` as the client `name`, and return what each client received."""
        if name not in self._clients:
            self._clients[name] = RawConnection(self._port, int(name[1]))
            self._ids[name] = self._clients[name].call(b"CLIENT", b"ID").value.decode()
        for other, client_id in self._ids.items():
            requests = requests.replace(f"${other}", client_id)
        chunk = b"".join(resp.encode_request(split_arguments(item)) for item in requests.split(" | "))
        self._clients[name].socket.sendall(chunk)
        first = self._receive_pending(name) + self._receive_pending(
            name
        )  # Some messages follow the reply, at the end of the event-loop iteration.
        return {name: first} | {other: self._receive_pending(other) for other in list(self._clients) if other != name}

    def _receive_pending(self, name: str) -> list[ReplyTree]:
        """Return everything that the client `name` receives before the reply to a PING with a unique marker."""
        client = self._clients[name]
        self._marks += 1
        mark = b"mark %d" % self._marks
        received: list[ReplyTree] = []
        try:
            client.socket.sendall(resp.encode_request([b"PING", mark]))
            self._read_until_mark(client, mark, received)
        except ConnectionError:
            del self._clients[name]
            received.append(ReplyTree("gone", None))
        return _sort_pattern_messages(received)

    def _read_until_mark(self, client: RawConnection, mark: bytes, received: list[ReplyTree]) -> None:
        """Append the client's replies to `received` until the one that ends with `mark`."""
        while not _ends_with(tree := client.read(), mark):
            is_greeting = tree.kind == "*" and bool(tree.value) and tree.value[0].value == b"server"
            received.append(ReplyTree("HELLO", None) if is_greeting else self._mask_client_ids(tree))

    def _mask_client_ids(self, tree: ReplyTree) -> ReplyTree:
        """Replace client IDs, which differ between servers, with client names.

        Also normalizes the null that invalidates all keys. We use the null of the receiver's protocol; real servers use
        that of the client that redirects to it.
        """
        names = {client_id.encode(): name for name, client_id in self._ids.items()}
        if tree.kind == ">" and tree.value[0].value == b"tracking-redir-broken":
            return ReplyTree(">", [tree.value[0], names[tree.value[1].value]])
        if tree.kind == "%":
            return ReplyTree(
                "%", [(name, names.get(item.value, item) if item.kind == ":" else item) for name, item in tree.value]
            )
        if tree.kind == "*" and tree.value and any(item.kind == "%" for item in tree.value):
            return ReplyTree("*", [self._mask_client_ids(item) for item in tree.value])
        if tree.kind == "*" and len(tree.value or ()) == 3 and tree.value[1].value == b"__redis__:invalidate":
            return ReplyTree("*", [*tree.value[:2], tree.value[2].value or None])
        return tree

    def close(self) -> None:
        for client in (*self._clients.values(), self._connection):
            client.close()


def _sort_pattern_messages(received: list[ReplyTree]) -> list[ReplyTree]:
    """Sort consecutive deliveries of one message to several patterns, whose order is undefined."""
    groups = groupby(received, lambda tree: _is_pmessage(tree) and (tree.value[2], tree.value[3]))
    return [tree for key, group in groups for tree in (sorted(group) if key else group)]


def _is_pmessage(tree: ReplyTree) -> bool:
    return tree.kind in "*>" and bool(tree.value) and tree.value[0].value == b"pmessage"


def _ends_with(tree: ReplyTree, mark: bytes) -> bool:
    """Return whether `tree` is `mark`, or an array that ends with it."""
    return tree.value == mark or (tree.kind == "*" and bool(tree.value) and tree.value[-1].value == mark)


@pytest.fixture(scope="module")
def ours() -> Iterator[ServerProcess]:
    with start("hashslot") as server:
        yield server


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_clients_receive_the_same_messages(servers: ReferenceServers, ours: ServerProcess, scenario: str, kind: str) -> None:
    check_scenario(
        SCENARIOS[scenario], kind, ClientGroup(servers.get_server(kind).port), ClientGroup(ours.port), KNOWN_DIFFERENCES
    )


def check_scenario(
    scenario: str,
    kind: str,
    real_clients: ClientGroup,
    our_clients: ClientGroup,
    known_differences: Container[tuple[str, str]],
) -> None:
    """Run a scenario on both servers and assert that the clients receive the same. `$A2` is the ID of client A2."""
    mismatches = []
    for line in filter(None, map(str.strip, scenario.splitlines())):
        name, _, requests = line.partition(": ")
        theirs, ours = real_clients.send(name, requests), our_clients.send(name, requests)
        if (kind, line) in known_differences:
            assert theirs != ours, f"the known difference is gone: {line}"
        elif theirs != ours:
            mismatches.append(f"{line}\n  theirs: {theirs}\n  ours:   {ours}")
    real_clients.close()
    our_clients.close()
    assert not mismatches, "\n" + "\n".join(mismatches)


# Command metadata -----------------------------------------------------------------------------------------------------

COMMANDS = {item.name: item for command in pubsub.group.commands for item in (command, *command.subcommands.values())}


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    metadata = fetch_metadata(servers.get_connection(kind, 3), name)
    if metadata is None:
        parent = name.partition("|")[0]
        metadata = fetch_metadata(servers.get_connection(kind, 3), parent)
    assert metadata is not None
    ours = get_declared_metadata(COMMANDS[name])
    if (kind, name) == ("redis", "punsubscribe"):
        ours["complexity"] = ["O(N+M)"]  # 7.2 counts only this client's patterns
    assert metadata == ours


def test_getkeys_finds_no_keys(servers: ReferenceServers, ours: ServerProcess) -> None:
    connection = RawConnection(ours.port)
    for request in ([b"SPUBLISH", b"a", b"b"], [b"SSUBSCRIBE", b"a"], [b"PUBLISH", b"a", b"b"]):
        for subcommand in (b"GETKEYS", b"GETKEYSANDFLAGS"):
            getkeys_request = b"COMMAND", subcommand, *request
            assert servers.get_connection("redis", 2).call(*getkeys_request) == connection.call(*getkeys_request)
    connection.close()
