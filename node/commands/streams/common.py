"""Helpers shared by the stream commands: parsing IDs, encoding entries, looking up groups, and propagation."""

from functools import partial

from hashslot.node.kernels.streams import format_id, parse_plain_id
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import EncodedArray, EncodedReply, LazyArray, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.groups import NEVER, Consumer, ConsumerGroup
from hashslot.node.types.streams.ids import ID_MAX, SEQUENCE_MASK, parse_id
from hashslot.node.types.streams.pending_entries import Delivery
from hashslot.node.types.streams.stream import EntryRange, Stream

INVALID_ID = "ERR Invalid stream ID specified as stream command argument"
_EAGER_PARTS_MAX = 8


def parse_stream_id(text: bytes, missing_sequence: int = 0) -> int:
    """Parse an entry ID, `<ms>-<sequence>` or `<ms>` with `missing_sequence`, into the integer `ms << 64 | sequence`.

    Raises: CommandError if the ID is invalid, or is "-" or "+".
    """
    entry_id = parse_plain_id(text, missing_sequence)
    if entry_id is None:
        entry_id = parse_id(text, missing_sequence)
    if entry_id is None:
        raise CommandError(INVALID_ID)
    return entry_id


def parse_leading_ids(texts: Args) -> list[int]:
    """Parse `texts` as entry IDs, up to the first that is not one."""
    entry_ids: list[int] = []
    for text in texts:
        entry_id = parse_plain_id(text, 0)
        if entry_id is None and not text.isalpha():  # The lenient parser is slow, and an option usually follows.
            entry_id = parse_id(text)
        if entry_id is None:
            break
        entry_ids.append(entry_id)
    return entry_ids


def parse_id_or_bound(text: bytes, missing_sequence: int = 0) -> int:
    """Parse an entry ID like `parse_stream_id`, but accept "-" and "+" as the lowest and highest IDs."""
    if text == b"-":
        return 0
    return ID_MAX if text == b"+" else parse_stream_id(text, missing_sequence)


def parse_range_start(text: bytes) -> int:
    """Parse the start of an ID range and return the lowest ID in it. A leading "(" makes the bound exclusive.

    Raises: CommandError if the bound is invalid.
    """
    if len(text) > 1 and text[0] == 40:
        entry_id = parse_stream_id(text[1:])
        if entry_id == ID_MAX:
            raise CommandError("ERR invalid start ID for the interval")
        return entry_id + 1
    return parse_id_or_bound(text)


def parse_range_end(text: bytes) -> int:
    """Parse the end of an ID range and return the highest ID in it. A leading "(" makes the bound exclusive.

    An ID without a sequence number covers its whole millisecond.

    Raises: CommandError if the bound is invalid.
    """
    if len(text) > 1 and text[0] == 40:
        entry_id = parse_stream_id(text[1:], SEQUENCE_MASK)
        if entry_id == 0:
            raise CommandError("ERR invalid end ID for the interval")
        return entry_id - 1
    return parse_id_or_bound(text, SEQUENCE_MASK)


def format_name(text: bytes) -> str:
    """Decode a key or group name for an error message, truncated at the first NUL as Redis's C code prints it."""
    return text.partition(b"\0")[0].decode("utf-8", "surrogateescape")


def encode_range(stream: Stream, low: int, high: int, count: int, reverse: bool) -> Reply:
    """Encode the entries of `stream` with IDs from `low` to `high`, inclusive, as a RESP array.

    It holds at most `count` entries (0: all), oldest first, or newest first if `reverse` is set.
    """
    entries: EntryRange = stream.find_range(low, high, count, reverse)
    if len(entries.parts) <= _EAGER_PARTS_MAX:
        return EncodedArray(entries.encode())
    stream.protect_nodes()
    return LazyArray(entries.count, len(entries.parts), partial(_encode_part, entries))


def _encode_part(entries: EntryRange, index: int) -> EncodedReply:
    """Return the part at `index` of `entries` as a part of a `LazyArray`."""
    return EncodedReply(entries.encode_part(index))


def lookup_group(ctx: Context, key: bytes, name: bytes) -> tuple[Stream, ConsumerGroup] | None:
    """Return the stream at `key` and its consumer group `name` for writing, or None if either is missing."""
    if ctx.read_as(key, Stream) is None:
        return None
    stream: Stream | None = ctx.write_as(key, Stream)
    group = None if stream is None else stream.groups.get(name)
    return None if stream is None or group is None else (stream, group)


def no_group_error(key: bytes, name: bytes, suffix: str = "") -> CommandError:
    """Return the NOGROUP error for a missing key or consumer group, with `suffix` appended to its text."""
    return CommandError(f"NOGROUP No such key '{format_name(key)}' or consumer group '{format_name(name)}'{suffix}")


def get_or_create_consumer(ctx: Context, key: bytes, group: ConsumerGroup, name: bytes) -> tuple[Consumer, bool]:
    """Return (consumer, whether it is new) for the consumer `name` of `group`, creating it if needed.

    Sets the consumer's `seen-time` to now. Creating one sends a keyspace notification for the stream's `key`.
    """
    consumer: Consumer | None = group.consumers.get(name)
    is_new = consumer is None
    if consumer is None:
        consumer = group.consumers[name] = Consumer(name, ctx.now_ms, NEVER)
        ctx.modified("xgroup-createconsumer", key)
    consumer.seen_ms = ctx.now_ms
    return consumer, is_new


def propagate_new_consumer(ctx: Context, key_and_group: Args, consumer: Consumer) -> None:
    """Propagate the creation of a `consumer` that has received no entry. A propagated delivery would create it too."""
    ctx.propagate(b"XGROUP", b"CREATECONSUMER", *key_and_group, consumer.name)


# Propagation ----------------------------------------------------------------------------------------------------------


def propagate_delivery(ctx: Context, key_and_group: Args, group: ConsumerGroup, id_text: bytes, delivery: Delivery) -> None:
    """Send replicas and the AOF an XCLAIM that reproduces `delivery`, the state of the pending entry with the ID `id_text`.

    `key_and_group` holds the stream's key and the group's name. An entry released by XNACK is sent as claimed at time 0
    by a consumer with an empty name. Servers without XNACK treat that as an ordinary claim; ours recognize it in
    `claims._is_propagated_nack`.
    """
    if not ctx.is_propagating:
        return
    key, name = key_and_group
    ctx.propagate(
        b"XCLAIM", key, name, delivery.consumer_name, b"0", id_text, b"TIME", max(0, delivery.time_ms),
        b"RETRYCOUNT", delivery.deliveries, b"FORCE", b"JUSTID", b"LASTID", format_id(group.last_id),
    )  # fmt: skip


def propagate_group_position(ctx: Context, key_and_group: Args, group: ConsumerGroup) -> None:
    """Propagate the last delivered ID and the `entries-read` counter of `group` as XGROUP SETID.

    `key_and_group` holds the stream's key and the group's name.
    """
    key, name = key_and_group
    ctx.propagate(b"XGROUP", b"SETID", key, name, format_id(group.last_id), b"ENTRIESREAD", b"%d" % group.entries_read)
