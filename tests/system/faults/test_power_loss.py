"""A synchronous shard on a real ext4 file system keeps every acknowledged write when its disk loses power under load.

The disk is an image file in a second, outer file system, whose page cache is thus the disk's volatile cache. Shutting that
one down without a flush loses whatever the inner one has not flushed. HASHSLOT_FAULTS=all makes 50 power losses.
"""

import itertools
import os
import shutil
import struct
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
import redis

from hashslot.formats.aof_files import list_aof_files
from hashslot.node.aof.verified_file import open_verified_files
from tests.support.processes.cluster import Key, ProcessCluster
from tests.support.processes.polling import until
from tests.support.seeds import FUZZ_SEED

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("mkfs.ext4"), reason="needs Linux and mkfs.ext4"),
]

LOSSES = 50 if os.environ.get("HASHSLOT_FAULTS") == "all" else 5
WRITERS = 4
SETTINGS = {"appendonly": "yes", "appendfsync": "always", "sync-eligible": "yes", "auto-aof-rewrite-min-size": "4mb"}
_SHUTDOWN, _WITHOUT_FLUSH = 0x8004587D, 2
"""EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH."""


class Disk:
    """An ext4 file system at `path`, whose images are in `directory`."""

    def __init__(self, directory: Path) -> None:
        self.path, self._outer = directory / "disk", directory / "cache"
        self._images = {self._outer: directory / "outer.img", self.path: self._outer / "inner.img"}

    def create(self) -> None:
        for (mount_point, image), size_mb in zip(self._images.items(), (700, 500), strict=True):
            mount_point.mkdir()
            subprocess.run(["mkfs.ext4", "-q", "-b", "4096", image, f"{size_mb}M"], check=True, capture_output=True)
            if subprocess.run(["mount", "-o", "loop", image, mount_point], check=False, capture_output=True).returncode:
                pytest.skip("cannot mount a loop device")
        self.power_off()
        self.power_on()

    def cut_power(self) -> None:
        """Let nothing more reach the disk, and lose what is in its cache."""
        import fcntl

        assert self._outer.is_mount()
        descriptor = os.open(self._outer, os.O_RDONLY)
        try:
            fcntl.ioctl(descriptor, _SHUTDOWN, struct.pack("I", _WITHOUT_FLUSH))
        finally:
            os.close(descriptor)

    def power_off(self) -> None:
        for mount_point in filter(Path.is_mount, reversed(self._images)):
            command = ["umount", mount_point]
            until(lambda command=command: not subprocess.run(command, check=False, capture_output=True).returncode, "idle")

    def power_on(self) -> None:
        for mount_point, image in self._images.items():
            subprocess.run(["mount", "-o", "loop", image, mount_point], check=True)


class ShardOnDisk(ProcessCluster):
    """A primary and a replica whose data, but not their logs, is on `disk`."""

    def __init__(self, directory: Path, disk: Disk) -> None:
        self._disk = disk
        super().__init__(directory, ["hashslot"] * 2, primaries=1, slots=[(0, 16383)], timeout_ms=1000, settings=SETTINGS)

    def directory_of(self, key: Key) -> Path:
        return self._disk.path / str(key)


class Writer:
    """Appends values to the list `key` until its connection fails."""

    def __init__(self, key: str, random: Random) -> None:
        self.key, self._random = key, Random(random.random())
        self.sent: list[bytes] = []
        self.acknowledged = 0

    def run(self, client: redis.Redis) -> None:
        random = self._random
        with client, suppress(redis.RedisError):
            for number in itertools.count():
                size = random.choice((10, 100, 100, 700, 5000, 100_000 if number % 20 == 19 else 10))
                self.sent.append(b"%d:%b" % (number, random.choice((bytes, random.randbytes))(size)))
                client.rpush(self.key, self.sent[-1])
                self.acknowledged = number + 1


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path)
    try:
        disk.create()
        yield disk
    finally:
        disk.power_off()
        (tmp_path / "outer.img").unlink(missing_ok=True)


def lose_power_under_load(nodes: ShardOnDisk, disk: Disk, writers: list[Writer], random: Random) -> list[int]:
    """Return how many values of each of `writers` had been acknowledged when the power failed."""
    with ThreadPoolExecutor(WRITERS) as pool:
        try:
            for writer in writers:
                pool.submit(writer.run, nodes.client(nodes.primary_of(0), 30))
            until(lambda: all(writer.acknowledged > 10 for writer in writers), "written", details=nodes.log_tails)
            time.sleep(random.uniform(0, 0.5))
            acknowledged = [writer.acknowledged for writer in writers]
            disk.cut_power()
        finally:
            nodes.kill(*nodes.all)
    disk.power_off()
    disk.power_on()
    return acknowledged


@pytest.mark.timeout(120 + 20 * LOSSES)
def test_power_losses_under_load_lose_no_acknowledged_write(disk: Disk, tmp_path: Path) -> None:
    random, prepared_count = Random(FUZZ_SEED), 0
    with ShardOnDisk(tmp_path, disk) as nodes:
        for loss in range(LOSSES):
            writers = [Writer(f"{{list}}{loss}:{number}", random) for number in range(WRITERS)]
            counts = lose_power_under_load(nodes, disk, writers, random)
            for key in nodes.all:
                with open_verified_files(list_aof_files(nodes.directory_of(key))) as files:
                    assert [file.path for file in files if file.damage] == []
                    prepared_count += any(file.trailing_bytes for file in files)
            nodes.restart(*nodes.all)
            nodes.until_healthy()
            with nodes.client(nodes.primary_of(0), 30) as client:
                for writer, count in zip(writers, counts, strict=True):
                    values = until(lambda key=writer.key: client.lrange(key, 0, -1), "served")
                    assert len(values) >= count and values == writer.sent[: len(values)]
                    client.delete(writer.key)
            assert not any("shorter than it once was" in nodes.read_log(key) for key in nodes.all)
    assert prepared_count
