"""A simulated power loss reaches each state that the model of the disk allows, and no other."""

import itertools
import os
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from tests.support.fakes.disk_model import SECTOR_BYTES, tear, write_files
from tests.support.simulated.disk import SimulatedDisk

TORN = {b"", b"a", b"ab", b"\0", b"\0\0"}


@pytest.mark.parametrize(
    ("synced", "expected"),
    [((), {b"old", *TORN}), (("file",), {b"old", b"ab"}), ((".",), TORN), (("file", "."), {b"ab"})],
)
def test_replaced_file_needs_both_fsyncs_to_survive(tmp_path: Path, synced: tuple[str, ...], expected: set[bytes]) -> None:
    found = set()
    for seed in range(200):
        write_files(directory := tmp_path / str(seed), {Path("file"): b"old"})
        with closing(SimulatedDisk(directory, Random(seed))) as disk:
            (directory / "new").write_bytes(b"ab")
            (directory / "new").replace(directory / "file")
            for name in synced:
                disk.fsync(descriptor := os.open(directory / name, os.O_RDONLY))
                os.close(descriptor)
            boot_id = disk.boot_id
            disk.lose_power()
        assert disk.boot_id != boot_id
        found.add((directory / "file").read_bytes())
    assert found == expected


@pytest.mark.parametrize(("stale", "unwritten"), [(b"", b"\0"), (b"s" * 3 * SECTOR_BYTES, b"s")])
def test_write_is_torn_in_any_order_of_sectors(stale: bytes, unwritten: bytes) -> None:
    random = Random(1)
    results = [tear(b"o" * 2 * SECTOR_BYTES, b"n" * 3 * SECTOR_BYTES, random, stale) for _ in range(2000)]
    found = {tuple(result[::SECTOR_BYTES]) for result in results}
    assert found == {*itertools.product(b"on", b"on"), *itertools.product(b"on", b"on", b"n" + unwritten)}
