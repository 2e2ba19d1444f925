"""The AOF lock: only one server writes an AOF, and it cannot be repaired meanwhile."""

import errno
import itertools
import os
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from hashslot.cli.aof import aof
from hashslot.node.aof.locking import is_aof_locked, lock_aof
from hashslot.node.base.files import LockHeldError, acquire_lock
from tests.support.fakes.aof_nodes import start as start_member
from tests.support.fakes.aof_nodes import tick
from tests.support.processes.forked import fork
from tests.support.processes.ports import free_port
from tests.support.processes.servers import start


def read_aof_files(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (directory / "appendonlydir").iterdir() if path.suffix != ".length"}


@pytest.mark.real
def test_second_server_cannot_use_the_same_aof(tmp_path: Path) -> None:
    """This is an easy mistake, because `dir` defaults to the working directory."""
    on = ("--appendonly", "yes")
    with start("hashslot", tmp_path, *on, in_place=True) as server:
        server.client.set("k", 1)
        before = read_aof_files(tmp_path)
        log = tmp_path / "second.log"
        second = fork(["node", "--port", str(free_port()), "--bind", "127.0.0.1", "--dir", str(tmp_path), *on], log)
        assert second.wait(30) == 1 and f"Another server is writing the append-only file in {tmp_path}" in log.read_text()
        with start("hashslot", tmp_path, in_place=True) as other:
            with pytest.raises(redis.ResponseError, match="another server is writing the append-only file"):
                other.client.config_set("appendonly", "yes")
            assert other.client.config_get("appendonly") == {"appendonly": "no"}
            assert not other.info("persistence")["aof_rewrite_in_progress"]
        assert read_aof_files(tmp_path) == before
        last = next((tmp_path / "appendonlydir").glob("*.incr.aof"))
        with last.open("ab") as file:
            file.write(b"*3\r\n")
        said = CliRunner().invoke(aof, ["check", "--fix", str(tmp_path)])
        assert said.exit_code == 1 and "A running server is using this file" in said.output, said.output
        server.kill()
    assert CliRunner().invoke(aof, ["check", "--fix", str(tmp_path)]).exit_code == 0
    with start("hashslot", tmp_path, *on, in_place=True) as server:
        assert server.client.get("k") == b"1"


@pytest.mark.skipif(os.name != "posix", reason="there are no such locks")
def test_lock_covers_only_the_same_directory_and_file_name(tmp_path: Path) -> None:
    with lock_aof(tmp_path / "aof-1", "a.aof"):
        for directory, name in (("aof-2", "a.aof"), ("aof-1", "b.aof")):
            assert not is_aof_locked(tmp_path / directory, name)
            lock_aof(tmp_path / directory, name).close()
        assert is_aof_locked(tmp_path / "aof-1", "a.aof")
        with pytest.raises(LockHeldError):
            lock_aof(tmp_path / "aof-1", "a.aof")
    assert not is_aof_locked(tmp_path / "aof-1", "a.aof")


@pytest.mark.skipif(os.name != "posix", reason="there are no such locks")
def test_lock_succeeds_on_a_file_system_without_locks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Some network file systems have no locks, which must not be mistaken for another server."""
    with acquire_lock(tmp_path / "lock"), pytest.raises(LockHeldError):
        acquire_lock(tmp_path / "lock")

    def flock(*_: object) -> None:
        raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    monkeypatch.setattr("fcntl.flock", flock)
    with acquire_lock(tmp_path / "lock"):
        acquire_lock(tmp_path / "lock").close()


def test_aof_is_fsynced_while_a_script_is_busy(tmp_path: Path) -> None:
    server = start_member(tmp_path, busy_reply_threshold="1")
    node, writer = server.node, server.node.aof.writer
    node.io.ticks_ns = itertools.count(step=1_000_000).__next__
    server.run("SET", "k", 1)
    script = node.run(node.new_client(), [b"EVAL", b"while true do end", b"0"])
    assert node.run(server.client, [b"GET", b"k"]).code == "BUSY"
    assert writer.synced < writer.appended
    server.world.scheduler.callback_ns = 10_000_000  # Each slice of the script takes time.
    for _ in range(11):
        tick(server)
    assert not script.ready and writer.synced == writer.appended
    assert server.run("SCRIPT", "KILL") == "OK"
    server.world.until(lambda: script.ready)
