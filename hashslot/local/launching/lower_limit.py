"""Keep `hashslot up` from evicting a stored cluster's keys under a lower `maxmemory`. Performs I/O: reads files."""

import math
from collections.abc import Sequence
from pathlib import Path

from hashslot.formats.quantities import format_bytes
from hashslot.local.errors import LaunchError
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.file_format import read_file_fields
from hashslot.node.runtime import kept_settings
from hashslot.node.settings.config import Config


def require_no_eviction(node_directories: Sequence[Path], stored: Config, wanted: Config) -> None:
    """Raise LaunchError if a node may evict keys with the `wanted` settings that it has kept with the `stored` ones."""
    limit, stored_limit = _get_eviction_limit(wanted), _get_eviction_limit(stored)
    for directory in node_directories if limit != stored_limit else ():
        may_be_lower = limit < stored_limit or (directory / kept_settings.FILE_NAME).exists()  # CONFIG SET counts too.
        if may_be_lower and (used := _read_used_memory(directory, wanted)) > limit:
            amount = "may have more data" if used == math.inf else f"has used {format_bytes(int(used))}"
            raise LaunchError(
                f"The node in {directory} {amount}, and would evict keys beyond the new maxmemory of "
                f"{format_bytes(wanted.maxmemory)}. Keep the limit, or add --allow-eviction."
            )


def _get_eviction_limit(settings: Config) -> float:
    """Return the memory beyond which a node with `settings` evicts keys. It may be infinite."""
    return settings.maxmemory if settings.maxmemory and settings.maxmemory_policy != "noeviction" else math.inf


def _read_used_memory(directory: Path, settings: Config) -> float:
    """Return the memory that the node in `directory` used when it stopped, or infinity unless its snapshot shows that."""
    own = Config()
    own.load("dir", [str(directory)])
    for name in ("appenddirname", "appendfilename", "dbfilename"):
        own.load(name, [settings.format_value(name)])
    try:
        if not AofDirectory(own).has_unsaved_writes():
            return int(read_file_fields(directory / settings.dbfilename)[b"used-mem"])
    except OSError, KeyError, ValueError:
        pass
    return math.inf
