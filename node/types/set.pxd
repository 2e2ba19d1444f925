# Types for the compiled form of set.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.elements cimport find_element, find_integer, insert_element, join_elements, locate_element
from hashslot.node.kernels.elements cimport select_elements, split_elements
from hashslot.node.kernels.packed cimport copy_range, count_byte, find_byte, splice
from hashslot.node.kernels.scalars cimport format_int, parse_int
from hashslot.node.types.tables.random_members cimport RandomSampling, draw_index, shuffle_front

cdef object array, _EMPTY_PACK
cdef dict _EMPTY_ARRAYS
cdef int64_t _INTSET_ENTRIES_MAX

@cython.final
cdef class Set(RandomSampling):
    cdef public object store
    cdef public bint table, loaded

    cpdef bint contains(self, bytes member) except -1
    cdef bint _has_mapping(self) noexcept
    cpdef list members(self)
    cpdef prepare_to_add(self, int64_t count, limits)
    cdef _convert_to_table(self)
    cpdef int64_t update(self, list members, limits) except -1
    cpdef bint add(self, bytes member, limits) except -1
    cdef _add_to_listpack(self, bytes member)
    cdef bint _add_to_intset(self, bytes member, limits) except -1
    cdef _insert_integer(self, Py_ssize_t index, number)
    cpdef bint remove(self, bytes member, limits) except -1
    cpdef list sample_members(self, int64_t count, random)
    cdef _get_member_at(self, Py_ssize_t index, Py_ssize_t size)
    cpdef pop_random(self, random, limits)
    cdef _replace_members(self, list members)

cdef _pack_members(list members)
cdef list _select_members(list members, Set other, bint is_member, int64_t limit)
