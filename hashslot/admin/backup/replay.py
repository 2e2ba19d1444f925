"""Turn an AOF into an RDB file of its data at a past second. Performs I/O: files and a subprocess.

A private node loads a copy of the AOF, so the original is only read. It has no ports and no timers, and runs in a process
of its own, which ends by itself and returns its memory.
"""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO

from hashslot.admin.byte_progress import show_progress
from hashslot.admin.connection import AdminError
from hashslot.formats.input_file import BLOCK_BYTES
from hashslot.node.aof.file_format import TIMESTAMP_PREFIX
from hashslot.node.base.subprocesses import build_python_command
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.replication.stream_parser import StreamParser

_DATABASES = 256
_PROGRESS_INTERVAL_S = 0.2


def replay_aof(files: Sequence[BinaryIO], until_s: float, directory: Path) -> Path:
    """Replay the writes in the AOF `files` that precede the second `until_s`, and return an RDB file with the result.

    `directory` must be empty. Raises: AdminError if the AOF is damaged; OSError.
    """
    copy = directory / "appendonly.aof"  # The single file of Redis 6, which may begin with RDB data.
    with copy.open("wb") as output:
        output.writelines(read_blocks_until(files, until_s))
    command, environment = build_python_command(["-m", __name__, str(directory)])
    result = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False)
    if result.returncode:
        reason = os.fsdecode(result.stdout).strip() or f"the process has ended with status {result.returncode}"
        raise AdminError(f"the AOF in {Path(files[0].name).parent} cannot be replayed: {reason}. See `hashslot aof check`")
    return directory / "dump.rdb"


def read_blocks_until(files: Sequence[BinaryIO], until_s: float) -> Iterator[bytes]:
    """Yield the contents of an AOF's base and incremental `files`, up to the first timestamp of `until_s` or later."""
    base, *increments = files
    yield from iter(partial(base.read, BLOCK_BYTES), b"")
    for file in increments:
        remaining, is_last = _find_end(file, until_s)
        file.seek(0)
        while block := file.read(min(remaining, BLOCK_BYTES)):
            remaining -= len(block)
            yield block
        if is_last:
            return


def _find_end(file: BinaryIO, until_s: float) -> tuple[int, bool]:
    """Return how many bytes of the incremental `file` precede the second `until_s`, and whether more follow.

    The requests are parsed, because a value may look like a timestamp. Any damage is left for the node to judge.
    """
    parser, offset = StreamParser(), 0
    try:
        while block := file.read(BLOCK_BYTES):
            parser.feed(block)
            while request := parser.next_request():
                raw = request[1]
                if raw.startswith(TIMESTAMP_PREFIX) and int(raw[len(TIMESTAMP_PREFIX) :]) >= until_s:
                    return offset, True
                offset += len(raw)
    except ProtocolError, ValueError:
        return os.fstat(file.fileno()).st_size, False
    return file.tell(), False


async def _convert_to_rdb(directory: str) -> str:
    """Load the AOF in `directory`, replace it with an RDB file, and return the reason for a failure, or ""."""
    from hashslot.node.base.logs import log
    from hashslot.node.dataset.rdb_saver import write_rdb_blocking
    from hashslot.node.net.server import NodeServer
    from hashslot.node.settings.config import Config

    log.disabled = True
    config, loop = Config(), asyncio.get_running_loop()
    config.load("dir", [directory])
    config.load("databases", [str(_DATABASES)])
    config.load("import-mode", ["yes"])  # Nothing expires here, because the target's clock decides that.
    node, result = NodeServer(config, loop, random.Random()).node, loop.create_future()
    loader = node.create_aof_loader(result.set_result)
    loader.prepare()
    loader.start()
    with show_progress("Replaying", loader.size) as advance:
        while not result.done():
            bytes_before = loader.bytes_read
            await asyncio.wait([result], timeout=_PROGRESS_INTERVAL_S)
            advance(loader.bytes_read - bytes_before)
    if error := result.result():
        return str(error).partition(". It was not changed")[0].partition("cannot be loaded, ")[2] or str(error)
    try:
        for entry in node.aof.directory.manifest.data_files:
            node.aof.directory.file_path(entry).unlink()
        write_rdb_blocking(node.rdb_saver.path, partial(node.replication.create_rdb_snapshot, False))
    except OSError as cause:
        return f"cannot write to {directory}: {cause.strerror}"
    return ""


if __name__ == "__main__":
    failure = asyncio.run(_convert_to_rdb(sys.argv[1]))
    print(failure, flush=True)
    os._exit(bool(failure))  # Freeing the keys one by one would only take time.
