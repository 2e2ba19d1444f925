"""The stream type: entries ordered by ID, in nodes with the same boundaries as in Redis, and their consumer groups.

Operations at either end take amortized O(1), and seeking to an ID takes O(log N). A deleted entry stays in its node as
a tombstone, and the node is removed with its last live entry. `length`, `entries_added`, `max_deleted_id`, `first_id`
and `last_id` are what XINFO reports, and a group's lag is computed from them.

A snapshot or a COPY shares the nodes. A stream copies a shared node before it modifies it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Protocol

from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.streams.groups import UNKNOWN, ConsumerGroup
from hashslot.node.types.streams.ids import ID_MAX, MS_SHIFT, format_id
from hashslot.node.types.streams.nodes import Render, StreamNode
from hashslot.node.types.streams.producers import Producers
from hashslot.node.types.streams.radix import RadixNodeCounter

NODE_BYTES_MAX = shared_constant("NODE_BYTES_MAX", 1 << 30)
"""Redis's limit on the size of a node, and on the total size of one entry's fields and values."""

_SEQUENCES_MAX = 1024
_SEQUENCES = [b"%d" % entry_id for entry_id in range(_SEQUENCES_MAX)]
"""Preformatted sequence numbers. Concatenating two strings is faster than formatting an ID that exceeds 64 bits."""
_NO_ID_CACHE = (-1, 0, b"")

_COUNTERS_MAX = 40
"""An upper bound on the bytes that a node's listpack needs in addition to its head and body."""

_first = attrgetter("first")
_REMOVED_NODE = StreamNode(0, [])
_CACHED_NODES_MAX = 2
_RADIX_TRACKED_FROM = shared_constant("RADIX_TRACKED_FROM", 256)
"""A stream with this many nodes keeps its radix tree count up to date, so that XINFO never visits many nodes."""


class StreamLimits(Protocol):
    """The settings that limit the size of a stream node. 0 means no limit."""

    @property
    def stream_node_max_entries(self) -> int:
        """The most entries that one listpack of a stream may hold (`stream-node-max-entries`). 0 means no limit."""

    @property
    def stream_node_max_bytes(self) -> int:
        """The most bytes that one listpack of a stream may take (`stream-node-max-bytes`). 0 means no limit."""


def _get_node_bytes_limit(setting: int) -> int:
    """Return the byte limit of a stream's listpack for the `stream-node-max-bytes` value `setting`.

    A `setting` of 0, or one above 1 GiB, gives 1 GiB.
    """
    return setting if 0 < setting <= NODE_BYTES_MAX else NODE_BYTES_MAX


