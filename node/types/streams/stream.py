"""The stream type: entries ordered by ID, in nodes with the same boundaries as in Redis, and their consumer groups.

Operations at either end take amortized O(1), and seeking to an ID takes O(log N). A deleted entry stays in its node as
a tombstone, and the node is removed with its last live entry. `length`, `entries_added`, `max_deleted_id`, `first_id`
and `last_id` are what XINFO reports, and a group's lag is computed from them.

A snapshot or a COPY shares the nodes. A stream copies a shared node before it modifies it.
"""

from collections.abc import Iterator
from itertools import chain, islice
from sys import getsizeof
from typing import Protocol

from hashslot.node.binary.stream_nodes import decode_entries, encode_node, measure_overhead
from hashslot.node.kernels.streams import (
    append_entry,
    count_entries_below,
    encode_entries,
    encode_head,
    is_entry_deleted,
    mark_entry_deleted,
    measure_items,
    pack_parts,
    read_entry_id,
    unpack_parts,
)
from hashslot.node.native.boundary import shared_constant
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.types.streams.groups import UNKNOWN, ConsumerGroup
from hashslot.node.types.streams.ids import ID_MAX, MS_SHIFT
from hashslot.node.types.streams.producers import Producers
from hashslot.node.types.streams.radix import RadixNodeCounter

NODE_BYTES_MAX = 1 << 30
"""Redis's limit on the size of a node, and on the total size of one entry's fields and values."""

_OVERHEAD_MIN, _OVERHEAD_MAX = 11, 27
"""The bounds on the bytes that a node's listpack needs in addition to its head and body."""
_RADIX_TRACKED_FROM = 256
"""A stream with this many nodes keeps its radix tree count up to date, so that XINFO never visits many nodes."""
_PACKED_BYTES_MAX = shared_constant("STREAM_PACKED_MAX", 8192)
"""The maximum size of a packed stream, because every append copies it."""


class StreamLimits(Protocol):
    """The settings that limit the size of a stream node. 0 means no limit."""

    @property
    def stream_node_max_entries(self) -> int:
        """The most entries that one listpack of a stream may hold (`stream-node-max-entries`). 0 means no limit."""

    @property
    def stream_node_max_bytes(self) -> int:
        """The most bytes that one listpack of a stream may take (`stream-node-max-bytes`). 0 means no limit."""


