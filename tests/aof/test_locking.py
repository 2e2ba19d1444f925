"""An append-only file has one server that writes it, and nobody who mends it meanwhile."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from hashslot.cli.aof import aof
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.persistence.files import LockHeldError, acquire_lock
from tests.aof.nodes import start as start_member
from tests.aof.nodes import tick
from tests.forked import fork
from tests.servers import free_port, start


def read_aof_files(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (folder / "appendonlydir").iterdir()}


@pytest.mark.real
def test_a_second_server_in_the_same_folder(tmp_path: Path) -> None:
    """It is easily started there: `dir` is where one stands."""
    on = ("--appendonly", "yes")
    with start("hashslot", tmp_path, *on, in_place=True) as server:
        server.client.set("k", 1)
        before = read_aof_files(tmp_path)
        log = tmp_path / "second.log"
        second = fork(["node", "--port", str(free_port()), "--bind", "127.0.0.1", "--dir", str(tmp_path), *on], log)
        assert second.wait(30) == 1 and f"Another server writes the append-only file in {tmp_path}" in log.read_text()
        with start("hashslot", tmp_path, in_place=True) as other:
            with pytest.raises(redis.ResponseError, match="another server writes the append-only file"):
                other.client.config_set("appendonly", "yes")
            assert other.client.config_get("appendonly") == {"appendonly": "no"}
            assert not other.info("persistence")["aof_rewrite_in_progress"]
        assert read_aof_files(tmp_path) == before
        last = next((tmp_path / "appendonlydir").glob("*.incr.aof"))
        with last.open("ab") as file:
            file.write(b"*3\r\n")
        said = CliRunner().invoke(aof, ["check", "--fix", str(tmp_path)])
        assert said.exit_code == 1 and "A server writes it" in said.output, said.output
        server.kill()
    assert CliRunner().invoke(aof, ["check", "--fix", str(tmp_path)]).exit_code == 0
    with start("hashslot", tmp_path, *on, in_place=True) as server:
        assert server.client.get("k") == b"1"


@pytest.mark.skipif(os.name != "posix", reason="there are no such locks")
def test_where_there_are_no_locks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As on some network file systems: that is no other server."""
    with acquire_lock(tmp_path / "lock"), pytest.raises(LockHeldError):
        acquire_lock(tmp_path / "lock")

    def flock(*_: object) -> None:
        raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    monkeypatch.setattr("fcntl.flock", flock)
    with acquire_lock(tmp_path / "lock"):
        acquire_lock(tmp_path / "lock").close()


def test_the_disk_is_kept_up_to_date_while_a_script_runs(tmp_path: Path) -> None:
    member = start_member(tmp_path)
    member.run("SET", "k", 1)
    member.node.set_slow_path_flag(SlowPathFlags.BUSY, True)
    for _ in range(11):
        tick(member)
    assert member.node.aof.writer.synced == member.node.aof.writer.appended
