"""The commands that rebuild a stream.

No command sets the times at which a consumer was last seen and active, or the counters of idempotent messages. A small
stream keeps them, because it is sent as one RESTORE.

XCLAIM ignores an entry that does not exist. So each deleted entry that is still pending is added, claimed and deleted again.
"""

from bisect import bisect_left
from collections.abc import Iterator
from heapq import merge
from itertools import groupby
from operator import itemgetter

from hashslot.node.types import sizes
from hashslot.node.types.rebuild import COMMAND_ELEMENTS, Commands, Recipient, rebuild_from_dump
from hashslot.node.types.streams.groups import ConsumerGroup
from hashslot.node.types.streams.ids import format_id
from hashslot.node.types.streams.pending_entries import iter_pending_ids
from hashslot.node.types.streams.producers import Producers
from hashslot.node.types.streams.stream import Stream

_PLACEHOLDER = (b"x", b"y")


def rebuild_stream(key: bytes, stream: Stream, recipient: Recipient) -> Commands:
    """Yield the commands for the entries, counters, groups and producers of a large stream, or one RESTORE."""
    if sizes.measure_stream(stream) <= sizes.LARGE_ELEMENTS:
        yield from rebuild_from_dump(key, stream, recipient)
        return
    deleted: list[int] = []
    for entry_id, texts in _iter_entries_and_pending(stream):
        if not texts:
            deleted.append(entry_id)
        yield [b"XADD", key, format_id(entry_id), *(texts or _PLACEHOLDER)]
    if not len(stream) and not deleted:  # Create an empty stream by adding an entry that is trimmed at once.
        yield [b"XADD", key, b"MAXLEN", b"0", format_id(max(stream.last_id, 1)), *_PLACEHOLDER]
    # A new group's count of entries read is limited to the number of entries added.
    added = max(stream.entries_added, len(stream) + len(deleted))
    yield [b"XSETID", key, format_id(max([stream.last_id, *deleted[-1:]])), b"ENTRIESADDED", b"%d" % added]
    for name, group in stream.groups.items():
        yield from rebuild_group(key, name, group)
    if stream.producers is not None and recipient.has_producers:
        yield from _rebuild_producers(key, stream.producers)
    yield from _remove_placeholders(key, stream, deleted)
    counters = (b"ENTRIESADDED", b"%d" % stream.entries_added, b"MAXDELETEDID", format_id(stream.max_deleted_id))
    yield [b"XSETID", key, format_id(stream.last_id), *counters]


def _iter_entries_and_pending(stream: Stream) -> Iterator[tuple[int, list[bytes]]]:
    """Yield in order the ID, fields and values of each entry that exists or is pending. A deleted one has no fields."""
    pending: list[Iterator[tuple[int, list[bytes]]]] = [
        ((entry_id, []) for entry_id in iter_pending_ids(group.pending)) for group in stream.groups.values() if len(group)
    ]
    for _, same_id in groupby(merge(stream.entries(), *pending, key=itemgetter(0)), itemgetter(0)):
        yield next(same_id)


def _remove_placeholders(key: bytes, stream: Stream, entry_ids: list[int]) -> Commands:
    """Yield the commands that delete the placeholder entries `entry_ids` from the rebuilt stream at `key`.

    Placeholders before the first real entry are removed with XTRIM, because XDEL sets the stream's highest deleted ID.
    """
    leading = bisect_left(entry_ids, stream.first_valid_id()) if len(stream) else len(entry_ids)
    if leading:
        yield [b"XTRIM", key, b"MAXLEN", b"%d" % (len(stream) + len(entry_ids) - leading)]
    for start in range(leading, len(entry_ids), COMMAND_ELEMENTS):
        yield [b"XDEL", key, *map(format_id, entry_ids[start : start + COMMAND_ELEMENTS])]


def rebuild_group(key: bytes, name: bytes, group: ConsumerGroup) -> Commands:
    """Yield the commands that recreate a consumer group, its consumers and its pending entries."""

    def build_claim(entry_id: int) -> list[bytes]:
        delivery = group.get_delivery(entry_id)
        options = (b"TIME", b"%d" % delivery.reported_ms, b"RETRYCOUNT", b"%d" % delivery.deliveries, b"JUSTID", b"FORCE")
        return [b"XCLAIM", key, name, delivery.consumer_name, b"0", format_id(entry_id), *options]

    yield [b"XGROUP", b"CREATE", key, name, format_id(group.last_id), b"ENTRIESREAD", b"%d" % group.entries_read]
    for consumer in group.consumers.values():
        yield [b"XGROUP", b"CREATECONSUMER", key, name, consumer.name]
        yield from map(build_claim, iter_pending_ids(consumer.pending))
    yield from map(build_claim, group.list_nacked_ids())


def _rebuild_producers(key: bytes, producers: Producers) -> Commands:
    """Yield the commands that recreate the settings and the remembered messages of idempotent producers."""
    yield [b"XCFGSET", key, b"IDMP-DURATION", b"%d" % producers.duration_s, b"IDMP-MAXSIZE", b"%d" % producers.messages_max]
    for name in list(producers.by_name):  # Even a read, XINFO STREAM, removes expired producers and messages.
        for message, entry_id in dict(producers.by_name.get(name, ())).items():
            yield [b"XIDMPRECORD", key, name, message, format_id(entry_id)]
