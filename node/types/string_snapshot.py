"""Long strings that are read piece by piece, as they were when that began, while commands change them in place.

Who is about to overwrite a part of a `bytearray` says so (`will_change`): only that part is copied then, and only where
somebody has still to read it. What is put behind its end changes nothing of what was there.
"""

from __future__ import annotations

from weakref import ref

LONG_STRING_BYTES = 1 << 19
"""Longer strings are read in pieces. The native engine keeps them as `bytearray`s from the start (TEXT_MAX in table.h)."""
CHUNK_BYTES = 1 << 16

_snapshots: dict[int, list[ref[StringSnapshot]]] = {}
"""By the id of the `bytearray` that they read."""


class StringSnapshot:
    """The bytes that a string has now, piece by piece."""

    __slots__ = ("__weakref__", "_position", "_saved_chunks", "_size", "_text")

    def __init__(self, text: bytes | bytearray) -> None:
        self._text = text
        self._size = len(text)
        self._position = 0
        self._saved_chunks: dict[int, bytes] = {}
        """Pieces that were about to change, by where they begin."""
        if type(text) is bytearray:
            place = id(text)

            def forget(gone: ref[StringSnapshot]) -> None:
                _snapshots[place].remove(gone)
                if not _snapshots[place]:
                    del _snapshots[place]

            _snapshots.setdefault(place, []).append(ref(self, forget))

    def __len__(self) -> int:
        return self._size

    def read_chunk(self) -> bytes:
        """The next piece; b"" at the end."""
        at, self._position = self._position, min(self._position + CHUNK_BYTES, self._size)
        kept = self._saved_chunks.pop(at, None)
        return self._copy_chunk(at) if kept is None else kept

    def save_range(self, first: int, end: int) -> None:
        """Bytes from `first` up to `end` are about to change."""
        for at in range(max(first // CHUNK_BYTES * CHUNK_BYTES, self._position), min(end, self._size), CHUNK_BYTES):
            if at not in self._saved_chunks:
                self._saved_chunks[at] = self._copy_chunk(at)

    def _copy_chunk(self, at: int) -> bytes:
        with memoryview(self._text) as view:
            return bytes(view[at : min(at + CHUNK_BYTES, self._size)])


def before_overwrite(text: bytearray, first: int, end: int) -> None:
    """Bytes from `first` up to `end` of a string are about to be overwritten."""
    for reading in _snapshots.get(id(text), ()) if _snapshots else ():
        found = reading()
        if found is not None:
            found.save_range(first, end)
