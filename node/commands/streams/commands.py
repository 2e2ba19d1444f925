"""Basic stream commands: XADD, XTRIM, XLEN and the ranges (https://redis.io/docs/data-types/streams/)."""

from collections.abc import Mapping, Sequence

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.streams import references
from hashslot.node.commands.streams.common import (
    INVALID_ID,
    encode_range,
    parse_range_end,
    parse_range_start,
    parse_stream_id,
)
from hashslot.node.commands.streams.idempotency import find_duplicate_id, record_idempotent_id
from hashslot.node.kernels.scalars import format_int
from hashslot.node.kernels.streams import format_id, measure_items
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewOptions, NewUsage
from hashslot.node.protocol.errors import SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_DELETE, KEY_METADATA, KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.ids import ID_MAX, MS_SHIFT, SEQUENCE_MASK, parse_id
from hashslot.node.types.streams.producers import compute_message_id
from hashslot.node.types.streams.stream import NODE_BYTES_MAX, Stream

group = CommandGroup("stream")

_NONDETERMINISTIC = ("nondeterministic_output",)
_TWO_STRATEGIES = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
_NODES_PER_TRIM = 100
_DEFAULT_TRIM_LIMIT, _TRIM_LIMIT_MAX = 10_000, 1_000_000
"""Limits on the entries that an approximate trim removes: the default if nodes have no entry limit, and the maximum."""


class AddTrimOptions:
    """The parsed options of XADD or XTRIM, and the side effects of trimming with them.

    - `id_index` is the index of the first argument after the options, which for XADD is the ID.
    - `policy` (KEEPREF, DELREF or ACKED) says how to trim entries that consumer groups still reference.
    - `deleted_ids` lists the entries that ACKED deleted, which need not be contiguous.
    - `released_ids` lists, by group, the pending entries that DELREF released.
    """

    def __init__(self) -> None:
        """Start without any option."""
        self.id_index = 2
        self.entry_id: int | None = None
        """The explicit entry ID, or None for "*"."""
        self.auto_sequence = False
        """Whether the ID has the form "1234-*"."""
        self.create_stream = True
        self.strategy = self.policy = self.producer = b""
        self.threshold = self.threshold_index = 0
        self.approximate = False
        self.limit: int | None = None
        self.idempotent_id = b""
        """The ID given with IDMP. With IDMPAUTO, `xadd` computes it from the entry's contents."""
        self.deleted_ids: list[int] | None = None
        self.released_ids: dict[bytes, list[int]] | None = None

    def trim(self, ctx: Context, stream: Stream) -> int:
        """Remove the oldest entries of `stream` as the MAXLEN or MINID option asks, and return how many were removed."""
        by_length = self.strategy == b"MAXLEN"
        one_by_one = self.policy in (b"DELREF", b"ACKED")
        whole_nodes = self.approximate and not one_by_one
        if stream.is_within_maxlen(self.threshold, whole_nodes) if by_length else stream.first_id >= self.threshold:
            return 0
        limit = self._choose_limit(ctx)
        if one_by_one and stream.groups:
            return self._trim_with_references(stream, limit)
        if by_length:
            return stream.trim_to_length(self.threshold, whole_nodes, limit)
        return stream.trim_before(self.threshold, whole_nodes, limit)

    def _choose_limit(self, ctx: Context) -> int:
        """Return the most entries that the trim may remove, or 0 for no limit."""
        if not self.approximate or ctx.client.is_primary:
            return 0
        if self.limit is not None:
            return self.limit
        node_entries: Int64 = min(ctx.config.stream_node_max_entries, _TRIM_LIMIT_MAX)
        return min(_NODES_PER_TRIM * node_entries or _DEFAULT_TRIM_LIMIT, _TRIM_LIMIT_MAX)

    def _trim_with_references(self, stream: Stream, limit: int) -> int:
        """Trim `stream` by MAXLEN or MINID with the ACKED or DELREF option, and return the number of entries removed.

        Removes at most `limit` entries (0: no limit). With ACKED, entries that a consumer group has not read or
        acknowledged are kept. With DELREF, the trimmed entries are also removed from every pending entries list. The
        affected IDs are saved for `propagate`.
        """
        acked = self.policy == b"ACKED"
        if self.strategy == b"MAXLEN":
            trimmed_ids = stream.list_trimmable_ids(self.threshold, ID_MAX, limit, acked)
        else:
            trimmed_ids = stream.list_trimmable_ids(0, self.threshold - 1, limit, acked)
        if acked:
            self.deleted_ids = trimmed_ids
            return sum([stream.trim_entry(entry_id) for entry_id in trimmed_ids])
        self.released_ids = stream.release_from_groups(trimmed_ids)
        return stream.trim_to_length(stream.length - len(trimmed_ids), False, 0)

    def _format_exact_threshold(self, stream: Stream) -> bytes:
        """Return the threshold for an exact trim that gives the same result as the trim just applied to `stream`.

        That is the stream's length for MAXLEN, and its first ID for MINID.
        """
        if self.strategy == b"MAXLEN":
            return format_int(stream.length)
        if self.policy in (b"DELREF", b"ACKED"):  # These may leave deleted entries in the first node.
            return format_id(stream.first_id if stream.length else ID_MAX)
        return format_id(stream.first_stored_id())

    def propagate(self, ctx: Context, args: Args, stream: Stream, id_text: bytes | None) -> None:
        """Send the XADD or XTRIM request `args`, which has just run on `stream`, to the replicas and the AOF.

        The request is rewritten to use an exact trim, and only commands and options that older replicas support.
        `id_text` is the ID that XADD has generated, if any.
        """
        if not ctx.is_propagating:
            return
        exact = args[:]
        if id_text is not None:
            exact[self.id_index] = id_text
        if self.approximate:
            exact[self.threshold_index - 1] = b"="
            exact[self.threshold_index] = self._format_exact_threshold(stream)
        if not self.policy and not self.producer:
            ctx.propagate(*exact)
            return
        entry = exact[self.id_index :]
        trims = [self.strategy, b"=", exact[self.threshold_index]] if self.strategy and self.deleted_ids is None else []
        if entry or trims:
            ctx.propagate(args[0], args[1], *trims, *entry)
        references.propagate_trimmed_entries(ctx, args[1], self.deleted_ids or [])
        references.propagate_acks(ctx, args[1], self.released_ids or {})


