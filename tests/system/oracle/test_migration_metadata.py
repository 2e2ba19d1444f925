"""Compare the metadata, arguments and key positions of the migration commands with redis-server 7.0 and valkey-server 9.1.

MIGRATE's replies are compared in tests/system/interop/test_resharding.py. CLUSTER SLOT-STATS is tested in tests/node/stats.
"""

import pytest

from hashslot.node.assembly.node import COMMANDS
from tests.support.oracle.command_metadata import (
    fetch_arguments,
    fetch_metadata,
    get_declared_arguments,
    get_declared_metadata,
)
from tests.support.oracle.oracle import Oracle
from tests.system.oracle.reference_servers import ReferenceServers

KNOWN_DIFFERENCES = {
    ("redis", "cluster|setslot", "history"): "TIMEOUT came with Valkey 8",
    ("redis", "cluster|setslot", "flags"): "a script may not call it",
    ("valkey", "cluster|setslot", "flags"): "a script may not call it",
}
"""Why our metadata may differ, by server, command and field."""


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("name", ["migrate", "cluster|setslot", "cluster|slot-stats", "restore-asking"])
def test_metadata_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    metadata = fetch_metadata(servers.get_connection(kind, 3), name)
    if (kind, name) == ("redis", "cluster|slot-stats"):
        assert metadata is None
        return
    assert metadata is not None
    command = COMMANDS.find_by_full_name(name.encode())
    assert command is not None
    ours = get_declared_metadata(command)
    differences = {field: (theirs, ours[field]) for field, theirs in metadata.items() if theirs != ours[field]}
    assert {field: both for field, both in differences.items() if (kind, name, field) not in KNOWN_DIFFERENCES} == {}


def test_migrate_arguments_match_valkey(servers: ReferenceServers) -> None:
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
def test_getkeys_finds_the_same_migrate_keys(oracle: Oracle, request_: str) -> None:
    args = [arg.strip("'") for arg in request_.split()]
    oracle.check("COMMAND", "GETKEYS", "MIGRATE", *args)
    oracle.check("COMMAND", "GETKEYSANDFLAGS", "MIGRATE", *args)
