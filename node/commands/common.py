"""What several of the key and server commands have in common, beside `node.commands.arguments`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine import errors
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.keyspace import Database, Value
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, RDB_VERSION_VALKEY, EncodingLimits, SaveOptions
from hashslot.node.types.hash import Hash

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context
    from hashslot.node.engine.interfaces import Node


def get_database(node: Node, index: int) -> Database:
    """The database of that number; CommandError when there is none."""
    if not 0 <= index < len(node.databases):
        raise CommandError(errors.INVALID_DB)
    return node.databases[index]


def build_save_options(node: Node) -> SaveOptions:
    """How values are written to payloads, by the settings of this node."""
    config = node.config
    limits = EncodingLimits(config.hash_max_listpack_entries, config.hash_max_listpack_value)
    version = RDB_VERSION_VALKEY if config.dump_payload_format == "valkey" else RDB_VERSION_FIELD_EXPIRY
    return SaveOptions(limits, compress=config.rdbcompression, version=version)


def track_field_expiry(ctx: Context, key: bytes, found: Hash) -> None:
    """Fields of the hash at `key` may expire earlier than before, or under another key."""
    next_ms = ctx.database.schedule_field_expiry(key, found)
    if next_ms is not None and next_ms < ctx.node.next_field_expiry_ms:
        ctx.node.next_field_expiry_ms = next_ms


def store_value(ctx: Context, key: bytes, value: Value, expiry_ms: int | None) -> None:
    """Put a value with its deadline where the context points."""
    ctx.set(key, value)
    if expiry_ms is not None:
        ctx.set_expiry(key, expiry_ms)
    if type(value) is Hash and value.expiries is not None:
        value.expiries.scheduled_ms = None
        track_field_expiry(ctx, key, value)


def get_expiry_delete_command(ctx: Context) -> bytes:
    """The command by which the removal of a key whose time has come is told."""
    return b"UNLINK" if ctx.node.config.lazyfree_lazy_expire else b"DEL"
