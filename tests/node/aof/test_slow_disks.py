"""The AOF on a slow disk, a full disk, and a disk that has lost data."""

import resource
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest
import redis

from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.aof.rewrite import AofRewrite
from tests.support.fakes.aof_nodes import call_when_safe, start, tick, write
from tests.support.fakes.disk_faults import FaultyDisk
from tests.support.processes.forked import fork
from tests.support.processes.ports import free_port
from tests.support.processes.servers import start as start_server
from tests.support.simulated.world import StartupFailed, World


@pytest.mark.parametrize("sync_ms", [5, 700, 3000, 20_000])
def test_everysec_is_at_most_two_seconds_behind(sync_ms: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """However long an fsync takes, every acknowledged write that is not fsynced is at most two seconds old."""
    world = World()
    server = start(tmp_path, world)
    tail = server.node.aof.writer

    def in_thread(work: Callable[[], None], then: Callable[[], None]) -> None:
        work()
        world.later(sync_ms if getattr(work, "data", b"") is None else 1, then)

    monkeypatch.setattr(server.io, "run_in_thread", in_thread)
    answered: list[tuple[int, int]] = []
    """Acknowledgement times, each with the position that must be fsynced to cover it."""
    waits = False
    longest_ms = 0

    def release(position: int) -> None:
        nonlocal waits
        answered.append((world.now_ms, position))
        waits = False

    for now in range(12_000):
        world.step()
        if now % 100 == 0:
            server.node.aof.tick(world.now_ms, world.now_ms)
        if now % 10 == 0 and not waits and not server.node.pause.is_waiting_for_fsync:
            server.run("SET", "k", now)
            waits = tail.is_holding_replies()
            if waits:
                call_when_safe(server, lambda position=tail.appended: release(position))  # type: ignore[misc]
            else:
                answered.append((world.now_ms, tail.appended))
        answered = [one for one in answered if one[1] > tail.synced]
        if answered:
            longest_ms = max(longest_ms, answered[-1][0] - answered[0][0])
    assert 800 <= longest_ms <= 2000, longest_ms
    assert bool(tail.delayed_fsyncs) == (sync_ms > 800)


def test_acknowledged_client_can_read_after_fsync_fails(tmp_path: Path) -> None:
    """Its write reached the file and was acknowledged, so the client need not wait for the failing disk."""
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path)
        assert write(server, "SET", "k", 1)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "error", True
        while not server.node.aof.write_error:
            tick(server)
        assert write(server, "GET", "k") and server.error("SET", "k", 2).startswith("MISCONF")


@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_writes_resume_if_closing_the_file_fails_after_its_fsync(policy: str, tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendfsync=policy)
        disk.break_calls("fdatasync", "close")
        server.run("SET", "k", 1)
        server.world.until(lambda: server.node.aof.consecutive_failures > 0)
        disk.heal()
        server.world.advance(5200)
        assert server.node.aof.current_rewrite is None and server.run("INCR", "k") == 2
        server.world.advance(5)
    assert start(tmp_path).run("GET", "k") == b"2"
    assert not list(tmp_path.rglob("*.fsync-failed"))


def test_failed_close_makes_the_next_process_rewrite_the_aof(tmp_path: Path) -> None:
    """It may be the only report that earlier writes did not reach the disk."""
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendfsync="no")
        server.run("SET", "k", 1)
        disk.break_calls("close")
        server.node.aof.on_data_discarded()
    assert start(tmp_path).node.aof.writer.has_fsync_failed


def test_failed_write_is_repeated_once_if_the_file_cannot_be_examined(tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendfsync="no")
        server.world.advance(100)
        disk.break_calls("write", "ftruncate")
        with patch("os.fstat", side_effect=OSError("stale file handle")):
            server.run("INCR", "k")
            server.world.until(lambda: bool(server.node.aof.write_error))
        disk.heal()
        server.world.advance(2000)
        assert write(server, "INCR", "k")
    assert start(tmp_path).run("GET", "k") == b"2"


