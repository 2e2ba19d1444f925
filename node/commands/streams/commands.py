"""Basic stream commands: XADD, XTRIM, XSETID, XLEN and the ranges (https://redis.io/docs/data-types/streams/)."""

from __future__ import annotations

from msgspec import Struct, field

from hashslot.node.base.version import is_later
from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.streams.common import (
    INVALID_ID,
    REFERENCE_POLICIES,
    encode_range,
    parse_range_end,
    parse_range_start,
    parse_stream_id,
    propagate_acks,
    propagate_deletions,
    propagate_group_position,
    release_from_all_groups,
)
from hashslot.node.commands.streams.idempotency import record_idempotent_id
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.protocol.changes import NewArity, NewOptions, NewUsage
from hashslot.node.protocol.errors import NO_SUCH_KEY, SYNTAX, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_DELETE, KEY_METADATA, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import NULL_ARRAY, OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.ids import ID_MAX, MS_SHIFT, SEQUENCE_MASK, format_id, parse_id
from hashslot.node.types.streams.producers import compute_message_id
from hashslot.node.types.streams.stream import NODE_BYTES_MAX, Stream

group = CommandGroup("stream")

_NONDETERMINISTIC = ("nondeterministic_output",)
_TWO_STRATEGIES = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
_NODES_PER_TRIM = 100
_ENTRIES_PER_TRIM = (10_000, 1_000_000)
"""Limits on the entries that an approximate trim removes: the default if nodes have no entry limit, and the maximum."""


class _AddTrimOptions(Struct):
    """The parsed options of XADD or XTRIM, and the side effects of trimming with them.

    - `id_index` is the index of the first argument after the options, which for XADD is the ID.
    - `policy` (KEEPREF, DELREF or ACKED) says how to trim entries that consumer groups still reference.
    - `deleted_ids` lists the entries that ACKED deleted, which need not be contiguous.
    - `released_ids` lists, by group, the pending entries that DELREF released.
    """

    id_index: int = 2
    entry_id: int | None = None
    """The explicit entry ID, or None for "*"."""
    auto_sequence: bool = False
    """Whether the ID has the form "1234-*"."""
    create_stream: bool = True
    strategy: bytes = b""
    threshold: int = 0
    threshold_index: int = 0
    approximate: bool = False
    limit: int | None = None
    policy: bytes = b""
    producer: bytes = b""
    idempotent_id: bytes = b""
    """The ID given with IDMP. With IDMPAUTO, `xadd` computes it from the entry's contents."""
    deleted_ids: list[int] | None = None
    released_ids: dict[bytes, list[int]] = field(default_factory=dict)

    def trim(self, ctx: Context, stream: Stream) -> int:
        """Remove the oldest entries of `stream` as the MAXLEN or MINID option asks, and return how many were removed."""
        one_by_one = self.policy in (b"DELREF", b"ACKED")
        whole_nodes = self.approximate and not one_by_one
        if self.strategy == b"MAXLEN":
            if stream.is_within_maxlen(self.threshold, whole_nodes):
                return 0
        elif stream.first_id >= self.threshold:
            return 0
        limit = self.limit
        if ctx.client.is_primary or not self.approximate:
            limit = 0
        elif limit is None:
            default_limit, max_limit = _ENTRIES_PER_TRIM
            limit = min(_NODES_PER_TRIM * ctx.config.stream_node_max_entries or default_limit, max_limit)
        if stream.groups and one_by_one:
            return self._trim_with_references(stream, limit)
        if self.strategy == b"MAXLEN":
            return stream.trim_to_length(self.threshold, whole_nodes, limit)
        return stream.trim_before(self.threshold, whole_nodes, limit)

    def _trim_with_references(self, stream: Stream, limit: int) -> int:
        """Trim `stream` by MAXLEN or MINID with the ACKED or DELREF option, and return the number of entries removed.

        Removes at most `limit` entries (0: no limit). With ACKED, entries that a consumer group has not read or
        acknowledged are kept. With DELREF, the trimmed entries are also removed from every pending entries list. The
        affected IDs are saved for `propagate`.
        """
        acked = self.policy == b"ACKED"
        by_length = self.strategy == b"MAXLEN"
        max_length, min_id = (self.threshold, 0) if by_length else (None, self.threshold)
        trimmed_ids = stream.find_trimmable_ids(
            max_length, min_id, limit, stream.is_referenced if acked else _is_never_referenced
        )
        if acked:
            self.deleted_ids = trimmed_ids
            return sum([stream.delete(entry_id) for entry_id in trimmed_ids])
        self.released_ids = release_from_all_groups(stream, trimmed_ids)
        return stream.trim_to_length(stream.length - len(trimmed_ids), False, 0)

    def rewrite_as_exact_trim(self, args: Args, stream: Stream) -> Args:
        """Return the XADD or XTRIM request `args` with an approximate trim (`~`) rewritten as an exact one (`=`).

        The new threshold comes from `stream`, which has just been trimmed, so that replicas trim identically.
        """
        if not self.approximate:
            return args
        index = self.threshold_index
        return [*args[: index - 1], b"=", self._format_exact_threshold(stream), *args[index + 1 :]]

    def _format_exact_threshold(self, stream: Stream) -> bytes:
        """Return the threshold for an exact trim that gives the same result as the trim just applied to `stream`.

        That is the stream's length for MAXLEN, and its first ID for MINID.
        """
        if self.strategy == b"MAXLEN":
            return b"%d" % stream.length
        if self.policy in (b"DELREF", b"ACKED"):  # These may leave deleted entries in the first node.
            return format_id(stream.first_id if stream.length else ID_MAX)
        return format_id(stream.first_stored_id())

    def propagate(self, ctx: Context, args: Args, stream: Stream, entry: Args) -> None:
        """Send the XADD or XTRIM request `args`, which has just run on `stream`, to the replicas and the AOF.

        The request is rewritten to use an exact trim, and only commands and options that older replicas support.
        `entry` holds the ID, fields and values for XADD, and is empty for XTRIM.
        """
        if not self.policy and not self.producer:
            ctx.propagate(*self.rewrite_as_exact_trim([*args[: len(args) - len(entry)], *entry], stream))
            return
        threshold = self._format_exact_threshold(stream) if self.approximate else args[self.threshold_index]
        trims = [self.strategy, b"=", threshold] if self.strategy and self.deleted_ids is None else []
        if entry or trims:
            ctx.propagate(args[0], args[1], *trims, *entry)
        propagate_deletions(ctx, args[1], self.deleted_ids or [])
        propagate_acks(ctx, args[1], self.released_ids)


