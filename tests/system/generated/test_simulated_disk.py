"""A simulated power loss reaches each state that the model of the disk allows, and no other."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from tests.support.fakes.disk_model import write_files
from tests.support.simulated.disk import SimulatedDisk


@pytest.mark.parametrize(
    ("synced", "expected"),
    [((), {b"old", b"", b"a", b"ab"}), (("file",), {b"old", b"ab"}), ((".",), {b"", b"a", b"ab"}), (("file", "."), {b"ab"})],
)
def test_replaced_file_needs_both_fsyncs_to_survive(tmp_path: Path, synced: tuple[str, ...], expected: set[bytes]) -> None:
    found = set()
    for seed in range(60):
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
