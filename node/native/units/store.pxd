"""Declarations of store.pyx for the other units. The definitions document the functions."""

cimport cython

from c_engine cimport *


# store/keyspace.pxi
cdef class KeyTables:
    cdef SlotTables slots
    cdef uint64_t free_cursor  # where incremental freeing resumes, in the format of a SCAN cursor

    cdef list read_page(self, TableIterator *it, Py_ssize_t count, hidden, bytes pattern)
    cdef list free_some(self, int64_t count)


# store/keyspace.pxi
@cython.final
cdef class Keyspace(KeyTables):
    cdef PyObject **ring  # keys (owned references) whose values may be packed again
    cdef uint32_t ring_capacity, ring_start, ring_count
    cdef uint32_t expire_slot  # where active expiry resumes, together with `expire_hash`
    cdef uint64_t expire_hash
    cdef bint is_expiring  # whether active expiry is in the middle of a pass over the keys
    cdef readonly object limits
    cdef int unmarked_snapshots, marked_snapshots  # running snapshots without and with a bucket bit
    cdef uint64_t dirty_bits  # bits of aborted snapshots, which differ between buckets
    cdef uint64_t *found  # the bucket that `seek` has found last, or NULL
    cdef uint64_t found_hash

    cdef int64_t seek(self, int64_t slot, bytes key, bint is_access) except? -3
    cdef object get_found(self, int64_t slot, bytes key)
    cdef object read_found(self, int64_t slot, bytes key)
    cdef object get_found_class(self, int64_t slot, bytes key)
    cdef object remove_found(self, int64_t slot, bytes key)
    cdef object set_found_expiry(self, int64_t slot, bytes key, int64_t expiry_ms)
    cdef object replace_found(self, int64_t slot, bytes key, value, int64_t expiry_ms)
    cdef object unpack_value(self, uint64_t *bucket, bytes key)
    cdef int queue_for_packing(self, bytes key) except -1
    cdef int rebuild_ring(self) except -1
    cdef void free_ring(self) noexcept
    cdef int ring_push(self, bytes key) except -1
    cdef bytes ring_pop(self)
    cdef int pack_oldest(self, bytes newest) except -1
    cdef int pack_value(self, uint64_t *bucket) except -1
    cdef inline uint64_t *find(self, bytes key) noexcept
    cdef int put(self, Table *table, bytes key, value, int64_t expire_at, bint keep_ttl) except -1
    cdef object pop_key(self, Table *table, bytes key, default)
    cdef int set_expiry(self, uint64_t *bucket, int64_t expire_at) except -1


# store/fields.pxi
cdef class FieldTable(KeyTables):
    cdef uint64_t dirty_bits  # bits of aborted snapshots, which differ between buckets

    cdef inline const Entry *find(self, bytes name) noexcept


# store/zset_table.pxi
cdef class ZsetTable(KeyTables):
    cdef ZsetTableStruct table

    cdef inline Entry *find(self, bytes member) noexcept
    cdef int store(self, Slice member, double score, Slice payload) except -1
    cdef int seek(self, int64_t start, int64_t stop, TreeCursor *cursor) except -1


cdef object entry_to_value(const Entry *e)
cdef object entry_to_class(const Entry *e)
cdef bytes entry_to_key(const Entry *e)
cdef Slice slice_from_bytes(bytes value) noexcept
