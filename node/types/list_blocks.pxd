# Types for the compiled form of list_blocks.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.elements cimport find_element, find_item, join_elements, locate_element, split_elements
from hashslot.node.kernels.packed cimport copy_range, count_byte
from hashslot.node.kernels.scalars cimport parse_int

cdef int64_t _ENTRY_OVERHEAD_ESTIMATE, _SAFE_SIZE

cdef int64_t _get_size_limit(int64_t fill) noexcept
cpdef bint exceeds_node_limit(int64_t fill, int64_t size, int64_t count) noexcept
cpdef bint is_within_half_limit(int64_t fill, int64_t size, int64_t count) except -1
cpdef int64_t compute_entry_size(bytes element) except -1
cdef int64_t _compute_integer_size(int64_t number) noexcept
cpdef int64_t sum_entry_sizes(list elements) except -1

@cython.final
cdef class ListBlock:
    cdef readonly list items
    cdef readonly bytes packed
    cdef public int64_t size
    cdef Py_ssize_t _count
    cdef readonly bint backwards

    cpdef list elements(self)
    cpdef list unseal(self)
    cdef int64_t find(self, bytes element, int64_t start) except -2
    cdef list get_slice(self, int64_t start, int64_t stop)
    cpdef bint can_insert(self, bytes element, int64_t fill) except -1
    cpdef push(self, bytes element, bint head)
    cdef bytes pop(self, bint head)
    cdef drop(self, int64_t count, bint head)
    cdef int64_t remove(self, bytes element, int64_t limit, bint from_tail) except -1
