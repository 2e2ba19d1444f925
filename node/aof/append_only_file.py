"""A node's append-only file: when it is written, begun anew, rewritten and left. I/O at the start and the end of the node.

What is appended is the replication stream (`Replication.recorder`): nothing is encoded for it, and replicas and file are
told the same. Into it come lines that real servers pass over:

    #AT:<replication id>:<offset>:<shard>    the place of what comes next, where a node that restarts goes on
    #TS:<unix time>                          aof-timestamp-enabled
"""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING

from hashslot.node.aof.directory import Folder
from hashslot.node.aof.file_format import Place
from hashslot.node.aof.rewrite import Rewriting, write_base_now
from hashslot.node.aof.writer import Increment, Tail
from hashslot.node.engine import resp
from hashslot.node.engine.client import Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.aof.interfaces import Node

log = logging.getLogger("hashslot")

_TIME = b"#TS:"
_RETRY_MS = 5000
"""After an attempt to write a new base that failed, the next one comes so much later. If there is no need for it, each time
twice as late."""
_RETRY_MAX_MS = 3_600_000
_QUEUED_MAX = 64 << 20
"""While the disk takes nothing, so much is kept for it. When more comes, which a replica can't refuse, a base is needed."""


class AppendOnlyFile:
    """That of one node. `refusal`: the error for whoever wants to write while the disk does not take it."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.folder = Folder(node.config)
        self.tail = Tail(node.io, self._disk_changed, lambda what, ms: node.latency.note(what, ms))
        self.is_on = False
        """Whether the stream is appended, or will be as soon as there is a file for it."""
        self._records = False
        self._whole = False
        """Whether what is on disk is the data: not before the first base is there."""
        self.refusal = ""
        self.rewriting: Rewriting | None = None
        self.wanted = False
        """BGREWRITEAOF was asked for and has to wait."""
        self.last_ok = True
        self.last_duration_s = -1
        self.rewrites = 0
        self.failures = 0
        """Rewrites that failed since one succeeded."""
        self._tried_ms = 0
        self.base_size = 0
        """Of all files when the last rewrite had ended, or at the start."""
        self._size_before = 0
        """Of all files but what was appended since `_size_from`."""
        self._size_from = 0
        self._next = ("", 0)
        """The place in the replication stream that the file knows to come next."""
        self._second = 0
        for name in ("appendfsync", "no-appendfsync-on-rewrite"):
            node.config.on_change(name, self._policy_changed)
        node.config.on_change("appendonly", self._switched)

    # The stream: `replication.state.Recorder` -----------------------------------------------------------------------

    def record(self, data: bytes) -> None:
        """The replication stream went on with these requests."""
        if not self._records:
            return
        if self.tail.error and self.tail.queued > _QUEUED_MAX:
            self._records = False
            self.tail.give_up()
            return
        replication, tail = self._node.replication, self.tail
        offset = replication.offset
        if self._next != (replication.id, offset - len(data)):
            tail.append(self._place(offset - len(data)), offset)
        if self._node.config.aof_timestamp_enabled and self._node.now_ms // 1000 != self._second:
            self._second = self._node.now_ms // 1000
            tail.append(b"%b%d\r\n" % (_TIME, self._second), offset)
        self._next = replication.id, offset
        tail.append(data, offset)
        tail.push()

    @property
    def is_behind(self) -> bool:
        """Whether replies that are made now will have to wait for the disk."""
        return self.tail.holds()

    def data_goes(self) -> None:
        """All data is dropped, to be replaced by another node's: what is on disk stays as it was, until `data_came`."""
        if self.is_on:
            self._stop_rewriting()
            self._records = self._whole = False
            self._leave()

    def data_came(self) -> None:
        """The data is another node's now (a full sync): a new base has to be written."""
        if self.is_on:
            self.data_goes()
            self._rewrite()

    def _leave(self) -> None:
        """Nobody waits for what is not in the file, and nothing more comes there."""
        self.tail.gates = False
        self.tail.drop()

    @property
    def is_full(self) -> bool:
        """Whether so much waits for a slow disk that whoever can should send no more."""
        return not self.tail.error and self.tail.queued > _QUEUED_MAX

    def _place(self, offset: int) -> bytes:
        cluster = self._node.cluster
        return Place(self._node.replication.id, offset, cluster.shard if cluster is not None else "").line()

    # On and off ---------------------------------------------------------------------------------------------------

    def begin(self) -> None:
        """The data was loaded, from here or from an RDB file, and `appendonly` is set: go on from there. OSError."""
        folder, node = self.folder, self._node
        if folder.manifest.base is None and not folder.manifest.increments:
            self._take_rdb_file()
        parts = folder.manifest.increments
        increment = Increment(folder.path_of(parts[-1])) if parts else folder.add_increment()
        folder.remove_history(folder.manifest)
        folder.manifest = folder.manifest.without_history()
        self._turn_on()
        self.tail.begin(increment, node.replication.offset)
        self._say_where()
        self._whole = self.tail.gates = True
        self._note_size()

    def _take_rdb_file(self) -> None:
        """There is no append-only file: the RDB file that was loaded is its base, until a better one is written."""
        node, folder = self._node, self.folder
        base = folder.new_base()
        if not any(map(len, node.databases)) and not node.libraries.codes():
            write_base_now(node, folder)
            return
        try:
            folder.make()
            folder.path_of(base).unlink(missing_ok=True)
            os.link(node.saving.path, folder.path_of(base))
        except OSError:  # Not every file system has links.
            write_base_now(node, folder)
            return
        folder.begin_with(base)
        self.wanted = True
        log.log(NOTICE, "The append-only file begins with %s", node.saving.path)

    def _turn_on(self) -> None:
        self.is_on = self._records = True
        self._policy_changed()
        self._node.replication.record_with(self)

    def _say_where(self) -> None:
        """At the start of a file, and of this process: the database and the place that the stream goes on with."""
        replication = self._node.replication
        offset = replication.offset
        self._next = replication.id, offset
        select = resp.request([b"SELECT", b"%d" % replication.stream_database])
        self.tail.append(select + self._place(offset), offset)
        self.tail.push()

    def _switched(self, wanted: bool) -> str | None:
        """CONFIG SET appendonly."""
        if self._node.unusual & Unusual.LOADING:
            return "the data is still being loaded"
        if wanted and not self.is_on:
            self._stop_rewriting()
            self._node.replication.flush()
            self._turn_on()
            self._records = False
            if self._node.saving.allowed:
                self._rewrite()
        elif not wanted and self.is_on:
            self._node.replication.flush()
            self._stop_rewriting()
            self.is_on = self._records = False
            self._node.replication.record_with(None)
            if self._whole and not self.tail.error:
                self.tail.go_on_in(None)
            else:
                self._leave()
            self._whole = False
            self._disk_changed()
            log.log(NOTICE, "The append-only file is left as it is")
        return None

    def finish(self) -> None:
        """The node ends: the disk gets what it lacks, while everybody waits. OSError."""
        if not self.is_on or not self._node.saving.allowed:
            return
        self._node.replication.flush()
        rewriting, self.rewriting = self.rewriting, None
        if rewriting is not None:
            rewriting.give_up()
        if self._whole and not self.tail.broken:
            self.tail.finish()
        else:
            write_base_now(self._node, self.folder)
            self.tail.gates = False
            self.tail.settle()

    # Settings, and what the disk says -------------------------------------------------------------------------------

    def _policy_changed(self, _value: object = None) -> str | None:
        config = self._node.config
        busy = self.rewriting is not None or self._node.saving.in_progress
        self.tail.policy = "no" if config.no_appendfsync_on_rewrite and busy else config.appendfsync
        self.tail.push()  # With `always` replies wait from now on for what another policy has left to be synced later.
        self.tail.settle()
        return None

    def _disk_changed(self) -> None:
        """More is on disk, or it has refused something, or takes it again."""
        node, error = self._node, self.tail.error if self.is_on else ""
        self.refusal = f"MISCONF Errors writing to the AOF file: {error}" if error else ""
        node.mark(Unusual.LOG_FAILED, bool(error))
        if self._whole:
            node.gate.fsynced(self.tail.synced_offset)

    # Rewriting ----------------------------------------------------------------------------------------------------

    def rewrite(self) -> str:
        """BGREWRITEAOF. Returns what to reply; CommandError."""
        if self.rewriting is not None:
            raise CommandError("ERR Background append only file rewriting already in progress")
        if self.is_on and not self._node.saving.allowed:
            self.wanted = True
            return "Background append only file rewriting scheduled"
        self._rewrite()
        return "Background append only file rewriting started"

    def _rewrite(self) -> None:
        self.wanted = False
        self.rewrites += 1
        self._tried_ms = self._node.now_ms
        anew = not self._whole or bool(self.tail.error)
        self.folder.look()
        self.rewriting = Rewriting(
            self._node, self.folder, anew=anew, appends=self.is_on, switch=self._go_on_in, ended=self._rewritten
        )
        self._policy_changed()
        log.log(NOTICE, "Background append only file rewriting started")
        self.rewriting.begin()

    def _go_on_in(self, increment: Increment, offset: int) -> None:
        assert self.rewriting is not None
        if self.rewriting.anew:
            self.tail.begin_anew(increment, offset)
            self._records = True
        else:
            self.tail.go_on_in(increment)
        self._say_where()

    def _rewritten(self, error: str) -> None:
        """A rewrite has ended."""
        rewriting, self.rewriting = self.rewriting, None
        assert rewriting is not None
        self.last_ok = not error
        self.last_duration_s = (self._node.now_ms - rewriting.began_ms) // 1000
        self._tried_ms = self._node.now_ms
        self._policy_changed()
        if error:
            self.failures += 1
            log.warning("The append-only file could not be rewritten: %s. What there was goes on.", error)
            return
        self.failures = 0
        if self.is_on and rewriting.anew:
            self._whole = self.tail.gates = True
            self.tail.complete()
        manifest, folder = self.folder.manifest, self.folder
        self._note_size()
        folder.manifest = manifest.without_history()
        self._node.io.in_thread(lambda: folder.remove_history(manifest), lambda: None)
        log.log(NOTICE, "Background AOF rewrite finished successfully")

    def _stop_rewriting(self) -> None:
        rewriting, self.rewriting = self.rewriting, None
        if rewriting is not None:
            rewriting.give_up()
            log.log(NOTICE, "Background append only file rewriting given up")

    def _note_size(self) -> None:
        self._size_before, self._size_from = self.folder.size(), self.tail.written
        self.base_size = self.size

    @property
    def size(self) -> int:
        """Of all files, in bytes."""
        return self._size_before + self.tail.written - self._size_from

    def forget_counts(self) -> None:
        """CONFIG RESETSTAT."""
        self.rewrites = self.failures = self.tail.delayed = 0

    # Time ---------------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int, steady_ms: int) -> None:
        """Ten times a second."""
        if not self.is_on:
            if self.tail.gates and self.tail.error:
                self._leave()  # The last of it could not be synced, and nobody asks for that any more.
            self.tail.settle()
            return
        self._policy_changed()
        self.tail.tick(steady_ms)
        if self.rewriting is None and not self._node.unusual & (Unusual.LOADING | Unusual.BUSY) and self._is_due(now_ms):
            self._rewrite()

    def _is_due(self, now_ms: int) -> bool:
        """Whether to rewrite now: because the file has grown, or lacks a base."""
        needed = not self._whole or self.tail.broken
        if not self._node.saving.allowed:
            return False
        patience_ms = _RETRY_MS if needed else min(_RETRY_MS << min(self.failures, 20), _RETRY_MAX_MS)
        if self.failures and now_ms - self._tried_ms < patience_ms:
            return False
        if self.wanted or needed:
            return True
        config = self._node.config
        percentage, least = config.auto_aof_rewrite_percentage, config.auto_aof_rewrite_min_size
        size, before = self.size, self.base_size or 1
        if not percentage or size <= least or (size - before) * 100 < before * percentage:
            return False
        log.log(NOTICE, "Starting automatic rewriting of AOF on %d%% growth", (size - before) * 100 // before)
        return True
