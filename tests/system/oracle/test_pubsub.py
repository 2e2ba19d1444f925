"""Compare pub/sub over sockets: several clients send the same requests to a real server and to ours.

A scenario is a table. The line `A2: SUBSCRIBE a | PING` makes client A, which uses RESP2, send two requests in one
write. After each line, everything that any client received is compared. A client connects when it is first named.
"""

import pytest

from hashslot.node.commands.pubsub import commands as pubsub
from tests.support.oracle.command_metadata import fetch_metadata, get_declared_metadata
from tests.support.oracle.replies import RawConnection
from tests.support.processes.servers import ServerProcess
from tests.system.oracle.client_groups import ClientGroup, check_scenario
from tests.system.oracle.reference_servers import ReferenceServers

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


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_clients_receive_the_same_messages(servers: ReferenceServers, ours: ServerProcess, scenario: str, kind: str) -> None:
    check_scenario(
        SCENARIOS[scenario], kind, ClientGroup(servers.get_server(kind).port), ClientGroup(ours.port), KNOWN_DIFFERENCES
    )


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
