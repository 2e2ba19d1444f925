"""CLUSTERSCAN: SCAN through all of a cluster, as Valkey has it: slot by slot, each at the node that owns it.

A cursor is `layout-{tag}-place`. Clients find its node by the tag, as for a key. The place is good on the node with this
layout only: another one, after a failover, begins the slot anew.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.cluster.commands import require_cluster
from hashslot.node.commands.generic.commands import filter_scanned_keys, parse_scan_options
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context

group = CommandGroup("cluster")

_TAG_LENGTH = 6
_FIRST_TAG_LETTER = 0x68
"""The first of eight letters, h to o: with three bits each, six of them reach every slot."""
_NO_LAYOUT = b"0"
_SLOT_BITS = 14
_MAX_SLOTS_PER_CALL = 2048
"""Through so many slots, empty ones too, one call goes."""


def _encode_tag(bits: int) -> bytes:
    return bytes(_FIRST_TAG_LETTER | bits >> 3 * at & 7 for at in range(_TAG_LENGTH))


@cache
def _compute_crc_basis() -> dict[int, tuple[int, int]]:
    """A checksum is linear: to turn a bit of the text turns the same bits of the slot, whatever else is there. By the
    highest bit that it turns in the slot: all of those, and what to turn in the text."""
    begin, found = key_slot(_encode_tag(0)), dict[int, tuple[int, int]]()
    for at in range(3 * _TAG_LENGTH):
        slot, text = key_slot(_encode_tag(1 << at)) ^ begin, 1 << at
        while slot and slot.bit_length() in found:
            other = found[slot.bit_length()]
            slot, text = slot ^ other[0], text ^ other[1]
        if slot:
            found[slot.bit_length()] = slot, text
    return found


def find_tag_for_slot(slot: int) -> bytes:
    """Six letters in this slot."""
    missing, text = slot ^ key_slot(_encode_tag(0)), 0
    while missing:
        turned = _compute_crc_basis()[missing.bit_length()]
        missing, text = missing ^ turned[0], text ^ turned[1]
    return _encode_tag(text)


def _format_cursor(layout: bytes, slot: int, place: int) -> bytes:
    return b"%b-{%b}-%d" % (layout, find_tag_for_slot(slot), place)


@group.command(
    "CLUSTERSCAN cursor [MATCH match-pattern] [COUNT count] [TYPE type] [SLOT slot]",
    arity=-2,
    flags=Flag.READONLY,
    since="9.1.0",
    summary="Walks through all keys of the cluster in small steps: each cursor leads to the node that is next.",
    complexity="O(N) for N keys in the reply.",
    keys=(KeySpec("not_key"),),
    acl=("keyspace",),
    hints=("nondeterministic_output", "request_policy:special", "response_policy:special"),
)
def clusterscan(ctx: Context, args: Args) -> Reply:
    require_cluster(ctx)
    options = parse_scan_options(ctx, args, allow_slot=True)
    only = options.slot
    if args[1] == b"0":
        return [_format_cursor(_NO_LAYOUT, only or 0, 0), []]
    layout, slot, place = _parse_cursor(args[1])
    if only is not None and slot != only:
        raise CommandError("ERR Cursor slot mismatch with SLOT argument")
    own = ctx.node.identity.run_id[:8].encode()
    place, found = place if layout == own else 0, list[bytes]()
    database, last = ctx.database, slot + _MAX_SLOTS_PER_CALL
    while len(found) < options.count and slot < last:
        if database.slots[slot]:
            cursor, more = database.scan(place << _SLOT_BITS | slot, options.count - len(found), slot)
            found += more
            place = cursor >> _SLOT_BITS
            if place:
                break
        slot, place = slot + 1, 0
        if slot == SLOT_COUNT or only is not None:
            return [b"0", filter_scanned_keys(ctx, found, options)]
        if not ctx.node.executor.serves_slot(slot):
            return [_format_cursor(_NO_LAYOUT, slot, 0), filter_scanned_keys(ctx, found, options)]
    return [_format_cursor(own, slot, place), filter_scanned_keys(ctx, found, options)]


def _parse_cursor(cursor: bytes) -> tuple[bytes, int, int]:
    """Layout, slot and place."""
    parts = cursor.split(b"-")
    place = parse_int(parts[-1])
    if len(parts) != 3 or place is None or place < 0:
        raise CommandError("ERR Invalid cursor")
    return parts[0], key_slot(parts[1]), place
