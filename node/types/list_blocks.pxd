# Types for the compiled form of list_blocks.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.buffers cimport ElementBuffer
from hashslot.node.kernels.elements cimport delete_element, escape_element, find_element, find_item, join_elements
from hashslot.node.kernels.elements cimport locate_element, needs_escaping, read_element, split_elements
from hashslot.node.kernels.packed cimport copy_range, count_byte, find_byte, splice
from hashslot.node.kernels.scalars cimport parse_int_or

cdef int64_t _ALWAYS_PACKED_MAX, _ENTRY_OVERHEAD_ESTIMATE, _LAST_DIGIT, _SAFE_SIZE, _TEXT_PACKED_MAX

cdef int64_t _get_size_limit(int64_t fill) noexcept
cpdef bint exceeds_node_limit(int64_t fill, int64_t size, int64_t count) noexcept
cpdef bint has_space(int64_t fill, int64_t size, int64_t count, bytes element) except -1
cpdef bint is_within_half_limit(int64_t fill, int64_t size, int64_t count) except -1
cpdef int64_t compute_entry_size(bytes element) except -1
cdef int64_t _compute_string_size(int64_t size) noexcept
cdef int64_t _compute_integer_size(int64_t number) noexcept
cpdef int64_t sum_entry_sizes(list elements) except -1
cdef int64_t _sum_packed_sizes(bytes packed) except -1
cpdef bint is_packable(bytes element) except -1
cdef bint _are_packable(list elements) except -1
cpdef int64_t find_last_element(bytes packed, bytes element, int64_t end) except -2

@cython.final
cdef class ListBlock:
    cdef readonly list items
    cdef readonly bytes packed
    cdef readonly int64_t count, size

    cpdef ListBlock copy(self)
    cdef bytes get(self, int64_t index)
    cpdef list get_slice(self, int64_t start, int64_t stop)
    cdef read_into(self, ElementBuffer buffer, int64_t start, int64_t stop)
    cdef int64_t find(self, bytes element, int64_t start) except -2
    cdef int64_t find_last(self, bytes element, int64_t stop) except -2
    cpdef bint can_insert(self, bytes element, int64_t fill) except -1
    cpdef replace(self, int64_t start, int64_t stop, list elements)
    cdef bytes pop(self, int64_t index)
    cdef drop(self, int64_t count, bint head)
    cdef int64_t remove(self, bytes element, int64_t limit, bint from_tail) except -1

cpdef ListBlock wrap_packed(bytes packed, int64_t count, int64_t size)
