"""A host's disk, whose jobs run late and which can lose power. Its files are real, but its fsyncs are only recorded."""

import asyncio
import errno
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random

from hashslot.node.aof import brief_fsync, prepared_space, writer
from hashslot.node.net.cluster_bus import bus
from hashslot.node.persistence import storage
from hashslot.node.persistence.snapshot_file import SnapshotFile
from tests.support.fakes.disk_model import DiskModel, tear, write_files
from tests.support.simulated.patching import replace_everywhere

NO_SPACE = os.strerror(errno.ENOSPC)
_JOB_DURATIONS_S = (0.0002, 0.001, 0.001, 0.02)


class SimulatedDisk:
    """The storage below `directory`, which outlives the host's processes."""

    def __init__(self, directory: Path, random: Random) -> None:
        self.boot_id = f"{random.getrandbits(64):x}"
        self.extra_delay_s = 0.0
        self.is_stalled = False
        """Whether no fsync and no job ends."""
        self.on_blocked: Callable[[int], None] = lambda descriptor: None
        """Called if the event loop itself fsyncs during a stall."""
        self.unwritable: tuple[str, ...] = ()
        """The files for which the disk has no room: "nodes.conf", "aof" or both."""
        self.stale_bytes = b""
        """What a power loss shows of the sectors of a file that were never written. Most file systems show zeros."""
        self._directory, self._random = directory, random
        self._model = DiskModel(directory)
        self._jobs: list[Callable[[], None]] = []

    def close(self) -> None:
        self._model.close()

    def fsync(self, descriptor: int) -> None:
        if self.is_stalled:
            self.on_blocked(descriptor)
        self._model.fsync(descriptor)

    def sync_all(self) -> None:
        """Make all files durable as they are."""
        self._model.close()
        self._model = DiskModel(self._directory)

    def submit(self, work: Callable[[], None], then: Callable[[], None] = lambda: None) -> None:
        """Run `work` later, as a thread of the current process would, and `then` later still."""
        loop, duration_s = asyncio.get_running_loop(), self._random.choice(_JOB_DURATIONS_S) + self.extra_delay_s

        def run() -> None:
            if self.is_stalled and work in self._jobs:
                loop.call_later(0.05, run)
                return
            if work in self._jobs:
                self._jobs.remove(work)
                work()
            loop.call_later(0.2 * duration_s, then)

        self._jobs.append(work)
        loop.call_later(0.8 * duration_s, run)

    def run_oldest_job(self) -> None:
        """Run a job ahead of its time, because the process blocks until it is done."""
        self._jobs.pop(0)()

    def drop_jobs(self) -> None:
        """Forget the jobs of a process that has ended."""
        self._jobs.clear()

    def lose_power(self) -> None:
        """Replace the files with what a power loss leaves of them, and begin a new boot."""
        random = self._random
        files = self._model.read_after_power_loss(
            lambda: random.random() < 0.5, lambda synced, latest: tear(synced, latest, random, self.stale_bytes)
        )
        self._model.close()
        shutil.rmtree(self._directory)
        write_files(self._directory, files)
        self._model, self.boot_id = DiskModel(self._directory), f"{random.getrandbits(64):x}"


def redirect_disk_access(get_disk: Callable[[], SimulatedDisk]) -> None:
    """Make all nodes use `get_disk()` for fsyncs, the boot ID, background saves and waiting for a job."""

    class JobEvent:
        _is_set = False

        def set(self) -> None:
            self._is_set = True

        def wait(self) -> None:
            while not self._is_set:
                get_disk().run_oldest_job()

    class BriefFsync(brief_fsync.BriefFsync):
        def sync(self, descriptor: int) -> None:
            self._descriptor, self.is_running = descriptor, True
            self.wait_for_write()

        def start_write(self, descriptor: int, blocks: bytes, offset: int) -> bool:
            os.pwrite(descriptor, blocks, offset)
            self._descriptor, self.is_running = descriptor, True
            return True

        def wait_for_write(self) -> None:
            if get_disk().is_stalled:
                raise brief_fsync.FsyncUnfinished
            self.finish()

        def finish(self) -> None:
            self.is_running = False
            get_disk().fsync(self._descriptor)

    def commit_snapshot(file: SnapshotFile) -> None:
        if not file._aborted:
            file.commit()
        file._thread_done = True

    _redirect_writes(get_disk)
    prepare_space_in_small_steps(setattr)
    os.fsync = os.fdatasync = lambda descriptor: get_disk().fsync(descriptor)
    replace_everywhere(storage.__name__, "get_written_aof_storage", lambda: f"aof-{get_disk().boot_id}")
    writer.Event = JobEvent
    writer.BriefFsync = BriefFsync
    SnapshotFile.write_in_background = SnapshotFile.write
    SnapshotFile.commit_in_background = lambda file: get_disk().submit(lambda: commit_snapshot(file))


def prepare_space_in_small_steps(patch: Callable[[object, str, object], None]) -> None:
    """Make a few writes use up an AOF's prepared space, on any file system. Direct writes go through the page cache."""
    for name, value in {"_FIRST_CHECK_BYTES": 500, "_STEP_MIN": 8192, "_STEP_MAX": 16384, "_FREE_BYTES_MIN": 0}.items():
        patch(prepared_space, name, value)
    patch(prepared_space, "gains_from_prepared_space", lambda path: True)
    patch(prepared_space, "open_for_direct_writes", lambda path: os.open(path, os.O_WRONLY))


def _redirect_writes(get_disk: Callable[[], SimulatedDisk]) -> None:
    """Make writes to the files that are `unwritable` on `get_disk()` fail."""
    write_atomically, write, allow = bus.write_atomically, writer.IncrementFile.write, writer.AofWriter.allow_direct_appends

    def save(*args, **options) -> None:
        if "nodes.conf" in get_disk().unwritable:
            raise OSError(errno.ENOSPC, NO_SPACE)
        write_atomically(*args, **options)

    def append(*args):
        return (0, OSError(errno.ENOSPC, NO_SPACE)) if "aof" in get_disk().unwritable else write(*args)

    bus.write_atomically = save
    writer.IncrementFile.write = append
    writer.AofWriter.allow_direct_appends = lambda *args: "aof" in get_disk().unwritable or allow(*args)
