# Types for the compiled form of blocking.py (see node/native/compiled_modules.py).

cimport cython

cdef class WaitQueue:
    cdef readonly object requests, skipped_ms, skipped_number, skipped_groups

    cpdef get_first(self)
    cdef update_seen_time(self, waiter)

cdef class BlockedClients:
    cdef readonly dict observed_keys
    cdef readonly set replaced_keys
    cdef readonly object ready_keys, next_due_ms, timeout_count
    cdef dict _by_client, _by_slot, _timed, _deletable_keys
    cdef set _timers_ms, _unsettled_keys
    cdef object _last_number, _slot_bits, _due_times
    cdef object _clock, _cluster, _context, _databases, _executor, _io, _observers, _pubsub

    @cython.locals(queues=dict, queue=WaitQueue)
    cdef _enqueue(self, waiter, key)
    @cython.locals(queues=dict, queue=WaitQueue)
    cdef _dequeue(self, waiter, key)
    cdef _update_due_time(self, waiter)
    cdef _schedule_tick(self, time_ms)
    @cython.locals(queue=WaitQueue, rest=WaitQueue)
    cdef _visit_queues(self, key, serve, may_skip)