class StreamNode:
    """Consecutive entries of a stream, in the bytes of Redis's listpack for them (see `binary/stream_nodes.py`).

    Approximate trimming removes whole nodes and DUMP exposes them, so their boundaries must match Redis's.

    Attributes:
        first: the ID of the entry that the node was created with. Entry IDs are stored relative to it.
        offsets: where each entry, live or deleted, starts in `body`, in 4 bytes.
        count: the number of live entries.
        deleted: the number of tombstones.
        start: the index of the first live entry, or the number of entries if none is live.
        generation: the stream's generation when it got this node. An older node may be shared with a snapshot.
    """

    __slots__ = ("body", "count", "deleted", "first", "generation", "head", "offsets", "start")

    def __init__(self, first: int, head: bytes, body: bytearray, offsets: bytearray) -> None:
        """Create a node from its parts. If it has entries, the caller must set `count`, `deleted` and `start`."""
        self.first, self.head, self.body, self.offsets = first, head, body, offsets
        self.count = self.deleted = self.start = self.generation = 0

    def __len__(self) -> int:
        """Return the number of entries, including deleted ones."""
        return self.count + self.deleted

    def __sizeof__(self) -> int:
        """Return the bytes of the node and its entries."""
        return object.__sizeof__(self) + sum(map(getsizeof, (self.first, self.head, self.body, self.offsets)))

    def copy(self) -> StreamNode:
        """Return an independent copy."""
        clone: StreamNode = StreamNode(self.first, self.head, self.body[:], self.offsets[:])
        clone.count, clone.deleted, clone.start = self.count, self.deleted, self.start
        return clone

    def copy_live_entries(self) -> StreamNode:
        """Return a node with only the entries that are not deleted, of which there must be at least one."""
        clone: StreamNode = StreamNode(self.get_id(self.start), self.head, bytearray(), bytearray())
        for entry_id, items in self.entries():
            clone.append(entry_id, items)
        return clone

    def is_full(self, size: int, limits: StreamLimits) -> bool:
        """Return whether an entry whose fields and values have `size` bytes must go to a new node."""
        entries_max: Int64 = limits.stream_node_max_entries
        if 0 < entries_max <= len(self):
            return True
        bytes_max: Int64 = limits.stream_node_max_bytes
        if not 0 < bytes_max <= NODE_BYTES_MAX:
            bytes_max = NODE_BYTES_MAX
        spare: Int64 = bytes_max - len(self.head) - len(self.body) - size
        return spare <= _OVERHEAD_MIN or (spare <= _OVERHEAD_MAX and spare <= measure_overhead(self.count, self.deleted))

    def append(self, entry_id: int, items: list[bytes]) -> None:
        """Append an entry with the alternating fields and values `items`."""
        append_entry(self.head, self.body, self.offsets, self.first, entry_id, items)
        self.count += 1

    def mark_deleted(self, index: int) -> None:
        """Mark the live entry at `index` as deleted. Its bytes stay until the node is removed."""
        mark_entry_deleted(self.body, self.offsets, index)
        self.count -= 1
        self.deleted += 1
        if index == self.start:
            self.skip_deleted()

    def skip_deleted(self) -> None:
        """Move `start` forward to the first live entry. Trimming one entry at a time is therefore amortized O(1)."""
        while self.start < len(self) and self.is_deleted(self.start):
            self.start += 1

    def is_deleted(self, index: int) -> bool:
        """Return whether the entry at `index` is marked as deleted."""
        return is_entry_deleted(self.body, self.offsets, index)

    def get_id(self, index: int) -> int:
        """Return the ID of the entry at `index`, even if it is deleted."""
        return read_entry_id(self.body, self.offsets, self.first, index)

    def count_below(self, entry_id: int, or_equal: bool) -> int:
        """Return how many entries, including deleted ones, have an ID below `entry_id`, or also equal to it."""
        return count_entries_below(self.body, self.offsets, self.first, entry_id, or_equal)

    def count_live(self, start: int, stop: int) -> int:
        """Return the number of live entries from index `start` up to `stop`."""
        count: Int64 = stop - start
        if self.deleted:
            for index in range(start, stop):
                count -= self.is_deleted(index)
        return count

    def list_ids(self, start: int, stop: int) -> list[int]:
        """Return the IDs of the live entries from index `start` up to `stop`."""
        return [self.get_id(index) for index in range(start, stop) if not self.is_deleted(index)]

    def encode(self, start: int, stop: int, reverse: bool) -> bytes:
        """Return the live entries from index `start` up to the higher `stop` in RESP, or from the last if `reverse`."""
        return encode_entries(self.head, self.body, self.offsets, self.first, start, stop, reverse)

    def entries(self) -> list[tuple[int, list[bytes]]]:
        """Return the live entries, each as (ID, [field, value, ...])."""
        return decode_entries(self.head, bytes(self.body), self.first)

    def to_listpack(self) -> bytes:
        """Return the node as the listpack that Redis would store."""
        return encode_node(self.head, bytes(self.body), bytes(self.offsets), self.count, self.deleted)


_REMOVED_NODE = StreamNode(0, b"", bytearray(), bytearray())


class EntryRange:
    """Consecutive entries of a stream. It is valid until the stream changes, or for good after `Stream.protect_nodes`.

    Attributes:
        count: the number of live entries.
        parts: each a node, and the indexes in it at which the part starts and stops.
    """

    __slots__ = ("_reverse", "count", "parts")

    def __init__(self, reverse: bool) -> None:
        self._reverse, self.count = reverse, 0
        self.parts: list[tuple[StreamNode, int, int]] = []

    def encode_part(self, index: int) -> bytes:
        """Return the live entries of the part at `index` in RESP."""
        node: StreamNode
        node, start, stop = self.parts[index]
        return node.encode(start, stop, self._reverse)

    def encode(self) -> bytes:
        """Return all live entries as a RESP array."""
        pieces = [b"*%d\r\n" % self.count]
        for index in range(len(self.parts)):
            pieces.append(self.encode_part(index))
        return b"".join(pieces)


