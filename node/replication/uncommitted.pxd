# Types for the compiled form of uncommitted.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

cdef int64_t _ARGUMENTS_MAX, _ARGUMENT_BYTES_MAX

cdef class UncommittedWrites:
    cdef object _replication, _commands, _id
    cdef list _limits, _transaction
    cdef dict _written
    cdef int64_t _once_committed, _indexed_until, _everything_written

    @cython.locals(committed=int64_t)
    cpdef bint affect(self, slot) except -1
    @cython.locals(committed=int64_t, flushed=int64_t)
    cpdef int64_t update(self) except -1
    cdef _index_rest(self, backlog, int64_t flushed)
    cdef _skip_to(self, int64_t offset)
    @cython.locals(start=int64_t, position=Py_ssize_t)
    cdef _index(self, bytes data)
    cdef _add_command(self, list args, end)
    cdef _find_slot(self, list args)
    cdef _add_write(self, slot, end)

@cython.locals(count=int64_t, size=int64_t)
cdef Py_ssize_t _parse_command(bytes data, Py_ssize_t position, list args) except -1
@cython.locals(length=int64_t)
cdef (int64_t, Py_ssize_t) _parse_length(bytes data, Py_ssize_t position, int prefix) except *
