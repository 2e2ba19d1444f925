# Types for the compiled form of offset_waits.py (see node/native/compiled_modules.py).

cimport cython

cdef class ReplyGate:
    cdef readonly dict acknowledged, on_disk
    cdef public object fsynced_offset
    cdef readonly object next_due_ms
    cdef list _waiting
    cdef object _io, _on_progress

    cdef _add(self, OffsetWaiter waiter)
    cdef bint _is_satisfied(self, OffsetWaiter waiter) except -1
    cdef list _take_satisfied(self)
    cdef _schedule_tick(self, time_ms)

cdef class OffsetWaiter:
    cdef readonly object deferred, offset, replicas, deadline_ms, client, reply
    cdef readonly bint fsynced, on_disk

@cython.locals(count=int)
cdef int _count_at(dict offsets, offset) except -1
