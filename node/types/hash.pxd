# Types for the compiled form of hash.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.packed cimport append_pair, copy_range, count_byte, find_byte, find_delimited, is_ascii, splice, split_into
from hashslot.node.types.tables.random_members cimport RandomSampling

cdef unsigned char _FIELD_BYTE, _VALUE_BYTE, _ESCAPE_BYTE
cdef int _INCREMENTAL_PUT_MAX

@cython.final
cdef class Hash(RandomSampling):
    cdef public object expiries, store, table

    @cython.locals(position=Py_ssize_t)
    cpdef get(self, bytes field)
    cpdef flatten_into(self, items)
    cpdef bint is_hashtable(self, limits) except -1
    @cython.locals(before=Py_ssize_t)
    cpdef bint put(self, bytes field, bytes value, limits) except -1
    @cython.locals(position=Py_ssize_t)
    cdef bint _put_packed(self, bytes store, bytes field, bytes value, limits) except -1
    @cython.locals(index=Py_ssize_t)
    cpdef put_all(self, list items, limits)
    @cython.locals(position=Py_ssize_t)
    cpdef bint remove(self, bytes field) except -1

cdef bytes _escape(bytes text)
cdef Py_ssize_t _find_field(bytes packed, bytes name) except -2
cdef bint _fit_listpack(list items, limits) except -1
cpdef Hash create_hash()
cpdef Hash unpack_hash(bytes data)
