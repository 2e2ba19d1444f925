# Watches that the replicas acknowledge the writes on the fast path in time. cluster/failover/write_confirmation.py decides
# which replicas and which times, and takes over as soon as one is late.


@cython.final
cdef class StreamProbe:
    """Has REPLCONF GETACK added to the stream at intervals, and tracks the oldest write that a replica may lack.

    Times are those of `NodeIO.monotonic_ms`, and 0 stands for none.
    """

    def __cinit__(self, NativeService service):
        self.service = service

    def start(self, list replicas, terms, int64_t oldest_ms, int64_t requested_ms, on_late):
        """Watch the `ConnectedReplica` objects `replicas` under the `ProbeTerms`.

        The write at `oldest_ms` is unacknowledged, and the last GETACK, sent at `requested_ms`, has been answered.
        `on_late` is called if the last writes cannot be acknowledged in time without Python.
        """
        self.oldest_ms, self.requested_ms, self.on_late = oldest_ms, requested_ms, on_late
        self.required_offset = self.newer_ms = 0
        self.renew(replicas, terms)
        self.has_writes = True
        self.update_timer(self.service.read_monotonic_ms())

    def renew(self, list replicas, terms):
        """Continue under new `terms`. Return whether there has been a write since the last call, and none is late."""
        cdef bint has_writes = self.has_writes
        self.interval_ms, self.delay_ms, self.patience_ms = terms.interval_ms, terms.delay_ms, terms.patience_ms
        self.until_ms, self.has_writes = terms.until_ms, False
        if self.replicas is not None and self.replicas != replicas:
            return False
        self.replicas = replicas
        return has_writes and self.is_in_time(self.service.read_monotonic_ms())

    def stop(self):
        """Stop watching. Return the times of the oldest unacknowledged write and of the last GETACK."""
        self.settle()
        self.replicas, self.on_late, oldest_ms, self.oldest_ms = None, None, self.oldest_ms, 0
        self.update_timer(0)
        return oldest_ms, self.requested_ms

    def is_on_time(self):
        """Return whether it is watching, and no replica is late."""
        return self.is_in_time(self.service.read_monotonic_ms())

    def record_pending_writes(self):
        """Watch the writes that `Replication` is about to send, and request a GETACK if it is due. Return `is_on_time`."""
        cdef int64_t now_ms = self.service.read_monotonic_ms()
        if not self.is_in_time(now_ms):
            return False
        replication = self.service.feed.replication
        replication.acks_requested = replication.acks_requested or self.is_request_due(now_ms)
        self.record_sent(now_ms, replication.offset, True, replication.acks_requested)
        return True

    cdef int settle(self) except -1:
        """Forget the writes before the last GETACK, if all replicas have acknowledged them."""
        if self.required_offset:
            for replica in self.replicas:
                if <int64_t>replica.acked_offset < self.required_offset:
                    return 0
            self.oldest_ms, self.newer_ms, self.required_offset = self.newer_ms, 0, 0
        return 0

    cdef bint is_in_time(self, int64_t now_ms) except -1:
        """Return whether writes may be answered at `now_ms` without being reported to Python."""
        if self.replicas is None or now_ms >= self.until_ms:
            return False
        self.settle()
        return not self.oldest_ms or now_ms - self.oldest_ms < self.patience_ms

    cdef bint is_request_due(self, int64_t now_ms) noexcept:
        """Return whether a GETACK must follow the writes at `now_ms`."""
        return not self.required_offset and now_ms - self.requested_ms >= self.interval_ms

    cdef int record_sent(self, int64_t now_ms, int64_t offset, bint has_writes, bint has_request) except -1:
        """Record that the stream has been sent up to `offset`, and whether a GETACK has followed."""
        if has_writes:
            self.has_writes, self.oldest_ms = True, self.oldest_ms or now_ms
            if self.required_offset:
                self.newer_ms = self.newer_ms or now_ms
        if has_request and self.oldest_ms and not self.required_offset:
            self.requested_ms, self.required_offset = now_ms, offset
        return self.update_timer(now_ms)

    cdef int update_timer(self, int64_t now_ms) except -1:
        """Keep a timer running while there are writes that no GETACK follows. A later write usually cancels it."""
        cdef int64_t first_ms = self.newer_ms if self.required_offset else self.oldest_ms
        if first_ms and self.timer is None:
            delay_s = max(1, self.requested_ms + self.delay_ms - now_ms) / 1000.0
            self.timer, self.service.needs_event_loop = self.service.loop.call_later(delay_s, self._on_timer), True
        elif not first_ms and self.timer is not None:
            self.timer.cancel()
            self.timer = None
        return 0

    def _on_timer(self):
        """Send the GETACK for the last writes, or leave them to Python."""
        cdef NativeService service = self.service
        self.timer = None
        service.begin_iteration(1)
        cdef bint is_sent = (
            self.is_in_time(service.read_monotonic_ms()) and not self.required_offset and service.feed.send_directly(True)
        )
        service.end_iteration()
        if not is_sent and self.on_late is not None:
            self.on_late()
