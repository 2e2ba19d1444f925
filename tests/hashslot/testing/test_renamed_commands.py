"""`rename-command` as a setting of the fixtures and of test clusters."""

import pytest
import redis

from hashslot import factories
from hashslot.local.launching.node_options import format_arguments
from hashslot.node.runtime.configuration import read_config
from hashslot.testing.cluster import Cluster
from hashslot.testing.options import format_settings


def test_every_rename_command_line_of_the_fixture_reaches_the_node() -> None:
    lines = ["rename-command KEYS K2", 'rename-command FLUSHALL ""', "rename-command = \"DEL\" 'drop'"]
    arguments = format_arguments(format_settings(factories._parse_option("settings", lines)))
    assert read_config(arguments).renamed_commands == [("keys", "k2"), ("flushall", ""), ("del", "drop")]


@pytest.mark.real
def test_cluster_is_loaded_and_reset_although_commands_are_renamed_or_disabled() -> None:
    renames = ["KEYS K2", *(f'{name} ""' for name in ("FLUSHALL", "FLUSHDB", "CONFIG", "SAVE", "DEL", "DEBUG", "SHUTDOWN"))]
    with (
        Cluster(nodes=2, replicas=1, rename_command=renames, load=lambda client: client.set("seed", 1)) as cluster,
        cluster.get_client() as client,
    ):
        client.set("k", 1)
        cluster.reset()
        assert client.get_primaries()[0].redis_connection.execute_command("K2", "*") == [b"seed"]
        with pytest.raises(redis.ResponseError, match="unknown command"):
            client.flushall()
