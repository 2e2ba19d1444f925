"""Fsync for the event loop without ever blocking it for long. Performs I/O: a thread, two pipes and fsyncs.

Waiting for a quick disk costs less than serving other clients meanwhile. But an fsync cannot be interrupted, and a quick
disk can stall at any time. A synchronous node must then still answer its clients and step down, so a thread makes the call,
and the event loop waits for that thread only briefly.
"""

import errno
import os
import select
import weakref
from threading import Thread

from hashslot.node.base.files import sync_file

WAIT_MS = 25
_DESCRIPTOR_BYTES = 4


class FsyncUnfinished(OSError):
    """The fsync is still running. `BriefFsync.finish` gives its result."""


class BriefFsync:
    """Runs one fdatasync at a time in a thread, which starts on first use. Pipes wake it faster than locks do."""

    def __init__(self) -> None:
        """Prepare for the first call of `sync`."""
        self.is_running = False
        self._request_pipe = self._result_pipe = -1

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
        """Wait for the end of the running fsync. Any thread may call this. Raises: OSError if it has failed."""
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
