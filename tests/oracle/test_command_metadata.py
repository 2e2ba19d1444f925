"""What we declare of each string and hash command is what redis-server 7.0 and valkey-server 9.1 say of it."""

from __future__ import annotations

from typing import Any

import pytest

from hashslot.node.commands.hashes import commands as hashes
from hashslot.node.commands.strings import commands as strings
from hashslot.node.commands.strings import counters, substrings
from hashslot.node.engine.registry import Command
from tests.commands.harness import Harness
from tests.oracle.command_metadata import fetch_metadata, get_declared_metadata, reply_to_python
from tests.oracle.conftest import ReferenceServers
from tests.oracle.replies import ReplyTree, parse_single_reply

GROUPS = (strings.group, substrings.group, counters.group, hashes.group)
COMMANDS = {command.name: command for group in GROUPS for command in group.commands}

KNOWN_DIFFERENCES: dict[tuple[str, str, str], str] = {
    ("redis", "msetnx", "tips"): "7.2 took back that MSETNX can be split",
    ("redis", "setnx", "deprecated"): "deprecated in the documents of 7.2",
    ("redis", "setex", "deprecated"): "deprecated in the documents of 7.2",
    ("redis", "psetex", "deprecated"): "deprecated in the documents of 7.2",
    ("valkey", "*", "deprecated"): "Valkey deprecates none of these",
    ("valkey", "set", "history"): "Valkey 8.1 added IFEQ",
    ("redis", "set", "history"): "Redis 8.4 added IFEQ, IFNE, IFDEQ, IFDNE",
}
"""By server, command and fact: why ours differs."""


def _find_differences(kind: str, command: Command, facts: dict[str, Any]) -> dict[str, tuple[Any, Any]]:
    ours = get_declared_metadata(command)
    return {
        fact: (theirs, ours[fact])
        for fact, theirs in facts.items()
        if theirs != ours[fact] and not {(kind, command.name, fact), (kind, "*", fact)} & KNOWN_DIFFERENCES.keys()
    }


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", COMMANDS)
def test_command(servers: ReferenceServers, kind: str, name: str) -> None:
    facts = fetch_metadata(servers.get_connection(kind, 3), name)
    assert facts is not None, f"no {kind} server knows {name}: commands of our own stand in a file that is not in GROUPS"
    assert _find_differences(kind, COMMANDS[name], facts) == {}


def test_no_exception_is_idle(servers: ReferenceServers) -> None:
    for (kind, name, fact), reason in KNOWN_DIFFERENCES.items():
        names = COMMANDS if name == "*" else [name]
        facts = {one: fetch_metadata(servers.get_connection(kind, 3), one) or {} for one in names}
        assert any(facts[one].get(fact) != get_declared_metadata(COMMANDS[one])[fact] for one in names), (
            f"{kind} {name}: {reason}"
        )


def _collect_sentences(docs: dict[str, Any]) -> set[str]:
    """The texts of COMMAND DOCS on a command and its subcommands that are more than a term such as O(N)."""
    found = {docs["summary"], docs.get("complexity", ""), *(change for _, change in docs.get("history", []))}
    for child in docs.get("subcommands", {}).values():
        found |= _collect_sentences(child)
    return {text.lower().rstrip(".") for text in found if len(text.split()) > 1}


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_sentences_are_our_own(servers: ReferenceServers, kind: str) -> None:
    theirs = reply_to_python(servers.get_connection(kind, 3).call(b"COMMAND", b"DOCS"))
    ours = reply_to_python(parse_single_reply(Harness(clustered=True).wire("COMMAND", "DOCS", protocol=3)))
    shared = {
        name: _collect_sentences(ours[name]) & _collect_sentences(docs) for name, docs in theirs.items() if name in ours
    }
    assert len(shared) > 200
    assert {name: texts for name, texts in shared.items() if texts} == {}


@pytest.mark.parametrize("group", ["string", "hash"])
def test_every_command_of_the_group_is_there(servers: ReferenceServers, group: str) -> None:
    """COMMAND DOCS of redis-server 7.0 lists no command of the group that we lack."""
    every = servers.get_connection("redis", 3).call(b"COMMAND", b"DOCS")
    names = [name.value.decode() for name, facts in every.value if _get_group_name(facts) == group]
    assert names
    assert [name for name in names if name not in COMMANDS] == []


def _get_group_name(facts: ReplyTree) -> str:
    group: bytes = next(value.value for name, value in facts.value if name.value == b"group")
    return group.decode()
