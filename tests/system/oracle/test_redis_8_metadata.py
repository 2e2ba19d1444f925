"""Compare the metadata of the commands that were added after Redis 7.2 with redis-server 8.8."""

import pytest

from hashslot.node.commands.cluster import trimslots
from hashslot.node.commands.hashes import field_expiry
from hashslot.node.commands.streams import claims, deletion, idempotency
from hashslot.node.commands.strings import commands as strings
from hashslot.node.commands.strings import conditional, increx
from tests.support.oracle.command_metadata import (
    fetch_arguments,
    fetch_metadata,
    get_declared_arguments,
    get_declared_metadata,
)
from tests.system.oracle.reference_servers import ReferenceServers

GROUPS = (
    strings.group,
    conditional.group,
    increx.group,
    field_expiry.group,
    idempotency.group,
    claims.group,
    deletion.group,
    trimslots.group,
)
COMMANDS = {command.name: command for group in GROUPS for command in group.commands if command.since >= "7.4"}


@pytest.mark.parametrize("name", COMMANDS)
def test_metadata_matches(servers: ReferenceServers, name: str) -> None:
    connection = servers.get_connection("redis8", 3)
    metadata = fetch_metadata(connection, name)
    if metadata is None:
        assert name == "delifeq", "only Valkey has it"
        return
    ours = get_declared_metadata(COMMANDS[name])
    same = metadata.keys() - {"complexity", "history"}
    assert {field: metadata[field] for field in same} == {field: ours[field] for field in same}
    arguments = get_declared_arguments(name)
    if name == "hsetex":  # Only Valkey has its first option.
        assert [choice[2] for choice in arguments.pop(1)[4]] == ["NX", "XX"]
    assert arguments == fetch_arguments(connection, name)
