"""The end of the append-only file: what was handed over, what the file has, and what the disk has. I/O: writes and syncs.

What a loop turn has added is written at its end, on the loop: that only copies it. What may take long is a thread's: to
sync, and to write while that goes on. Replies that rest on what is not kept yet wait for it (`holds`, `when_kept`).

What is kept: with `appendfsync always` what the disk has, so that a loss of power takes nothing that was acknowledged; else
what the file has, so that the end of the process takes nothing. With `everysec` the disk lacks two seconds at most: when a
sync takes longer, replies wait for it.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import TYPE_CHECKING

from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.engine.client import Client
    from hashslot.node.engine.interfaces import NodeIO

log = logging.getLogger("hashslot")

_EVERY_MS = 1000
"""With `everysec`: how often the file is synced."""
_PATIENCE_MS = 800
"""How long that may take before replies wait for it. With a tenth of a second for each look: two seconds in all."""
_RETRY_MS = 1000


class Increment:
    """A file that is appended to. Its end may be cut off, so that it has whole requests alone."""

    def __init__(self, path: Path) -> None:
        """OSError when it can not be opened."""
        self.path = path
        self.users = 0
        """How many threads work on it."""
        self._ends = False
        self._size = path.stat().st_size if path.exists() else 0
        self._fd = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | getattr(os, "O_CLOEXEC", 0), 0o644)

    def write(self, data: bytes) -> tuple[int, OSError | None]:
        """Append. Returns how much of it the file has now: all, or with the error that came as little as can be."""
        done, error = 0, None
        try:
            with memoryview(data) as view:
                while done < len(data):
                    done += os.write(self._fd, view[done:])
        except OSError as refused:
            error = refused
            with suppress(OSError):
                os.ftruncate(self._fd, self._size)
            done = os.fstat(self._fd).st_size - self._size
        self._size += done
        return done, error

    def sync(self) -> None:
        """Return when the disk has it. OSError."""
        if hasattr(os, "fdatasync"):
            os.fdatasync(self._fd)
        else:
            os.fsync(self._fd)

    def close(self) -> None:
        """Nothing more will come. What was written stays. While a thread uses it, `left` closes it."""
        self._ends = True
        if not self.users:
            os.close(self._fd)

    def left(self) -> None:
        """A thread has ended its work on it."""
        self.users -= 1
        if self._ends and not self.users:
            os.close(self._fd)


class _Work:
    """Something that a thread does for the file. `error` when it has ended."""

    def __init__(self, file: Increment, data: bytes | None) -> None:
        """data: to write; None to sync."""
        self.file = file
        self.data = data
        self.done = 0
        self.error: OSError | None = None
        self.ended = Event()
        self.taken_in = False

    def __call__(self) -> None:
        try:
            if self.data is None:
                self.file.sync()
            else:
                self.done, self.error = self.file.write(self.data)
        except OSError as error:
            self.error = error
        finally:
            self.ended.set()


def _nobody(_what: str, _ms: int) -> None:
    return None


class Tail:
    """Appends to one increment after the other. Positions count all bytes that were ever handed over.

    changed: called when the disk has more, or `error` is another. took: told of what everybody has waited for, and how many
    milliseconds.
    """

    def __init__(self, io: NodeIO, changed: Callable[[], None], took: Callable[[str, int], None] = _nobody) -> None:
        self._took = took
        self.policy = "everysec"
        """As `appendfsync` says, or "no" while nothing is synced."""
        self.gates = False
        """Whether replies wait."""
        self.given = self.written = self.synced = 0
        self.synced_offset = 0
        """Up to which byte of the replication stream the disk has everything."""
        self.error = ""
        """Why nothing can be written; "" when all is well."""
        self.broken = False
        """A sync has failed. What the system had taken may be gone, and it will not say what: only a new base helps."""
        self.delayed = 0
        """How often a sync has taken too long."""
        self._io = io
        self._changed = changed
        self._file: Increment | None = None
        self._queue: deque[bytes | tuple[Increment | None, int]] = deque()
        """What is to be written. A file: what follows goes there; what is before ends at that byte of the stream."""
        self._offset = self._taken_offset = self._written_offset = 0
        self._writing: _Work | None = None
        self._syncing: _Work | None = None
        self._sync_from = (0, 0)
        """What the sync under way will have kept: position, and byte of the stream."""
        self._began_ms = 0
        self._late = False
        """A sync has taken too long. Replies wait for the disk, until that has all that was handed over by then."""
        self._late_until = self._late_offset = 0
        self._tried_ms = 0
        self._asked = 0
        """Up to where somebody wants it to be synced."""
        self._ends = False
        self._base_is_missing = False
        self._kept_before = 0, 0
        self._waiting: deque[tuple[int, Callable[[], None]]] = deque()

    # What is kept -------------------------------------------------------------------------------------------------

    def _kept(self) -> tuple[int, int]:
        """Up to where everything may be acknowledged, and up to which byte of the stream writes are or may be."""
        if self._base_is_missing:
            return self._kept_before
        if self.policy == "always":
            return self.synced, self.synced_offset
        if self._late:
            return self.synced, max(self.synced_offset, self._late_offset)
        return self.written, self._written_offset

    @property
    def kept(self) -> int:
        """Up to where everything may be acknowledged."""
        return self._kept()[0]

    def holds(self) -> bool:
        """Whether replies have to wait, of clients that this `concerns`."""
        return self.gates and self.kept < self.given

    def concerns(self, client: Client) -> bool:
        """Whether a client waits while others do. All do, so that nobody sees what may be gone. But while nothing can be
        written that may take long, and no write is let in: then only those wait who have written what is not kept."""
        return not self.error or client.write_offset > self._kept()[1]

    def when_kept(self, action: Callable[[], None]) -> None:
        """Call `action` when all that was handed over so far may be acknowledged."""
        self._waiting.append((self.given, action))

    def settle(self) -> None:
        """Let those go whose time has come."""
        while self._waiting and (not self.gates or self._waiting[0][0] <= self.kept):
            self._waiting.popleft()[1]()

    @property
    def queued(self) -> int:
        """Bytes that are not in the file."""
        return self.given - self.written

    @property
    def syncs(self) -> bool:
        """Whether a sync is under way."""
        return self._syncing is not None

    # Files --------------------------------------------------------------------------------------------------------

    def begin(self, file: Increment, offset: int) -> None:
        """Append to this file. The disk has all that there is, up to this byte of the replication stream."""
        self._file = file
        self.written = self.synced = self.given
        self._offset = self._written_offset = self.synced_offset = offset
        self._late = False

    def go_on_in(self, file: Increment | None) -> None:
        """What is handed over from now on goes into this file (None: nowhere), when the disk has all of the one before."""
        self._queue.append((file, self._offset))
        self.push()

    def begin_anew(self, file: Increment, offset: int) -> None:
        """Append to this file. All that was before will be in a base that is still to be written (`complete`)."""
        kept = self._kept()
        self._let_go_of_files()
        self._kept_before, self._base_is_missing = kept, True
        self.begin(file, offset)

    def complete(self) -> None:
        """The base is there: with it the files have everything."""
        self._base_is_missing = self.broken = False
        self._recovered()
        self.push()
        self.settle()

    def drop(self) -> None:
        """The data has changed by other ways than this file's: what is handed over concerns nobody until `begin_anew`."""
        self._kept_before = self._kept()
        self._let_go_of_files()
        self._base_is_missing = True

    def give_up(self) -> None:
        """Too much waits for the disk. What waits is dropped, and the file needs a new base."""
        self.drop()
        self.broken = True

    def _let_go_of_files(self) -> None:
        """Of all that are open, and of what threads still do with them."""
        files = [self._file, *(one[0] for one in self._queue if isinstance(one, tuple))]
        for work in (self._writing, self._syncing):
            if work is not None:
                work.taken_in = True
        self._writing = self._syncing = self._file = None
        self._queue.clear()
        for file in files:
            if file is not None:
                file.close()
        self.written = self.synced = self.given

    # Appending ----------------------------------------------------------------------------------------------------

    def append(self, data: bytes, offset: int) -> None:
        """Hand over whole requests, which end at this byte of the replication stream."""
        self.given += len(data)
        self._queue.append(data)
        self._offset = offset

    def push(self) -> None:
        """Write what was handed over, and sync it if that is wanted at once."""
        if self._ends:
            return
        while self._queue and self._writing is None and not self.error and self._file is not None:
            if isinstance(self._queue[0], tuple):
                self.sync()  # Its end goes on with the next file.
                return
            if self._syncing is not None:
                if self.policy != "always":  # Else one sync is for all that comes meanwhile.
                    self._writing = self._in_thread(self._take(), self._wrote)
                return
            data, began_ms = self._take(), self._io.steady_ms()
            self._note_written(data, *self._file.write(data))
            self._took("aof-write", self._io.steady_ms() - began_ms)
        if (self.policy == "always" or self.synced < self._asked) and self.synced < self.written and not self.error:
            self.sync()

    def _take(self) -> bytes:
        """All that is for the file of now."""
        parts: list[bytes] = []
        while self._queue and isinstance(data := self._queue[0], bytes):
            parts.append(data)
            self._queue.popleft()
        following = self._queue[0] if self._queue else None
        self._taken_offset = following[1] if isinstance(following, tuple) else self._offset
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def _in_thread(self, data: bytes | None, then: Callable[[_Work], None]) -> _Work:
        assert self._file is not None
        work = _Work(self._file, data)
        work.file.users += 1

        def ended() -> None:
            work.file.left()
            if not work.taken_in:
                then(work)

        self._io.in_thread(work, ended)
        return work

    def _wrote(self, work: _Work) -> None:
        work.taken_in = True
        self._writing = None
        self._note_written(work.data or b"", work.done, work.error)
        self.push()
        self.settle()

    def _note_written(self, data: bytes, done: int, error: OSError | None) -> None:
        self.written += done
        if error is not None:
            self._queue.appendleft(data[done:])
            self._fail(error, "written")
            return
        self._written_offset = self._taken_offset
        if self.error and not self._base_is_missing:
            self._recovered()

    # Syncing ------------------------------------------------------------------------------------------------------

    def sync_all(self) -> None:
        """Sync all that was handed over so far, whatever the policy."""
        self._asked = self.given
        self.push()

    def sync(self) -> None:
        """Begin to sync what the file has, unless that goes on already."""
        if self._syncing is None and self._file is not None and not self.broken:
            self._began_ms = self._io.steady_ms()
            self._sync_from = self.written, self._written_offset
            self._syncing = self._in_thread(None, self._synced)

    def _synced(self, work: _Work) -> None:
        work.taken_in = True
        self._syncing = None
        if self.policy == "always":
            self._took("aof-fsync-always", self._io.steady_ms() - self._began_ms)
        if work.error is not None:
            self.broken = True
            self._fail(work.error, "synced")
            return
        self.synced, self.synced_offset = self._sync_from
        self._late = self._late and self.synced < self._late_until
        if self._writing is None and self.synced == self.written and self._queue and isinstance(self._queue[0], tuple):
            work.file.close()
            self._file = self._queue[0][0]
            self._queue.popleft()
        self.push()
        if self._late:
            self.sync()
        if not self._base_is_missing:
            self._changed()
        self.settle()

    def tick(self, now_ms: int) -> None:
        """Ten times a second: sync what is due, and try again what has failed."""
        if self.error and not self.broken and not self._base_is_missing and now_ms - self._tried_ms >= _RETRY_MS:
            self._tried_ms = now_ms
            self._try_again()
        if self._syncing is None:
            if self.synced < self.written and self.policy == "everysec" and now_ms - self._began_ms >= _EVERY_MS:
                self.sync()
        elif not self._late and self.policy == "everysec" and now_ms - self._began_ms > _PATIENCE_MS:
            self._late, self._late_until, self._late_offset = True, self.given, self._written_offset
            self.delayed += 1
            log.log(NOTICE, "Syncing the append-only file takes too long (is the disk busy?): replies of writes wait.")
        self.settle()

    def finish(self) -> None:
        """Write and sync all there is while everybody waits, since the node ends. OSError."""
        self._ends = True
        try:
            self._finish()
        finally:
            self._ends = False
        self.settle()

    def _finish(self) -> None:
        for work, then in ((self._writing, self._wrote), (self._syncing, self._synced)):
            if work is not None:
                work.ended.wait()
                then(work)
        while self._file is not None:
            data = self._take()
            done, error = self._file.write(data)
            self._note_written(data, done, error)
            if error is not None:
                raise error
            self._file.sync()
            self.synced, self.synced_offset = self.written, self._written_offset
            if not self._queue:
                break
            following = self._queue.popleft()
            assert isinstance(following, tuple)
            self._file.close()
            self._file = following[0]

    # Errors -------------------------------------------------------------------------------------------------------

    def _fail(self, error: OSError, what: str) -> None:
        """Nothing that comes is acknowledged until it is kept, and no write is let in."""
        if not self.error:
            log.critical("The append-only file can't be %s: %s. Writes are refused until it can.", what, error.strerror)
        self.error = error.strerror or str(error)
        self._changed()

    def _try_again(self) -> None:
        if self._writing is None and self._syncing is None and self._file is not None and self._queue:
            data = self._take()
            self._note_written(data, *self._file.write(data))
            self.push()

    def _recovered(self) -> None:
        if self.error:
            log.warning("The append-only file can be written again: writes are let in.")
        self.error = ""
        self._changed()