def _is_never_referenced(entry_id: int) -> bool:
    """Return False for every entry: the "must this entry be kept?" callback for trimming with the DELREF option."""
    return False


def _parse_add_trim_options(ctx: Context, args: Args, adding: bool) -> _AddTrimOptions:
    """Parse the options of XADD (if `adding` is set, including the ID) or XTRIM.

    Raises: CommandError if an option is invalid or conflicts with another.
    """
    options = _AddTrimOptions()
    index = 2
    last = len(args) - 1
    while index <= last:
        option = args[index].upper()
        if adding and option == b"*":
            break
        if option in (b"MAXLEN", b"MINID") and index < last:
            index = _parse_trim_strategy(options, args, index, option)
        elif option == b"LIMIT" and index < last:
            index += 1
            options.limit = _parse_trim_limit(args[index])
        elif adding and option == b"NOMKSTREAM":
            options.create_stream = False
        elif option in REFERENCE_POLICIES and not options.policy:
            options.policy = option
        elif adding and ((option == b"IDMP" and last - index >= 2) or (option == b"IDMPAUTO" and last > index)):
            index = _parse_producer_option(options, args, index, option)
        elif adding:
            _parse_entry_id(options, args[index])
            break
        else:
            raise CommandError(SYNTAX)
        index += 1
    options.id_index = index
    _check_add_trim_options(options, adding, ctx.client.is_primary)
    return options


def _parse_trim_limit(text: bytes) -> int:
    """Parse the value of LIMIT. Raises: CommandError unless it is a non-negative integer."""
    limit = parse_integer(text)
    if limit < 0:
        raise CommandError("ERR The LIMIT argument must be >= 0.")
    return limit


def _parse_entry_id(options: _AddTrimOptions, text: bytes) -> None:
    """Parse an explicit ID of XADD, such as `5-1` or `5-*`, into `options`. Raises: CommandError if it is invalid."""
    options.auto_sequence = text.endswith(b"-*")
    options.entry_id = parse_stream_id(text[:-2] if options.auto_sequence else text)
    if options.auto_sequence and parse_id(text[:-1] + b"0") is None:
        raise CommandError(INVALID_ID)


