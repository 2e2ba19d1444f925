"""`backup` and `restore` take all the data that they can, and name the rest."""

import os
import shutil
import socket
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from hashslot.admin.backup import commands
from hashslot.admin.remote import connection
from hashslot.admin.restoring import payloads, writer
from hashslot.cli.main import main
from hashslot.client.options import ConnectOptions
from tests.support.admin_tool import run
from tests.support.processes.polling import until
from tests.support.processes.servers import start

pytestmark = pytest.mark.real
LIBRARY = "#!lua name={0}\n{1}.register_function('{2}', function() return 1 end)\nreturn -- The end."


@pytest.fixture
def back_up(tmp_path):
    def create(source):
        run("backup", source.address, tmp_path / "backup")
        return tmp_path / "backup"

    return create


@pytest.mark.parametrize("kind", ["redis", "redis8", "valkey"])
def test_backup_does_not_take_a_snapshot_that_began_earlier(single, back_up, kind):
    source = single(kind, "--repl-diskless-sync", "no", "--rdb-key-save-delay", "100000")
    source.client.mset(dict.fromkeys(range(20), 1))
    with socket.create_connection((source.host, source.port)) as other, other.makefile("rb") as replies:
        for option in (b"rdb-only 1", b"version 9.1.0"):
            other.sendall(b"REPLCONF %b\r\n" % option)
            replies.readline()
        other.sendall(b"PSYNC ? -1\r\n")
        until(lambda: source.info("persistence")["rdb_bgsave_in_progress"], "saving")
        source.client.config_set("rdb-key-save-delay", 0)
        source.client.set("acknowledged", 1)
        assert b"acknowledged" in (back_up(source) / "shard-1.rdb").read_bytes()


def test_idle_timeout_stops_neither_command(single, back_up, monkeypatch):
    server = single("redis", "--timeout", "1", "--repl-diskless-sync-delay", "4")
    server.client.set("a", 1)
    backup = back_up(server)
    target = single("hashslot", "--timeout", "1")
    monkeypatch.setattr(
        commands, "confirm_plan", lambda *_: until(lambda: len(target.client.client_list()) == 1, "the idle timeout")
    )
    assert "The restore is complete" in run("restore", target.address, backup).output


def test_reconnection_keeps_the_database_and_does_not_hide_a_restart(single, monkeypatch):
    monkeypatch.setattr(connection, "_IDLE_S", -1)
    server = single()
    with closing(connection.AdminConnection(connection.parse_host_port(server.address), ConnectOptions())) as admin:
        admin.execute("SET", "a", 1, database=3)
        server.execute("CLIENT", "KILL", "TYPE", "normal")
        assert admin.execute("GET", "a", database=3) == b"1"
        server.kill()
        single(port=server.port)
        with pytest.raises(connection.NodeUnreachable):
            admin.execute("GET", "a", database=3)


@pytest.mark.parametrize("kind", ["hashslot", "redis"])
def test_base_file_does_not_pass_for_the_whole_aof(single, tmp_path, kind):
    source = single(kind, "--appendonly", "yes", "--appendfsync", "always")
    source.client.set("a", "new")
    target = single()
    directory = Path(source.client.config_get("dir")["dir"], "appendonlydir")
    (base,) = directory.glob("*.rdb")
    (tmp_path / "link.rdb").symlink_to(base)
    for path in (base, tmp_path / "link.rdb"):
        assert "To load a whole AOF" in run("restore", target.address, path, "--yes", status=1).output
    restore_base = ("restore", target.address, shutil.copy(base, tmp_path), "--yes")
    assert "Pass --allow-incomplete" in run(*restore_base, status=1).output
    assert "lacks any later writes" in run(*restore_base, "--allow-incomplete").output
    for path in (directory.parent, directory):
        run("restore", target.address, path, "--yes")
        assert target.client.getdel("a") == b"new"


@pytest.mark.parametrize(
    ("server", "loaded"),
    [("redis", 1), ("redis8", 1), ("hashslot --redis-version 6.2", 0), ("hashslot", 2), ("valkey", 2)],
)
def test_library_that_the_target_cannot_load_is_left_out_alone(single, back_up, server, loaded):
    source = single("valkey")
    source.client.set("a", 1)
    for api in ("redis", "server"):
        source.client.function_load(LIBRARY.format(api, api, api))
    target = single(*server.split())
    restore = ("restore", target.address, back_up(source))
    plan = run(*restore, "--dry-run", status=int(loaded < 2)).output
    assert plan.count("Cannot restore the function library") == 2 - loaded
    assert not loaded or target.client.function_list() == []
    run(*restore, "--yes", "--skip-unsupported")
    assert target.client.dbsize() == target.client.exists("a") == 1
    assert not loaded or len(target.client.function_list()) == loaded


