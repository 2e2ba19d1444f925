# The kernels of buffers.py, for compiled modules.

cimport cython
from libc.stdint cimport uint32_t

from c_engine cimport Elements

@cython.final
@cython.no_gc
@cython.freelist(8)
cdef class ElementBuffer:
    cdef Elements data
    cdef uint32_t *positions  # the hash table of `find`, with linear probing: each index plus 1, or 0
    cdef size_t mask, indexed_count

    cpdef bytes get(self, Py_ssize_t index)
    cpdef double get_score(self, Py_ssize_t index) except? -1
    cpdef set_score(self, Py_ssize_t index, double score)
    cpdef add_scores(self)
    cpdef list to_list(self)
    cpdef append(self, bytes element, double score)
    cpdef extend(self, list elements)
    cpdef copy_from(self, ElementBuffer source, Py_ssize_t index, double score)
    cpdef add_packed(self, bytes packed, Py_ssize_t count, Py_ssize_t start, Py_ssize_t stop)
    cpdef add_ranks(self, bytes packed, Py_ssize_t count, Py_ssize_t start, Py_ssize_t stop, bint reverse)
    cpdef add_pairs(self, bytes data, unsigned char first, unsigned char second, bint with_names, bint with_values)
    cpdef add_integers(self, numbers, Py_ssize_t start, Py_ssize_t stop)
    cpdef Py_ssize_t find(self, ElementBuffer source, Py_ssize_t index) except -2
    cpdef double look_up(self, Py_ssize_t index, table) except? -1
    cpdef bint matches(self, Py_ssize_t index, bytes pattern) except -1
    cpdef double parse_number(self, Py_ssize_t index) except? -1
    cpdef ElementBuffer sort(self, bint descending, size_t limit)

cpdef ElementBuffer create_buffer(int layout)
