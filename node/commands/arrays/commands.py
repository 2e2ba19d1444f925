"""Array commands of Redis 8.8 that work on single indexes or on the insert cursor.

Range commands are in `ranges.py`. See https://redis.io/docs/data-types/arrays/.
"""

from hashslot.node.base.version import is_later
from hashslot.node.commands.arguments import SPACES, parse_integer, parse_unsigned
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.kernels.scalars import parse_int
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_DELETE, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.repeats import FREE_USES, check_repeats
from hashslot.node.protocol.resp import BigNumber, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.array import INDEX_MAX, SLICE_BITS, Array

group = CommandGroup("array")

ACL = ("array",)
_READ = Flag.READONLY | Flag.FAST
_WRITE = Flag.WRITE | Flag.DENYOOM | Flag.FAST

_OVERFLOW = "ERR insert index overflow"
_RANGE_SIZE_MAX = 1_000_000


def check_range_size(size: int) -> None:
    """Raise CommandError if a reply with `size` indexes, most of which may be empty, would be too long."""
    if size > _RANGE_SIZE_MAX:
        raise CommandError(f"ERR range exceeds maximum of {_RANGE_SIZE_MAX} items")


def parse_array_index(text: bytes, highest: int = INDEX_MAX) -> int:
    """Parse an array index between 0 and `highest`.

    Raises: CommandError if `text` is not an integer in that range.
    """
    number = parse_int(text)
    if number is None:
        digits = text.partition(b"\0")[0]
        number = parse_int(digits)
        if number is None and (digits := digits.lstrip(SPACES)):
            number = parse_unsigned(digits)
    if number is None or not 0 <= number <= highest:
        raise CommandError("ERR invalid array index")
    return number


def index_reply(number: int) -> Reply:
    """Return an array index as a reply: an integer, or a big number if it does not fit in a signed 64-bit integer."""
    return number if number <= LLONG_MAX else BigNumber(number)


def _get_or_create_array(ctx: Context, key: bytes) -> Array:
    """Return the array at `key` for writing, creating it if the key does not exist."""
    array = ctx.write_as(key, Array)
    if array is None:
        array = Array()
        ctx.set(key, array)
    return array


def _record_changes(ctx: Context, event: str, key: bytes, changes: int) -> None:
    """Add `changes` to the count of changes since the last save, and send the keyspace notification `event` for `key`."""
    ctx.modified(event, key)
    ctx.dirty += changes - 1


def _record_deletions(ctx: Context, event: str, key: bytes, array: Array, count: int) -> Reply:
    """Finish a deletion of `count` elements from `array`, and return `count`.

    Unless `count` is 0, this sends the keyspace notification `event`, and deletes `key` if the array is now empty.
    """
    if count:
        if not array.count:
            ctx.discard(key)
        _record_changes(ctx, event, key, count)
        if not array.count:
            ctx.notify("del", key)
    return count


# Single indexes -------------------------------------------------------------------------------------------------------


@group.command(
    "ARSET key index value [value ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values at consecutive indexes, starting at the given one. Returns how many were empty before.",
    complexity="O(N) for N values.",
)
def arset(ctx: Context, args: Args) -> Reply:
    """Handle ARSET: write values at consecutive array indexes, and reply with how many of those were empty before."""
    index, count = parse_array_index(args[2]), len(args) - 3
    if index + count - 1 > INDEX_MAX:
        raise CommandError("ERR array index overflow")
    array = _get_or_create_array(ctx, args[1])
    before = array.count
    for value in args[3:]:
        array.set(index, value)
        index += 1
    _record_changes(ctx, "arset", args[1], count)
    return array.count - before


@group.command(
    "ARMSET key index value [index value ...]",
    arity=-4,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values at several indexes. Returns how many were empty before.",
    complexity="O(N) for N values.",
)
def armset(ctx: Context, args: Args) -> Reply:
    """Handle ARMSET: write each (index, value) pair to an array, and reply with how many indexes were empty before."""
    if len(args) % 2:
        raise arity_error("armset")
    indexes = list(map(parse_array_index, args[2::2]))
    array = _get_or_create_array(ctx, args[1])
    before, position = array.count, 3
    for index in indexes:
        array.set(index, args[position])
        position += 2
    _record_changes(ctx, "armset", args[1], len(indexes))
    return array.count - before


