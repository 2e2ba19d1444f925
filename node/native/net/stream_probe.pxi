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

    cdef bint is_in_time(self, int64_t now_ms) except -1:
        """Return whether writes may be answered at `now_ms` without being reported to Python."""
        return now_ms < self.covered_until_ms or (self.writes is not None and self.writes.is_in_time(now_ms))

    cpdef int update_timer(self) except -1:
        """Reload the times of `writes`. Call this after each change of that record.

        A timer runs while a GETACK is postponed. A later write usually cancels it.
        """
        self.covered_until_ms = 0 if self.writes is None else self.writes.get_covered_until_ms()
        self.due_ms = 0 if self.writes is None else self.writes.get_postponed_getack_ms()
        cdef bint needs_timer = self.due_ms != 0 and not self.is_polled
        if needs_timer and self.timer is None:
            delay_s = max(1, self.due_ms - self.service.read_monotonic_ms()) / 1000.0
            self.timer, self.service.needs_event_loop = self.service.loop.call_later(delay_s, self.on_due), True
        elif not needs_timer and self.timer is not None:
            self.timer.cancel()
            self.timer = None
        return 0

    cdef int set_polled(self, bint is_polled) except -1:
        """Leave the call of `on_due` to the poller, or take it back. A timer costs two trips through the event loop."""
        self.is_polled = is_polled
        return self.update_timer()

    cdef int limit_wait_ms(self, int timeout_ms) except -2:
        """Return `timeout_ms`, which is -1 for no limit, or the time until `on_due` must be called if that is shorter."""
        if not self.due_ms:
            return timeout_ms
        cdef int64_t left_ms = max(0, self.due_ms - self.service.read_monotonic_ms())
        return left_ms if timeout_ms < 0 or left_ms < timeout_ms else timeout_ms

    def on_due(self):
        """Send the GETACK for the last writes, or leave them to Python."""
        cdef NativeService service = self.service
        self.timer, self.due_ms = None, 0
        service.begin_iteration(1)
        cdef bint is_sent = (
            self.writes is not None
            and self.writes.can_send_postponed_getack(service.read_monotonic_ms())
            and service.feed.send_directly(True)
        )
        service.end_iteration()
        if not is_sent and self.on_late is not None:
            self.on_late()
