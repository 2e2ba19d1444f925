"""Look up a hash as the current client sees it: without its expired fields.

The node deletes expired fields in the background. They are still there when a command runs if it cannot: on a replica,
while writes are paused, or if more have expired than one iteration deletes.
"""

from hashslot.node.protocol.registry import Args
from hashslot.node.state.context import Context
from hashslot.node.types.hash import Hash, create_hash


def read_hash(ctx: Context, key: bytes) -> Hash | None:
    """Return the hash at `key` with all its fields, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    return ctx.read_as(key, Hash)


def lookup_visible_hash(ctx: Context, key: bytes) -> Hash:
    """Return the hash at `key` without its expired fields, or an empty hash if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    hash_value = read_hash(ctx, key)
    if hash_value is None:
        return create_hash()
    return hash_value.without_expired(ctx.expiry_cutoff_ms) if hash_value.has_expired_fields(ctx.now_ms) else hash_value


def get_visible_value(ctx: Context, hash_value: Hash, field: bytes) -> bytes | None:
    """Return the value of `field`, or None if it is missing or has expired."""
    return None if is_hidden(ctx, hash_value, field) else hash_value.get(field)


def is_hidden(ctx: Context, hash_value: Hash, field: bytes) -> bool:
    """Return whether `field` has expired for the current client."""
    return hash_value.has_expired_fields(ctx.now_ms) and hash_value.is_expired(field, ctx.expiry_cutoff_ms)


def lookup_hash_for_write(ctx: Context, args: Args) -> Hash | None:
    """Return the hash that the write request `args` changes, or None if it does not exist.

    Any expired field that an argument names is deleted first, so that the write does not inherit its value or its TTL.

    Raises: CommandError if the key holds another type.
    """
    key = args[1]
    hash_value: Hash | None = ctx.write_as(key, Hash)
    if hash_value is None or not hash_value.has_expired_fields(ctx.now_ms):
        return hash_value
    cutoff_ms = ctx.expiry_cutoff_ms
    expired = [field for field in dict.fromkeys(args[2:]) if hash_value.is_expired(field, cutoff_ms)]
    if not expired or not ctx.may_delete_expired(writes=True):
        return hash_value
    for field in expired:
        hash_value.remove(field)
    ctx.finish_field_expiry(key, hash_value, expired)
    return ctx.write_as(key, Hash)


def get_or_create_hash(ctx: Context, args: Args) -> Hash:
    """Return the hash that the write request `args` changes, creating it if it does not exist.

    Raises: CommandError if the key holds another type.
    """
    hash_value = lookup_hash_for_write(ctx, args)
    if hash_value is None:
        hash_value = create_hash()
        ctx.set(args[1], hash_value)
    return hash_value