class Stream:
    """The value of a stream key, which may be empty.

    `last_id` is the highest ID ever added or set. `first_id` is the ID of the first live entry, or 0 if there is none.
    """

    __slots__ = (
        "_generation",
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
        clone: Stream = Stream()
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
        """Return the stream's nodes (listpacks of entries) as a snapshot."""
        self.protect_nodes()
        return self.nodes()

    def protect_nodes(self) -> None:
        """Keep the present nodes as they are: later writes copy a node before they modify it."""
        self._generation += 1

    def get_node(self, position: int) -> StreamNode:
        """Return the node at `position`, where 0 is the oldest."""
        return self._nodes[self._start + position]

    def _find_node(self, entry_id: int) -> int:
        """Return the position of the last node that begins at or before `entry_id`, or 0 if there is none."""
        low: Int64 = 0
        high: Int64 = self.node_count() - 1
        middle: Int64 = high  # Most readers want the newest entries.
        while low < high:
            if self.get_node(middle).first <= entry_id:
                low = middle
            else:
                high = middle - 1
            middle = (low + high + 1) // 2
        return low

    def _get_writable_node(self, position: int) -> StreamNode:
        """Return the node at `position` for modification, first replacing it with a copy if it may be shared."""
        node = self.get_node(position)
        if node.generation != self._generation:
            node = node.copy()
            node.generation = self._generation
            self._nodes[self._start + position] = node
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

    def _remove_node(self, position: int) -> None:
        """Remove the node at `position`, without updating the stream's length."""
        if not position:
            self._remove_front(1)
            return
        node_index = self._start + position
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

    def next_id(self, now_ms: int) -> int:
        """Return the ID that `XADD *` generates at `now_ms`. The stream's last ID must be below the highest possible ID."""
        return max(now_ms << MS_SHIFT, self.last_id + 1)

    def append(self, entry_id: int, items: list[bytes], limits: StreamLimits) -> None:
        """Append an entry with the alternating fields and values `items`, of at most `NODE_BYTES_MAX` bytes (XADD).

        `entry_id` must be greater than the stream's last ID. A new node is started if the last one has reached `limits`.
        """
        entries_added = self.entries_added + 1
        last: Int64 = self.node_count() - 1
        if last >= 0 and not self.get_node(last).is_full(measure_items(items), limits):
            self._get_writable_node(last).append(entry_id, items)
        else:
            self._start_node(entry_id, items)
        self.entries_added, self.last_id = entries_added, entry_id
        self.length += 1
        if self.length == 1:
            self.first_id = entry_id
        if last + 1 < self.node_count():
            self._update_radix(self._start, len(self._nodes) - 1)

    def _start_node(self, entry_id: int, items: list[bytes]) -> None:
        """Append a node with one entry. It shares its head with the previous node if they have the same fields."""
        head = encode_head(items)
        if self._nodes and self._nodes[-1].head == head:
            head = self._nodes[-1].head
        node: StreamNode = StreamNode(entry_id, head, bytearray(), bytearray())
        node.append(entry_id, items)
        node.generation = self._generation
        self._nodes.append(node)

    # Removing -----------------------------------------------------------------------------------------------------

    def _find_entry(self, position: int, entry_id: int) -> int:
        """Return the index of the live entry `entry_id` in the node at `position`, or -1 if there is none."""
        if not self._nodes:
            return -1
        node = self.get_node(position)
        index = node.count_below(entry_id, False)
        return -1 if index == len(node) or node.is_deleted(index) or node.get_id(index) != entry_id else index

    def delete(self, entry_id: int) -> bool:
        """Delete an entry (XDEL). Return False if there is no entry with this ID."""
        if not self.trim_entry(entry_id):
            return False
        self.max_deleted_id = max(self.max_deleted_id, entry_id)
        return True

    def trim_entry(self, entry_id: int) -> bool:
        """Remove an entry like `delete`, but leave `max_deleted_id` alone, as every trim does."""
        position = self._find_node(entry_id)
        index = self._find_entry(position, entry_id)
        if index < 0:
            return False
        if self.get_node(position).count == 1:
            self._remove_node(position)
        else:
            self._get_writable_node(position).mark_deleted(index)
        self.length -= 1
        if entry_id == self.first_id:
            self.first_id = self.first_valid_id()
        return True

    def drop_tombstones_above(self, entry_id: int) -> None:
        """Forget the deleted entries above `entry_id` at the end, so that later entries may have their IDs (XSETID)."""
        while self.last_stored_id() > entry_id and (node := self._nodes[-1]).deleted:
            self._remove_node(self.node_count() - 1)
            if node.count:
                self.load_nodes([node.copy_live_entries()])

    def is_within_maxlen(self, max_length: int, whole_nodes: bool) -> bool:
        """Return whether trimming to `max_length` entries would remove nothing, in O(1).

        `whole_nodes` selects approximate trimming (`MAXLEN ~`), which removes only whole nodes.
        """
        return self.length <= max_length or (whole_nodes and self.length - self.get_node(0).count < max_length)

    def trim_to_length(self, max_length: int, whole_nodes: bool, limit: int) -> int:
        """Remove the oldest entries until `max_length` remain (MAXLEN), and return how many were removed.

        With `whole_nodes`, only whole nodes are removed (the `~` option). `limit` caps the number of entries removed; 0
        means no cap.
        """
        removed: Int64 = 0
        nodes: Int64 = 0
        while self.length - removed > max_length:
            count: Int64 = self.get_node(nodes).count
            if limit and removed + count > limit:
                break
            if self.length - removed - count < max_length:
                if not whole_nodes:
                    removed += self._delete_first_entries(nodes, self.length - removed - max_length)
                break
            removed += count
            nodes += 1
        return self._finish_trim(nodes, removed)

    def trim_before(self, min_id: int, whole_nodes: bool, limit: int) -> int:
        """Remove the entries whose IDs are below `min_id` (MINID), and return how many were removed.

        With `whole_nodes`, only whole listpacks are removed (the `~` option). `limit` caps the number of entries
        removed; 0 means no cap.
        """
        removed: Int64 = 0
        nodes: Int64 = 0
        while nodes < self.node_count():
            node = self.get_node(nodes)
            if limit and removed + node.count > limit:
                break
            stop = node.count_below(min_id, False)
            if stop < len(node):
                if not whole_nodes:
                    removed += self._delete_first_entries(nodes, node.count_live(min(node.start, stop), stop))
                break
            removed += node.count
            nodes += 1
        return self._finish_trim(nodes, removed)

    def _delete_first_entries(self, position: int, count: int) -> int:
        """Mark the `count` oldest live entries of the node at `position` (0: the oldest) as deleted, and return `count`."""
        node = self._get_writable_node(position)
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
        for position in range(self.node_count()):
            node = self.get_node(position)
            if node.count:
                return node.get_id(node.start)
        return 0

    def first_stored_id(self) -> int:
        """Return the ID of the oldest stored entry, even if it is marked as deleted, or `ID_MAX` if there is none."""
        return self.get_node(0).get_id(0) if self._nodes else ID_MAX

    def last_stored_id(self) -> int:
        """Return the ID of the newest stored entry, even if it is marked as deleted, or -1 if there is none."""
        return self._nodes[-1].get_id(len(self._nodes[-1]) - 1) if self._nodes else -1

    # Reading ------------------------------------------------------------------------------------------------------

    def last_valid_id(self) -> int:
        """Return the ID of the newest entry that has not been deleted, or 0 if there is none."""
        for position in range(self.node_count() - 1, -1, -1):
            node = self.get_node(position)
            for index in range(len(node) - 1, node.start - 1, -1):
                if not node.is_deleted(index):
                    return node.get_id(index)
        return 0

    def has_entries_after(self, entry_id: int) -> bool:
        """Return whether an entry that has not been deleted has an ID above `entry_id`."""
        if not self.length or self.last_id <= entry_id:
            return False
        return self.last_valid_id() > entry_id

    def __contains__(self, entry_id: int) -> bool:
        """Return whether the stream has an entry with this ID that has not been deleted."""
        return self._find_entry(self._find_node(entry_id), entry_id) >= 0

    def find_range(self, low: int, high: int, count: int, reverse: bool) -> EntryRange:
        """Return at most `count` entries (0 for all) with IDs from `low` to `high` inclusive, newest first if `reverse`."""
        found: EntryRange = EntryRange(reverse)
        wanted: Int64 = 0 if low > high else count or self.length
        missing: Int64 = wanted
        position = self._find_node(high if reverse else low)
        while missing and 0 <= position < self.node_count():
            node = self.get_node(position)
            start = node.count_below(low, False)
            stop = len(node) if high is ID_MAX else node.count_below(high, True)
            is_last = start > 0 if reverse else stop < len(node)
            start = max(start, node.start)
            while missing and start < stop:
                size: Int64 = min(missing, stop - start)
                first: Int64 = stop - size if reverse else start
                found.parts.append((node, first, first + size))
                missing -= node.count_live(first, first + size)
                if reverse:
                    stop -= size
                else:
                    start += size
            if is_last:
                break
            position += -1 if reverse else 1
        found.count = wanted - missing
        return found

    def encode_entry(self, entry_id: int) -> bytes | None:
        """Return the entry `entry_id` in RESP, or None if there is no such entry."""
        position = self._find_node(entry_id)
        index = self._find_entry(position, entry_id)
        return None if index < 0 else self.get_node(position).encode(index, index + 1, False)

    def list_ids(self, low: int, count: int) -> list[int]:
        """Return up to `count` (0 for all) IDs of the entries from the ID `low` on."""
        ids: list[int] = []
        for position in range(self._find_node(low), self.node_count()):
            node = self.get_node(position)
            for index in range(node.count_below(low, False), len(node)):
                if not node.is_deleted(index):
                    ids.append(node.get_id(index))
                    if len(ids) == count:
                        return ids
        return ids

    def entries(self) -> Iterator[tuple[int, list[bytes]]]:
        """Return an iterator over the entries, oldest first, each as (ID, [field, value, field, value, ...])."""
        return chain.from_iterable(map(StreamNode.entries, self.nodes()))

    # References from consumer groups ----------------------------------------------------------------------------------

    def is_pending(self, entry_id: int) -> bool:
        """Return whether any group has yet to acknowledge the delivered entry `entry_id`, which may be deleted."""
        return not self._select_not_pending([entry_id])

    def is_referenced(self, entry_id: int) -> bool:
        """Return whether any group still needs the entry `entry_id`: has not read it, or has not acknowledged it."""
        return entry_id > self._find_last_id_read_by_all() or self.is_pending(entry_id)

    def _find_last_id_read_by_all(self) -> int:
        """Return the lowest of the groups' last delivered IDs, or `ID_MAX` if there is no group."""
        lowest = ID_MAX
        group: ConsumerGroup
        for group in self.groups.values():
            lowest = min(lowest, group.last_id)
        return lowest

    def _select_not_pending(self, entry_ids: list[int]) -> list[int]:
        """Return those of `entry_ids` that are pending in no group."""
        group: ConsumerGroup
        for group in self.groups.values():
            entry_ids = group.pending.select_absent(entry_ids)
        return entry_ids

    def list_trimmable_ids(self, max_length: int, last_id: int, limit: int, only_acked: bool) -> list[int]:
        """Return the IDs of the oldest entries, up to `last_id`, whose removal leaves at least `max_length` entries.

        With `only_acked`, the entries that a group references are spared. `limit` caps the number of IDs; 0 means no cap.
        """
        ids: list[int] = []
        excess: Int64 = self.length - max_length
        batch_size: Int64 = 1  # It grows, because most trims end at the first entry, but others must skip many.
        if only_acked:
            last_id = min(last_id, self._find_last_id_read_by_all())
        for position in range(self.node_count()):
            node = self.get_node(position)
            if len(ids) >= excess or node.first > last_id or (limit and len(ids) + node.count > limit):
                break
            start: Int64 = node.start
            end: Int64 = node.count_below(last_id, True)
            while start < end and len(ids) < excess:
                stop: Int64 = min(end, start + batch_size)
                found = node.list_ids(start, stop)
                ids += self._select_not_pending(found) if only_acked else found
                start = stop
                batch_size = min(2 * batch_size, self.length)
        del ids[max(0, excess) :]
        return ids

    def release_from_groups(self, entry_ids: list[int]) -> dict[bytes, list[int]]:
        """Remove `entry_ids` from every group's pending entries list. Return the IDs that were pending, by group name."""
        released: dict[bytes, list[int]] = {}
        group: ConsumerGroup
        for name, group in self.groups.items():
            if ids := [entry_id for entry_id in entry_ids if group.remove_pending(entry_id)]:
                released[name] = ids
        return released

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


def pack_stream(value: Stream, limits: StreamLimits) -> bytes | None:
    """Serialize a small stream to the bytes that the native engine stores directly in its key table.

    Return None if it must stay a Python object: it is not a single node within 8 KiB, or it has consumer groups or
    state for idempotent XADD.
    """
    if value.groups or value.producers is not None or value.node_count() != 1:
        return None
    node = value.get_node(0)
    data = pack_parts(
        (node.first, value.last_id, value.first_id, value.max_deleted_id, value.entries_added,
         node.count, node.deleted, node.start, node.head, node.body, node.offsets)
    )  # fmt: skip
    return data if len(data) <= _PACKED_BYTES_MAX else None


def unpack_stream(data: bytes) -> Stream:
    """Rebuild the stream from which `pack_stream` has made `data`."""
    node_id, last_id, first_id, max_deleted_id, added, count, deleted, start, head, body, offsets = unpack_parts(data)
    node: StreamNode = StreamNode(node_id, head, body, offsets)
    node.count, node.deleted, node.start = count, deleted, start
    value: Stream = Stream()
    value._nodes.append(node)
    value.length, value.entries_added = node.count, added
    value.last_id, value.first_id, value.max_deleted_id = last_id, first_id, max_deleted_id
    return value
