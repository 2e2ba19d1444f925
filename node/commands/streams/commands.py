"""Commands: streams without groups, apart from XREAD and XDEL (https://redis.io/docs/data-types/streams/)."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING

from msgspec import Struct, field

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.streams.common import (
    REFERENCE_POLICIES,
    encode_range,
    parse_range_end,
    parse_range_start,
    parse_stream_id,
    propagate_acks,
    propagate_deletions,
    release_from_all_groups,
)
from hashslot.node.commands.streams.idempotency import record_idempotent_id
from hashslot.node.engine.errors import NO_SUCH_KEY, SYNTAX, CommandError, arity_error
from hashslot.node.engine.registry import KEY_DELETE, KEY_METADATA, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import NULL_ARRAY, OK, Reply
from hashslot.node.text.numbers import parse_int
from hashslot.node.types.stream import NODE_BYTES_MAX, Stream
from hashslot.node.types.stream_id import ID_MAX, MS_SHIFT, SEQUENCE_MASK, format_id, parse_id
from hashslot.node.types.stream_producers import compute_message_id

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context

group = CommandGroup("stream")

_NONDETERMINISTIC = ("nondeterministic_output",)
_TWO_STRATEGIES = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible"
_NODES_PER_TRIM = 100
_ENTRIES_PER_TRIM = (10_000, 1_000_000)
"""How many entries an approximate trim removes at most: when nodes have no limit, and in any case."""


class _AddTrimOptions(Struct):
    """The options of XADD and XTRIM. at: where what follows them stands; for XADD that is the id.

    policy: KEEPREF, DELREF or ACKED: what becomes of entries that groups know of. removed: the ids of those that went by
    ACKED, which takes them from among others; released: by group, those that it has no longer pending, by DELREF.
    """

    id_index: int = 2
    entry_id: int | None = None
    """The id that was given; None for "*"."""
    auto_sequence: bool = False
    """ "1234-*" was given."""
    create_stream: bool = True
    strategy: bytes = b""
    threshold: int = 0
    threshold_index: int = 0
    approximate: bool = False
    limit: int | None = None
    policy: bytes = b""
    producer: bytes = b""
    idempotent_id: bytes = b""
    """Of XADD IDMP and IDMPAUTO, which has no message's id."""
    deleted_ids: list[int] | None = None
    released_ids: dict[bytes, list[int]] = field(default_factory=dict)

    def trim(self, ctx: Context, stream: Stream) -> int:
        """Trim as asked for. Returns how many entries went."""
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
            usual, most = _ENTRIES_PER_TRIM
            limit = min(_NODES_PER_TRIM * ctx.node.config.stream_node_max_entries or usual, most)
        if stream.groups and one_by_one:
            return self._trim_with_references(stream, limit)
        if self.strategy == b"MAXLEN":
            return stream.trim_to_length(self.threshold, whole_nodes, limit)
        return stream.trim_before(self.threshold, whole_nodes, limit)

    def _trim_with_references(self, stream: Stream, limit: int) -> int:
        """Trim with a look at what groups have pending."""
        acked = self.policy == b"ACKED"
        by_length = self.strategy == b"MAXLEN"
        most, lowest = (self.threshold, 0) if by_length else (None, self.threshold)
        doomed = stream.find_trimmable_ids(most, lowest, limit, stream.is_referenced if acked else _is_never_referenced)
        if acked:
            self.deleted_ids = doomed
            return sum([stream.delete(number) for number in doomed])
        self.released_ids = release_from_all_groups(stream, doomed)
        return stream.trim_to_length(stream.length - len(doomed), False, 0)

    def rewrite_as_exact_trim(self, args: Args, stream: Stream) -> Args:
        """The request in words that trim a replica's stream to what this one was trimmed to."""
        if not self.approximate:
            return args
        at = self.threshold_index
        return [*args[: at - 1], b"=", self._format_exact_threshold(stream), *args[at + 1 :]]

    def _format_exact_threshold(self, stream: Stream) -> bytes:
        return b"%d" % stream.length if self.strategy == b"MAXLEN" else format_id(stream.first_stored_id())

    def propagate(self, ctx: Context, args: Args, stream: Stream, entry: Args) -> None:
        """Tell replicas what this request did, in words that every replica knows. entry: of XADD, the id and behind."""
        if not self.policy and not self.producer:
            ctx.propagate(*self.rewrite_as_exact_trim([*args[: len(args) - len(entry)], *entry], stream))
            return
        threshold = self._format_exact_threshold(stream) if self.approximate else args[self.threshold_index]
        trims = [self.strategy, b"=", threshold] if self.strategy and self.deleted_ids is None else []
        if entry or trims:
            ctx.propagate(args[0], args[1], *trims, *entry)
        propagate_deletions(ctx, args[1], self.deleted_ids or [])
        propagate_acks(ctx, args[1], self.released_ids)


