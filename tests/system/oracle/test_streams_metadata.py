"""Compare the metadata, key positions and arguments of the stream commands with the real servers."""

from typing import Any

import pytest

from hashslot.node.commands import GROUPS
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import fetch_metadata, get_declared_metadata, reply_to_python
from tests.support.oracle.oracle import Oracle
from tests.support.oracle.replies import parse_single_reply
from tests.system.oracle.reference_servers import ReferenceServers

COMMANDS = {
    command.name: command
    for group in GROUPS
    if group.name == "stream"
    for parent in group.commands
    for command in (parent, *parent.subcommands.values())
}
_REDIS_8_COMMANDS = {"xdelex", "xackdel", "xnack", "xcfgset", "xidmprecord"}
"""Neither server has these commands. `test_redis_8_metadata.py` compares them with redis-server 8.8."""
_METADATA_DIFFERENCES = {
    *((server, name, "history") for server in ("redis", "valkey") for name in ("xadd", "xtrim", "xinfo|stream")),
    ("redis", "xinfo|consumers", "history"),
    ("valkey", "xread", "complexity"),
    *((server, name, "complexity") for server in ("redis", "valkey") for name in ("xautoclaim", "xgroup|delconsumer")),
}
"""Metadata that changed in Redis 7.2 or 8, or that Valkey omits, and two linear commands that both servers call O(1)."""


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - _REDIS_8_COMMANDS))
def test_metadata_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    metadata = fetch_metadata(servers.get_connection(kind, 3), name)
    assert metadata is not None
    ours = get_declared_metadata(COMMANDS[name])
    differences = {field for field, theirs in metadata.items() if theirs != ours[field]}
    assert differences == {field for server, item, field in _METADATA_DIFFERENCES if (server, item) == (kind, name)}


def test_getkeys_finds_the_same_keys(oracle: Oracle) -> None:
    oracle.check_table("""
        COMMAND GETKEYS XADD k * a 1
        COMMAND GETKEYS XREAD STREAMS a b 0 0
        COMMAND GETKEYS XREAD COUNT 5 BLOCK 0 STREAMS STREAMS b 0 0
        COMMAND GETKEYS XREAD COUNT STREAMS STREAMS a 0
        COMMAND GETKEYS XREAD COUNT 1 STREAMS a b 0
        COMMAND GETKEYS XREAD COUNT 1 STREAMS
        COMMAND GETKEYS XREAD COUNT 1 BOGUS 0
        COMMAND GETKEYS XREADGROUP GROUP STREAMS c STREAMS a b > >
        COMMAND GETKEYS XREADGROUP GROUP g c NOACK COUNT 1 BLOCK 1 STREAMS a >
        COMMAND GETKEYS XREADGROUP GROUP g c BOGUS STREAMS a >
        COMMAND GETKEYS XGROUP CREATE k g 0
        COMMAND GETKEYS XINFO STREAM k
        COMMAND GETKEYS XCLAIM k g c 0 1
    """)


def _normalize_argument(argument: Any) -> tuple[Any, ...]:
    """Reduce a COMMAND DOCS argument to its type, token, flags and children."""
    flags = tuple(sorted(argument.get("flags", [])))
    return argument["type"], argument.get("token", ""), flags, tuple(map(_normalize_argument, argument.get("arguments", [])))


_ADDED = {
    ("pure-token", "KEEPREF", (), ()), ("integer", "CLAIM", ("optional",), ()), ("string", "IDMPAUTO", (), ()),
    ("integer", "MAXCOUNT", ("optional",), ()), ("integer", "MAXSIZE", ("optional",), ()),
}  # fmt: skip
"""The arguments that Redis 8 added."""


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - _REDIS_8_COMMANDS - {"xpending"}))
def test_arguments_match_valkey(servers: ReferenceServers, name: str) -> None:
    """XPENDING is skipped: Valkey gives min-idle-time a different type there than in XCLAIM."""
    request = [b"COMMAND", b"DOCS", name.encode()]
    theirs = reply_to_python(servers.get_connection("valkey", 3).call(*request))[name].get("arguments", [])
    ours = reply_to_python(parse_single_reply(Harness().wire(*request, protocol=3)))[name].get("arguments", [])
    shapes = [shape for shape in map(_normalize_argument, ours) if not ({shape, *shape[3]} & _ADDED)]
    assert shapes == list(map(_normalize_argument, theirs))
    assert (len(shapes) < len(ours)) == (name in ("xadd", "xtrim", "xread", "xreadgroup"))
