"""The AOF manifest: which files hold the data, and in which order. No I/O.

The format is that of Redis 7: one base, the incremental files that follow it, and history files that await deletion.

    file appendonly.aof.2.base.rdb seq 2 type b
    file appendonly.aof.5.incr.aof seq 5 type i
"""

from collections.abc import Iterable, Iterator

from msgspec import Struct
from msgspec.structs import replace

from hashslot.node.text.encodings import explain_invisible_character, normalize_text
from hashslot.node.text.quoting import quote_bytes, split_arguments

BASE, INCREMENT, HISTORY = b"b", b"i", b"h"


class ManifestError(Exception):
    """The manifest is invalid. The message starts with the line number."""


class ManifestEntry(Struct, frozen=True):
    """One file in the manifest. `extra_fields` keeps other names and values of its line, such as Redis 8's startoffset."""

    name: str
    sequence: int
    kind: bytes
    extra_fields: tuple[bytes, ...] = ()

    def format_line(self) -> bytes:
        """Return this entry's line of the AOF manifest, such as `file appendonly.aof.2.base.rdb seq 2 type b`."""
        name = self.name.encode("utf-8", "surrogateescape")
        plain = name.isascii() and all(0x20 < byte < 0x7F and byte not in b"\"'\\" for byte in name)
        tokens = [
            b"file",
            name if plain else quote_bytes(name),
            b"seq",
            b"%d" % self.sequence,
            b"type",
            self.kind,
            *self.extra_fields,
        ]
        return b" ".join(tokens) + b"\n"


class Manifest(Struct, frozen=True):
    """The files of an AOF, by kind and in order."""

    base: ManifestEntry | None = None
    increments: tuple[ManifestEntry, ...] = ()
    history: tuple[ManifestEntry, ...] = ()

    @property
    def data_files(self) -> tuple[ManifestEntry, ...]:
        """The files to load, in order: the base, then the incremental files."""
        return (*([self.base] if self.base is not None else []), *self.increments)

    @property
    def highest_sequence(self) -> int:
        """The highest sequence number of any listed file, or 0."""
        return max((entry.sequence for entry in (*self.data_files, *self.history)), default=0)

    def serialize(self) -> bytes:
        """Return the contents of the manifest file."""
        entries = [*([self.base] if self.base is not None else []), *self.history, *self.increments]
        return b"".join(entry.format_line() for entry in entries)

    def with_increment(self, increment: ManifestEntry) -> Manifest:
        """Return a copy with `increment` added as the last incremental file."""
        return replace(self, increments=(*self.increments, increment))

    def with_new_base(self, base: ManifestEntry, increments: tuple[ManifestEntry, ...]) -> Manifest:
        """Return a copy whose data files are `base` and `increments`; all others become history, to be deleted."""
        obsolete = tuple(
            replace(entry, kind=HISTORY, extra_fields=()) for entry in self.data_files if entry not in increments
        )
        return Manifest(base, increments, (*self.history, *obsolete))

    def with_unused(self, entries: Iterable[ManifestEntry]) -> Manifest:
        """Return a copy that lists `entries`, files that never held data, as history so that they are deleted."""
        return replace(self, history=(*self.history, *(replace(entry, kind=HISTORY, extra_fields=()) for entry in entries)))

    def without_history(self) -> Manifest:
        """Return a copy without the history entries, which list obsolete files that await deletion."""
        return replace(self, history=())


def parse_manifest(data: bytes) -> Manifest:
    """Parse a manifest written by hashslot, Redis or Valkey.

    Raises: ManifestError if it is invalid.
    """
    try:
        text = normalize_text(data)
    except OSError as error:
        raise ManifestError(error.strerror) from None
    manifest = Manifest()
    for number, entry in _iter_entries(text):
        if entry.kind == BASE:
            if manifest.base is not None:
                raise ManifestError(f"line {number}: more than one base file")
            manifest = replace(manifest, base=entry)
        elif entry.kind == HISTORY:
            manifest = replace(manifest, history=(*manifest.history, entry))
        else:
            if manifest.increments and entry.sequence <= manifest.increments[-1].sequence:
                raise ManifestError(f"line {number}: incremental files are out of order")
            manifest = manifest.with_increment(entry)
    if not manifest.data_files and not manifest.history:
        raise ManifestError("line 1: the manifest lists no files")
    return manifest


def _iter_entries(data: bytes) -> Iterator[tuple[int, ManifestEntry]]:
    """Yield (line number, entry) for each line that is not blank or a comment."""
    for number, line in enumerate(data.splitlines(), 1):
        if line.strip() and not line.startswith(b"#"):
            try:
                yield number, _parse_entry(line, number)
            except ManifestError as error:
                raise ManifestError(f"{error}{explain_invisible_character(line)}") from None


def _parse_entry(line: bytes, line_number: int) -> ManifestEntry:
    """Parse one manifest line. Raises ManifestError if it is invalid."""
    tokens = split_arguments(line)
    if tokens is None or len(tokens) < 6 or len(tokens) % 2:
        raise ManifestError(f"line {line_number}: expected `file NAME seq NUMBER type b|i|h`")
    fields = dict(zip(map(bytes.lower, tokens[::2]), tokens[1::2], strict=True))
    name, sequence, kind = fields.pop(b"file", b""), fields.pop(b"seq", b""), fields.pop(b"type", b"")
    if not name or not sequence.isdigit() or kind not in (BASE, INCREMENT, HISTORY):
        raise ManifestError(f"line {line_number}: expected `file NAME seq NUMBER type b|i|h`")
    if b"/" in name:
        raise ManifestError(f"line {line_number}: a file name must not contain a directory")
    extra_fields = tuple(token for pair in fields.items() for token in pair)
    return ManifestEntry(name.decode("utf-8", "surrogateescape"), int(sequence), kind, extra_fields)
