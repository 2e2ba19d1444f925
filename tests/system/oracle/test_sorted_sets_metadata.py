"""Compare the metadata of the sorted set and geo commands with both servers, and their propagation with redis-server 7.0."""

from collections.abc import Iterator
from typing import Any

import pytest

from hashslot.node.commands.geo import commands as geo
from hashslot.node.commands.geo import search
from hashslot.node.commands.server import introspection
from hashslot.node.commands.sorted_sets import commands as sorted_sets
from hashslot.node.commands.sorted_sets import ranges, set_operations
from hashslot.node.protocol.registry import Command
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import fetch_metadata, get_declared_metadata
from tests.support.oracle.oracle import PropagationRecorder, ReplicationStreamReader, split_arguments
from tests.system.oracle.reference_servers import ReferenceServers

GROUPS = (sorted_sets.group, ranges.group, set_operations.group, geo.group, search.group)
COMMANDS = {command.name: command for group in GROUPS for command in group.commands}

_POLYGONS = "Valkey 9.0 added BYPOLYGON"
_WITHSCORE = "WITHSCORE came with 7.2"
_ORDER = "7.0 documents a different complexity than 7.2"
_UNITS = "7.0 omits the history entry about units"
KNOWN_DIFFERENCES: dict[tuple[str, str, str], str] = {
    ("redis", "zrank", "arity"): _WITHSCORE,
    ("redis", "zrank", "history"): _WITHSCORE,
    ("redis", "zrevrank", "arity"): _WITHSCORE,
    ("redis", "zrevrank", "history"): _WITHSCORE,
    ("valkey", "zscan", "history"): "NOSCORES is of Valkey 8.0 and of Redis 7.4",
    ("valkey", "*", "deprecated"): "Valkey deprecates none of these",
    ("redis", "geodist", "complexity"): _ORDER,
    ("redis", "geohash", "complexity"): _ORDER,
    ("redis", "geopos", "complexity"): _ORDER,
    ("valkey", "geosearch", "history"): _POLYGONS,
    ("valkey", "geosearchstore", "history"): _POLYGONS,
    ("redis", "georadius_ro", "history"): _UNITS,
    ("redis", "georadiusbymember", "history"): _UNITS,
    ("redis", "georadiusbymember_ro", "history"): _UNITS,
    **{
        (kind, name, "history"): "Redis 8.8 added COUNT"
        for kind in ("redis", "valkey")
        for name in ("zunion", "zunionstore", "zinter", "zinterstore")
    },
}
"""Why our metadata differs, by server, command and field."""


def _get_metadata_with_key_range(command: Command) -> dict[str, Any]:
    return get_declared_metadata(command) | {"range": introspection.compute_legacy_key_range(command)}


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    metadata = fetch_metadata(servers.get_connection(kind, 3), name)
    assert metadata is not None
    ours = _get_metadata_with_key_range(COMMANDS[name])
    for field, theirs in metadata.items():
        if {(kind, name, field), (kind, "*", field)} & KNOWN_DIFFERENCES.keys():
            continue
        assert theirs == ours[field], field


def test_every_known_difference_still_exists(servers: ReferenceServers) -> None:
    for (kind, name, field), reason in KNOWN_DIFFERENCES.items():
        names = COMMANDS if name == "*" else [name]
        metadata = {
            command_name: fetch_metadata(servers.get_connection(kind, 3), command_name) or {} for command_name in names
        }
        assert any(
            metadata[command_name].get(field) != _get_metadata_with_key_range(COMMANDS[command_name])[field]
            for command_name in names
        ), f"{kind} {name}: {reason}"


@pytest.mark.parametrize("group", ["sorted-set", "geo"])
def test_every_command_of_the_group_is_implemented(servers: ReferenceServers, group: str) -> None:
    """We have every command that COMMAND DOCS of redis-server 7.0 lists for the group. Blocking ones are not checked."""
    every = servers.get_connection("redis", 3).call(b"COMMAND", b"DOCS")
    names = [
        name.value.decode()
        for name, metadata in every.value
        if any(field.value == b"group" and value.value.decode() == group for field, value in metadata.value)
    ]
    assert len(names) > 5
    assert [name for name in names if name not in COMMANDS and not name.startswith("bz")] == []


TABLES = {
    "sorted sets": """
        ZADD z 1 a 2 b 3 c 4 d 5 e 6 f
        ZADD z 1 a
        ZADD z NX 1 a 9 g
        ZADD z INCR 1 a
        ZADD z XX INCR 1 nothing
        ZINCRBY z 1 a
        ZINCRBY z 0 a
        ZREM z nothing
        ZREM z a nothing
        ZPOPMIN z
        ZPOPMAX z 2
        ZPOPMIN z 0
        ZPOPMIN nothing
        ZMPOP 2 nothing z MIN COUNT 2
        ZMPOP 1 z MAX COUNT 99
        ZMPOP 1 z MAX
        ZADD z 1 a 2 b 3 c 4 d 5 e 6 f
        ZREMRANGEBYRANK z 0 0
        ZREMRANGEBYRANK z 50 60
        ZREMRANGEBYSCORE z 2 2
        ZREMRANGEBYSCORE z 50 60
        ZADD y 1 a 1 b
        ZREMRANGEBYLEX y [a [a
        ZREMRANGEBYLEX y [x [y
        ZUNIONSTORE d 2 z y
        ZINTERSTORE d 2 z nothing
        ZINTERSTORE d 2 z nothing
        ZDIFFSTORE d 2 z y
        ZRANGESTORE d z 0 1
        ZRANGESTORE d z 50 60
        ZRANGESTORE d z 50 60
        ZRANGE z 0 -1
        ZRANDMEMBER z 2
    """,
    "geo": """
        GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania
        GEOADD g 13.361389 38.115556 Palermo
        GEOADD g NX CH 1 1 Palermo 2 2 New
        geoadd g xx 1 1 Palermo
        GEOSEARCHSTORE d g FROMLONLAT 15 37 BYRADIUS 200 km
        GEOSEARCHSTORE d g FROMLONLAT 15 37 BYRADIUS 200 km STOREDIST
        GEOSEARCHSTORE d g FROMLONLAT 100 37 BYRADIUS 200 km
        GEOSEARCHSTORE d g FROMLONLAT 100 37 BYRADIUS 200 km
        GEORADIUS g 15 37 200 km
        GEORADIUS g 15 37 200 km STORE d
        GEORADIUSBYMEMBER g Palermo 200 km STOREDIST d
        GEORADIUS nothing 15 37 200 km STORE d
        GEORADIUS nothing 15 37 200 km STORE d
    """,
}


@pytest.fixture(scope="module")
def stream(servers: ReferenceServers) -> Iterator[ReplicationStreamReader]:
    stream = ReplicationStreamReader(servers.get_server("redis"))
    yield stream
    stream.close()


@pytest.mark.parametrize("name", TABLES)
def test_propagation_matches(stream: ReplicationStreamReader, name: str) -> None:
    stream.capture(b"FLUSHALL")
    ours = PropagationRecorder(Harness())
    for line in TABLES[name].splitlines():
        request = split_arguments(line)
        if request:
            assert ours.capture(*request) == stream.capture(*request), line
