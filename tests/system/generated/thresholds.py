"""Shrinks the sizes above which a node works in several steps, so that the clients' small values take those paths."""

from random import Random

from hashslot.node.migration.jobs import SlotMigrations
from tests.support.simulated.patching import replace_everywhere
from tests.system.generated.requests import LOCAL_STREAM_FIELDS

_COUNTS, _BYTES = (1, 2, 5), (512, 4096)
_SMALL_VALUES = {
    "aof.rewrite._SLICES_PER_WRITE": _COUNTS,
    "migration.sender.COST_PER_SLICE": (16, 128),
    "migration.slot_cleaner._KEYS_PER_COMMAND": _COUNTS,
    "migration.slot_cleaner._KEYS_PER_SLICE": _COUNTS,
    "migration.slot_snapshot._KEYS_PER_MSET": _COUNTS,
    "migration.value_chunks.CHUNK_BYTES": (64, 512),
    "persistence.encodings.arrays._CHUNK_ELEMENTS": _COUNTS,
    "persistence.encodings.hashes._CHUNK_FIELDS": _COUNTS,
    "persistence.encodings.sets._CHUNK_MEMBERS": _COUNTS,
    "persistence.encodings.streams._PART_BYTES_MIN": (1 << 15, 1 << 14, 1 << 12),
    "persistence.encodings.zsets._CHUNK_MEMBERS": _COUNTS,
    "loading.rdb_loader.CHUNK_BYTES": _BYTES,
    "dataset.rdb_saver.BYTES_PER_SLICE": _BYTES,
    "dataset.rdb_saver.KEYS_PER_SLICE": (4, 32),
    "replication.disk_load.BYTES_PER_SLICE": _BYTES,
    "replication.stream_applier.COMMANDS_PER_SLICE": _COUNTS,
    "queries.search.deletion._KEYS_PER_STEP": _COUNTS,
    "types.sizes.LARGE_ELEMENTS": (0, 0, 1, 4),
}
"""The choices for each constant, by its path in `hashslot.node`."""
_SMALL_QUERY_VALUES = {
    "queries.lanes._OTHER_WIDTH": (1,),
    "queries.lanes._OVERFLOW": (1, 3),
    "queries.lanes._QUERY_WIDTH": (1, 2),
    "queries.search.loading_budget.STEP_BYTES": (16, 256),
    "search.indexer._BRIEF_SCAN_DOCUMENTS": (0, 0, 5),
    "search.indexer._KEYS_PER_STEP": _COUNTS,
}


def shrink_thresholds(random: Random) -> None:
    """Give each threshold a small value, for all simulated nodes. Sometimes migrate values as to other servers."""
    _choose_values(random, _SMALL_VALUES)
    if random.random() < 0.3:
        migrate_as_commands()
    _choose_values(random, _SMALL_QUERY_VALUES)  # Chosen last, so that the fixed seeds keep their other choices.


def _choose_values(random: Random, values: dict[str, tuple[int, ...]]) -> None:
    for path, choices in values.items():
        module, _, name = path.rpartition(".")
        replace_everywhere(f"hashslot.node.{module}", name, random.choice(choices))


def migrate_as_commands() -> None:
    """Make the target of each atomic migration decline RDB chunks, as it does if it has a replica of another server."""
    SlotMigrations.accepts_chunks = lambda migrations: False
    LOCAL_STREAM_FIELDS.add(b"iids-added")  # No command sets this statistic.