def _parse_add_trim_options(ctx: Context, args: Args, adding: bool) -> AddTrimOptions:
    """Parse the options of XADD (if `adding` is set, including the ID) or XTRIM.

    Raises: CommandError if an option is invalid or conflicts with another.
    """
    options: AddTrimOptions = AddTrimOptions()
    reader: OptionReader = OptionReader(args, 2)
    for option in reader:
        if adding and option == b"*":
            break
        remaining: Int64 = reader.count_remaining()
        if option in (b"MAXLEN", b"MINID") and remaining:
            _parse_trim_strategy(options, reader)
        elif option == b"LIMIT" and remaining:
            options.limit = _parse_trim_limit(reader.next_value())
        elif adding and option == b"NOMKSTREAM":
            options.create_stream = False
        elif option in (b"KEEPREF", b"DELREF", b"ACKED") and not options.policy:
            options.policy = option
        elif adding and ((option == b"IDMP" and remaining >= 2) or (option == b"IDMPAUTO" and remaining)):
            _parse_producer_option(options, reader, option)
        elif adding:
            _parse_entry_id(options, args[options.id_index])
            break
        else:
            raise CommandError(SYNTAX)
        options.id_index = reader.index
    _check_add_trim_options(options, adding, ctx.client.is_primary)
    return options


def _parse_trim_limit(text: bytes) -> int:
    """Parse the value of LIMIT. Raises: CommandError unless it is a non-negative integer."""
    limit = parse_integer(text)
    if limit < 0:
        raise CommandError("ERR The LIMIT argument must be >= 0.")
    return limit


def _parse_entry_id(options: AddTrimOptions, text: bytes) -> None:
    """Parse an explicit ID of XADD, such as `5-1` or `5-*`, into `options`. Raises: CommandError if it is invalid."""
    options.auto_sequence = text.endswith(b"-*")
    options.entry_id = parse_stream_id(text[:-2] if options.auto_sequence else text)
    if options.auto_sequence and parse_id(text[:-1] + b"0") is None:
        raise CommandError(INVALID_ID)