def _check_add_trim_options(options: _AddTrimOptions, adding: bool, from_primary: bool) -> None:
    """Raise CommandError if `options` conflict. A primary's commands have exact IDs and trims, which is allowed."""
    if options.producer and options.entry_id is not None and not from_primary:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
    if options.limit and not options.strategy:
        raise CommandError("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    if not adding and not options.strategy:
        raise CommandError("ERR syntax error, XTRIM must be called with a trimming strategy")
    if options.limit is not None and not options.approximate and not from_primary:
        raise CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")


def _parse_producer_option(options: _AddTrimOptions, args: Args, index: int, option: bytes) -> int:
    """Store the producer ID of XADD's IDMP or IDMPAUTO option, and IDMP's deduplication ID, in `options`.

    `option` is the option's name, found at `args[index]`. Return the index of its last argument.

    Raises: CommandError if the option is repeated or an ID is empty.
    """
    if options.producer:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    options.producer = args[index + 1]
    if not options.producer:
        raise CommandError(f"ERR syntax error, {option.decode()} requires a non-empty producer ID")
    if option == b"IDMPAUTO":
        return index + 1
    options.idempotent_id = args[index + 2]
    if not options.idempotent_id:
        raise CommandError("ERR syntax error, IDMP requires a non-empty idempotent ID")
    return index + 2


def _parse_trim_strategy(options: _AddTrimOptions, args: Args, index: int, strategy: bytes) -> int:
    """Parse the MAXLEN or MINID option at `args[index]` into `options`. Return the index of its threshold."""
    if options.strategy:
        raise CommandError(_TWO_STRATEGIES)
    index += 1
    options.approximate = False
    if args[index] in (b"~", b"=") and index < len(args) - 1:
        options.approximate = args[index] == b"~"
        index += 1
    if strategy == b"MAXLEN":
        options.threshold = parse_integer(args[index])
        if options.threshold < 0:
            raise CommandError("ERR The MAXLEN argument must be >= 0.")
    else:
        options.threshold = parse_stream_id(args[index])
    options.strategy = strategy
    options.threshold_index = index
    return index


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
        NewUsage("7.0.0", lambda used: any(text.endswith(b"-*") for text in used.get("id", ())), INVALID_ID, marker="-*"),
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
    fields, values = _parse_entry(args, options)
    stream = existing = ctx.write_as(key, Stream)
    if stream is None:
        if not options.create_stream:
            return None
        stream = Stream()
    if options.producer:
        options.idempotent_id = options.idempotent_id or compute_message_id(fields, values)
        if (duplicate_id := _find_duplicate_id(ctx, stream, options)) is not None:
            return duplicate_id
    size = sum(map(len, fields)) + sum(map(len, values))
    if size > NODE_BYTES_MAX:
        raise CommandError("ERR Elements are too large to be stored")
    entry_id, id_text = _choose_entry_id(stream, options, ctx.now_ms)
    if existing is None:
        ctx.set(key, stream)
    stream.append(entry_id, fields, values, size, ctx.config)
    _finish_xadd(ctx, args, stream, options, id_text)
    if options.producer:
        record_idempotent_id(ctx, key, stream, options.producer, options.idempotent_id, entry_id)
    return id_text


def _parse_entry(args: Args, options: _AddTrimOptions) -> tuple[list[bytes], list[bytes]]:
    """Return the fields and the values in the XADD request `args`.

    Raises: CommandError if there are none, a value is missing, or the ID in `options` is 0-0.
    """
    fields = args[options.id_index + 1 :: 2]
    values = args[options.id_index + 2 :: 2]
    if not fields or len(fields) != len(values):
        raise arity_error("xadd")
    if options.entry_id == 0 and not options.auto_sequence:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    return fields, values


def _finish_xadd(ctx: Context, args: Args, stream: Stream, options: _AddTrimOptions, id_text: bytes) -> None:
    """Trim `stream` if the XADD request `args` asks for it, notify observers, and propagate the entry as `id_text`."""
    node = ctx.node
    key = args[1]
    ctx.dirty += 1
    if ctx.observers:
        node.observers.notify(ctx.database, "xadd", key)
    if options.strategy and options.trim(ctx, stream) and ctx.observers:
        node.observers.notify(ctx.database, "xtrim", key)
    if node.replication.is_feeding or node.flags.mask:  # Skip rewriting the command if nothing consumes it.
        given_id, *pairs = args[options.id_index :]
        has_full_id = options.entry_id is not None and not options.auto_sequence
        options.propagate(ctx, args, stream, [given_id if has_full_id else id_text, *pairs])


def _find_duplicate_id(ctx: Context, stream: Stream, options: _AddTrimOptions) -> bytes | None:
    """Return the ID of the original entry if this XADD repeats an earlier one, otherwise None.

    A repeat has the same producer ID and deduplication ID (the IDMP and IDMPAUTO options). It is counted in the
    stream's statistics.
    """
    producers = stream.producers
    entry_id = None if producers is None else producers.find(options.producer, options.idempotent_id, ctx.now_ms)
    if producers is None or entry_id is None:
        return None
    producers.duplicates += 1
    return format_id(entry_id)


def _choose_entry_id(stream: Stream, options: _AddTrimOptions, now_ms: int) -> tuple[int, bytes]:
    """Return the ID of the entry that XADD adds to `stream`, as a number and as text.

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
    return entry_id, format_id(entry_id)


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
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        return 0
    removed = options.trim(ctx, stream)
    if removed:
        ctx.modified("xtrim", args[1])
        ctx.dirty += removed - 1
        options.propagate(ctx, args, stream, [])
    return removed


@group.command(
    "XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=KEY_UPDATE,
    since="5.0.0",
    summary="Sets a stream's last ID and counters. Used in replication.",
    history=(("7.0.0", "Accepts `entries_added` and `max_deleted_entry_id`."),),
    changes=(NewArity("7.0.0", before=3),),
)
def xsetid(ctx: Context, args: Args) -> Reply:
    """Run XSETID: set the stream's last ID and, if given, its ENTRIESADDED and MAXDELETEDID values.

    Raises: CommandError if the key is missing, or the values contradict the stream's entries.
    """
    last_id = parse_stream_id(args[2])
    added: int | None = None
    max_deleted = 0
    options = OptionReader(args, 3)
    for option in options:
        if option == b"ENTRIESADDED":
            added = options.next_integer()
            if added < 0:
                raise CommandError("ERR entries_added must be positive")
        elif option == b"MAXDELETEDID":
            max_deleted = parse_stream_id(options.next_value())
            if last_id < max_deleted:
                raise CommandError("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            raise CommandError(SYNTAX)
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if last_id < stream.max_deleted_id:
        raise CommandError("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.length and last_id < stream.last_valid_id():
        raise CommandError("ERR The ID specified in XSETID is smaller than the target stream top item")
    if stream.length and added is not None and stream.length > added:
        raise CommandError("ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.last_id = last_id
    stream.drop_tombstones_above(last_id)
    if added is not None:
        if added < stream.entries_added:
            _lower_entries_read(ctx, args, stream, added)
        stream.entries_added = added
    if max_deleted:
        stream.max_deleted_id = max_deleted
    ctx.modified("xsetid", args[1])
    return OK


def _lower_entries_read(ctx: Context, args: Args, stream: Stream, added: int) -> None:
    """Let no group have read more than the `added` entries that the XSETID `args` sets, as in Redis 8.12.

    The lowered values are propagated, because earlier servers keep theirs.
    """
    if ctx.client.is_primary or is_later("8.12.0", get_client_version(ctx)):
        return
    ctx.propagate(*args)
    for name, consumer_group in stream.groups.items():
        if consumer_group.entries_read > added:
            consumer_group.entries_read = added
            propagate_group_position(ctx, [args[1], name], consumer_group)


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
    stream = ctx.read_as(args[1], Stream)
    return 0 if stream is None else stream.length


def _execute_range(ctx: Context, args: Args, start: bytes, end: bytes, reverse: bool) -> Reply:
    """Run XRANGE, or XREVRANGE if `reverse` is set: reply with the stream's entries in an ID range, up to COUNT.

    `start` and `end` are the unparsed lower and upper bounds.
    """
    low, high = parse_range_start(start), parse_range_end(end)
    count: int | None = None
    options = OptionReader(args, 4)
    for option in options:
        if option != b"COUNT":
            raise CommandError(SYNTAX)
        count = max(0, options.next_integer())
    stream = ctx.read_as(args[1], Stream)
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
