"""Restarts with data on disk, for hashslot, Redis and Valkey in each role: partial resync is used
exactly when it is safe.
"""

import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.support.processes.ports import is_listening
from tests.support.processes.servers import ServerProcess, start
from tests.system.interop.replicas import content, fill, follow

pytestmark = pytest.mark.real

SAVING = ("--save", "3600 1", "--repl-diskless-sync-delay", "0")


def restart_server(server: ServerProcess, directory: Path, *options: str, kind: str = "") -> ServerProcess:
    """Restart `server` on the same port and data file, as a server of `kind` if that is given."""
    server.stop()
    own = directory / f"{kind or server.kind}-{server.port}"
    own.mkdir(exist_ok=True)
    if kind:
        shutil.copy(server.directory / "dump.rdb", own / "dump.rdb")
    started = start(kind or server.kind, directory, *SAVING, *options, port=server.port)
    started.until(lambda: started.client.info("persistence")["loading"] == 0, "loaded")
    return started


def sync_counts(server: ServerProcess) -> tuple[int, int]:
    """Return the server's numbers of full syncs and of successful partial resyncs."""
    stats = server.info("stats")
    return stats["sync_full"], stats["sync_partial_ok"]


@pytest.mark.parametrize("kinds", [("hashslot", "hashslot"), ("redis", "hashslot"), ("valkey", "hashslot")])
def test_restarted_replica_resumes_with_a_partial_resync(kinds: tuple[str, str], tmp_path: Path) -> None:
    with start(kinds[0], tmp_path, *SAVING) as primary:
        replica = start(kinds[1], tmp_path, *SAVING)
        try:
            fill(primary.client, 300)
            follow(replica, primary)
            replica.until_in_sync()
            primary.connect(db=3).set("elsewhere", "before")
            replica.until_caught_up(primary)
            replica.kill(signal.SIGTERM)
            primary.connect(db=3).append("elsewhere", " and after")
            primary.client.incr("counter")
            replica = restart_server(replica, tmp_path, "--replicaof", f"127.0.0.1 {primary.port}")
            replica.until_in_sync()
            replica.until_caught_up(primary)
            assert sync_counts(primary) == (1, 1), replica.log_text()
            assert content(replica) == content(primary)
            assert replica.connect(db=3).get("elsewhere") == b"before and after"
        finally:
            replica.stop()


@pytest.mark.parametrize("kinds", [("hashslot", "hashslot"), ("hashslot", "redis"), ("hashslot", "valkey")])
def test_replica_resumes_after_a_clean_restart_of_its_primary(kinds: tuple[str, str], tmp_path: Path) -> None:
    primary = start(kinds[0], tmp_path, *SAVING)
    with start(kinds[1], tmp_path, *SAVING) as replica:
        try:
            fill(primary.client, 300)
            follow(replica, primary)
            replica.until_in_sync()
            replica.until_caught_up(primary)
            primary.client.set("last", "words")
            primary.kill(signal.SIGTERM)
            primary = restart_server(primary, tmp_path)
            replica.until_in_sync()
            primary.client.set("first", "words")
            replica.until_caught_up(primary)
            assert sync_counts(primary) == (0, 1), primary.log_text()
            assert replica.client.mget("last", "first") == [b"words", b"words"]
            assert content(replica) == content(primary)
        finally:
            primary.stop()


@pytest.mark.parametrize("kind", ["hashslot", "redis"])
def test_a_primary_that_comes_back_with_old_data_serves_no_partial_resync(kind: str, tmp_path: Path) -> None:
    """The primary's file is older than the replica's data, so a partial resync would leave them inconsistent."""
    primary = start("hashslot", tmp_path, *SAVING)
    with start(kind, tmp_path, *SAVING) as replica:
        try:
            fill(primary.client, 100)
            follow(replica, primary)
            replica.until_in_sync()
            primary.client.set("saved", "yes")
            assert primary.client.save()
            primary.client.set("not saved", "gone")
            primary.client.delete("saved")
            assert primary.client.wait(1, 5000) == 1
            primary.kill(signal.SIGKILL)
            primary = restart_server(primary, tmp_path)
            replica.until_in_sync()
            replica.until_caught_up(primary)
            assert sync_counts(primary)[0] == 1 and sync_counts(primary)[1] == 0
            assert content(replica) == content(primary)
            assert replica.client.mget("saved", "not saved") == [b"yes", None]
        finally:
            primary.stop()


