"""Function libraries pass between hashslot, Redis and Valkey in full syncs, the replication stream and RDB files."""

from pathlib import Path

import pytest

from tests.support.processes.servers import start

pytestmark = pytest.mark.real

FIRST = "#!lua name=first\nredis.register_function('one', function(keys, args) return redis.call('incr', keys[1]) end)"
SECOND = """#!lua name=second
redis.register_function{function_name='two', callback=function() return 2 end, flags={'no-writes'}}"""


@pytest.mark.parametrize(
    ("primary_kind", "replica_kind"),
    [("hashslot", "redis"), ("redis", "hashslot"), ("hashslot", "valkey"), ("valkey", "hashslot"), ("hashslot", "hashslot")],
)
def test_functions_are_replicated(primary_kind: str, replica_kind: str, tmp_path: Path) -> None:
    with (
        start(primary_kind, tmp_path, "--repl-diskless-sync-delay", "0") as primary,
        start(replica_kind, tmp_path) as replica,
    ):
        replica.client.execute_command("FUNCTION", "LOAD", "#!lua name=old\nredis.register_function('old', function() end)")
        replica.client.set("k", "old")
        primary.client.set("k", 4)
        primary.client.execute_command("FUNCTION", "LOAD", FIRST)
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_in_sync()
        primary.client.execute_command("FUNCTION", "LOAD", SECOND)
        assert primary.client.execute_command("FCALL", "one", 1, "k") == 5
        replica.until_caught_up(primary)
        assert replica.client.get("k") == b"5"
        assert replica.client.execute_command("FCALL_RO", "two", 0) == 2
        codes = "FUNCTION LIST WITHCODE"
        both = [sorted(map(repr, one.client.execute_command(*codes.split()))) for one in (primary, replica)]
        assert len(both[0]) == 2
        assert both[0] == both[1]
        primary.client.execute_command("FUNCTION", "DELETE", "first")
        replica.until_caught_up(primary)
        assert len(replica.client.execute_command("FUNCTION", "LIST")) == 1


@pytest.mark.parametrize(("writer", "reader"), [("hashslot", "valkey"), ("redis", "hashslot"), ("hashslot", "hashslot")])
def test_functions_are_saved_in_rdb_files(writer: str, reader: str, tmp_path: Path) -> None:
    with start(writer, tmp_path) as first:
        first.client.execute_command("FUNCTION", "LOAD", FIRST)
        first.client.execute_command("FUNCTION", "LOAD", SECOND)
        first.client.set("k", 4)
        first.client.save()
        data = (first.directory / "dump.rdb").read_bytes()
    directory = tmp_path / "second"
    directory.mkdir()
    (directory / "dump.rdb").write_bytes(data)
    with start(reader, directory, in_place=True) as second:
        assert second.client.execute_command("FCALL", "one", 1, "k") == 5
        assert second.client.execute_command("FCALL", "two", 0) == 2
        second.client.save()
        assert b"name=second" in (directory / "dump.rdb").read_bytes()


def test_library_that_cannot_be_loaded_stops_startup(tmp_path: Path) -> None:
    """Otherwise the next save would drop it."""
    from hashslot.node.persistence.rdb import RdbWriter

    writer = RdbWriter()
    writer.write_header()
    writer.write_function(b"#!lua name=broken\nx x")
    (tmp_path / "dump.rdb").write_bytes(writer.finish())
    with pytest.raises(AssertionError, match="a function library cannot be loaded"):
        start("hashslot", tmp_path, in_place=True)
