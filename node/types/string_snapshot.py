"""Copy-on-write snapshots of long strings, which are read in chunks while commands modify the strings in place.

Code that overwrites part of a `bytearray` must call `before_overwrite` first. Only the affected chunks are copied, and
only for snapshots that have not read them yet. Appending needs no call, because it does not change existing bytes.
"""

from weakref import ref

LONG_STRING_BYTES = 1 << 19
"""Longer strings are read in chunks. The native engine always stores them as `bytearray` (INLINE_STRING_MAX in table.h)."""
CHUNK_BYTES = 1 << 16

_snapshots: dict[int, list[ref[StringSnapshot]]] = {}
"""The live snapshots, keyed by the `id` of the `bytearray` that they read."""


class StringSnapshot:
    """The contents of a string at one moment, to be read in chunks."""

    __slots__ = ("__weakref__", "_position", "_saved_chunks", "_size", "_text")

    def __init__(self, text: bytes | bytearray) -> None:
        """Take a copy-on-write snapshot of `text`, to be read in chunks while commands may modify the string in place.

        Nothing is copied now: a `bytearray` is registered so that `before_overwrite` saves the chunks that are about to
        change.
        """
        self._text = text
        self._size = len(text)
        self._position = 0
        self._saved_chunks: dict[int, bytes] = {}
        """Unread chunks that were copied before being overwritten, keyed by offset."""
        if type(text) is bytearray:
            key = id(text)

            def unregister(reference: ref[StringSnapshot]) -> None:
                """Remove the dead weak `reference` to a snapshot from the module's table of live snapshots.

                Called on garbage collection.
                """
                _snapshots[key].remove(reference)
                if not _snapshots[key]:
                    del _snapshots[key]

            _snapshots.setdefault(key, []).append(ref(self, unregister))

    def __len__(self) -> int:
        """Return the string's length in bytes at the time of the snapshot."""
        return self._size

    def read_chunk(self) -> bytes:
        """Return the next 64 KiB of the string as it was when the snapshot was taken, or b"" at the end."""
        offset, self._position = self._position, min(self._position + CHUNK_BYTES, self._size)
        saved = self._saved_chunks.pop(offset, None)
        return self._copy_chunk(offset) if saved is None else saved

    def save_range(self, start: int, end: int) -> None:
        """Preserve the string's bytes from `start` up to `end` for this snapshot, because they are about to be overwritten.

        Each 64 KiB chunk in that range is copied, unless it has already been read or copied.
        """
        for offset in range(max(start // CHUNK_BYTES * CHUNK_BYTES, self._position), min(end, self._size), CHUNK_BYTES):
            if offset not in self._saved_chunks:
                self._saved_chunks[offset] = self._copy_chunk(offset)

    def _copy_chunk(self, offset: int) -> bytes:
        """Return a copy of up to 64 KiB of the string's current bytes, starting at `offset`."""
        with memoryview(self._text) as view:
            return bytes(view[offset : min(offset + CHUNK_BYTES, self._size)])


def before_overwrite(text: bytearray, start: int, end: int) -> None:
    """Preserve bytes `start` up to `end` of `text` for its copy-on-write snapshots. Call this before overwriting them.

    Each snapshot copies the part of that range that it has not read yet.
    """
    for reference in _snapshots.get(id(text), ()) if _snapshots else ():
        snapshot = reference()
        if snapshot is not None:
            snapshot.save_range(start, end)
