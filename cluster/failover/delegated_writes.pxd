# Types for the compiled form of delegated_writes.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

cdef class DelegatedWrites:
    cdef list _replicas
    cdef int64_t _oldest_ms, _getack_ms, _required_offset, _newer_ms, _interval_ms, _delay_ms, _patience_ms, _until_ms
    cdef bint _has_writes

    cdef _set_terms(self, terms)
    cdef _forget_acknowledged(self)
    cpdef bint is_in_time(self, int64_t now_ms) except -1
    cpdef bint is_getack_due(self, int64_t now_ms) except -1
    cpdef record_sent(self, int64_t now_ms, int64_t offset, bint has_writes, bint has_getack)
