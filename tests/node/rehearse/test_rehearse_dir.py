"""Nodes can append to their shared files at the same time, also where appending is not atomic, as on Windows."""

import errno
import os
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from hashslot.node.rehearse import rehearse_dir
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory

fcntl = pytest.importorskip("fcntl")


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """Return a directory on an imitation of the C runtime of Windows, which appends by seeking and then writing."""

    def write(handle, data):
        fcntl.fcntl(handle, fcntl.F_SETFL, 0)
        os.lseek(handle, 0, os.SEEK_END)
        time.sleep(0.0002)  # Lets another thread seek to the same offset.
        return os.write(handle, data)

    def locking(handle, mode, size):
        try:
            fcntl.flock(handle, mode)
        except BlockingIOError:
            raise OSError(errno.EACCES, "Permission denied") from None

    msvcrt = SimpleNamespace(locking=locking, LK_NBLCK=fcntl.LOCK_EX | fcntl.LOCK_NB, LK_UNLCK=fcntl.LOCK_UN)
    monkeypatch.setattr(rehearse_dir, "os", SimpleNamespace(**{**vars(os), "write": write}))
    monkeypatch.setattr(rehearse_dir, "_MSVCRT", msvcrt)
    return RehearseDirectory(tmp_path)


def test_concurrent_appends_lose_no_line_and_repeat_no_number(directory):
    def append(line):
        directory.append_to_trace(line + b"\n")
        return directory.add_match(b"fault")

    directory.trace_path.touch()
    lines = [b"%d" % number * (number % 7 + 1) for number in range(60)]
    with ThreadPoolExecutor(4) as nodes:
        assert sorted(nodes.map(append, lines)) == list(range(1, 61))
    assert sorted(directory.trace_path.read_bytes().split()) == sorted(lines)


def test_lock_that_is_never_released_is_an_error_and_not_a_hang(directory, tmp_path, monkeypatch):
    monkeypatch.setattr(rehearse_dir, "_LOCK_ATTEMPTS", 2)
    with (tmp_path / "lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        with pytest.raises(OSError, match="Another node holds the lock"):
            directory.add_match(b"fault")
    assert directory.add_match(b"fault") == 1
