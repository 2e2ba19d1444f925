"""Stream a file as blocks or lines, whatever its compression and line endings. Performs I/O: reads files."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import chain
from pathlib import Path

from hashslot.formats.input_file import BLOCK_BYTES, InputFile, UnreadableFileError
from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.plan.records import PlanError


def read_blocks(name: str, on_progress: Callable[[float | None], None]) -> Iterator[bytes]:
    """Yield the decompressed contents of the file `name`, or of standard input, in blocks.

    `on_progress` receives the fraction that has been read, or None if the size is unknown.

    Raises: PlanError if the file cannot be read or decompressed.
    """
    file = InputFile(name)
    try:
        for block in file.read_blocks():
            on_progress(file.bytes_read / file.size if file.size else None)
            yield block
    except UnreadableFileError as error:
        raise PlanError(f"it cannot be read: {error}") from None


def read_verified_blocks(name: str, on_progress: Callable[[float | None], None]) -> Iterator[bytes]:
    """Like `read_blocks`, but yield the content of the AOF file `name`, which has checksums and may end with zeros."""
    try:
        with closing(VerifiedFile(Path(name))) as file:
            if file.damage:
                raise PlanError(f"it is corrupt at offset {file.end}", file.damage, "See `hashslot aof check`.")
            while block := file.read(BLOCK_BYTES):
                on_progress(file.tell() / file.size)
                yield block
    except OSError as error:
        raise PlanError(f"it cannot be read: {error.strerror}") from None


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
