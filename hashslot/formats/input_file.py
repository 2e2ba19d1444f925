"""Stream a file or standard input, and decompress it if its first bytes call for that. Performs I/O: reads files."""

import io
import os
import zlib
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from importlib import import_module

from hashslot.node.base.standard_streams import get_standard_input

STANDARD_INPUT = "-"
BLOCK_BYTES = 1 << 18
_COMPRESSIONS = {
    "gzip": ((b"\x1f\x8b",), "gzip"),
    "bzip2": (tuple(b"BZh%d1AY" % level for level in range(1, 10)), "bz2"),
    "xz": ((b"\xfd7zXZ\0",), "lzma"),
}
"""Each supported compression -> the bytes with which its files may start, and the module that reads them."""
_REFUSALS = {
    b"\x28\xb5\x2f\xfd": "its compression is not supported. Unpack it first, with `zstd -dc`.",
    b"\x04\x22\x4d\x18": "its compression is not supported. Unpack it first, with `lz4 -dc`.",
    b"PK\x03\x04": "it is a ZIP archive or a spreadsheet. Unpack it first, with `unzip -p`, or save the sheet as CSV.",
}
"""The first bytes of a file with any other compression -> what to do with it."""


def is_stream(name: str) -> bool:
    """Return whether the file `name` can be read only once, as a pipe, a terminal or `STANDARD_INPUT` can."""
    is_stored = os.path.isfile(name) or os.path.isdir(name) or os.path.realpath(name) == os.devnull
    return name == STANDARD_INPUT or (os.path.exists(name) and not is_stored)


class UnreadableFileError(Exception):
    """A file cannot be read or decompressed. The message gives the reason, but not the file's name."""


class InputFile:
    """A file that may be compressed. Its attributes are set as it is read.

    Attributes:
        compression: "gzip", "bzip2", "xz" or "".
        size: Its bytes before decompression, or 0 if that is unknown.
        bytes_read: How many of those have been read. From a pipe, it counts the bytes after decompression.
    """

    def __init__(self, name: str) -> None:
        """Create a reader for the possibly compressed file `name`, which may be `STANDARD_INPUT`. Nothing is opened yet."""
        self._name = name
        self.compression = ""
        self.size = self.bytes_read = 0

    def read_blocks(self) -> Iterator[bytes]:
        """Yield the decompressed contents in blocks of `BLOCK_BYTES`.

        Raises: UnreadableFileError if the file cannot be read or decompressed.
        """
        is_standard_input = self._name == STANDARD_INPUT
        try:
            with nullcontext(get_standard_input()) if is_standard_input else open(self._name, "rb") as file:
                self.size = 0 if is_standard_input else os.fstat(file.fileno()).st_size
                with self._decompress(file) as data:
                    while block := data.read(BLOCK_BYTES):
                        self.bytes_read = file.tell() if file.seekable() else self.bytes_read + len(block)
                        yield block
        except Exception as error:
            # Python may lack lzma, so it is imported only for a file that needs it.
            if isinstance(error, OSError | EOFError | zlib.error) or type(error).__name__ == "LZMAError":
                raise UnreadableFileError(getattr(error, "strerror", None) or str(error)) from None
            raise

    def _decompress(self, file: io.BufferedReader) -> AbstractContextManager[io.BufferedIOBase]:
        """Return a stream of the decompressed contents of `file`.

        Raises: UnreadableFileError if its compression is not supported.
        """
        for compression, (starts, module) in _COMPRESSIONS.items():
            if file.peek().startswith(starts):
                self.compression = compression
                stream: io.BufferedIOBase = import_module(module).open(file)
                return stream
        for start, refusal in _REFUSALS.items():
            if file.peek().startswith(start):
                raise UnreadableFileError(refusal)
        return nullcontext(file)