def _is_never_referenced(number: int) -> bool:
    return False


def _parse_add_trim_options(ctx: Context, args: Args, adding: bool) -> _AddTrimOptions:
    found = _AddTrimOptions()
    at, last = 2, len(args) - 1
    while at <= last:
        word = args[at].upper()
        if adding and word == b"*":
            break
        if word in (b"MAXLEN", b"MINID") and at < last:
            at = _parse_trim_strategy(found, args, at, word)
        elif word == b"LIMIT" and at < last:
            at += 1
            found.limit = parse_integer(args[at])
            if found.limit < 0:
                raise CommandError("ERR The LIMIT argument must be >= 0.")
        elif adding and word == b"NOMKSTREAM":
            found.create_stream = False
        elif word in REFERENCE_POLICIES and not found.policy:
            found.policy = word
        elif adding and ((word == b"IDMP" and last - at >= 2) or (word == b"IDMPAUTO" and last > at)):
            at = _parse_producer_option(found, args, at, word)
        elif adding:
            text = args[at]
            found.auto_sequence = text.endswith(b"-*")
            found.entry_id = parse_stream_id(text[:-2] if found.auto_sequence else text)
            if found.auto_sequence and parse_id(text[:-1] + b"0") is None:
                raise CommandError("ERR Invalid stream ID specified as stream command argument")
            break
        else:
            raise CommandError(SYNTAX)
        at += 1
    found.id_index = at
    if found.producer and found.entry_id is not None and not ctx.client.is_primary:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
    if found.limit and not found.strategy:
        raise CommandError("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
    if not adding and not found.strategy:
        raise CommandError("ERR syntax error, XTRIM must be called with a trimming strategy")
    if found.limit is not None and not found.approximate and not ctx.client.is_primary:
        raise CommandError("ERR syntax error, LIMIT cannot be used without the special ~ option")
    return found


def _parse_producer_option(found: _AddTrimOptions, args: Args, at: int, word: bytes) -> int:
    """Read who sends the entry, and as which message. Returns where the last of that stands."""
    if found.producer:
        raise CommandError("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    found.producer = args[at + 1]
    if not found.producer:
        raise CommandError(f"ERR syntax error, {word.decode()} requires a non-empty producer ID")
    if word == b"IDMPAUTO":
        return at + 1
    found.idempotent_id = args[at + 2]
    if not found.idempotent_id:
        raise CommandError("ERR syntax error, IDMP requires a non-empty idempotent ID")
    return at + 2


@lru_cache(maxsize=256)
def _parse_capped_options(word: bytes, sign: bytes, threshold: bytes) -> _AddTrimOptions | None:
    """The options that capped streams are written with, MAXLEN ~ 1000 *, not to be changed; None for others."""
    word = word.upper()
    number = parse_int(threshold) if word == b"MAXLEN" else parse_id(threshold) if word == b"MINID" else None
    if number is None or number < 0 or sign not in (b"~", b"="):
        return None
    return _AddTrimOptions(id_index=5, strategy=word, threshold=number, threshold_index=4, approximate=sign == b"~")


def _parse_trim_strategy(found: _AddTrimOptions, args: Args, at: int, word: bytes) -> int:
    """Read MAXLEN or MINID at `at`. Returns where its threshold stands."""
    if found.strategy:
        raise CommandError(_TWO_STRATEGIES)
    at += 1
    found.approximate = False
    if args[at] in (b"~", b"=") and at < len(args) - 1:
        found.approximate = args[at] == b"~"
        at += 1
    if word == b"MAXLEN":
        found.threshold = parse_integer(args[at])
        if found.threshold < 0:
            raise CommandError("ERR The MAXLEN argument must be >= 0.")
    else:
        found.threshold = parse_stream_id(args[at])
    found.strategy = word
    found.threshold_index = at
    return at


# Writing --------------------------------------------------------------------------------------------------------------


@group.command(
    "XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO pid | IDMP <pid iid>]"
    " [<MAXLEN | MINID> [= | ~] threshold [LIMIT count]] <* | id> field value [field value ...]",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=(KeySpec("RW update", notes="It can trim entries as well: hence UPDATE, not INSERT"),),
    hints=_NONDETERMINISTIC,
    since="5.0.0",
    summary="Adds an entry to the end of a stream; options trim the stream at the same time.",
    complexity="O(1) for the new entry, O(N) for N that are trimmed.",
    history=(
        ("6.2.0", "Takes `NOMKSTREAM`, `MINID` and `LIMIT`."),
        ("7.0.0", "An ID can be `<ms>-*`: the server adds the second half."),
        ("8.2.0", "Takes `KEEPREF`, `DELREF` and `ACKED`."),
        ("8.6.0", "Takes `IDMP` and `IDMPAUTO`."),
    ),
)
def xadd(ctx: Context, args: Args) -> Reply:
    key = args[1]
    options, at = None, 2
    if args[2] != b"*":
        if len(args) <= 5 or args[5] != b"*" or (options := _parse_capped_options(args[2], args[3], args[4])) is None:
            options = _parse_add_trim_options(ctx, args, True)
        at = options.id_index
    size = len(args) - at
    if size == 3:  # One field is the usual case, and slices cost.
        field, value = args[-2], args[-1]
        fields, values = [field], [value]
        size = len(field) + len(value)
    elif size < 3 or not size & 1:
        raise arity_error("xadd")
    else:
        fields, values = args[at + 1 :: 2], args[at + 2 :: 2]
        size = sum(map(len, fields)) + sum(map(len, values))
    if options is not None and options.entry_id == 0 and not options.auto_sequence:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    stream = found = ctx.write_as(key, Stream)
    if stream is None:
        if options is not None and not options.create_stream:
            return None
        stream = Stream()
    if options is not None and options.producer:
        options.idempotent_id = options.idempotent_id or compute_message_id(fields, values)
        if (sent := _find_duplicate_id(ctx, stream, options)) is not None:
            return sent
    if size > NODE_BYTES_MAX:
        raise CommandError("ERR Elements are too large to be stored")
    if (options is None or options.entry_id is None) and stream.last_id < ID_MAX:
        number, text = stream.next_id(ctx.now_ms)
    else:
        number = _resolve_explicit_id(stream, options)
        text = format_id(number)
    if found is None:
        ctx.set(key, stream)
    node = ctx.node
    stream.append(number, fields, values, size, node.config)
    ctx.dirty += 1
    if ctx.observers:
        node.notify_observers(ctx.database, "xadd", key)
    if options is not None and options.strategy and options.trim(ctx, stream) and ctx.observers:
        node.notify_observers(ctx.database, "xtrim", key)
    if node.replication.is_feeding or node.slow_path_flags:  # Somebody may want to hear of it.
        if options is None:
            ctx.propagate(args[0], key, text, *args[3:])
        else:
            definite = options.entry_id is not None and not options.auto_sequence
            options.propagate(ctx, args, stream, [args[at] if definite else text, *args[at + 1 :]])
    if options is not None and options.producer:
        record_idempotent_id(ctx, key, stream, options.producer, options.idempotent_id, number)
    return text


def _find_duplicate_id(ctx: Context, stream: Stream, options: _AddTrimOptions) -> bytes | None:
    """The id of the entry that the producer's message is already; None when it is new."""
    producers = stream.producers
    number = None if producers is None else producers.find(options.producer, options.idempotent_id, ctx.now_ms)
    if producers is None or number is None:
        return None
    producers.duplicates += 1
    return format_id(number)


def _resolve_explicit_id(stream: Stream, options: _AddTrimOptions | None) -> int:
    """The id that the new entry gets. CommandError when it can not have one."""
    last = stream.last_id
    if last == ID_MAX:
        raise CommandError("ERR The stream has exhausted the last possible ID, unable to add more items")
    assert options is not None and options.entry_id is not None
    number = options.entry_id
    if options.auto_sequence and last >> MS_SHIFT == number >> MS_SHIFT and last & SEQUENCE_MASK != SEQUENCE_MASK:
        number = last + 1
    if number <= last:
        raise CommandError("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    return number


@group.command(
    "XTRIM key < <MAXLEN | MINID> [= | ~] threshold [LIMIT count] > [KEEPREF | DELREF | ACKED]",
    arity=-4,
    flags=Flag.WRITE,
    keys=KEY_DELETE,
    hints=_NONDETERMINISTIC,
    since="5.0.0",
    summary="Removes a stream's oldest entries, down to a length or up to an ID.",
    complexity="O(N) for N entries that go, with little work for each, since whole nodes of entries go at once.",
    history=(("6.2.0", "Takes `MINID` and `LIMIT`."), ("8.2.0", "Takes `KEEPREF`, `DELREF` and `ACKED`.")),
)
def xtrim(ctx: Context, args: Args) -> Reply:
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
    summary="Sets a stream's last ID and its counters. Replicas are told of them so.",
    history=(("7.0.0", "Takes `entries_added` and `max_deleted_entry_id`."),),
)
def xsetid(ctx: Context, args: Args) -> Reply:
    number = parse_stream_id(args[2])
    added: int | None = None
    max_deleted = 0
    options = OptionReader(args, 3)
    for word in options:
        if word == b"ENTRIESADDED":
            added = options.next_integer()
            if added < 0:
                raise CommandError("ERR entries_added must be positive")
        elif word == b"MAXDELETEDID":
            max_deleted = parse_stream_id(options.next_value())
            if number < max_deleted:
                raise CommandError("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            raise CommandError(SYNTAX)
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if number < stream.max_deleted_id:
        raise CommandError("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.length and number < stream.last_valid_id():
        raise CommandError("ERR The ID specified in XSETID is smaller than the target stream top item")
    if stream.length and added is not None and stream.length > added:
        raise CommandError("ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.last_id = number
    if added is not None:
        stream.entries_added = added
    if max_deleted:
        stream.max_deleted_id = max_deleted
    ctx.modified("xsetid", args[1])
    return OK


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
    low, high = parse_range_start(start), parse_range_end(end)
    count: int | None = None
    options = OptionReader(args, 4)
    for word in options:
        if word != b"COUNT":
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
    complexity="O(N) for N entries read: O(1) while COUNT keeps them few.",
    history=(("6.2.0", "The range can leave out the two IDs themselves."),),
)
def xrange(ctx: Context, args: Args) -> Reply:
    return _execute_range(ctx, args, args[2], args[3], False)


@group.command(
    "XREVRANGE key end start [COUNT count]",
    arity=-4,
    flags=Flag.READONLY,
    keys=KEY_READ,
    since="5.0.0",
    summary="Reads the entries between two IDs, newest first.",
    complexity="O(N) for N entries read: O(1) while COUNT keeps them few.",
    history=(("6.2.0", "The range can leave out the two IDs themselves."),),
)
def xrevrange(ctx: Context, args: Args) -> Reply:
    return _execute_range(ctx, args, args[3], args[2], True)