@pytest.mark.parametrize(("kind", "back"), [("redis", "hashslot"), ("valkey", "hashslot"), ("hashslot", "valkey")])
def test_a_replicas_file_is_taken_over_by_another_kind_of_server(kind: str, back: str, tmp_path: Path) -> None:
    """The file holds the data and the replication position, from which the other server resumes with a partial resync."""
    with start("valkey" if kind == "valkey" else "redis" if kind == "redis" else "hashslot", tmp_path, *SAVING) as primary:
        replica = start(kind, tmp_path, *SAVING)
        try:
            fill(primary.client, 300)
            follow(replica, primary)
            replica.until_in_sync()
            replica.until_caught_up(primary)
            replica.kill(signal.SIGTERM)
            primary.client.set("meanwhile", "written")
            replica = restart_server(replica, tmp_path, "--replicaof", f"127.0.0.1 {primary.port}", kind=back)
            replica.until_in_sync()
            replica.until_caught_up(primary)
            assert sync_counts(primary) == (1, 1), replica.log_text()
            assert content(replica) == content(primary)
        finally:
            replica.stop()


HELD_LOADER = """
import os, sys
from hashslot.__main__ import main
from hashslot.node.loading.rdb_loader import RdbLoader

hold_path, load_slice = sys.argv.pop(1), RdbLoader._load_slice
RdbLoader._load_slice = lambda self: 5 if os.path.exists(hold_path) else load_slice(self)
main()
"""
"""A node that does not get on with loading its RDB file while the file named by its first argument exists."""


def test_loading_state_is_reported_to_clients(tmp_path: Path) -> None:
    with start("hashslot", tmp_path, *SAVING) as server:
        server.client.mset({f"key:{number}": f"value {number}" for number in range(150_000)})
        server.client.set("gone", 1, px=1)
        server.kill(signal.SIGTERM)
    (hold := tmp_path / "hold").touch()

    def spawn_held(kind: str, options: list[str], log_path: Path) -> subprocess.Popen[bytes]:
        with log_path.open("wb") as log:
            return subprocess.Popen([sys.executable, "-c", HELD_LOADER, hold, "node", *options], stdout=log, stderr=log)

    options = ["--port", str(server.port), "--dir", str(server.directory)]
    with ServerProcess("hashslot", options, server.port, server.directory, spawn=spawn_held) as server:
        server.until(lambda: is_listening(server.port), "listening")
        with socket.create_connection(("127.0.0.1", server.port), 10) as connection:
            connection.sendall(b"GET key:1\r\n")
            assert connection.recv(1000) == b"-LOADING Redis is loading the dataset in memory\r\n"
        info = server.info("persistence")
        assert info["loading"] == 1 and info["loading_total_bytes"] == (server.directory / "dump.rdb").stat().st_size
        assert 0 <= float(str(info["loading_loaded_perc"]).rstrip("%")) < 100
        hold.unlink()
        server.until(lambda: server.info("persistence")["loading"] == 0, "loaded")
        assert server.client.dbsize() == 150_000
        info = server.info("persistence")
        assert info["rdb_last_load_keys_loaded"] == 150_000 and info["rdb_last_load_keys_expired"] <= 1


@pytest.mark.parametrize("damage", ["cut", "bit", "foreign"])
def test_a_damaged_file_stops_the_start_and_is_left_alone(damage: str, tmp_path: Path) -> None:
    with start("hashslot", tmp_path, *SAVING) as server:
        fill(server.client, 200)
        server.kill(signal.SIGTERM)
        port, file = server.port, server.directory / "dump.rdb"
    data = bytearray(file.read_bytes())
    if damage == "cut":
        del data[-200:]
    elif damage == "bit":
        data[-3] ^= 1
    else:
        data[:5] = b"RODIS"
    file.write_bytes(data)
    with pytest.raises((AssertionError, RuntimeError)) as raised:
        start("hashslot", tmp_path, *SAVING, port=port)
    assert str(file) in str(raised.value) and "at offset" in str(raised.value)
    assert file.read_bytes() == data
    assert sorted(path.suffix for path in file.parent.iterdir()) == [".log", ".rdb"]


