# Types for the compiled form of offset_waits.py (see node/native/compiled_modules.py).

cimport cython

cdef class ReplyGate:
    cdef readonly dict acknowledged, on_disk
    cdef public object fsynced_offset
    cdef readonly object next_due_ms
    cdef list _recent
    cdef dict _waiting, _by_deferred, _offsets
    cdef object _deadlines, _last_number, _io, _on_progress

    cdef _add(self, OffsetWaiter waiter)
    @cython.locals(waiter=OffsetWaiter)
    cdef list _take(self, list numbers)
    @cython.locals(waiter=OffsetWaiter)
    cdef _index_recent(self)
    cdef bint _is_satisfied(self, OffsetWaiter waiter) except -1
    cdef _find_reached_offset(self, tuple condition)
    cdef list _take_satisfied(self)
    cdef _schedule_tick(self, time_ms)

cdef class OffsetWaiter:
    cdef readonly object deferred, offset, replicas, deadline_ms, client, reply, number
    cdef readonly bint fsynced, on_disk

@cython.locals(count=int)
cdef int _count_at(dict offsets, offset) except -1
