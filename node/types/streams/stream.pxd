# Types for the compiled form of stream.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.streams cimport append_entry, count_entries_below, encode_entries, encode_head, is_entry_deleted
from hashslot.node.kernels.streams cimport mark_entry_deleted, measure_items, pack_parts, read_entry_id, unpack_parts
from hashslot.node.types.streams.groups cimport ConsumerGroup

cdef object ID_MAX, MS_SHIFT, UNKNOWN
cdef int64_t _OVERHEAD_MAX, _OVERHEAD_MIN, _PACKED_BYTES_MAX

@cython.final
cdef class StreamNode:
    cdef readonly object first
    cdef readonly bytes head
    cdef readonly bytearray body, offsets
    cdef public Py_ssize_t count, deleted, start
    cdef int64_t generation

    cdef StreamNode copy(self)
    cdef bint is_full(self, int64_t size, limits) except -1
    cpdef append(self, entry_id, list items)
    cpdef mark_deleted(self, Py_ssize_t index)
    cpdef skip_deleted(self)
    cpdef bint is_deleted(self, Py_ssize_t index) except -1
    cpdef get_id(self, Py_ssize_t index)
    cdef Py_ssize_t count_below(self, entry_id, bint or_equal) except -1
    @cython.locals(index=Py_ssize_t)
    cdef Py_ssize_t count_live(self, Py_ssize_t start, Py_ssize_t stop) except -1
    cdef list list_ids(self, Py_ssize_t start, Py_ssize_t stop)
    cdef bytes encode(self, Py_ssize_t start, Py_ssize_t stop, bint reverse)

@cython.final
@cython.freelist(2)
cdef class EntryRange:
    cdef bint _reverse
    cdef readonly int64_t count
    cdef readonly list parts

    cpdef bytes encode_part(self, Py_ssize_t index)
    @cython.locals(index=Py_ssize_t, pieces=list)
    cpdef bytes encode(self)

@cython.final
cdef class Stream:
    cdef public object entries_added, first_id, last_id, max_deleted_id, producers
    cdef public dict groups
    cdef public Py_ssize_t length
    cdef readonly list _nodes
    cdef object _radix
    cdef Py_ssize_t _start
    cdef int64_t _generation

    cpdef StreamNode get_node(self, Py_ssize_t position)
    cdef Py_ssize_t _find_node(self, entry_id) except -1
    cdef StreamNode _get_writable_node(self, Py_ssize_t position)
    cpdef Py_ssize_t node_count(self) except -1
    cdef _remove_front(self, Py_ssize_t count)
    cdef _remove_node(self, Py_ssize_t position)
    cdef list _get_first_ids(self, Py_ssize_t begin, Py_ssize_t end, Py_ssize_t start)
    cdef _update_radix(self, Py_ssize_t start, Py_ssize_t end)
    cdef next_id(self, now_ms)
    cpdef append(self, entry_id, list items, limits)
    cdef _start_node(self, entry_id, list items)
    @cython.locals(index=Py_ssize_t)
    cdef Py_ssize_t _find_entry(self, Py_ssize_t position, entry_id) except -2
    cpdef bint delete(self, entry_id) except -1
    cpdef bint trim_entry(self, entry_id) except -1
    cdef bint is_within_maxlen(self, int64_t max_length, bint whole_nodes) except -1
    cpdef int64_t trim_to_length(self, int64_t max_length, bint whole_nodes, int64_t limit) except -1
    cpdef int64_t trim_before(self, min_id, bint whole_nodes, int64_t limit) except -1
    cdef int64_t _delete_first_entries(self, Py_ssize_t position, int64_t count) except -1
    cdef int64_t _finish_trim(self, Py_ssize_t node_count, int64_t removed) except -1
    cpdef first_valid_id(self)
    cpdef last_valid_id(self)
    cdef bint has_entries_after(self, entry_id) except -1
    @cython.locals(start=Py_ssize_t, stop=Py_ssize_t, position=Py_ssize_t, is_last=bint)
    cpdef EntryRange find_range(self, low, high, int64_t count, bint reverse)
    @cython.locals(index=Py_ssize_t)
    cpdef bytes encode_entry(self, entry_id)
    cpdef list list_ids(self, low, int64_t count)
    cpdef bint is_pending(self, entry_id) except -1
    cpdef bint is_referenced(self, entry_id) except -1
    cdef _find_last_id_read_by_all(self)
    cdef list _select_not_pending(self, list entry_ids)
    @cython.locals(ids=list)
    cpdef list list_trimmable_ids(self, int64_t max_length, last_id, int64_t limit, bint only_acked)
    cpdef dict release_from_groups(self, list entry_ids)
    cpdef bint has_tombstones_from(self, start) except -1
    cdef advance_group(self, ConsumerGroup group, entry_id)