def test_a_cluster_keeps_its_data(tmp_path: Path) -> None:
    """A primary and its replica are shut down cleanly and restarted. Data, roles and replication history are preserved."""
    options: tuple[Any, ...] = ("--cluster-enabled", "yes", "--cluster-node-timeout", "5000")
    primary, replica = start("hashslot", tmp_path, *SAVING, *options), start("hashslot", tmp_path, *SAVING, *options)
    try:
        primary.client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        replica.client.execute_command("CLUSTER", "MEET", "127.0.0.1", primary.port)
        myid = primary.client.execute_command("CLUSTER", "MYID")
        replica.until(lambda: myid in replica.client.execute_command("CLUSTER", "NODES").__repr__().encode(), "met")
        primary.until(lambda: "cluster_state:ok" in str(primary.client.execute_command("CLUSTER", "INFO")) or
                      primary.client.execute_command("CLUSTER", "INFO").get("cluster_state") == "ok", "ok")  # fmt: skip
        for number in range(500):
            primary.client.set(f"key:{number}", number)
        replica.client.execute_command("CLUSTER", "REPLICATE", myid)
        replica.until_in_sync()
        replica.until_caught_up(primary)
        replica.kill(signal.SIGTERM)
        primary.client.set("key:1", "meanwhile")
        replica = restart_server(replica, tmp_path, *options)
        replica.until_in_sync()
        replica.until_caught_up(primary)
        assert sync_counts(primary) == (1, 1), replica.log_text()
        assert replica.client.dbsize() == 500
    finally:
        primary.stop()
        replica.stop()


def test_a_primary_that_restarts_empty_waits_for_its_replica_that_has_a_file(tmp_path: Path) -> None:
    """Both nodes are killed, and only the replica has a data file. It takes over, and the old primary copies its data."""
    options: tuple[Any, ...] = ("--cluster-enabled", "yes", "--cluster-node-timeout", "5000")
    primary, replica = start("hashslot", tmp_path, "--save", "", *options), start("hashslot", tmp_path, *SAVING, *options)
    try:
        primary.client.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        replica.client.execute_command("CLUSTER", "MEET", "127.0.0.1", primary.port)
        myid = primary.client.execute_command("CLUSTER", "MYID")
        replica.until(lambda: myid.decode() in str(replica.client.execute_command("CLUSTER", "NODES")), "met")
        primary.until(lambda: primary.client.set("counter", 1), "ok")
        replica.client.execute_command("CLUSTER", "REPLICATE", myid)
        replica.until_in_sync()
        for number in range(500):
            primary.client.set(f"key:{number}", number)
        replica.until_caught_up(primary)
        assert replica.client.save()
        for server in (primary, replica):
            server.kill(signal.SIGKILL)
        primary = restart_server(primary, tmp_path, *options, "--save", "")
        time.sleep(2.5)  # Longer than a Redis primary waits before it serves and overwrites its replicas.
        with pytest.raises(redis.exceptions.ClusterDownError):
            primary.client.set("too", "early")
        replica = restart_server(replica, tmp_path, *options)
        replica.until(lambda: replica.client.role()[0] == b"master", "the primary now")
        replica.until(lambda: b"cluster_state:ok" in replica.client.execute_command("CLUSTER", "INFO"), "serving")
        assert replica.client.set("counter", 2)  # The old primary steps down one round trip after the election.
        primary.until_in_sync()
        primary.until_caught_up(replica)
        assert primary.client.dbsize() == replica.client.dbsize() == 501, primary.log_text()
    finally:
        primary.stop()
        replica.stop()


def test_script_that_redis_6_has_replicated_keeps_its_result_after_a_restart(tmp_path: Path) -> None:
    (directory := tmp_path / "replica").mkdir()
    options = ("--appendonly", "yes")
    with start("redis-6.2", tmp_path, "--lua-replicate-commands", "no") as primary:
        primary.client.sadd("tags", *(f"t{number}" for number in range(2000)))
        with start("hashslot", directory, *options, in_place=True) as replica:
            replica.client.replicaof("127.0.0.1", primary.port)
            replica.until_caught_up(primary)
            for _ in range(3):  # The first call of a script takes another path than later ones.
                replica.until(lambda: not replica.info("persistence")["aof_rewrite_in_progress"], "rewritten")
                replica.client.bgrewriteaof()
                primary.client.eval("redis.call('SET', KEYS[2], redis.call('SMEMBERS', KEYS[1])[1])", 2, "tags", "first")
                replica.until_caught_up(primary)
                assert replica.info("persistence")["aof_rewrite_scheduled"]
            replica.client.replicaof("NO", "ONE")
            first = replica.client.get("first")
            replica.kill(signal.SIGTERM)
    with start("hashslot", directory, *options, in_place=True) as restarted:
        assert restarted.client.get("first") == first is not None