def _check_add_trim_options(options: AddTrimOptions, adding: bool, from_primary: bool) -> None:
    """Raise CommandError if `options` conflict. A primary's commands have exact IDs and trims, which is allowed."""
    if options.producer and options.entry_id is not None and not from_primary:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
    if options.limit and not options.strategy:
        raise CommandError("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    if not adding and not options.strategy:
        raise CommandError("ERR syntax error, XTRIM must be called with a trimming strategy")
    if options.limit is not None and not options.approximate and not from_primary:
        raise CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")


def _parse_producer_option(options: AddTrimOptions, reader: OptionReader, option: bytes) -> None:
    """Store the producer ID of XADD's `option` IDMP or IDMPAUTO, and IDMP's deduplication ID, in `options`.

    Raises: CommandError if the option is repeated or an ID is empty.
    """
    if options.producer:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    options.producer = reader.next_value()
    if not options.producer:
        raise CommandError(f"ERR syntax error, {option.decode()} requires a non-empty producer ID")
    if option == b"IDMP":
        options.idempotent_id = reader.next_value()
        if not options.idempotent_id:
            raise CommandError("ERR syntax error, IDMP requires a non-empty idempotent ID")


def _parse_trim_strategy(options: AddTrimOptions, reader: OptionReader) -> None:
    """Parse the MAXLEN or MINID option that `reader` has just returned into `options`."""
    options.strategy = reader.choose_once(options.strategy, _TWO_STRATEGIES)
    text = reader.next_value()
    if text in (b"~", b"=") and reader.count_remaining():
        options.approximate = text == b"~"
        text = reader.next_value()
    if options.strategy == b"MAXLEN":
        options.threshold = parse_integer(text)
        if options.threshold < 0:
            raise CommandError("ERR The MAXLEN argument must be >= 0.")
    else:
        options.threshold = parse_stream_id(text)
    options.threshold_index = reader.index - 1


def _has_automatic_sequence(used: Mapping[str, Sequence[bytes]]) -> bool:
    """Return whether the ID among the `used` arguments of XADD has the form `<ms>-*`."""
    return b"-*" in [text[-2:] for text in used.get("id", ())]


# Writing --------------------------------------------------------------------------------------------------------------


@group.command(
    "XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO pid | IDMP <pid iid>]"
    " [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | id> field value [field value ...]",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=(KeySpec("RW update", notes="UPDATE rather than INSERT, because entries may also be trimmed"),),
    hints=_NONDETERMINISTIC,
    since="5.0.0",
    summary="Appends an entry to a stream, optionally trimming the stream too.",
    complexity="O(1) for the new entry, O(N) for N that are trimmed.",
    history=(
        ("6.2.0", "Accepts `NOMKSTREAM`, `MINID` and `LIMIT`."),
        ("7.0.0", "An ID can be `<ms>-*`, and the server chooses the sequence number."),
        ("8.2.0", "Accepts `KEEPREF`, `DELREF` and `ACKED`."),
        ("8.6.0", "Accepts `IDMP` and `IDMPAUTO`."),
    ),
    changes=(
        NewUsage("7.0.0", _has_automatic_sequence, INVALID_ID, marker="-*"),
        NewOptions("8.2.0", "KEEPREF DELREF ACKED", INVALID_ID),
        NewOptions("8.6.0", "IDMP IDMPAUTO", INVALID_ID),
    ),
)
def xadd(ctx: Context, args: Args) -> Reply:
    """Run XADD: append an entry, trim if requested, and reply with the entry's ID.

    With IDMP or IDMPAUTO (deduplication), a repeated message adds nothing and gets the ID of the original entry. The
    command is propagated with the actual ID and an exact trim threshold.
    """
    key = args[1]
    options = _parse_add_trim_options(ctx, args, True)
    items = args[options.id_index + 1 :]
    if not items or len(items) & 1:
        raise arity_error("xadd")
    if options.entry_id == 0 and not options.auto_sequence:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    existing = ctx.write_as(key, Stream)
    if existing is None and not options.create_stream:
        return None
    stream: Stream = Stream() if existing is None else existing
    if options.producer:
        options.idempotent_id = options.idempotent_id or compute_message_id(items[::2], items[1::2])
        if (duplicate_id := find_duplicate_id(ctx, stream, options.producer, options.idempotent_id)) is not None:
            return duplicate_id
    if measure_items(items) > NODE_BYTES_MAX:
        raise CommandError("ERR Elements are too large to be stored")
    entry_id = _choose_entry_id(stream, options, ctx.now_ms)
    id_text = format_id(entry_id)
    stream.append(entry_id, items, ctx.config)
    if existing is None:
        ctx.set(key, stream)
    ctx.modified("xadd", key)
    if options.strategy and options.trim(ctx, stream):
        ctx.notify("xtrim", key)
    options.propagate(ctx, args, stream, id_text if options.entry_id is None or options.auto_sequence else None)
    if options.producer:
        record_idempotent_id(ctx, key, stream, options.producer, options.idempotent_id, entry_id)
    return id_text


def _choose_entry_id(stream: Stream, options: AddTrimOptions, now_ms: int) -> int:
    """Return the ID of the entry that XADD adds to `stream`.

    For `*` it comes from the time `now_ms`. For `<ms>-*`, the next free sequence number is filled in.

    Raises: CommandError if the ID is not greater than the stream's last ID, or the stream has run out of IDs.
    """
    last = stream.last_id
    if last == ID_MAX:
        raise CommandError("ERR The stream has exhausted the last possible ID, unable to add more items")
    if options.entry_id is None:
        return stream.next_id(now_ms)
    entry_id = options.entry_id
    if options.auto_sequence and last >> MS_SHIFT == entry_id >> MS_SHIFT and last & SEQUENCE_MASK != SEQUENCE_MASK:
        entry_id = last + 1
    if entry_id <= last:
        raise CommandError("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    return entry_id


@group.command(
    "XTRIM key < <MAXLEN | MINID> [= | ~] threshold [LIMIT count] > [KEEPREF | DELREF | ACKED]",
    arity=-4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    hints=_NONDETERMINISTIC,
    since="5.0.0",
    summary="Removes a stream's oldest entries, by maximum length or minimum ID.",
    complexity="O(N) for N removed entries, with a small constant because whole nodes are removed at once.",
    history=(("6.2.0", "Accepts `MINID` and `LIMIT`."), ("8.2.0", "Accepts `KEEPREF`, `DELREF` and `ACKED`.")),
    changes=(NewOptions("8.2.0", "KEEPREF DELREF ACKED"),),
)
def xtrim(ctx: Context, args: Args) -> Reply:
    """Run XTRIM: remove the oldest entries by MAXLEN or MINID, and reply with the number removed."""
    options = _parse_add_trim_options(ctx, args, False)
    stream: Stream | None = ctx.write_as(args[1], Stream)
    if stream is None:
        return 0
    removed = options.trim(ctx, stream)
    if removed:
        ctx.modified("xtrim", args[1])
        ctx.record_deletion()
        ctx.dirty += removed - 1
        options.propagate(ctx, args, stream, None)
    return removed


# Reading --------------------------------------------------------------------------------------------------------------


@group.command(
    "XLEN key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_METADATA,
    since="5.0.0",
    summary="Counts the entries of a stream.",
)
def xlen(ctx: Context, args: Args) -> Reply:
    stream: Stream | None = ctx.read_as(args[1], Stream)
    return 0 if stream is None else stream.length


def _execute_range(ctx: Context, args: Args, start: bytes, end: bytes, reverse: bool) -> Reply:
    """Run XRANGE, or XREVRANGE if `reverse` is set: reply with the stream's entries in an ID range, up to COUNT.

    `start` and `end` are the unparsed lower and upper bounds.
    """
    low, high = parse_range_start(start), parse_range_end(end)
    count: int | None = None
    options: OptionReader = OptionReader(args, 4)
    for option in options:
        if option != b"COUNT":
            raise CommandError(SYNTAX)
        count = max(0, options.next_integer())
    stream: Stream | None = ctx.read_as(args[1], Stream)
    if stream is None:
        return []
    if count == 0:
        return NULL_ARRAY
    return encode_range(stream, low, high, count or 0, reverse)


@group.command(
    "XRANGE key start end [COUNT count]",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="5.0.0",
    summary="Reads the entries between two IDs, oldest first.",
    complexity="O(N) for N returned entries, so O(1) with a small COUNT.",
    history=(("6.2.0", "The bounds of the range can be exclusive."),),
)
def xrange(ctx: Context, args: Args) -> Reply:
    """Run XRANGE: reply with the stream's entries between two IDs, oldest first."""
    return _execute_range(ctx, args, args[2], args[3], False)


@group.command(
    "XREVRANGE key end start [COUNT count]",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="5.0.0",
    summary="Reads the entries between two IDs, newest first.",
    complexity="O(N) for N returned entries, so O(1) with a small COUNT.",
    history=(("6.2.0", "The bounds of the range can be exclusive."),),
)
def xrevrange(ctx: Context, args: Args) -> Reply:
    """Run XREVRANGE: reply with the stream's entries between two IDs, newest first."""
    return _execute_range(ctx, args, args[3], args[2], True)
