# The pending entries list of a stream, in a ZsetTable. node/types/streams/native_pending_entries.py completes the class, and
# `PendingEntries` in pending_entries.py there documents the methods.
#
# A member is an ID in big-endian order. Its score is the ID's milliseconds, which decides most comparisons. In a group's
# list, the payload is the delivery time, the delivery count and the name of the consumer.

cdef extern from *:
    uint64_t swap_bytes "__builtin_bswap64"(uint64_t number)

ctypedef struct PendingMember:
    uint64_t ms, sequence


cdef double encode_pending_id(entry_id, PendingMember *member) except -1:
    """Fill in the member for `entry_id`, and return its score."""
    cdef StreamId parts
    stream_id_from_int(entry_id, &parts)
    member.ms, member.sequence = swap_bytes(parts.ms), swap_bytes(parts.sequence)
    return parts.ms


cdef Entry *find_pending(ZsetTable table, entry_id) except? NULL:
    """Return the table's entry for `entry_id`, or NULL."""
    cdef PendingMember member
    cdef Slice text = Slice(<char *>&member, sizeof(member))
    encode_pending_id(entry_id, &member)
    return zset_table_find(&table.table, &text)


cdef object payload_to_delivery(table, Slice payload):
    """Return the delivery in an entry's `payload`, or None if that is empty."""
    cdef int64_t[2] numbers
    if not payload.size:
        return None
    memcpy(numbers, payload.data, sizeof(numbers))
    return table.delivery_class(payload.data[sizeof(numbers) : payload.size], numbers[0], numbers[1])


class PendingTable(ZsetTable):  # not a cdef class, because compaction must recognize its base class
    __slots__ = ()

    def find(ZsetTable self not None, entry_id, /):
        cdef Entry *e = find_pending(self, entry_id)
        return None if e == NULL else payload_to_delivery(self, entry_payload(e))

    def add(ZsetTable self not None, entry_id, delivery=None, /):
        cdef PendingMember member
        cdef Slice text = Slice(<char *>&member, sizeof(member))
        cdef double score = encode_pending_id(entry_id, &member)
        cdef int64_t[2] numbers
        cdef bytes name = b""
        if delivery is not None:
            name, numbers[0], numbers[1] = delivery.consumer_name, delivery.time_ms, delivery.deliveries
        cdef Entry *e = zset_table_find(&self.table, &text)
        previous = None if e == NULL else payload_to_delivery(self, entry_payload(e))
        e = zset_table_put(&self.table, &text, score, 0 if delivery is None else sizeof(numbers) + len(name))
        if e == NULL:
            raise MemoryError
        if delivery is not None:
            memcpy(<char *>entry_payload(e).data, numbers, sizeof(numbers))
            memcpy(<char *>entry_payload(e).data + sizeof(numbers), PyBytes_AS_STRING(name), len(name))
        return previous

    def discard(ZsetTable self not None, entry_id, /):
        cdef Entry *e = find_pending(self, entry_id)
        if e == NULL:
            return None
        delivery = payload_to_delivery(self, entry_payload(e))
        zset_table_remove(&self.table, e)
        return delivery

    def count_ids_below(ZsetTable self not None, entry_id, /):
        cdef PendingMember member
        cdef Slice text = Slice(<char *>&member, sizeof(member))
        return tree_count_below(&self.table.tree, encode_pending_id(entry_id, &member), &text, False)

    def list_ids(ZsetTable self not None, int64_t rank, int64_t count, /):
        cdef PendingMember member
        cdef TreeCursor cursor
        cdef list entry_ids = []
        count = min(count, <int64_t>self.slots.key_count - rank)
        self.seek(rank, rank + count, &cursor)
        while len(entry_ids) < count:
            memcpy(&member, entry_key(tree_entry(&cursor)), sizeof(member))
            entry_ids.append(stream_id_to_int(StreamId(swap_bytes(member.sequence), swap_bytes(member.ms))))
            tree_step(&cursor, 1)
        return entry_ids

    def decode_delivery(self, bytes payload not None, /):
        return payload_to_delivery(self, slice_from_bytes(payload))
