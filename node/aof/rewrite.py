"""A new base for the append-only file, written while clients are served. I/O: its file is written in slices.

The walk of a full sync (`persistence/snapshot.py`) writes the data as it is at one moment of the stream. What comes after
that goes into a new increment, which is there before. Threads do what waits for the disk:

1. make the increment, and let the manifest name it: it is empty, and does no harm whatever happens then
2. from one turn of the loop on, append to it; the walk begins there
3. sync the base, and let the manifest name it in the place of all that was before

Where there is nothing yet that the increment could follow (`anew`), the manifest names it only together with the base.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.aof.directory import Folder
from hashslot.node.aof.manifest import BASE, Part
from hashslot.node.aof.writer import Increment
from hashslot.node.persistence.options import RDB_VERSION_OLDEST_WRITTEN
from hashslot.node.persistence.rdb import standard_aux
from hashslot.node.persistence.rdb_saver import BYTES_PER_SLICE, KEYS_PER_SLICE, walk_for_file, write_now
from hashslot.node.persistence.snapshot import SnapshotWalk
from hashslot.node.persistence.snapshot_file import SnapshotFile

if TYPE_CHECKING:
    from hashslot.node.aof.interfaces import Node


_SLICES_AT_ONCE = 32
"""Of the walk, some 24 KB each: a thread writes them."""


def walk_for_base(node: Node) -> SnapshotWalk:
    """A walk over all data, in a form that redis-server 7.0 reads, unless fields of hashes expire."""
    aux = standard_aux(node.replication.server_version, node.now_ms // 1000, node.memory.used, True)
    return walk_for_file(node, aux, RDB_VERSION_OLDEST_WRITTEN)


class Rewriting:
    """One attempt.

    switch: called when the increment is there, if one is wanted, to append to it from now on; the walk begins when it
    returns. ended: called once, with what went wrong or "".
    """

    def __init__(
        self,
        node: Node,
        folder: Folder,
        *,
        anew: bool,
        appends: bool,
        switch: Callable[[Increment, int], None],
        ended: Callable[[str], None],
    ) -> None:
        self.anew = anew
        self.succeeded = False
        self.began_ms = node.now_ms
        self._node = node
        self._folder = folder
        self._switch = switch
        self._ended = ended
        self._increments: tuple[Part, ...] = (folder.new_increment(),) if appends else ()
        self._increment: Increment | None = None
        self._base = Part("", 0, BASE)
        self._manifest = folder.manifest
        self._walk: SnapshotWalk | None = None
        self._file: SnapshotFile | None = None
        self._slices: list[bytes] = []
        self._error = ""
        self._given_up = self._in_a_thread = False

    def begin(self) -> None:
        """Start. Everything else follows by itself."""
        if self._increments:
            self._in_a_thread = True
            self._in_thread(self._prepare, self._prepared)
        else:
            self._node.io.call_later(0, self._prepared)

    def give_up(self) -> None:
        """The data is another by now, or the node ends. What was written is of no use, what the manifest names stays."""
        self._given_up = True
        if not self._in_a_thread:
            self._close()

    def _in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        def attempt() -> None:
            try:
                work()
            except OSError as error:
                self._error = f"{error.strerror or error}"

        self._node.io.in_thread(attempt, then)

    # The steps ----------------------------------------------------------------------------------------------------

    def _prepare(self) -> None:
        """In a thread: the increment, and a manifest that names it behind the others."""
        part = self._increments[0]
        self._increment = self._folder.create(part)
        if not self.anew:
            self._folder.write(self._manifest.followed_by(part))
            self._manifest = self._manifest.followed_by(part)

    def _prepared(self) -> None:
        if self._given_up or self._error:
            self._folder.unused.update(self._increments)
            if self._increment is not None:
                self._increment.close()
            self._in_a_thread = False
            self._end()
            return
        self._in_a_thread = False
        node, folder = self._node, self._folder
        folder.manifest = self._manifest
        node.replication.flush()
        if self._increment is not None:
            self._switch(self._increment, node.replication.offset)
        self._base = folder.new_base()
        try:
            folder.make()
            self._file = SnapshotFile(folder.path_of(self._base))
        except OSError as error:
            self._error = f"{error.strerror}"
            self._end()
            return
        self._walk = walk_for_base(node)
        self._step()

    def _step(self) -> None:
        if self._given_up:
            return
        assert self._walk is not None and self._file is not None
        try:
            self._slices.append(self._walk.step(KEYS_PER_SLICE, BYTES_PER_SLICE))
        except TypeError as error:
            self._error = str(error)
            self._end()
            return
        if self._walk.finished or len(self._slices) == _SLICES_AT_ONCE:
            self._in_a_thread = True
            self._in_thread(self._write, self._written)
        else:
            self._node.io.call_later(0, self._step)

    def _write(self) -> None:
        """In a thread: what has come together since the last time."""
        assert self._walk is not None and self._file is not None
        for data in self._slices:
            self._file.write(data)
        self._slices.clear()
        if self._walk.finished:
            self._put_in_place()

    def _written(self) -> None:
        assert self._walk is not None
        if self._walk.finished or self._error or self._given_up:
            self._end()
        else:
            self._in_a_thread = False
            self._step()

    def _put_in_place(self) -> None:
        """In a thread: the base is whole."""
        assert self._file is not None
        self._file.finish()
        after = self._manifest.begun_anew(self._base, self._increments).with_unused(self._folder.unused)
        self._folder.write(after, lambda: not self._given_up)
        self._manifest, self.succeeded = after, True

    def _end(self) -> None:
        self._close()
        if self._given_up:
            return
        if self.succeeded:
            self._folder.unused.clear()
            self._folder.manifest = self._manifest
        self._ended(self._error)

    def _close(self) -> None:
        if self._walk is not None:
            self._walk.close()
        if self.succeeded and not self._given_up:
            return
        if self._file is not None:
            self._file.drop()
            self._folder.unused.add(self._base)
        if self.anew or self._increment is None:
            self._folder.unused.update(self._increments)


def write_base_now(node: Node, folder: Folder) -> None:
    """A new base while everybody waits, and nothing behind it. OSError."""
    folder.make()
    base = folder.new_base()
    write_now(folder.path_of(base), lambda: walk_for_base(node))
    folder.begin_with(base)
