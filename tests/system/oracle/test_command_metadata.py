"""Compare the metadata of the string and hash commands with redis-server 7.0 and valkey-server 9.1."""

from typing import Any

import pytest

from hashslot.node.commands.hashes import commands as hashes
from hashslot.node.commands.hashes import sampling
from hashslot.node.commands.strings import commands as strings
from hashslot.node.commands.strings import counters, substrings
from hashslot.node.protocol.registry import Command
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import fetch_metadata, get_declared_metadata, reply_to_python
from tests.support.oracle.replies import ReplyTree, parse_single_reply
from tests.system.oracle.reference_servers import ReferenceServers

GROUPS = (strings.group, substrings.group, counters.group, hashes.group, sampling.group)
COMMANDS = {command.name: command for group in GROUPS for command in group.commands if command.since < "7.4"}
"""Later commands are compared with redis-server 8.8, in `test_redis_8_metadata.py`."""

KNOWN_DIFFERENCES: dict[tuple[str, str, str], str] = {
    ("redis", "msetnx", "tips"): "7.2 removed the tip that MSETNX can be split across shards",
    ("redis", "setnx", "deprecated"): "deprecated in the documentation of 7.2",
    ("redis", "setex", "deprecated"): "deprecated in the documentation of 7.2",
    ("redis", "psetex", "deprecated"): "deprecated in the documentation of 7.2",
    ("valkey", "*", "deprecated"): "Valkey deprecates none of these",
    ("valkey", "set", "history"): "Valkey 8.1 added IFEQ",
    ("redis", "set", "history"): "Redis 8.4 added IFEQ, IFNE, IFDEQ, IFDNE",
}
"""Why our metadata differs, by server, command and field."""


def _find_differences(kind: str, command: Command, metadata: dict[str, Any]) -> dict[str, tuple[Any, Any]]:
    """Return the unexplained differences between a server's `metadata` and ours, as {field: (theirs, ours)}."""
    ours = get_declared_metadata(command)
    return {
        field: (theirs, ours[field])
        for field, theirs in metadata.items()
        if theirs != ours[field] and not {(kind, command.name, field), (kind, "*", field)} & KNOWN_DIFFERENCES.keys()
    }


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    metadata = fetch_metadata(servers.get_connection(kind, 3), name)
    assert metadata is not None, f"no {kind} server knows {name}: put our own commands in a module that is not in GROUPS"
    assert _find_differences(kind, COMMANDS[name], metadata) == {}


def test_every_known_difference_still_exists(servers: ReferenceServers) -> None:
    for (kind, name, field), reason in KNOWN_DIFFERENCES.items():
        names = COMMANDS if name == "*" else [name]
        metadata = {item: fetch_metadata(servers.get_connection(kind, 3), item) or {} for item in names}
        assert any(metadata[item].get(field) != get_declared_metadata(COMMANDS[item])[field] for item in names), (
            f"{kind} {name}: {reason}"
        )


def _collect_sentences(docs: dict[str, Any]) -> set[str]:
    """Return the COMMAND DOCS texts of a command and its subcommands, except single terms such as O(N)."""
    sentences = {docs["summary"], docs.get("complexity", ""), *(change for _, change in docs.get("history", []))}
    for child in docs.get("subcommands", {}).values():
        sentences |= _collect_sentences(child)
    return {text.lower().rstrip(".") for text in sentences if len(text.split()) > 1}


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_no_documentation_sentence_is_copied_from_a_real_server(servers: ReferenceServers, kind: str) -> None:
    theirs = reply_to_python(servers.get_connection(kind, 3).call(b"COMMAND", b"DOCS"))
    node = Harness(clustered=True)
    node.run("HELLO", 3)
    ours = reply_to_python(parse_single_reply(node.wire("COMMAND", "DOCS", protocol=3)))
    shared = {
        name: _collect_sentences(ours[name]) & _collect_sentences(docs) for name, docs in theirs.items() if name in ours
    }
    assert len(shared) > 200
    assert {name: texts for name, texts in shared.items() if texts} == {}


@pytest.mark.parametrize("group", ["string", "hash"])
def test_every_command_of_the_group_is_implemented(servers: ReferenceServers, group: str) -> None:
    """We have every command that COMMAND DOCS of redis-server 7.0 lists for the group."""
    every = servers.get_connection("redis", 3).call(b"COMMAND", b"DOCS")
    names = [name.value.decode() for name, metadata in every.value if _get_group_name(metadata) == group]
    assert names
    assert [name for name in names if name not in COMMANDS] == []


def _get_group_name(metadata: ReplyTree) -> str:
    group: bytes = next(value.value for name, value in metadata.value if name.value == b"group")
    return group.decode()
