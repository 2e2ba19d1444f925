"""The manifest: which files of the folder are the data, in which order. Pure.

As Redis 7 has it: a base, the increments that follow it, and history that nobody needs and that is still to be removed.

    file appendonly.aof.2.base.rdb seq 2 type b
    file appendonly.aof.5.incr.aof seq 5 type i
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from hashslot.node.text.encodings import normalize_text
from hashslot.node.text.quoting import quote_bytes, split_arguments

BASE, INCREMENT, HISTORY = b"b", b"i", b"h"


class ManifestError(Exception):
    """What is wrong with a manifest, with the number of its line."""


class ManifestEntry(Struct, frozen=True):
    """One file. facts: what else a server has noted of it, such as Redis 8's startoffset."""

    name: str
    sequence: int
    kind: bytes
    extra_fields: tuple[bytes, ...] = ()

    def format_line(self) -> bytes:
        """The line that names it."""
        name = self.name.encode("utf-8", "surrogateescape")
        plain = name.isascii() and all(0x20 < byte < 0x7F and byte not in b"\"'\\" for byte in name)
        words = [
            b"file",
            name if plain else quote_bytes(name),
            b"seq",
            b"%d" % self.sequence,
            b"type",
            self.kind,
            *self.extra_fields,
        ]
        return b" ".join(words) + b"\n"


class Manifest(Struct, frozen=True):
    """The files, each kind in its order."""

    base: ManifestEntry | None = None
    increments: tuple[ManifestEntry, ...] = ()
    history: tuple[ManifestEntry, ...] = ()

    @property
    def data_files(self) -> tuple[ManifestEntry, ...]:
        """What has to be loaded, in order."""
        return (*([self.base] if self.base is not None else []), *self.increments)

    @property
    def highest_sequence(self) -> int:
        """The highest number that a file has."""
        return max((part.sequence for part in (*self.data_files, *self.history)), default=0)

    def serialize(self) -> bytes:
        """As it stands in its file."""
        parts = [*([self.base] if self.base is not None else []), *self.history, *self.increments]
        return b"".join(part.format_line() for part in parts)

    def with_increment(self, increment: ManifestEntry) -> Manifest:
        """With one more increment."""
        return replace(self, increments=(*self.increments, increment))

    def with_new_base(self, base: ManifestEntry, increments: tuple[ManifestEntry, ...]) -> Manifest:
        """With another base, which these increments follow. All else is history."""
        gone = tuple(replace(part, kind=HISTORY, extra_fields=()) for part in self.data_files if part not in increments)
        return Manifest(base, increments, (*self.history, *gone))

    def with_unused(self, parts: Iterable[ManifestEntry]) -> Manifest:
        """With files that are to be removed though they never were the data."""
        return replace(self, history=(*self.history, *(replace(part, kind=HISTORY, extra_fields=()) for part in parts)))

    def without_history(self) -> Manifest:
        """When the old files are gone."""
        return replace(self, history=())


def parse_manifest(data: bytes) -> Manifest:
    """Read a manifest, of this node or a real server. ManifestError."""
    manifest = Manifest()
    for number, part in _iter_entries(normalize_text(data)):
        if part.kind == BASE:
            if manifest.base is not None:
                raise ManifestError(f"line {number}: there is a second base file")
            manifest = replace(manifest, base=part)
        elif part.kind == HISTORY:
            manifest = replace(manifest, history=(*manifest.history, part))
        else:
            if manifest.increments and part.sequence <= manifest.increments[-1].sequence:
                raise ManifestError(f"line {number}: the increments are not in order")
            manifest = manifest.with_increment(part)
    if not manifest.data_files and not manifest.history:
        raise ManifestError("line 1: it names no file")
    return manifest


def _iter_entries(data: bytes) -> Iterator[tuple[int, ManifestEntry]]:
    for number, line in enumerate(data.splitlines(), 1):
        if line.strip() and not line.startswith(b"#"):
            yield number, _parse_entry(line, number)


def _parse_entry(line: bytes, number: int) -> ManifestEntry:
    words = split_arguments(line)
    if words is None or len(words) < 6 or len(words) % 2:
        raise ManifestError(f"line {number}: it should be `file NAME seq NUMBER type b|i|h`")
    facts = dict(zip(map(bytes.lower, words[::2]), words[1::2], strict=True))
    name, sequence, kind = facts.pop(b"file", b""), facts.pop(b"seq", b""), facts.pop(b"type", b"")
    if not name or not sequence.isdigit() or kind not in (BASE, INCREMENT, HISTORY):
        raise ManifestError(f"line {number}: it should be `file NAME seq NUMBER type b|i|h`")
    if b"/" in name:
        raise ManifestError(f"line {number}: a file is named by a path, not by its name alone")
    others = tuple(word for pair in facts.items() for word in pair)
    return ManifestEntry(name.decode("utf-8", "surrogateescape"), int(sequence), kind, others)
