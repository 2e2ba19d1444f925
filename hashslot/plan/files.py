"""Stream a file as blocks or lines, whatever its compression and line endings. Performs I/O: reads files."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain

from hashslot.formats.input_file import InputFile, UnreadableFileError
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
