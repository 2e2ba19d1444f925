"""Fsync for the event loop without ever blocking it for long. Performs I/O: a thread, two pipes and fsyncs.

Waiting for a quick disk costs less than serving other clients meanwhile. But an fsync cannot be interrupted, and a quick
disk can stall at any time. A synchronous node must then still answer its clients and step down, so a thread makes the call,
and the event loop waits for that thread only briefly.
"""

import os
import select
from threading import Thread

WAIT_MS = 25


class FsyncUnfinished(OSError):
    """The fsync is still running. `BriefFsync.finish` gives its result."""


class BriefFsync:
    """Runs one fdatasync at a time in a thread, which starts on first use. Pipes wake it faster than locks do."""

    def __init__(self) -> None:
        """Prepare for the first call of `sync`."""
        self.is_running = False
        self._descriptor = self._request_pipe = self._result_pipe = -1
        self._error: OSError | None = None

    def sync(self, descriptor: int) -> None:
        """Fdatasync the file `descriptor`.

        Raises: FsyncUnfinished after `WAIT_MS`, or another OSError if the disk fails.
        """
        if self._request_pipe < 0:
            self._start_thread()
        self._descriptor, self.is_running = descriptor, True
        os.write(self._request_pipe, b"\0")
        if not self._poller.poll(WAIT_MS):
            raise FsyncUnfinished
        self.finish()

    def finish(self) -> None:
        """Wait for the end of the running fsync. Any thread may call this. Raises: OSError if it has failed."""
        os.read(self._result_pipe, 1)
        error, self._error, self.is_running = self._error, None, False
        if error is not None:
            raise error

    def _start_thread(self) -> None:
        """Create the pipes and the thread, which last as long as the process."""
        requests, self._request_pipe = os.pipe()
        self._result_pipe, results = os.pipe()
        self._poller = select.poll()
        self._poller.register(self._result_pipe, select.POLLIN)
        Thread(target=self._serve, args=(requests, results), name="fsync", daemon=True).start()

    def _serve(self, requests: int, results: int) -> None:
        """Fsync once for each byte from the pipe `requests`, and then write a byte to the pipe `results`."""
        while os.read(requests, 1):
            try:
                os.fdatasync(self._descriptor)
            except OSError as error:
                self._error = error
            os.write(results, b"\0")
