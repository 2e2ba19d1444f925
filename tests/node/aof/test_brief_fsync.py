"""The event loop waits for a quick fsync, but not for one that stalls."""

import errno
import os
import threading
from threading import Event
from unittest.mock import Mock

import pytest

from hashslot.node.aof import brief_fsync
from hashslot.node.aof.brief_fsync import BriefFsync, FsyncUnfinished


def test_quick_fsync_gives_its_result_at_once(monkeypatch):
    monkeypatch.setattr(brief_fsync, "WAIT_MS", 60_000)
    monkeypatch.setattr(os, "fdatasync", fdatasync := Mock(side_effect=[OSError(errno.EIO, "failed"), None]), raising=False)
    fsync = BriefFsync()
    with pytest.raises(OSError, check=lambda error: error.errno == errno.EIO):
        fsync.sync(7)
    fsync.sync(8)
    assert [call.args for call in fdatasync.call_args_list] == [(7,), (8,)]
    assert not fsync.is_running


def test_stalled_fsync_gives_its_error_later(monkeypatch):
    stall_ended = Event()

    def stall_and_fail(descriptor):
        stall_ended.wait()
        raise OSError(errno.EIO, "failed")

    monkeypatch.setattr(os, "fdatasync", stall_and_fail, raising=False)
    fsync = BriefFsync()
    with pytest.raises(FsyncUnfinished):
        fsync.sync(7)
    assert fsync.is_running
    stall_ended.set()
    with pytest.raises(OSError, check=lambda error: error.errno == errno.EIO):
        fsync.finish()
    assert not fsync.is_running


def test_thread_ends_with_its_object(tmp_path, monkeypatch):
    monkeypatch.setattr(brief_fsync, "WAIT_MS", 60_000)
    fsync, earlier = BriefFsync(), set(threading.enumerate())
    with (tmp_path / "file").open("wb") as file:
        fsync.sync(file.fileno())
    (thread,) = set(threading.enumerate()) - earlier
    del fsync
    thread.join(60)
    assert not thread.is_alive()