@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_rewrites_are_five_seconds_apart_while_only_incremental_fsyncs_fail(policy: str, tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendfsync=policy)
        aof = server.node.aof
        disk.break_calls("fdatasync")
        server.run("SET", "k", 1)
        server.world.advance(14_000)
        assert aof.rewrites == 3
        disk.heal()
        server.world.advance(5200)
        assert not aof.write_error and server.run("INCR", "k") == 2


def test_startup_ignores_a_temporary_manifest_that_cannot_be_deleted(tmp_path: Path) -> None:
    start(tmp_path).run("SET", "k", 1)
    (tmp_path / "appendonlydir/appendonly.aof.manifest.x.tmp").touch()
    with FaultyDisk(tmp_path) as disk:
        disk.break_calls("unlink")
        assert start(tmp_path).run("GET", "k") == b"1"


def test_write_that_succeeds_beside_a_failed_fsync_keeps_the_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with FaultyDisk(tmp_path) as disk:
        server, jobs = start(tmp_path), []
        server.world.advance(350)
        server.run("SET", "k", 1)
        with monkeypatch.context() as patch:
            patch.setattr(server.io, "run_in_thread", lambda work, then: jobs.extend((work, then)))
            server.node.aof.request_fsync()
            server.run("SET", "k", 2)
        disk.at, disk.kind = len(disk.calls), "error"
        for job in jobs:
            job()
        assert server.error("SET", "k", 3).startswith("MISCONF")
        server.world.advance(5000)
        assert write(server, "SET", "k", 4) and server.node.aof.rewrites == 1
    assert start(tmp_path).run("GET", "k") == b"4"


def test_failed_fsync_during_the_first_rewrite_causes_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendonly="no", appendfsync="no")
        aof = server.node.aof
        with monkeypatch.context() as patch:
            patch.setattr(AofRewrite, "_snapshot_slice", lambda _: None)
            server.run("CONFIG", "SET", "appendonly", "yes")
            server.world.advance(100)
        server.run("SET", "k", 1)
        disk.at, disk.kind = len(disk.calls), "error"
        position = aof.request_fsync()
        server.world.until(lambda: bool(aof.write_error))
        server.io.scheduler.start(aof.current_rewrite._snapshot_slice)
        server.world.until(lambda: not aof.is_awaiting_fsync(position))
        assert aof.rewrites == 2 and write(server, "INCR", "k")
    assert start(tmp_path).run("GET", "k") == b"2"


@pytest.mark.parametrize("is_in_thread", [False, True])
def test_failed_fsync_at_shutdown_causes_a_rewrite(is_in_thread: bool, tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendfsync="no")
        aof = server.node.aof
        server.run("SET", "k", 1)
        disk.at, disk.kind = len(disk.calls), "error"
        if is_in_thread:
            aof.request_fsync()
        with pytest.raises(OSError, match="error"):
            aof.flush_on_shutdown()
        server.world.advance(5000)
        assert aof.rewrites == 1 and write(server, "INCR", "k")
    assert start(tmp_path).run("GET", "k") == b"2"


def test_shutdown_after_a_slow_fsync_sees_the_next_one_fail(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path)
        server.world.advance(100)
        server.run("SET", "k", 1)
        server.world.advance(5)
        with monkeypatch.context() as patch:
            patch.setattr(server.io, "run_in_thread", lambda work, _: work())
            server.node.aof.request_fsync()
        server.run("SET", "k", 2)
        server.world.until(lambda: server.node.aof.writer.delayed_fsyncs > 0)
        disk.at, disk.kind = len(disk.calls), "error"
        with pytest.raises(OSError, match="error"):
            server.node.aof.flush_on_shutdown()


def test_restart_after_a_failed_fsync_rewrites_the_aof_before_accepting_writes(tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path)
        server.run("SET", "k", 1)
        server.world.advance(2000)
        disk.at, disk.kind = len(disk.calls), "error"
        with pytest.raises(OSError, match="error"):
            server.node.aof.flush_on_shutdown()
    server = start(tmp_path)
    assert server.node.aof.write_error.startswith("MISCONF") and server.run("GET", "k") == b"1"
    server.world.advance(1000)
    assert server.node.aof.rewrites == 1 and server.run("INCR", "k") == 2
    assert not list(tmp_path.rglob("*.fsync-failed"))
    server = start(tmp_path)
    assert not server.node.aof.write_error and server.run("GET", "k") == b"2"