@group.command(
    "ARGET key index",
    arity=3,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the value at an array index.",
)
def arget(ctx: Context, args: Args) -> Reply:
    """Handle ARGET: reply with the value at an array index, or nil if the index is empty or the key does not exist."""
    array = ctx.read_as(args[1], Array)
    index = parse_array_index(args[2])
    return None if array is None else array.get(index)


@group.command(
    "ARMGET key index [index ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the values at several array indexes.",
    complexity="O(N) for N indexes.",
)
def armget(ctx: Context, args: Args) -> Reply:
    """Handle ARMGET: reply with the value at each of the given array indexes, with nil for the empty ones."""
    array = ctx.read_as(args[1], Array)
    indexes = list(map(parse_array_index, args[2:]))
    if array is None:
        return [None] * len(indexes)
    if len(indexes) > FREE_USES:
        check_repeats(indexes, lambda index: len(array.get(index) or b""))
    return list(map(array.get, indexes))


@group.command(
    "ARDEL key index [index ...]",
    arity=-3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_DELETE,
    acl=ACL,
    since="8.8.0",
    summary="Deletes the values at the given indexes. Returns how many existed.",
    complexity="O(N) for N indexes.",
)
def ardel(ctx: Context, args: Args) -> Reply:
    """Handle ARDEL: delete the values at the given array indexes, and reply with how many existed."""
    indexes = list(map(parse_array_index, args[2:]))
    array = ctx.write_as(args[1], Array)
    if array is None:
        return 0
    return _record_deletions(ctx, "ardel", args[1], array, sum(map(array.delete, indexes)))


@group.command(
    "ARDELRANGE key <start end [start end ...]>",
    arity=-4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    acl=ACL,
    since="8.8.0",
    summary="Deletes the values in inclusive index ranges. Returns how many existed.",
    complexity="O(N) for N deleted values, however wide the ranges are.",
)
def ardelrange(ctx: Context, args: Args) -> Reply:
    """Handle ARDELRANGE: delete the values in inclusive ranges of array indexes, and reply with how many existed."""
    if len(args) % 2:
        raise arity_error("ardelrange")
    indexes = list(map(parse_array_index, args[2:]))
    array = ctx.write_as(args[1], Array)
    if array is None:
        return 0
    count = 0
    for position in range(0, len(indexes), 2):
        start, end = indexes[position], indexes[position + 1]
        count += array.delete_range(start, end) if start <= end else array.delete_range(end, start)
    return _record_deletions(ctx, "ardelrange", args[1], array, count)


# Whole arrays ---------------------------------------------------------------------------------------------------------


@group.command(
    "ARLEN key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reports an array's length, which is its highest non-empty index plus one.",
)
def arlen(ctx: Context, args: Args) -> Reply:
    """Handle ARLEN: reply with an array's highest non-empty index plus one, or 0 if the key does not exist."""
    array = ctx.read_as(args[1], Array)
    return 0 if array is None else index_reply(array.length)


@group.command(
    "ARCOUNT key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Counts the non-empty indexes of an array.",
)
def arcount(ctx: Context, args: Args) -> Reply:
    """Handle ARCOUNT: reply with the number of non-empty indexes of an array, or 0 if the key does not exist."""
    array = ctx.read_as(args[1], Array)
    return 0 if array is None else array.count


@group.command(
    "ARINFO key [FULL]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Describes an array. FULL adds slice statistics; every slice is reported as sparse.",
    complexity="O(N) for N slices of 4096 indexes.",
)
def arinfo(ctx: Context, args: Args) -> Reply:
    """Handle ARINFO: reply with a map of an array's statistics, such as its count and length, with Redis's field names.

    FULL adds statistics on dense and sparse slices, the blocks of 4096 indexes that Redis stores in one of those two
    forms. Every slice here is a hash table, so all are reported as sparse.
    """
    if len(args) > 2 and (len(args) > 3 or args[2].upper() != b"FULL"):
        raise CommandError(SYNTAX)
    array = ctx.read_as(args[1], Array)
    if array is None:
        raise CommandError("ERR no such key")
    slices = array.count_slices()
    directory_size, super_directory_entries = array.get_directory_size()
    info: dict[bytes, Reply] = {
        b"count": array.count,
        b"len": index_reply(array.length),
        b"next-insert-index": index_reply(array.cursor) if array.cursor <= INDEX_MAX else 0,
        b"slices": slices,
        b"directory-size": directory_size,
        b"super-dir-entries": super_directory_entries,
        b"slice-size": 1 << SLICE_BITS,
    }
    if len(args) > 2:
        info |= {b"dense-slices": 0, b"sparse-slices": slices, b"avg-dense-size": 0.0, b"avg-dense-fill": 0.0}
        info[b"avg-sparse-size"] = array.count / slices
    return info


