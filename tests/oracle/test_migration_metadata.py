"""What moves keys and slots, beside redis-server 7.0 and valkey-server 9.1: facts, arguments and where the keys are.

What MIGRATE answers is compared in tests/interop/test_resharding.py, what SLOT-STATS tells in tests/commands.
"""

from __future__ import annotations

import pytest

from hashslot.node.runtime.node import COMMANDS
from tests.oracle.command_metadata import fetch_arguments, fetch_metadata, get_declared_arguments, get_declared_metadata
from tests.oracle.conftest import ReferenceServers
from tests.oracle.oracle import Oracle

KNOWN_DIFFERENCES = {
    ("redis", "cluster|setslot", "history"): "TIMEOUT came with Valkey 8",
}
"""By server, command and fact: why ours may differ."""


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", ["migrate", "cluster|setslot", "cluster|slot-stats", "restore-asking"])
def test_facts(servers: ReferenceServers, kind: str, name: str) -> None:
    facts = fetch_metadata(servers.get_connection(kind, 3), name)
    if (kind, name) == ("redis", "cluster|slot-stats"):
        assert facts is None
        return
    assert facts is not None
    command = COMMANDS.find_by_full_name(name.encode())
    assert command is not None
    ours = get_declared_metadata(command)
    differences = {fact: (theirs, ours[fact]) for fact, theirs in facts.items() if theirs != ours[fact]}
    assert {fact: both for fact, both in differences.items() if (kind, name, fact) not in KNOWN_DIFFERENCES} == {}


def test_arguments(servers: ReferenceServers) -> None:
    assert get_declared_arguments("migrate") == fetch_arguments(servers.get_connection("valkey", 3), "migrate")


@pytest.mark.parametrize(
    "request_",
    [
        "h p k 0 0",
        "h p k 0 0 COPY REPLACE",
        "h p '' 0 0 KEYS a b",
        "h p '' 0 0 COPY keys a",
        "h p '' 0 0 AUTH keys KEYS a b",
        "h p '' 0 0 AUTH2 KEYS a KEYS b",
        "h p x 0 0 KEYS a",
        "h p '' 0 0",
        "h p '' 0 0 AUTH",
        "h p k 0",
    ],
)
def test_where_the_keys_are(judge: Oracle, request_: str) -> None:
    words = [word.strip("'") for word in request_.split()]
    judge.check("COMMAND", "GETKEYS", "MIGRATE", *words)
    judge.check("COMMAND", "GETKEYSANDFLAGS", "MIGRATE", *words)
