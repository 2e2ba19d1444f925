# Types for the compiled form of field_expiries.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.buffers cimport ElementBuffer, create_buffer
from hashslot.node.kernels.scores cimport delete_ranks, find_rank, get_score, insert_member

cdef int64_t _PACKED_TIME_LIMIT_MS, _PACKED_TIMES_BYTES_MAX

@cython.final
cdef class FieldExpiries:
    cdef readonly object _times
    cdef int64_t _count
    cdef readonly int64_t none_before_ms

    cdef dict _unpack_earliest(self, int64_t count)
    cpdef get(self, bytes field)
    cpdef discard(self, bytes field)
    cpdef set(self, bytes field, int64_t expiry_ms)
    cpdef find_next_expiry_ms(self)
