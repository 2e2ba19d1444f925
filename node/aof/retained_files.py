"""The files from which a cluster's past can be restored, in the directory `retained` of each AOF. Performs I/O: files.

    appendonlydir/retained/roles.jsonl                  a `RoleRecord` for each change of the node's role, slots or file
                           1798000000.3.generation      the manifest of an AOF that a rewrite replaced at that Unix time
                           appendonly.aof.3.base.rdb    the files that such manifests list
                           appendonly.aof.3.incr.aof.T.noops  the no-ops of one record's time (`noop_log.py`)
                           removed-ID/                  the AOF directory of a node that has left the cluster

An AOF's timestamps give the node's data at any second, and the records say which node's data counted for each slot, in
which of its files, and between which replication offsets (`role_log.py`).
"""

import math
from collections.abc import Container
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.slots import SlotRange
from hashslot.node.aof.file_format import read_file_fields
from hashslot.node.aof.manifest import Manifest, ManifestError, parse_manifest

RETAINED_DIRECTORY = "retained"
ROLES_FILE = "roles.jsonl"
GENERATION_SUFFIX = ".generation"
NOOPS_SUFFIX = ".noops"
REMOVED_NODE_PREFIX = "removed-"
_LONGEST = 1 << 63


class RoleRecord(Struct, frozen=True, omit_defaults=True):
    """A node's part in its cluster, from `time_ms` on. A replica has only the time and the offset.

    Attributes:
        shard: The shard whose primary the node is.
        owners: The starts of the IDs of all nodes that own slots, by which a reader notices that one's files are missing.
        importing: The slots that it imports key by key. It has the only copy of some of their keys.
        incoming: The slots that it imports atomically. It has all their keys once their owner has given them up.
        lacks_data: Whether its AOF is off or incomplete.
        file: The incremental file that gets its writes.
        noops: The file that gets its no-ops. That is named after `file`, and retained with it.
        history, offset: The position of its data at `time_ms`.
        end_ms, end_offset: The last time at which it is known to have had no successor, and its offset then. The time
            is 0 if there is none, and None in the records of version 0.8, which end with `owners`.
        follows_step: Whether its clock has stepped since the previous record.
    """

    time_ms: int
    shard: str = ""
    config_epoch: int = 0
    slots: tuple[SlotRange, ...] = ()
    importing: tuple[SlotRange, ...] = ()
    incoming: tuple[SlotRange, ...] = ()
    lacks_data: bool = False
    node: str = ""
    owners: tuple[str, ...] = ()
    file: str = ""
    noops: str = ""
    history: int = 0
    offset: int = 0
    follows_step: bool = False
    end_ms: int | None = None
    end_offset: int = 0

    def encode(self) -> bytes:
        """Return the record's line. It begins with the newline, so that it cannot join a line that a crash has torn.

        Spaces leave room for any end. A power loss could otherwise keep the new line, and the file's old length.
        """
        width = len(msgspec.json.encode(replace(self, end_ms=_LONGEST, end_offset=_LONGEST))) if self.shard else 0
        return b"\n" + msgspec.json.encode(self).ljust(width)


class Generation(Struct, frozen=True):
    """A base and its incremental files. They give the data at the start of each second after `start_s`, up to `end_s`."""

    manifest_path: Path
    files: list[Path]
    start_s: int
    end_s: float


def read_roles(aof_directory: Path) -> list[RoleRecord]:
    """Return the records of the node with this AOF directory, without any torn ones. Raises: OSError."""
    records = []
    for line in (aof_directory / RETAINED_DIRECTORY / ROLES_FILE).read_bytes().splitlines():
        with suppress(msgspec.DecodeError):
            records.append(msgspec.json.decode(line, type=RoleRecord))
    return records


def read_creation_time_s(base: Path) -> int:
    """Return the Unix time at which the snapshot in the AOF file `base` began, or 0 if it has none. Raises: OSError."""
    return int(read_file_fields(base).get(b"ctime", 0))


def list_noop_files(aof_directory: Path, names: Container[str]) -> list[Path]:
    """Return the files of no-ops that belong to the incremental files with these `names`."""
    paths = (aof_directory / RETAINED_DIRECTORY).glob(f"*{NOOPS_SUFFIX}")
    return [path for path in paths if path.stem.rpartition(".")[0] in names]


def name_generation(manifest: Manifest, end_s: int) -> str:
    """Return the name under which to retain `manifest`, whose AOF was replaced at `end_s`."""
    return f"{end_s}.{manifest.data_files[0].sequence}{GENERATION_SUFFIX}"


def list_generations(aof_directory: Path) -> list[Generation]:
    """Return the complete generations in an AOF directory, oldest first. The current AOF is the last, and has no end.

    Raises: OSError if a file exists, but cannot be read.
    """
    retained = aof_directory / RETAINED_DIRECTORY
    generations = []
    for path in [*aof_directory.glob("*.manifest"), *retained.glob(f"[0-9]*{GENERATION_SUFFIX}")]:
        with suppress(FileNotFoundError, ManifestError, IndexError, ValueError):
            names = [entry.name for entry in parse_manifest(path.read_bytes()).data_files]
            files = [aof_directory / name if (aof_directory / name).exists() else retained / name for name in names]
            end_s = int(path.name.partition(".")[0]) if path.parent == retained else math.inf
            if all(file.exists() for file in files) and not path.name.startswith("outdated."):
                generations.append(Generation(path, files, read_creation_time_s(files[0]), end_s))
    return sorted(generations, key=lambda generation: (generation.end_s, generation.start_s))