def test_library_whose_function_name_is_taken_can_be_left_out(single, back_up):
    source = single()
    source.client.function_load(LIBRARY.format("one", "redis", "same"))
    target = single("redis")
    target.client.function_load(LIBRARY.format("other", "redis", "same"))
    restore = ("restore", target.address, back_up(source), "--yes")
    assert "Pass --skip-unsupported" in run(*restore, status=1).output
    assert "Cannot restore the function library 'one'" in run(*restore, "--skip-unsupported").output


@pytest.mark.parametrize("is_first", [True, False])
def test_rejected_stream_is_named_and_does_not_decide_for_the_others(single, tmp_path, monkeypatch, is_first):
    source = single("redis8")
    files = []
    for name in ("trimmed", "whole") if is_first else ("whole", "trimmed"):
        source.client.flushall()
        for entry in ("1-0", "2-0"):
            source.client.xadd(name, {"f": "v"}, id=entry)
        source.client.xdel("trimmed", "2-0")
        source.client.xtrim("trimmed", minid="2-0", approximate=False)  # Redis 8.8 cannot load what this leaves.
        run("backup", source.address, tmp_path / name)
        files.append(tmp_path / name / "shard-1.rdb")
    source.client.flushall()
    for module in (payloads, writer):
        monkeypatch.setattr(module, "convert_value", lambda _: iter(()))
    output = run("restore", source.address, *files, "--yes", "--skip-unsupported").output
    assert "Cannot restore 'trimmed'" in output and "support its type" not in output
    assert source.client.xlen("whole") == 2
    monkeypatch.undo()  # Converting the stream repairs it.
    source.client.flushall()
    assert "2 keys restored" in run("restore", source.address, *files, "--yes").output


def test_type_that_the_emulated_server_lacks_is_named_before_any_change(single, back_up):
    source = single()
    source.execute("JSON.SET", "document", "$", 1)
    source.client.set("a", 1)
    target = single("hashslot", "--valkey-version", "8.0")
    assert "Cannot restore 'document'" in run("restore", target.address, back_up(source), "--yes", status=1).output
    assert not target.client.dbsize()


def test_refusal_of_redis_6_2_names_the_minimum_version(single, back_up):
    source = single()
    source.client.rpush("list", 1)
    with start("redis-6.2", None) as target:
        assert "needs at least Redis 7.0" in run("restore", target.address, back_up(source), "--yes", status=1).output


def test_export_of_redis_enterprise_is_restored_and_planned(single, tmp_path):
    path = tmp_path / "export.rdb"
    path.write_bytes(b"REDIS0012" + bytes([107, 5]) + b"\0\6stored\1x\xff" + bytes(8))
    assert "1 keys restored" in run("restore", single().address, path, "--yes").output
    assert "stored" in CliRunner().invoke(main, ["plan", str(path)]).stdout


@pytest.mark.parametrize("kind", ["hashslot", "redis"])
def test_large_value_is_restored_if_nothing_can_be_evicted_and_else_fails_the_dry_run(single, back_up, kind):
    server = single(kind, "--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru")
    for _ in range(230):
        server.client.xadd("stream", {"f": os.urandom(100_000)})
    restore = ("restore", server.address, back_up(server))
    server.execute("FLUSHALL", "SYNC")
    assert "while it takes a large value" in run(*restore, "--dry-run", status=1).output
    server.client.config_set("maxmemory-policy", "volatile-lru")
    run(*restore, "--yes")
    assert server.client.xlen("stream") == 230


def test_backup_needs_no_rdb_only_option_which_redis_5_lacks(single, back_up, monkeypatch):
    execute_many = connection.AdminConnection.execute_many

    def misspell_option(self, requests, *args):
        renamed = [("REPLCONF", "unknown", 1) if "rdb-only" in request else request for request in requests]
        return execute_many(self, renamed, *args)

    monkeypatch.setattr(connection.AdminConnection, "execute_many", misspell_option)
    source = single("redis")
    source.client.set("acknowledged", 1)
    assert b"acknowledged" in (back_up(source) / "shard-1.rdb").read_bytes()
