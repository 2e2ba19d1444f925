"""Turn an AOF into an RDB file of its data at a past second. Performs I/O: files and a subprocess.

A private node loads a copy of the AOF, so the original is only read. It has no ports and no timers, and runs in a process
of its own, which ends by itself and returns its memory.
"""

import asyncio
import os
import random
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.admin.backup.past import ShardPast, format_time
from hashslot.admin.backup.stretches import Stretch
from hashslot.admin.byte_progress import show_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.formats.input_file import BLOCK_BYTES
from hashslot.node.aof.file_format import CorruptAofError
from hashslot.node.aof.reader import AofReader, find_cut
from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.node.base.subprocesses import build_python_command
from hashslot.node.protocol.errors import ProtocolError

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node

_DATABASES = 256
_PROGRESS_INTERVAL_S = 0.2


def find_lengths(shard: ShardPast, files: Sequence[VerifiedFile], until_s: int | None) -> tuple[list[int], bool]:
    """Return how many bytes of each of the open `files` of `shard` precede the second `until_s`, or how many they have.

    Also returns whether anything shows that they reach that second. Raises: AdminError if they lack it; OSError.
    """
    lengths = [file.size for file in files]
    if until_s is None:
        return lengths, True
    if shard.stretch is not None and shard.stretch.record.file:
        return [*lengths[:-1], min(lengths[-1], _find_recorded_end(files[-1], shard.stretch, until_s))], True
    try:
        first_s, cut = find_cut([file for file in files if file.path.suffix != ".rdb"], until_s)
    except CorruptAofError as error:
        raise AdminError(f"{shard.location} cannot be restored to that time, because {error}") from None
    if shard.stretch is None and first_s is None:
        raise AdminError(f"{shard.location} has no timestamps, which --until needs. They come from aof-timestamp-enabled")
    if shard.stretch is None and first_s is not None and first_s >= until_s:
        raise AdminError(f"{shard.location} reaches back only to {format_time(first_s + 1)}. Give that time or a later one")
    return (lengths, shard.has_later_record) if cut is None else ([*lengths[: files.index(cut[0])], cut[1]], True)


def _find_recorded_end(file: VerifiedFile, stretch: Stretch, until_s: int) -> int:
    """Return how many bytes of `file` precede the second `until_s` of `stretch`. Raises: AdminError if it lacks some."""
    reader = AofReader(file)
    with suppress(ProtocolError, ValueError):  # Any damage is left for the node to judge.
        for stamp in reader.iter_timestamps():
            if stamp.replication_offset >= stretch.limit >= stretch.end_offset:
                return stamp.file_offset
            if stamp.second >= until_s and stretch.record.offset <= stamp.replication_offset < stretch.limit:
                return stamp.file_offset
    _require_intact(file)
    if (reached := min(reader.replication_offset, stretch.limit)) < stretch.end_offset:
        raise AdminError(
            f"{file.path} ends at the replication offset {reached:,}, but its shard went on to {stretch.end_offset:,}. "
            "It is an old copy, or has lost writes. Give the node's present directory, or an earlier time"
        )
    return file.tell()


def _require_intact(file: VerifiedFile) -> None:
    """Raise AdminError if damaged data follows the content of `file`."""
    if file.damage:
        raise AdminError(
            f"{file.path} is damaged at offset {file.end}: {file.damage}. Give an earlier time or another copy, "
            "or see `hashslot aof check`"
        )


def replay_aof(files: Sequence[VerifiedFile], lengths: Sequence[int], scratch: Path, *, is_member: bool) -> Path:
    """Replay the first `lengths` bytes of the AOF `files`, and return a new RDB file in `scratch` with the result.

    `is_member` says that a node of a hashslot cluster wrote the AOF. Raises: AdminError if it is damaged; OSError.
    """
    directory = Path(tempfile.mkdtemp(dir=scratch))
    copy = directory / "appendonly.aof"  # The single file of Redis 6, which may begin with RDB data.
    with copy.open("wb") as output:
        for file, remaining in zip(files, lengths, strict=False):
            if remaining >= file.size:
                _require_intact(file)
            file.seek(0)
            while block := file.read(min(remaining, BLOCK_BYTES)):
                remaining -= output.write(block)
    command, environment = build_python_command(["-m", __name__, str(directory), str(is_member)])
    result = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False)
    if result.returncode:
        reason = os.fsdecode(result.stdout).strip() or f"the process has ended with status {result.returncode}"
        advice = "Load a copy in a server with its writer's settings, or see `hashslot aof check`"
        raise AdminError(f"the AOF in {files[0].path.parent} cannot be replayed: {reason}. {advice}")
    return directory / "dump.rdb"


def create_private_node(loop: asyncio.AbstractEventLoop, directory: str = ".") -> Node:
    """Return an empty node without ports, timers or a log. Nothing expires in it, because the target's clock decides."""
    from hashslot.node.base.logs import log
    from hashslot.node.net.server import NodeServer
    from hashslot.node.settings.config import Config

    log.disabled = True
    config = Config()
    config.load("dir", [directory])
    config.load("databases", [str(_DATABASES)])
    config.load("import-mode", ["yes"])
    return NodeServer(config, loop, random.Random()).node


async def _convert_to_rdb(directory: str, is_member: bool) -> str:
    """Load the AOF in `directory`, replace it with an RDB file, and return the reason for a failure, or ""."""
    from hashslot.node.dataset.rdb_saver import write_rdb_blocking

    loop = asyncio.get_running_loop()
    node, result = create_private_node(loop, directory), loop.create_future()
    if is_member:
        node.catalog_keeper.expect_member_aof()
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
    failure = asyncio.run(_convert_to_rdb(sys.argv[1], sys.argv[2] == "True"))
    print(failure, flush=True)
    os._exit(bool(failure))  # Freeing the keys one by one would only take time.
