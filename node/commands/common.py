"""Helpers shared by several key and server commands. Argument parsing is in `arguments.py`."""

from functools import lru_cache
from typing import TYPE_CHECKING

from hashslot.cluster.routing import DOWN
from hashslot.node.keyspace.database import Database, Value
from hashslot.node.keyspace.dict_keyspace import NO_EXPIRY
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, RDB_VERSION_VALKEY, EncodingLimits, SaveOptions
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.types.hash import Hash
from hashslot.node.types.series.time_series import TimeSeries

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.settings.config import Config
    from hashslot.node.state.context import Context


def get_database(node: Node, index: int) -> Database:
    """Return the database numbered `index`.

    Raises: CommandError if the index is out of range.
    """
    if not 0 <= index < len(node.databases):
        raise CommandError(errors.INVALID_DB)
    return node.databases[index]


def check_may_propagate(ctx: Context) -> None:
    """Raise CommandError if this primary must not propagate commands, because a replica may have data that it lacks.

    Call this from a command that propagates although it is not flagged as a write.
    """
    if ctx.node.replication.must_keep_offset:
        raise CommandError(DOWN.text)


def build_save_options(config: Config) -> SaveOptions:
    """Return the options for serializing DUMP payloads, according to the settings `config`."""
    version = RDB_VERSION_VALKEY if config.dump_payload_format == "valkey" else RDB_VERSION_FIELD_EXPIRY
    return _create_options(config.hash_max_listpack_entries, config.hash_max_listpack_value, config.rdbcompression, version)


@lru_cache(maxsize=1)
def _create_options(hash_entries: int, hash_value: int, compress: bool, version: int) -> SaveOptions:
    """Return the `SaveOptions` with these values. Creating them costs as much as serializing a short value."""
    return SaveOptions(EncodingLimits(hash_entries, hash_value), compress=compress, version=version)


def store_value(ctx: Context, key: bytes, value: Value, expiry_ms: int | None) -> None:
    """Store `value` at `key` in the context's current database and slot, with an optional absolute expiry time."""
    if type(value) is TimeSeries:
        value.adopt_key(key)
    ctx.set(key, value, NO_EXPIRY if expiry_ms is None else max(expiry_ms, 0))
    if type(value) is Hash and value.expiries is not None:
        ctx.schedule_field_expiry(key, value)


def get_expiry_delete_command(ctx: Context) -> bytes:
    """Return the command that propagates the deletion of an expired key: UNLINK or DEL, per `lazyfree-lazy-expire`."""
    return b"UNLINK" if ctx.config.lazyfree_lazy_expire else b"DEL"
