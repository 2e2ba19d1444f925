"""The manifest: which files of the folder are the data, in which order. Pure.

As Redis 7 has it: a base, the increments that follow it, and history that nobody needs and that is still to be removed.

    file appendonly.aof.2.base.rdb seq 2 type b
    file appendonly.aof.5.incr.aof seq 5 type i
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from hashslot.node.text.encodings import plain_text
from hashslot.node.text.quoting import quoted, split_words

BASE, INCREMENT, HISTORY = b"b", b"i", b"h"


class ManifestError(Exception):
    """What is wrong with a manifest, with the number of its line."""


class Part(Struct, frozen=True):
    """One file. facts: what else a server has noted of it, such as Redis 8's startoffset."""

    name: str
    number: int
    kind: bytes
    facts: tuple[bytes, ...] = ()

    def line(self) -> bytes:
        """The line that names it."""
        name = self.name.encode("utf-8", "surrogateescape")
        plain = name.isascii() and all(0x20 < byte < 0x7F and byte not in b"\"'\\" for byte in name)
        words = [b"file", name if plain else quoted(name), b"seq", b"%d" % self.number, b"type", self.kind, *self.facts]
        return b" ".join(words) + b"\n"


class Manifest(Struct, frozen=True):
    """The files, each kind in its order."""

    base: Part | None = None
    increments: tuple[Part, ...] = ()
    history: tuple[Part, ...] = ()

    @property
    def parts(self) -> tuple[Part, ...]:
        """What has to be loaded, in order."""
        return (*([self.base] if self.base is not None else []), *self.increments)

    @property
    def highest(self) -> int:
        """The highest number that a file has."""
        return max((part.number for part in (*self.parts, *self.history)), default=0)

    def text(self) -> bytes:
        """As it stands in its file."""
        parts = [*([self.base] if self.base is not None else []), *self.history, *self.increments]
        return b"".join(part.line() for part in parts)

    def followed_by(self, increment: Part) -> Manifest:
        """With one more increment."""
        return replace(self, increments=(*self.increments, increment))

    def begun_anew(self, base: Part, increments: tuple[Part, ...]) -> Manifest:
        """With another base, which these increments follow. All else is history."""
        gone = tuple(replace(part, kind=HISTORY, facts=()) for part in self.parts if part not in increments)
        return Manifest(base, increments, (*self.history, *gone))

    def with_unused(self, parts: Iterable[Part]) -> Manifest:
        """With files that are to be removed though they never were the data."""
        return replace(self, history=(*self.history, *(replace(part, kind=HISTORY, facts=()) for part in parts)))

    def without_history(self) -> Manifest:
        """When the old files are gone."""
        return replace(self, history=())


def parse(data: bytes) -> Manifest:
    """Read a manifest, of this node or a real server. ManifestError."""
    manifest = Manifest()
    for number, part in _parts(plain_text(data)):
        if part.kind == BASE:
            if manifest.base is not None:
                raise ManifestError(f"line {number}: there is a second base file")
            manifest = replace(manifest, base=part)
        elif part.kind == HISTORY:
            manifest = replace(manifest, history=(*manifest.history, part))
        else:
            if manifest.increments and part.number <= manifest.increments[-1].number:
                raise ManifestError(f"line {number}: the increments are not in order")
            manifest = manifest.followed_by(part)
    if not manifest.parts and not manifest.history:
        raise ManifestError("line 1: it names no file")
    return manifest


def _parts(data: bytes) -> Iterator[tuple[int, Part]]:
    for number, line in enumerate(data.splitlines(), 1):
        if line.strip() and not line.startswith(b"#"):
            yield number, _part(line, number)


def _part(line: bytes, number: int) -> Part:
    words = split_words(line)
    if words is None or len(words) < 6 or len(words) % 2:
        raise ManifestError(f"line {number}: it should be `file NAME seq NUMBER type b|i|h`")
    facts = dict(zip(map(bytes.lower, words[::2]), words[1::2], strict=True))
    name, sequence, kind = facts.pop(b"file", b""), facts.pop(b"seq", b""), facts.pop(b"type", b"")
    if not name or not sequence.isdigit() or kind not in (BASE, INCREMENT, HISTORY):
        raise ManifestError(f"line {number}: it should be `file NAME seq NUMBER type b|i|h`")
    if b"/" in name:
        raise ManifestError(f"line {number}: a file is named by a path, not by its name alone")
    others = tuple(word for pair in facts.items() for word in pair)
    return Part(name.decode("utf-8", "surrogateescape"), int(sequence), kind, others)
