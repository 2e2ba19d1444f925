"""Long strings that are read piece by piece, as they were when that began, while commands change them in place.

Who is about to overwrite a part of a `bytearray` says so (`will_change`): only that part is copied then, and only where
somebody has still to read it. What is put behind its end changes nothing of what was there.
"""

from __future__ import annotations

from weakref import ref

LONG = 1 << 19
"""Longer strings are read in pieces. The native engine keeps them as `bytearray`s from the start (TEXT_MAX in table.h)."""
PIECE = 1 << 16

_readings: dict[int, list[ref[Reading]]] = {}
"""By the id of the `bytearray` that they read."""


class Reading:
    """The bytes that a string has now, piece by piece."""

    __slots__ = ("__weakref__", "_at", "_kept", "_size", "_text")

    def __init__(self, text: bytes | bytearray) -> None:
        self._text = text
        self._size = len(text)
        self._at = 0
        self._kept: dict[int, bytes] = {}
        """Pieces that were about to change, by where they begin."""
        if type(text) is bytearray:
            place = id(text)

            def forget(gone: ref[Reading]) -> None:
                _readings[place].remove(gone)
                if not _readings[place]:
                    del _readings[place]

            _readings.setdefault(place, []).append(ref(self, forget))

    def __len__(self) -> int:
        return self._size

    def take(self) -> bytes:
        """The next piece; b"" at the end."""
        at, self._at = self._at, min(self._at + PIECE, self._size)
        kept = self._kept.pop(at, None)
        return self._piece(at) if kept is None else kept

    def keep(self, first: int, end: int) -> None:
        """Bytes from `first` up to `end` are about to change."""
        for at in range(max(first // PIECE * PIECE, self._at), min(end, self._size), PIECE):
            if at not in self._kept:
                self._kept[at] = self._piece(at)

    def _piece(self, at: int) -> bytes:
        with memoryview(self._text) as view:
            return bytes(view[at : min(at + PIECE, self._size)])


def will_change(text: bytearray, first: int, end: int) -> None:
    """Bytes from `first` up to `end` of a string are about to be overwritten."""
    for reading in _readings.get(id(text), ()) if _readings else ():
        found = reading()
        if found is not None:
            found.keep(first, end)