# The insert cursor ----------------------------------------------------------------------------------------------------


@group.command(
    "ARINSERT key value [value ...]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Writes values at the insert cursor and advances it. Returns the last index written.",
    complexity="O(N) for N values.",
)
def arinsert(ctx: Context, args: Args) -> Reply:
    """Handle ARINSERT: write values at consecutive indexes of an array, and reply with the last index written.

    Writing starts at the array's insert cursor, which then advances past the new values. Creates the array if needed.
    """
    last = _get_or_create_array(ctx, args[1]).insert(args[2:])
    if last is None:
        raise CommandError(_OVERFLOW)
    _record_changes(ctx, "arinsert", args[1], len(args) - 2)
    return index_reply(last)


@group.command(
    "ARRING key size value [value ...]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Inserts values into an array used as a ring buffer of the given size. Returns the last index written.",
    complexity="O(M) for M values; O(N+M) if the size changes, where N is the larger of the two sizes.",
)
def arring(ctx: Context, args: Args) -> Reply:
    """Handle ARRING: insert values into an array used as a ring buffer of a given size. Reply with the
    last index written.
    """
    size = parse_integer(args[2], "ERR invalid size")
    if size <= 0:
        raise CommandError("ERR size must be positive")
    last = _get_or_create_array(ctx, args[1]).insert_in_ring(size, args[3:])
    _record_changes(ctx, "arring", args[1], len(args) - 3)
    return last


@group.command(
    "ARNEXT key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reports the index of the insert cursor, or nil if the indexes are exhausted.",
)
def arnext(ctx: Context, args: Args) -> Reply:
    """Handle ARNEXT: reply with the index that the next ARINSERT would write to, or nil if the indexes are exhausted."""
    array = ctx.read_as(args[1], Array)
    if array is None:
        return 0
    return index_reply(array.cursor) if array.cursor <= INDEX_MAX else None


@group.command(
    "ARSEEK key index",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    acl=ACL,
    since="8.8.0",
    summary="Moves the insert cursor of an existing array.",
)
def arseek(ctx: Context, args: Args) -> Reply:
    """Handle ARSEEK: set the index that the next ARINSERT writes to. Reply with 1, or 0 if the key does not exist."""
    index = parse_array_index(args[2], INDEX_MAX + 1)
    array = ctx.write_as(args[1], Array)
    if array is None:
        return 0
    array.cursor = index
    ctx.modified("arseek", args[1])
    return 1


@group.command(
    "ARLASTITEMS key count [REV]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=ACL,
    since="8.8.0",
    summary="Reads the most recently inserted values, oldest first, or newest first with REV.",
    complexity="O(N) for N indexes.",
)
def arlastitems(ctx: Context, args: Args) -> Reply:
    """Handle ARLASTITEMS: reply with up to `count` of the most recently inserted values, oldest first unless REV is given.

    These are the values before the next insert index, wrapping around to the end of the array.
    """
    count = parse_integer(args[2], "ERR invalid COUNT")
    if count <= 0:
        return []
    if len(args) > 4:
        raise arity_error("arlastitems")
    if len(args) == 4 and args[3].upper() != b"REV":
        raise CommandError(SYNTAX)
    array = ctx.read_as(args[1], Array)
    if array is None:
        return []
    stops_early = is_later("8.12.0", get_client_version(ctx))  # Earlier versions omit one value for each gap.
    count = min(count, array.count if stops_early else array.length)
    if count > array.count:
        check_range_size(count)
    latest = array.get_latest(count)
    return latest if len(args) == 4 else latest[::-1]
