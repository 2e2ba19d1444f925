"""The native engine appends to the AOF by itself, and leaves every failure to Python."""

import errno
import os
from unittest.mock import Mock

import pytest

from hashslot.node.aof.writer import SLOW_FSYNC_MS
from hashslot.node.native.choice import NATIVE
from hashslot.node.stats.python_entries import EntryCause
from tests.support.fakes.aof_nodes import close_all_nodes, dataset, start
from tests.support.fakes.disk_faults import every_fault
from tests.support.simulated.shards import connect_wire_client
from tests.support.simulated.world import INSTALLATION, World

pytestmark = [
    pytest.mark.skipif(not NATIVE, reason="needs the native engine"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),  # A simulated crash leaves files open.
]


class NativeWorld(World):
    is_native = True


class Writer:
    """A node with the AOF, and a client whose writes take the fast path."""

    def __init__(self, directory, **settings):
        self.world = NativeWorld()
        self.server = self.world.node(7000, dir=str(directory), appendonly="yes", **settings)
        self.aof = self.server.node.aof
        self.aof.writer.slow_fsync_ms = SLOW_FSYNC_MS
        self.client = connect_wire_client(self.world, 7000)
        self.request("SET first 1")  # It is preceded by a SELECT, which Python adds.
        self.world.advance(5)
        self.server.node.python_entries.reset_stats()

    def request(self, request, while_waiting=bool):
        self.client.send(request)
        try:
            self.world.until(lambda: (while_waiting(), self.client.replies)[1], 60_000)
        finally:  # All nodes of this process share the table of commands, so a crashed one must leave no counts in it.
            self.server.io._native._service.release_large_buffers()
        return self.client.replies.pop()

    def count_entries(self, *causes):
        return sum(self.server.node.python_entries.counts[cause] for cause in causes)

    def read_increment(self):
        return self.aof.directory.file_path(self.aof.directory.manifest.increments[-1]).read_bytes()


@pytest.mark.parametrize("policy", ["always", "everysec", "no"])
def test_appends_need_no_python_and_keep_the_writer_up_to_date(policy, tmp_path):
    writer = Writer(tmp_path, appendfsync=policy)
    for number in range(1, 20):
        assert writer.request("INCR n") == number
        assert writer.read_increment().count(b"INCR") == number
    assert writer.count_entries(EntryCause.STREAM, EntryCause.AOF, EntryCause.REQUEST) == 0
    assert writer.aof.size == writer.aof.directory.total_size()
    assert writer.request("WAITAOF 1 0 1500") == [1, 0]
    writer.server.run("SET", "in-python", 1)
    assert writer.read_increment().count(b"#AT:") == 1


def test_everysec_fsyncs_within_a_second_although_the_node_is_quiet(tmp_path):
    writer = Writer(tmp_path)
    tail = writer.aof.writer
    for pause_ms in (5000, 10, 470, 900, 1990, 30, 960):
        writer.world.advance(pause_ms)
        writer.request("INCR n")
        written = tail.written
        writer.world.until(lambda written=written: tail.synced >= written, 1110)


def test_timestamps_are_added_once_per_second(tmp_path):
    writer = Writer(tmp_path, aof_timestamp_enabled="yes", appendfsync="no")
    seconds = {writer.world.now_ms // 1000}
    for _ in range(30):
        writer.world.advance(100)
        writer.request("INCR n")
        seconds.add(writer.world.now_ms // 1000)
    assert writer.read_increment().count(b"#TS:") == len(seconds)
    assert writer.count_entries(EntryCause.STREAM) <= 2 * len(seconds)


def test_fsyncs_move_to_a_thread_while_the_disk_is_slow(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fdatasync", fdatasync := Mock())
    writer = Writer(tmp_path, appendfsync="always", latency_monitor_threshold="10")
    service = writer.server.io._native._service

    def sync_slowly(_descriptor):
        service.fixed_guard_ns += 2 * SLOW_FSYNC_MS * 1_000_000

    fdatasync.side_effect = sync_slowly
    writer.request("INCR n")
    fdatasync.side_effect = None
    assert writer.aof.writer.direct is None
    assert "aof-fsync-always" in writer.server.node.latency.events
    writer.request("INCR n")  # Its fsync in a thread is quick again.
    assert writer.aof.writer.direct is not None


@pytest.mark.parametrize("sync_eligible", ["no", "yes"])
def test_fsyncs_of_a_network_disk_leave_the_loop_to_the_reads_of_a_synchronous_node(sync_eligible, tmp_path, monkeypatch):
    writer = Writer(tmp_path, appendfsync="always", sync_eligible=sync_eligible)
    service = writer.server.io._native._service

    def sync_in_10_ms(_descriptor):
        service.fixed_guard_ns += 10_000_000

    monkeypatch.setattr(os, "fdatasync", sync_in_10_ms)
    writer.request("INCR n")
    assert (writer.aof.writer.direct is None) == (sync_eligible == "yes")


def write_during_fsync(writer):
    """Let Python append two writes, the second during the fsync of the first. Return where the first one ends."""
    tail = writer.aof.writer
    for number in range(2):
        writer.server.run("SET", "in-python", number)
        writer.server.node.replication.flush()
        tail.flush()
    assert tail.is_syncing and tail.synced < tail.written < tail.appended
    return tail.written


def test_engine_takes_over_again_although_a_write_arrives_during_each_fsync(tmp_path):
    writer = Writer(tmp_path, appendfsync="always")
    tail, first_end = writer.aof.writer, write_during_fsync(writer)
    writer.world.until(lambda: tail.synced >= first_end)
    assert tail.synced == tail.appended and tail.direct is not None


def test_write_is_not_safe_if_the_fsync_before_the_engine_takes_over_fails(tmp_path, monkeypatch):
    writer = Writer(tmp_path, appendfsync="always")
    tail, first_end = writer.aof.writer, write_during_fsync(writer)

    def fail_after_first_write(_descriptor):
        if tail.written > first_end:
            raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(os, "fdatasync", fail_after_first_write)
    writer.world.until(lambda: tail.synced >= first_end)
    assert tail.has_fsync_failed and tail.direct is None
    assert tail.synced == first_end and tail.synced_offset < tail.appended_offset


@pytest.mark.parametrize(("policy", "lasting"), [("always", False), ("always", True), ("everysec", False)])
def test_acknowledged_writes_survive_a_fault_in_any_disk_call_of_the_engine(policy, lasting, tmp_path):
    failures = 0

    def scenario(disk, acknowledged):
        nonlocal failures
        INSTALLATION.undo()
        fault_at, disk.at = disk.at, -1
        writer = Writer(disk.directory, appendfsync=policy)
        disk.calls.clear()  # Only the calls from here on are numbered, and fail.
        disk.at = fault_at
        while len(acknowledged) < 3:
            reply = writer.request(f"SET k{len(acknowledged)} 1", lambda: writer.aof.write_error and disk.heal())
            if reply == b"OK":
                acknowledged.append(b"k%d" % len(acknowledged))
            else:
                assert reply.startswith("-MISCONF")
                writer.world.advance(100)
        failures += writer.count_entries(EntryCause.AOF)

    for case in every_fault(tmp_path, scenario, list, persistent=lasting):
        INSTALLATION.undo()
        for name, directory in case.directories_after_restart():
            keys = {key for _, key in dataset(start(directory))}
            close_all_nodes()
            assert keys >= set(case.notes) or (policy != "always" and "killed" not in name), name
    assert failures >= 9
