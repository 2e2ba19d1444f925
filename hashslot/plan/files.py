"""Stream a file as blocks or lines, whatever its compression, encoding and line endings. Performs I/O: reads files."""

from __future__ import annotations

import codecs
import io
import sys
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from importlib import import_module
from itertools import chain
from pathlib import Path
from typing import IO, Any

from hashslot.node.text.encodings import detect_encoding
from hashslot.plan.records import PlanError

STANDARD_INPUT = "-"
BLOCK_BYTES = 1 << 18
_DECOMPRESSORS = {b"\x1f\x8b": "gzip", **{b"BZh%d1AY" % level: "bz2" for level in range(1, 10)}, b"\xfd7zXZ\0": "lzma"}
"""The first bytes of a compressed file -> the module that reads it."""
_OTHER_COMPRESSORS = {b"\x28\xb5\x2f\xfd": "zstd -dc", b"\x04\x22\x4d\x18": "lz4 -dc", b"PK\x03\x04": "unzip -p"}


class _PeekedFile(io.RawIOBase):
    """A file or pipe whose first bytes, `head`, can be seen before it is read."""

    def __init__(self, file: IO[bytes]) -> None:
        """Read the first bytes of `file`."""
        self._file = file
        self.head = self._unread = file.read(8)
        self.bytes_read = 0

    def readinto(self, buffer: Any) -> int:
        """Fill `buffer` as far as the file has data, and return the number of bytes."""
        data, self._unread = self._unread[: len(buffer)], self._unread[len(buffer) :]
        data += self._file.read(len(buffer) - len(data))
        buffer[: len(data)] = data
        self.bytes_read += len(data)
        return len(data)


def read_blocks(name: str, on_progress: Callable[[float | None], None]) -> Iterator[bytes]:
    """Yield the decompressed contents of the file `name`, or of standard input, in blocks of `BLOCK_BYTES`.

    `on_progress` receives the fraction that has been read, or None if the size is unknown.

    Raises: PlanError if the file cannot be read or decompressed.
    """
    try:
        with nullcontext(sys.stdin.buffer) if name == STANDARD_INPUT else open(name, "rb") as file:
            size = 0 if name == STANDARD_INPUT else Path(name).stat().st_size
            raw = _PeekedFile(file)
            for magic, command in _OTHER_COMPRESSORS.items():
                if raw.head.startswith(magic):
                    raise PlanError(f"its compression is not supported. Unpack it first, with `{command}`.")
            module = next((module for magic, module in _DECOMPRESSORS.items() if raw.head.startswith(magic)), "")
            with import_module(module).open(raw) if module else raw as data:
                while block := data.read(BLOCK_BYTES):
                    on_progress(raw.bytes_read / size if size else None)
                    yield block
    except Exception as error:
        if isinstance(error, OSError | EOFError | zlib.error) or type(error).__name__ == "LZMAError":
            raise PlanError(f"it cannot be read: {getattr(error, 'strerror', None) or error}") from None
        raise


def convert_to_utf8(blocks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the text in `blocks` without a byte-order mark, and as UTF-8 if it is UTF-16 or UTF-32."""
    first = next(blocks, b"")
    encoding, mark_bytes = detect_encoding(first)
    text = chain([first[mark_bytes:]], blocks)
    return text if encoding == "utf-8" else (part.encode() for part in codecs.iterdecode(text, encoding, "replace"))


def split_lines(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the lines of the text in `blocks`, without their endings, which may be LF, CR LF or CR."""
    return chain.from_iterable(_split_blocks(blocks))


def _split_blocks(blocks: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Yield, for each of `blocks`, the lines that end in it."""
    unfinished: list[bytes] = []
    for block in blocks:
        end = block.rfind(b"\n") + 1 or block.rfind(b"\r", 0, -1) + 1  # A final CR may be the first half of CR LF.
        if end:
            yield b"".join([*unfinished, block[:end]]).splitlines()
            unfinished.clear()
        unfinished.append(block[end:])
    yield b"".join(unfinished).splitlines()