class Stream:
    """The value of a stream key, which may be empty.

    `last_id` is the highest ID ever added or set. `first_id` is the ID of the first live entry, or 0 if there is none.
    """

    __slots__ = (
        "_cached_nodes",
        "_generation",
        "_id_cache",
        "_nodes",
        "_radix",
        "_start",
        "entries_added",
        "first_id",
        "groups",
        "last_id",
        "length",
        "max_deleted_id",
        "producers",
    )

    def __init__(self) -> None:
        """Create an empty stream with no consumer groups, whose last ID is 0-0."""
        self._nodes: list[StreamNode] = []
        self._start = 0
        """The nodes before this index have been removed."""
        self._radix: RadixNodeCounter | None = None
        """None until the stream has `_RADIX_TRACKED_FROM` nodes, or XINFO STREAM has counted several."""
        self._generation = 0
        """The number of times that the nodes have been shared with a snapshot or a copy."""
        self._id_cache = _NO_ID_CACHE
        """The last millisecond in which an ID was generated, its first ID, and the text prefix of its IDs."""
        self._cached_nodes: list[StreamNode] = []
        """The nodes that currently cache their rendered entries."""
        self.length = 0
        self.last_id = 0
        self.first_id = 0
        self.max_deleted_id = 0
        self.entries_added = 0
        self.groups: dict[bytes, ConsumerGroup] = {}
        self.producers: Producers | None = None
        """The state for idempotent XADD; None until it is first used."""

    def __len__(self) -> int:
        """Return the number of entries, excluding deleted ones (XLEN)."""
        return self.length

    def copy(self) -> Stream:
        """Return an independent copy."""
        clone = Stream()
        clone._nodes = self.share_nodes()
        clone._generation = self._generation
        clone._radix = None if self._radix is None else self._radix.copy()
        clone.length, clone.last_id, clone.first_id = self.length, self.last_id, self.first_id
        clone.max_deleted_id, clone.entries_added = self.max_deleted_id, self.entries_added
        clone.groups = {name: group.copy() for name, group in self.groups.items()}
        clone.producers = None if self.producers is None else self.producers.copy()
        return clone

    def encoding(self, limits: StreamLimits) -> str:
        """Return the name that OBJECT ENCODING reports."""
        return "stream"

    def count_records(self, limit: int) -> int:
        """Return the number of groups, consumers, pending entries and idempotent messages, or any number above `limit`."""
        count = sum([1 + len(group) + len(group.consumers) for group in islice(self.groups.values(), limit + 1)])
        if self.producers is not None:
            count += sum(map(len, islice(self.producers.by_name.values(), limit + 1)))
        return count

    # Nodes --------------------------------------------------------------------------------------------------------

    def nodes(self) -> list[StreamNode]:
        """Return a new list of the stream's nodes (listpacks of consecutive entries), from oldest to newest."""
        return self._nodes[self._start :]

    def share_nodes(self) -> list[StreamNode]:
        """Return the stream's nodes (listpacks of entries) as a snapshot. Later writes copy a node before they modify it."""
        self._generation += 1
        return self.nodes()

    def _get_writable_node(self, node_index: int) -> StreamNode:
        """Return the node at `node_index` for modification, first replacing it with a copy if it may be shared."""
        node = self._nodes[node_index]
        if node.generation != self._generation:
            node = self._nodes[node_index] = node.copy()
            node.generation = self._generation
        return node

    def node_count(self) -> int:
        """Return the number of nodes (listpacks of consecutive entries) that the stream is stored in."""
        return len(self._nodes) - self._start

    def load_nodes(self, nodes: list[StreamNode]) -> None:
        """Append the new `nodes`, listpacks of entries, while the stream is being deserialized.

        The caller must update the stream's `length`, IDs and other counters.
        """
        end = len(self._nodes)
        self._nodes += nodes
        self._update_radix(self._start, end)

    def _remove_front(self, count: int) -> None:
        """Remove the stream's `count` oldest nodes (listpacks of entries), without updating its length.

        The list of nodes is compacted once half of it is unused, so this takes amortized O(count).
        """
        start = self._start
        self._start += count
        self._update_radix(start, len(self._nodes))
        self._nodes[start : start + count] = [_REMOVED_NODE] * count
        start = self._start
        if start * 2 >= len(self._nodes):
            del self._nodes[:start]
            self._start = 0

    def _remove_node(self, node_index: int) -> None:
        """Remove the node (listpack of entries) at `node_index`, without updating the stream's length."""
        if node_index == self._start:
            self._remove_front(1)
            return
        if self._radix is not None:
            first_ids = self._get_first_ids(node_index - 2, node_index + 3, self._start)
            self._radix.replace_keys(first_ids, [*first_ids[:2], *first_ids[3:]])
        del self._nodes[node_index]

    def _get_first_ids(self, begin: int, end: int, start: int) -> list[int | None]:
        """Return the first entry ID of each of the stream's nodes (listpacks) whose index is in `range(begin, end)`.

        The result has None for an index that is below `start` or after the last node.
        """
        nodes = self._nodes
        return [nodes[node_index].first if start <= node_index < len(nodes) else None for node_index in range(begin, end)]

    def _update_radix(self, start: int, end: int) -> None:
        """Update the radix tree count after nodes were appended, the oldest nodes were removed, or both.

        The nodes used to be those from index `start` up to `end`, and the removed ones must still be in the list.
        """
        if self._radix is None or self._start - start > self.node_count():  # Counting the rest again is then cheaper.
            is_long = self.node_count() >= _RADIX_TRACKED_FROM
            self._radix = RadixNodeCounter([node.first for node in self.nodes()]) if is_long else None
            return
        if end < len(self._nodes):
            first_ids = self._get_first_ids(end - 2, len(self._nodes) + 1, start)
            self._radix.replace_keys([*first_ids[:2], None], first_ids)
        if start < self._start:
            first_ids = self._get_first_ids(start - 1, self._start + 2, start)
            self._radix.replace_keys(first_ids, [None, *first_ids[-2:]])

    def count_radix_nodes(self) -> int:
        """Return how many nodes Redis's radix tree would have for this stream (`radix-tree-nodes` in XINFO STREAM)."""
        if self._radix is None:
            if self.node_count() <= 1:
                return self.node_count() + 1
            self._radix = RadixNodeCounter([node.first for node in self.nodes()])
        return len(self._radix)

    # Adding -------------------------------------------------------------------------------------------------------

    def next_id(self, now_ms: int) -> tuple[int, bytes]:
        """Return the ID that `XADD *` generates at `now_ms`, both as an integer and as text.

        The stream's last ID must be below the highest possible ID.
        """
        ms, first, text = self._id_cache
        entry_id = self.last_id + 1
        if ms != now_ms:
            first = now_ms << MS_SHIFT
            if first < entry_id:
                return entry_id, format_id(entry_id)
            text = b"%d-" % now_ms
            self._id_cache = now_ms, first, text
            entry_id = first
        sequence = entry_id - first
        if sequence < 0:  # XSETID moved `last_id` backwards.
            entry_id, sequence = first, 0
        return entry_id, text + _SEQUENCES[sequence] if sequence < _SEQUENCES_MAX else format_id(entry_id)

    def append(self, entry_id: int, fields: list[bytes], values: list[bytes], size: int, limits: StreamLimits) -> None:
        """Append an entry with these `fields` and `values` (XADD). `entry_id` must be greater than the stream's last ID.

        `size` is the total length in bytes of the fields and values, and must not exceed `NODE_BYTES_MAX`. A new
        listpack node is started if the last one has reached `limits`.
        """
        nodes = self._nodes
        if nodes:
            node = nodes[-1]
            entries_max = limits.stream_node_max_entries
            if (entries_max and len(node.offsets) >= entries_max) or (
                len(node.body) + len(node.head) + size + _COUNTERS_MAX >= limits.stream_node_max_bytes
                and node.size() + size >= _get_node_bytes_limit(limits.stream_node_max_bytes)
            ):
                node = self._append_node(
                    StreamNode(entry_id, node.fields, node.head) if node.fields == fields else StreamNode(entry_id, fields)
                )
            elif node.generation != self._generation:
                node = self._get_writable_node(-1)
        else:
            node = self._append_node(StreamNode(entry_id, fields))
        node.append(entry_id, fields, values)
        self.entries_added += 1
        self.last_id = entry_id
        self.length = length = self.length + 1
        if length == 1:
            self.first_id = entry_id

    def _append_node(self, node: StreamNode) -> StreamNode:
        """Append `node`, a new listpack for entries, to the stream and return it. XINFO's radix tree
        node count is updated.
        """
        node.generation = self._generation
        self._nodes.append(node)
        self._update_radix(self._start, len(self._nodes) - 1)
        return node

    # Removing -----------------------------------------------------------------------------------------------------

    def _find(self, entry_id: int) -> tuple[int, int] | None:
        """Return (index of the listpack node, index within it) of the entry `entry_id`, or None if it is
        absent or deleted.
        """
        node_index = bisect_right(self._nodes, entry_id, self._start, key=_first) - 1
        if node_index < self._start:
            return None
        node = self._nodes[node_index]
        index = node.find_first_at_or_after(entry_id)
        if index == len(node) or node.get_id(index) != entry_id or node.is_deleted(index):
            return None
        return node_index, index

    def delete(self, entry_id: int) -> bool:
        """Delete an entry (XDEL). Return False if there is no entry with this ID."""
        location = self._find(entry_id)
        if location is None:
            return False
        node_index, index = location
        node = self._nodes[node_index]
        if node.count == 1:
            self._remove_node(node_index)
        else:
            self._get_writable_node(node_index).mark_deleted(index)
        self.length -= 1
        self.max_deleted_id = max(self.max_deleted_id, entry_id)
        if entry_id == self.first_id:
            self.first_id = self.first_valid_id()
        return True

    def drop_tombstones_above(self, entry_id: int) -> None:
        """Forget the deleted entries above `entry_id` at the end, so that later entries may have their IDs (XSETID)."""
        while self.last_stored_id() > entry_id and (node := self._nodes[-1]).deleted:
            self._remove_node(len(self._nodes) - 1)
            if node.count:
                self._append_node(node.copy_live_entries())

    def is_within_maxlen(self, max_length: int, whole_nodes: bool) -> bool:
        """Return whether trimming to `max_length` entries would remove nothing, in O(1).

        `whole_nodes` selects approximate trimming (`MAXLEN ~`), which removes only whole listpacks.
        """
        length = self.length
        return length <= max_length or (whole_nodes and length - self._nodes[self._start].count < max_length)

    def trim_to_length(self, max_length: int, whole_nodes: bool, limit: int) -> int:
        """Remove the oldest entries until `max_length` remain (MAXLEN), and return how many were removed.

        With `whole_nodes`, only whole nodes are removed (the `~` option). `limit` caps the number of entries removed; 0
        means no cap.
        """
        removed = nodes = 0
        if self.is_within_maxlen(max_length, whole_nodes):
            return 0
        for node in self._iter_nodes():
            if self.length - removed <= max_length or (limit and removed + node.count > limit):
                break
            if self.length - removed - node.count < max_length:
                if not whole_nodes:
                    removed += self._delete_first_entries(nodes, self.length - removed - max_length)
                break
            removed += node.count
            nodes += 1
        return self._finish_trim(nodes, removed)

    def trim_before(self, min_id: int, whole_nodes: bool, limit: int) -> int:
        """Remove the entries whose IDs are below `min_id` (MINID), and return how many were removed.

        With `whole_nodes`, only whole listpacks are removed (the `~` option). `limit` caps the number of entries
        removed; 0 means no cap.
        """
        removed = nodes = 0
        for node in self._iter_nodes():
            if limit and removed + node.count > limit:
                break
            if node.get_id(-1) >= min_id:
                if not whole_nodes:
                    stop = node.find_first_at_or_after(min_id)
                    removed += self._delete_first_entries(nodes, sum(not node.is_deleted(index) for index in range(stop)))
                break
            removed += node.count
            nodes += 1
        return self._finish_trim(nodes, removed)

    def find_trimmable_ids(self, max_length: int | None, min_id: int, limit: int, keep: Callable[[int], bool]) -> list[int]:
        """Return the IDs of the entries that XTRIM would remove, without removing them.

        The trim is by MAXLEN `max_length`, or by MINID `min_id` if `max_length` is None. An entry is spared if
        `keep(its ID)` is true. `limit` caps the number of IDs; 0 means no cap.
        """
        ids: list[int] = []
        for node in self._iter_nodes():
            remaining = self.length - len(ids)
            if (max_length is not None and remaining <= max_length) or (limit and len(ids) + node.count > limit):
                break
            for index in range(len(node)):
                if node.is_deleted(index):
                    continue
                entry_id = node.get_id(index)
                if entry_id >= min_id if max_length is None else self.length - len(ids) <= max_length:
                    return ids
                if not keep(entry_id):
                    ids.append(entry_id)
        return ids

    def is_referenced(self, entry_id: int) -> bool:
        """Return whether any consumer group still needs the entry `entry_id`: has not read it, or has not acknowledged it.

        Takes O(number of groups).
        """
        return any(entry_id > group.last_id or group.pending.find(entry_id) is not None for group in self.groups.values())

    def _iter_nodes(self) -> Iterator[StreamNode]:
        """Yield the stream's nodes (listpacks of consecutive entries) from oldest to newest, without copying the list."""
        for node_index in range(self._start, len(self._nodes)):
            yield self._nodes[node_index]

    def _delete_first_entries(self, position: int, count: int) -> int:
        """Mark the `count` oldest live entries of the node at `position` (0: the oldest) as deleted, and return `count`."""
        node = self._get_writable_node(self._start + position)
        for _ in range(count):
            node.mark_deleted(node.start)
        return count

    def _finish_trim(self, node_count: int, removed: int) -> int:
        """Complete a trim: drop the `node_count` oldest listpack nodes, and update the stream's `length` and `first_id`.

        `removed` is the total number of entries that the trim removed, and is returned unchanged.
        """
        if node_count:
            self._remove_front(node_count)
        if removed:
            self.length -= removed
            self.first_id = self.first_valid_id()
        return removed

    def first_valid_id(self) -> int:
        """Return the ID of the oldest entry that has not been deleted, or 0 if there is none."""
        for node in self._iter_nodes():
            if node.count:
                return node.get_id(node.start)
        return 0

    def first_stored_id(self) -> int:
        """Return the ID of the oldest stored entry, even if it is marked as deleted, or `ID_MAX` if there is none."""
        node = next(self._iter_nodes(), None)
        return ID_MAX if node is None else node.get_id(0)

    def last_stored_id(self) -> int:
        """Return the ID of the newest stored entry, even if it is marked as deleted, or -1 if there is none."""
        return self._nodes[-1].get_id(-1) if self._nodes else -1

    # Reading ------------------------------------------------------------------------------------------------------

    def last_valid_id(self) -> int:
        """Return the ID of the newest entry that has not been deleted, or 0 if there is none."""
        for node_index in range(len(self._nodes) - 1, self._start - 1, -1):
            node = self._nodes[node_index]
            if node.count:
                return node.get_id(next(index for index in range(len(node) - 1, -1, -1) if not node.is_deleted(index)))
        return 0

    def __contains__(self, entry_id: int) -> bool:
        """Return whether the stream has an entry with this ID that has not been deleted."""
        return self._find(entry_id) is not None

    def iter_spans(self, low: int, high: int, reverse: bool = False) -> Iterator[tuple[StreamNode, int, int]]:
        """Yield where the entries with IDs from `low` to `high` inclusive are stored, as (listpack node, start, stop).

        `start` and the exclusive `stop` are indexes in the node, and may span deleted entries. Nodes come oldest first,
        or newest first if `reverse`.
        """
        nodes = self._nodes
        begin = max(bisect_right(nodes, low, self._start, key=_first) - 1, self._start)
        end = bisect_right(nodes, high, begin, key=_first)
        node_indexes = range(end - 1, begin - 1, -1) if reverse else range(begin, end)
        for node_index in node_indexes:
            node = nodes[node_index]
            start = node.find_first_at_or_after(low) if node_index == begin else 0
            stop = len(node) if node_index < end - 1 or node.get_id(-1) <= high else node.find_first_at_or_after(high + 1)
            if start < stop:
                yield node, start, stop

    def render_range(self, low: int, high: int, count: int, render: Render, reverse: bool = False) -> list[bytes]:
        """Return the entries with IDs from `low` to `high` inclusive, each encoded for a reply by the function `render`.

        Returns at most `count` entries (0 for all): oldest first, or newest first if `reverse`. Deleted entries are
        skipped.
        """
        rendered: list[bytes] = []
        for node, start, stop in self.iter_spans(low, high, reverse):
            if node.rendered is None:
                self._track_cached_node(node)
            while start < stop:
                batch_size = stop - start if not count else min(count - len(rendered), stop - start)
                if reverse:
                    rendered += node.render_range(stop - batch_size, stop, render)[::-1]
                    stop -= batch_size
                else:
                    rendered += node.render_range(start, start + batch_size, render)
                    start += batch_size
                if count and len(rendered) >= count:
                    return rendered
        return rendered

    def _track_cached_node(self, node: StreamNode) -> None:
        """Register `node` as one that caches its entries' encoded replies.

        Only two nodes per stream may have such a cache, so registering a third clears the cache of the one registered
        first.
        """
        self._cached_nodes.append(node)
        if len(self._cached_nodes) > _CACHED_NODES_MAX:
            self._cached_nodes.pop(0).rendered = None

    def render_entry(self, entry_id: int, render: Render) -> bytes | None:
        """Return the entry `entry_id` encoded for a reply by the function `render`, or None if there is no such entry."""
        rendered = self.render_range(entry_id, entry_id, 1, render)
        return rendered[0] if rendered else None

    def list_ids(self, low: int, high: int, count: int) -> list[int]:
        """Return up to `count` (0 for all) entry IDs from `low` to `high` inclusive, skipping deleted entries."""
        ids: list[int] = []
        for node, start, stop in self.iter_spans(low, high):
            for index in range(start, stop):
                if not node.deleted or not node.is_deleted(index):
                    ids.append(node.get_id(index))
                    if len(ids) == count:
                        return ids
        return ids

    def entries(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yield each entry that is not deleted, oldest first, as (ID, [field, value, field, value, ...])."""
        for node in self.nodes():
            yield from node.entries(0, len(node))

    # Consumer group progress ------------------------------------------------------------------------------------------

    def has_tombstones_from(self, start: int) -> bool:
        """Return whether the stream is not empty and an entry with the ID `start` or later was deleted (XDEL).

        If so, a consumer group's lag from `start` cannot be computed from the stream's counters.
        """
        deleted = self.max_deleted_id
        return bool(self.length and deleted and start <= deleted)

    def estimate_entries_read(self, entry_id: int) -> int:
        """Return the `entries-read` counter of a consumer group that has read up to and including `entry_id`.

        That is the number of entries ever added up to that ID, or `UNKNOWN` if the stream's counters do not determine
        it.
        """
        if not self.entries_added:
            return 0
        if entry_id == self.last_id or (not self.length and entry_id < self.last_id):
            return self.entries_added
        if entry_id > self.last_id or 0 < entry_id < self.max_deleted_id:
            return UNKNOWN
        if not self.max_deleted_id or self.max_deleted_id < self.first_id:
            if entry_id < self.first_id:
                return self.entries_added - self.length
            if entry_id == self.first_id:
                return self.entries_added - self.length + 1
        return UNKNOWN

    def advance_group(self, group: ConsumerGroup, entry_id: int) -> None:
        """Record that the entry `entry_id` was delivered to `group` for the first time.

        It becomes the group's last delivered ID, and the group's `entries_read` counter is updated.
        """
        if group.entries_read != UNKNOWN and group.last_id >= self.first_id and not self.has_tombstones_from(group.last_id):
            group.entries_read += 1
        elif self.entries_added:
            group.entries_read = self.estimate_entries_read(entry_id)
        group.last_id = entry_id

    def compute_lag(self, group: ConsumerGroup) -> int | None:
        """Return the number of entries not yet delivered to `group`, or None if that cannot be determined."""
        if not self.length or max(group.last_id, self.max_deleted_id) < self.first_id:
            return self.length  # Entries that were removed unread will never be delivered, whatever the counters say.
        if group.entries_read != UNKNOWN and not self.has_tombstones_from(group.last_id):
            return self.entries_added - group.entries_read
        position = self.estimate_entries_read(group.last_id)
        return None if position == UNKNOWN else self.entries_added - position
