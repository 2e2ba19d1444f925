"""CLUSTERSCAN: iterate over the keys of a whole cluster, as in Valkey, slot by slot on each slot's owner.

A cursor has the form `layout-{tag}-position`. Clients route it by its hash tag, like a key. `layout` identifies the
server process, because `position` is valid only there. Any other process, for example after a failover, restarts the
slot from its beginning.
"""

import re
from functools import cache, lru_cache

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.commands.generic.listing import ScanOptions, filter_scanned_keys, parse_scan_options
from hashslot.node.kernels.scalars import filter_by_glob
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = CommandGroup("cluster")

_TAG_LENGTH = 6
_FIRST_TAG_LETTER = 0x68
"""The first of the eight tag letters, h to o. Each encodes three bits, so six letters can reach every slot."""
_NO_LAYOUT = b"0"
_SLOT_BITS = 14
_MAX_SLOTS_PER_CALL = 2048
"""The most slots, including empty ones, that one call visits."""
_GLOB_SPECIAL = re.compile(rb"[*?\[\\]")
_FIRST_HASH_TAG = re.compile(rb"[^{]*\{[^}]+\}")


def _encode_tag(bits: int) -> bytes:
    """Return a six-letter hash tag that encodes the low 18 bits of the integer `bits`, three bits per letter."""
    return bytes([_FIRST_TAG_LETTER | bits >> 3 * index & 7 for index in range(_TAG_LENGTH)])


_BASE_SLOT = key_slot(_encode_tag(0))


@cache
def _compute_crc_basis() -> dict[int, tuple[int, int]]:
    """Return the table that `find_tag_for_slot` uses to construct a hash tag for any given slot.

    Each value is a pair of bitmasks (slot bits, tag bits): flipping those tag bits flips exactly those bits of the slot
    number, because CRC16 is linear. The key is the bit length of the slot mask. The table is a basis found by Gaussian
    elimination.
    """
    basis: dict[int, tuple[int, int]] = {}
    for bit in range(3 * _TAG_LENGTH):
        slot, tag_bits = key_slot(_encode_tag(1 << bit)) ^ _BASE_SLOT, 1 << bit
        while slot and slot.bit_length() in basis:
            other = basis[slot.bit_length()]
            slot, tag_bits = slot ^ other[0], tag_bits ^ other[1]
        if slot:
            basis[slot.bit_length()] = slot, tag_bits
    return basis


@lru_cache(maxsize=256)
def find_tag_for_slot(slot: int) -> bytes:
    """Return a six-letter hash tag that hashes to `slot`."""
    missing, tag_bits = slot ^ _BASE_SLOT, 0
    while missing:
        flips = _compute_crc_basis()[missing.bit_length()]
        missing, tag_bits = missing ^ flips[0], tag_bits ^ flips[1]
    return _encode_tag(tag_bits)


def _format_cursor(layout: bytes, slot: int, position: int) -> bytes:
    """Return the CLUSTERSCAN cursor `layout-{tag}-position`, which resumes the scan at `position` within `slot`.

    The hash tag routes the cursor to the slot's owner. `layout` identifies the server process in which `position` is
    valid.
    """
    return b"%b-{%b}-%d" % (layout, find_tag_for_slot(slot), position)


def _find_pattern_slot(pattern: bytes) -> int | None:
    """Return the slot of all keys that match the glob `pattern`, or None if they can be in several slots."""
    literal = _GLOB_SPECIAL.split(pattern, maxsplit=1)[0]
    return key_slot(literal) if literal == pattern or _FIRST_HASH_TAG.match(literal) else None


@group.command(
    "CLUSTERSCAN cursor [MATCH match-pattern] [COUNT count] [TYPE type] [SLOT slot]",
    arity=-2,
    flags=Flag.READONLY,
    since="9.1.0",
    valkey_since="9.1.0",
    summary="Iterates over the keys of the whole cluster. Each cursor routes the client to the next node.",
    complexity="O(N) for N keys in the reply.",
    keys=(KeySpec("not_key"),),
    acl=("keyspace",),
    hints=("nondeterministic_output", "request_policy:special", "response_policy:special"),
)
def clusterscan(ctx: Context, args: Args) -> Reply:
    """Handle CLUSTERSCAN: reply with the next cursor and a batch of keys, like SCAN but across the whole cluster.

    Slots are scanned in order. The cursor's hash tag routes the client's next call to the owner of the slot to scan.
    If the pattern fixes the hash tag, only its slot is scanned.
    """
    require_cluster(ctx)
    options = parse_scan_options(ctx, args, allow_slot=True)
    is_start = args[1] == b"0"
    layout, slot, position = (_NO_LAYOUT, options.slot or 0, 0) if is_start else _parse_cursor(args[1])
    if options.slot not in (None, slot):
        raise CommandError("ERR Cursor slot mismatch with SLOT argument")
    only_slot = _find_pattern_slot(options.pattern)
    if only_slot is None:
        only_slot = options.slot
    elif only_slot < slot or options.slot not in (None, only_slot):
        return [b"0", []]
    if is_start or only_slot not in (None, slot):
        return [_format_cursor(_NO_LAYOUT, only_slot or 0, 0), []]
    own_layout = ctx.node.identity.run_id[:8].encode()
    position, keys = position if layout == own_layout else 0, list[bytes]()
    database, last = ctx.database, slot + _MAX_SLOTS_PER_CALL
    while len(keys) < options.count and slot < last:
        if database.slots[slot]:
            cursor, batch = database.scan(position << _SLOT_BITS | slot, options.count - len(keys), slot)
            keys += batch
            position = cursor >> _SLOT_BITS
            if position:
                break
        slot, position = slot + 1, 0
        if slot == SLOT_COUNT or only_slot is not None:
            return [b"0", _filter_keys(ctx, keys, options)]
        if not ctx.node.executor.serves_slot(slot):
            return [_format_cursor(_NO_LAYOUT, slot, 0), _filter_keys(ctx, keys, options)]
    return [_format_cursor(own_layout, slot, position), _filter_keys(ctx, keys, options)]


def _filter_keys(ctx: Context, keys: list[bytes], options: ScanOptions) -> list[bytes]:
    """Return those of `keys` that pass the MATCH and TYPE options and have not expired. `*` includes the empty key."""
    return filter_scanned_keys(ctx, keys if options.pattern == b"*" else filter_by_glob(keys, options.pattern), options)


def _parse_cursor(cursor: bytes) -> tuple[bytes, int, int]:
    """Split a CLUSTERSCAN cursor into the ID of the server process that issued it, the slot, and the position in the slot.

    Raises: CommandError if the cursor is malformed.
    """
    parts = cursor.split(b"-")
    position = parse_int(parts[-1])
    if len(parts) != 3 or position is None or position < 0:
        raise CommandError("ERR Invalid cursor")
    return parts[0], key_slot(parts[1]), position
