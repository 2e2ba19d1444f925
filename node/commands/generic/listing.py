"""The commands that list keys: KEYS, SCAN and RANDOMKEY."""

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.arguments import OptionReader, parse_scan_count, parse_scan_cursor
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import BulkStrings, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int
from hashslot.node.types import VALUE_TYPES

group = CommandGroup("generic")

_SCAN_COUNT = 10
_RANDOM_TRIES = 100
_CLASSES_BY_TYPE_NAME = {
    wanted.name.lower(): [kind for kind in VALUE_TYPES if VALUE_TYPES[kind] is wanted] for wanted in VALUE_TYPES.values()
}


@group.command(
    "KEYS pattern",
    arity=2,
    flags=Flag.READONLY,
    since="1.0.0",
    summary="Lists every key that matches a pattern.",
    complexity="O(N) for N keys in the database, as long as names and pattern are short.",
    acl=(
        "dangerous",
        "keyspace",
    ),
    hints=(
        "request_policy:all_shards",
        "nondeterministic_output_order",
    ),
)
def keys(ctx: Context, args: Args) -> Reply:
    return BulkStrings(ctx.database.find_keys(args[1], ctx.expiry_cutoff_ms))


@group.command(
    "SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]",
    arity=-2,
    flags=Flag.READONLY,
    since="2.8.0",
    summary="Iterates over the keys incrementally with a cursor.",
    complexity="O(1) for each call, O(N) for a full iteration over N keys.",
    hints=(
        "nondeterministic_output",
        "request_policy:special",
        "response_policy:special",
    ),
    history=(("6.0.0", "Takes `TYPE`."),),
)
def scan(ctx: Context, args: Args) -> Reply:
    cursor = parse_scan_cursor(args[1])
    options = parse_scan_options(ctx, args)
    cursor, scanned = ctx.database.scan_matching(cursor, options.count, options.pattern)
    return [b"%d" % cursor, filter_scanned_keys(ctx, scanned, options)]


class ScanOptions:
    """The MATCH, COUNT, TYPE and SLOT options of SCAN and CLUSTERSCAN."""

    __slots__ = ("count", "pattern", "slot", "type_filter")

    def __init__(self) -> None:
        self.count, self.pattern = _SCAN_COUNT, b"*"
        self.type_filter: str | None = None
        self.slot: int | None = None


def parse_scan_options(ctx: Context, args: Args, *, allow_slot: bool = False) -> ScanOptions:
    """Parse the options after a scan's cursor. `allow_slot` also accepts CLUSTERSCAN's SLOT option.

    Raises: CommandError for an unknown option or an invalid value.
    """
    options = ScanOptions()
    reader = OptionReader(args, 2)
    for option in reader:
        value = reader.next_value()
        if option == b"COUNT":
            options.count = parse_scan_count(value)
        elif option == b"MATCH":
            options.pattern = value
        elif option == b"TYPE":
            options.type_filter = value.lower().decode("latin-1")
        elif option == b"SLOT" and allow_slot:
            options.slot = parse_int(value)
            if options.slot is None or not 0 <= options.slot < SLOT_COUNT:
                raise CommandError("ERR Invalid or out of range slot")
        else:
            raise CommandError(errors.SYNTAX)
    return options


def filter_scanned_keys(ctx: Context, keys: list[bytes], options: ScanOptions) -> list[bytes]:
    """Return those of `keys` that pass the TYPE option and have not expired."""
    if options.type_filter is not None:
        kinds = _CLASSES_BY_TYPE_NAME.get(options.type_filter, ())
        keys = [key for key in keys if ctx.find_class(key) in kinds]
    expires = ctx.expires
    return [key for key in keys if key not in expires or _is_live_key(ctx, key)] if expires else keys


def _is_live_key(ctx: Context, key: bytes) -> bool:
    """Return whether `key` exists and has not expired. An expired key is deleted.

    As a side effect, the key's slot becomes the current slot of `ctx`.
    """
    ctx.select_slot(ctx.database, ctx.database.get_slot(key))
    return ctx.contains(key)


@group.command(
    "RANDOMKEY",
    arity=1,
    flags=Flag.READONLY,
    since="1.0.0",
    summary="Returns a randomly chosen key.",
    hints=(
        "request_policy:all_shards",
        "response_policy:special",
        "nondeterministic_output",
    ),
)
def randomkey(ctx: Context, args: Args) -> Reply:
    key = None
    for _ in range(_RANDOM_TRIES):
        key = ctx.database.random_key(ctx.random)
        if key is None or _is_live_key(ctx, key):
            return key
    return key