def test_startup_sees_a_disk_error_that_the_previous_process_did_not(tmp_path: Path) -> None:
    start(tmp_path).run("SET", "k", 1)
    with patch.object(IncrementFile, "sync", side_effect=[OSError("failed")]):
        assert start(tmp_path).node.aof.writer.has_fsync_failed


@pytest.mark.parametrize("successes", [0, 1], ids=["base", "increment"])
def test_fsync_that_fails_while_an_earlier_file_is_loaded_is_remembered(tmp_path: Path, successes: int) -> None:
    server = start(tmp_path)
    server.run("SET", "k", 1)
    server.node.aof.directory.add_increment().close()
    with (
        patch("hashslot.node.aof.directory.sync_path", side_effect=[None] * successes + [OSError("failed")]),
        pytest.raises(StartupFailed),
    ):
        start(tmp_path)
    assert start(tmp_path).node.aof.writer.has_fsync_failed


def test_late_job_of_an_aborted_rewrite_leaves_the_newer_manifest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    server, late_jobs = start(tmp_path), []
    server.run("SET", "k", 1)
    server.world.advance(2000)
    with monkeypatch.context() as patch:
        patch.setattr(server.io, "run_in_thread", lambda work, then: late_jobs.extend((work, then)))
        server.run("BGREWRITEAOF")
    assert late_jobs
    server.run("CONFIG", "SET", "appendonly", "no")
    server.run("CONFIG", "SET", "appendonly", "yes")
    server.world.advance(1000)
    for job in late_jobs:
        job()
    assert start(tmp_path).run("GET", "k") == b"1"


@pytest.mark.real
def test_corrupt_aof_aborts_startup(tmp_path: Path) -> None:
    """The exit status is 1, the log names the file and the offset, and nothing is changed."""
    server = start(tmp_path)
    for key in "abc":
        server.run("SET", key, "value")
    directory = server.node.aof.directory
    path = directory.file_path(directory.manifest.increments[-1])
    damaged = path.read_bytes().replace(b"$1\r\nb\r\n", b"#1\r\nb\r\n")
    path.write_bytes(damaged)
    log = tmp_path / "log"
    process = fork(["node", "--port", str(free_port()), "--dir", str(tmp_path), "--appendonly", "yes", "--save", ""], log)
    assert process.wait(30) == 1
    at = damaged.rindex(b"#CRC:", 0, damaged.index(b"*3\r\n$3\r\nSET\r\n#1"))
    assert f"{path} cannot be loaded, at offset {at}: the next writes do not match their checksum" in log.read_text()
    assert path.read_bytes() == damaged


@pytest.mark.real
@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="the system has no prlimit")
@pytest.mark.parametrize("policy", ["always", "everysec"])
def test_server_accepts_writes_again_when_space_is_available(policy: str, tmp_path: Path) -> None:
    """While files cannot grow, an executed write is answered only once it is stored, and other writes are refused."""
    with start_server("hashslot", tmp_path, "--appendonly", "yes", "--appendfsync", policy, in_place=True) as server:
        client, endless = server.client, resource.RLIM_INFINITY
        client.set("a", "x" * 1000)
        size = max(path.stat().st_size for path in (tmp_path / "appendonlydir").iterdir())
        resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (size + 500, endless))
        with ThreadPoolExecutor(1) as pool, server.connect() as other:
            answer = pool.submit(other.set, "b", "y" * 1000)
            server.until(lambda: server.info("persistence")["aof_last_write_status"] == "err", "refused by the disk")
            with pytest.raises(redis.ResponseError, match="MISCONF Errors writing to the AOF file"):
                client.set("c", 1)
            assert client.strlen("a") == 1000 and not answer.done()
            resource.prlimit(server.process.pid, resource.RLIMIT_FSIZE, (endless, endless))
            assert answer.result(20)
        assert client.set("c", 2)
        server.kill()
    with start_server("hashslot", tmp_path, "--appendonly", "yes", in_place=True) as server:
        assert server.client.strlen("b") == 1000 and server.client.get("c") == b"2"
