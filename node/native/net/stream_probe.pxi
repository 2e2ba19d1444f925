# The timer for the last writes of a run, while the native engine has the replicas confirm them.
# cluster/failover/delegated_writes.py makes the decisions.


@cython.final
cdef class StreamProbe:
    """Sends the REPLCONF GETACK that `DelegatedWrites` has postponed, unless a later write has sent it."""

    def __cinit__(self, NativeService service):
        self.service = service

    def watch(self, writes, on_late):
        """Report the writes on the fast path to the `DelegatedWrites` `writes`, or to Python if that is None.

        `on_late` is called if the last writes cannot be acknowledged in time without Python.
        """
        self.writes, self.on_late = writes, on_late
        self.update_timer()

    cdef bint is_in_time(self, now_ms) except -1:
        """Return whether writes may be answered at `now_ms` without being reported to Python."""
        return self.writes is not None and self.writes.is_in_time(now_ms)

    cpdef int update_timer(self) except -1:
        """Keep a timer running while a GETACK is postponed. A later write usually cancels it."""
        cdef int64_t due_ms = 0 if self.writes is None else self.writes.get_postponed_getack_ms()
        if due_ms and self.timer is None:
            delay_s = max(1, due_ms - self.service.read_monotonic_ms()) / 1000.0
            self.timer, self.service.needs_event_loop = self.service.loop.call_later(delay_s, self._on_timer), True
        elif not due_ms and self.timer is not None:
            self.timer.cancel()
            self.timer = None
        return 0

    def _on_timer(self):
        """Send the GETACK for the last writes, or leave them to Python."""
        cdef NativeService service = self.service
        self.timer = None
        service.begin_iteration(1)
        cdef bint is_sent = (
            self.writes is not None
            and self.writes.can_send_postponed_getack(service.read_monotonic_ms())
            and service.feed.send_directly(True)
        )
        service.end_iteration()
        if not is_sent and self.on_late is not None:
            self.on_late()
