"""Replace the data of a running node with that of its AOF (DEBUG LOADAOF). Performs I/O: flushes and reads the AOF."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster.catalog import Catalog
from hashslot.node.binary.errors import LoadError

if TYPE_CHECKING:
    from hashslot.node.aof.append_only_file import AppendOnlyFile
    from hashslot.node.assembly.node import Node


def reload_aof(node: Node, aof: AppendOnlyFile, drop_keys: Callable[[], object]) -> None:
    """Flush `aof`, call `drop_keys`, and load the AOF into `node`, blocking until done. Nothing is propagated.

    Raises: LoadError. The data is unchanged if there is no complete AOF, and incomplete if the AOF is corrupt.
    """
    try:
        aof.flush_for_reading()
    except OSError as error:
        raise LoadError(f"The append-only file cannot be written: {error.strerror}") from None
    paths = [aof.directory.file_path(entry) for entry in aof.directory.manifest.data_files]
    if not paths:
        raise LoadError(f"There is no append-only file in {aof.directory.path}")
    drop_keys()
    node.blocking.serve_ready_keys()  # Blocked clients must not consume what the history only holds for a while.
    node.dataset.load_libraries(())
    node.search.install(Catalog())
    could_save = node.rdb_saver.can_save
    node.rdb_saver.allow_saving(False)
    try:
        busy = node.script_runner.busy
        with node.replication.mute(), node.observers.mute(), node.context.save_selection(), busy.forbid_suspension():
            node.create_aof_loader(lambda error: None).replay_blocking(paths)
    finally:
        node.rdb_saver.allow_saving(could_save)
        node.search.rebuild()
