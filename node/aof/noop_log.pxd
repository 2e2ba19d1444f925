# Types for the compiled form of noop_log.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.native.units.shared_fields cimport ContextFields, ReplicationFields

cdef Py_ssize_t _REMEMBERED_KEYS_MAX
cdef tuple _SETS_TOKEN
cdef object _encode, _pack_header

@cython.final
cdef class NoopLog:
    cdef readonly bint is_open
    cdef readonly int64_t written
    cdef readonly list queued
    cdef ReplicationFields _replication
    cdef ContextFields _context
    cdef object _path, _descriptor, _first_key, _fingerprint
    cdef list _unsynced, _requests
    cdef int64_t _second, _offset
    cdef dict _last

    @cython.locals(first_key=Py_ssize_t, request=list, compared=list)
    cpdef bint add(self, command, list args, index) except -1
    cpdef queue(self, bint has_writes, int64_t pending_bytes)
    @cython.locals(second=int64_t, offset=int64_t, last=tuple)
    cdef bint _admit(self, record) except -1
    cpdef flush(self)
