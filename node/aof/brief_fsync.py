"""Fsync for the event loop without ever blocking it for long. Performs I/O: a thread, two pipes and fsyncs.

Waiting for a quick disk costs less than serving other clients meanwhile. But an fsync cannot be interrupted, and a quick
disk can stall at any time. A synchronous node must then still answer its clients and step down, so a thread makes the call,
and the event loop waits for that thread only briefly. The native engine needs no thread for a direct write to prepared
space (`prepared_space.py`), which the kernel runs in the background and which needs no fsync.
"""

import errno
import os
import select
import weakref
from contextlib import suppress
from threading import Thread
from typing import TYPE_CHECKING

from hashslot.node.aof.prepared_space import BLOCK_BYTES
from hashslot.node.base.files import sync_file
from hashslot.node.native.choice import prefer_native

if TYPE_CHECKING:
    from hashslot.node.native.core import DirectWriter

WAIT_MS = 25
_DESCRIPTOR_BYTES = 4
_DIRECT_BYTES_MAX = 1 << 18
_create_direct_writer: type[DirectWriter] | None = prefer_native("DirectWriter", None)


class FsyncUnfinished(OSError):
    """The fsync is still running. `BriefFsync.finish` gives its result."""


class BriefFsync:
    """Runs one direct write or fdatasync at a time. Its thread starts on first use, and pipes wake it faster than locks."""

    def __init__(self) -> None:
        """Prepare for the first call of `sync`."""
        self.is_running = False
        self._request_pipe = self._result_pipe = -1
        self._direct_writer: DirectWriter | None = None
        self._may_create_direct_writer = True
        self._running_write: DirectWriter | None = None

    def start_write(self, descriptor: int, blocks: bytes, offset: int) -> bool:
        """Begin to write `blocks` at `offset` of a file that is open with O_DIRECT and O_DSYNC. Return whether it has."""
        if self._may_create_direct_writer and _create_direct_writer is not None:
            self._may_create_direct_writer = False
            with suppress(OSError):
                self._direct_writer = _create_direct_writer(BLOCK_BYTES, _DIRECT_BYTES_MAX)
        if self._direct_writer is None or not self._direct_writer.start(descriptor, blocks, offset):
            return False
        self.is_running, self._running_write = True, self._direct_writer
        return True

    def wait_for_write(self) -> None:
        """Wait for the end of the write that `start_write` has begun.

        Raises: FsyncUnfinished after `WAIT_MS`, or another OSError if the disk fails.
        """
        assert self._running_write is not None
        has_ended = True
        try:
            has_ended = self._running_write.wait(WAIT_MS)
        finally:
            if has_ended:
                self.is_running, self._running_write = False, None
        if not has_ended:
            raise FsyncUnfinished

    def sync(self, descriptor: int) -> None:
        """Fdatasync the file `descriptor`.

        Raises: FsyncUnfinished after `WAIT_MS`, or another OSError if the disk fails.
        """
        if self._request_pipe < 0:
            self._start_thread()
        self.is_running = True
        os.write(self._request_pipe, descriptor.to_bytes(_DESCRIPTOR_BYTES))
        if not self._poller.poll(WAIT_MS):
            raise FsyncUnfinished
        self.finish()

    def finish(self) -> None:
        """Wait for the end of the running fsync or write. Any thread may call this. Raises: OSError if it has failed."""
        while self._running_write is not None:
            with suppress(FsyncUnfinished):
                self.wait_for_write()
                return
        (error_number,) = os.read(self._result_pipe, 1)
        self.is_running = False
        if error_number:
            raise OSError(error_number, os.strerror(error_number))

    def _start_thread(self) -> None:
        """Create the pipes and the thread, which last as long as this object."""
        requests, self._request_pipe = os.pipe()
        self._result_pipe, results = os.pipe()
        self._poller = select.poll()
        self._poller.register(self._result_pipe, select.POLLIN)
        Thread(target=_serve, args=(requests, results, self._result_pipe), name="fsync", daemon=True).start()
        weakref.finalize(self, os.close, self._request_pipe).atexit = False


def _serve(requests: int, results: int, result_pipe: int) -> None:
    """Fsync each descriptor from the pipe `requests`, and write its errno or 0 to `results`. At the end, close the pipes."""
    while request := os.read(requests, _DESCRIPTOR_BYTES):
        error_number = 0
        try:
            sync_file(int.from_bytes(request), data_only=True)
        except OSError as error:
            error_number = error.errno or errno.EIO
        os.write(results, bytes([error_number]))
    for descriptor in (requests, results, result_pipe):
        os.close(descriptor)
