# Propagation of native writes. They are collected in C and passed to `Replication` before any Python code runs.

cdef const char *GETACK = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"

cdef extern from "generated/constants.h":
    int UNINDEXED_BYTES_MAX

cdef enum:
    BACKLOG_GROWTH_BYTES = 4096
    NOTICE_BYTES_MAX = 64  # more than a line of node/replication/commit_notices.py takes


cdef int append_to_backlog(BacklogFields backlog, const char *data, int64_t size) except -1:
    """Append to the replication backlog, like `Backlog.append`."""
    cdef int64_t start = backlog.write_index, retained = min(size, backlog.size)
    cdef int64_t before_wrap = min(retained, backlog.size - start)
    if len(backlog.ring) < start + before_wrap:
        PyByteArray_Resize(backlog.ring, min(backlog.size, start + before_wrap + BACKLOG_GROWTH_BYTES))
    cdef char *ring = PyByteArray_AS_STRING(backlog.ring)
    data += size - retained
    memcpy(ring + start, data, before_wrap)
    memcpy(ring, data + before_wrap, retained - before_wrap)
    backlog.write_index = (start + retained) % backlog.size
    backlog.length = min(backlog.length + size, backlog.size)
    backlog.end_offset += size
    return 0


@cython.final
cdef class ReplicationFeed:
    """The native end of the replication stream."""

    def __cinit__(self, NativeService service, node):
        self.service, self.replication, self.held_replies = service, node.replication, node.replication.held_replies
        self.primary_side, self.writers = node.replication.primary_side, []
        self.replicas, self.notices = node.replication.primary_side.replicas, node.replication.commit_notices
        self.aof, self.probe = DirectAof(service, node), StreamProbe(service)

    cdef int refresh(self) except -1:
        """Reload the replication state after Python code has run."""
        self.propagates, self.is_synchronous = self.replication.is_feeding, self.held_replies.is_synchronous
        self.has_unsent = self.propagates and self.has_unsent_in_python()
        return 0

    cdef bint must_check_replicas(self) except -1:
        """Return whether there is a stream, and Python must see the next command in it that a replica may lack."""
        return self.replication.backlog is not None and not self.primary_side.accepts_module_commands

    cdef bint is_flushed(self) except -1:
        """Return whether no reply has to wait.

        That is so if nothing is propagated, or the stream has been sent and stored.
        """
        return not self.propagates or (not self.has_unsent and self.primary_side.direct_links is not None)

    cdef bint has_unsent_in_python(self) except -1:
        """Return `Replication.has_unflushed_data` without calling it."""
        cdef ReplicationFields replication = self.replication
        if replication.pending or replication.acks_requested:
            return True
        recorder = replication.recorder
        return recorder is not None and self.aof.writer.direct is None and recorder.has_unflushed_data

    cdef int record_writer(self, Engine *engine, NativeTransport link) except -1:
        """Record that the pending stream, up to its current end, includes writes of `link`."""
        if not link.stream_end:
            self.writers.append(link)
        link.stream_end = engine.stream.size
        cdef bint is_selected = link.database is self.service.database
        self.database_index = engine.database_index if is_selected else <int>link.database.index
        self.has_unsent = True
        return 0

    cdef object get_write_offset(self, Engine *engine, NativeTransport link):
        """Return the replication offset after the last write of `link`, which may still be pending."""
        if link.stream_end and self.database_index != self.replication.selected_database:
            self.flush_to_python(engine)
        return self.replication.offset + link.stream_end if link.stream_end else link.client.write_offset

    cdef int flush_to_python(self, Engine *engine) except -1:
        """Write the queued no-ops, and pass the pending commands to `Replication`."""
        cdef NativeTransport link
        cdef int64_t start_offset
        self.service.write_noops()
        if not engine.stream.size:
            return 0
        data = PyBytes_FromStringAndSize(engine.stream.data, engine.stream.size)
        engine.stream.size = 0
        self.service.counters.entries[ENTRY_STREAM] += 1
        return self.update_write_offsets(self.replication.feed_encoded(self.database_index, data))

    cdef int update_write_offsets(self, int64_t start_offset) except -1:
        """Set each writer's replication offset, given that the pending commands start at `start_offset`."""
        cdef NativeTransport link
        for link in self.writers:
            link.client.write_offset = start_offset + link.stream_end
            link.stream_end = 0
        list_clear_for_reuse(self.writers)
        return 0

    cdef bint can_send_directly(self, bint requests_acks) except -1:
        """Return whether all pending writes are native, all replicas are drained, and the AOF can take the stream."""
        cdef NativeService service = self.service
        cdef size_t size = service.engine.stream.size
        cdef list replica_links = self.primary_side.direct_links
        if replica_links is None or self.replication.pending or not (size or requests_acks):
            return False
        if requests_acks and not self.may_request_acks():
            return False
        if size and self.database_index != self.replication.selected_database:
            return False
        cdef int64_t unindexed_max = min(self.replication.backlog.size, UNINDEXED_BYTES_MAX)
        if self.is_synchronous and self.replication.offset + <int64_t>size - service.sender.tracker.offset > unindexed_max:
            if <int64_t>size > unindexed_max:  # `Replication` must index these writes before the backlog gets them
                return False
            service.sender.uncommitted.update()
        for link in replica_links:
            if not isinstance(link, NativeTransport) or not (<NativeTransport>link).can_take_stream():
                return False
        return self.aof.is_ready()

    cdef bint may_request_acks(self) except -1:
        """Return whether the stream is certainly not frozen."""
        return self.propagates and self.service.writes_allowed and not self.service.flags.is_exiting

    cdef bint send_directly(self, bint is_probe=False) except -1:
        """Pass the pending commands to the backlog, the replicas and the AOF without running Python.

        Return whether that is done. This does the work of `Replication.feed_encoded` and `NodeServer.send_stream` at the
        end of an iteration. With `is_probe`, a GETACK is sent in any case.
        """
        cdef NativeService service = self.service
        cdef Buffer *pending = &service.engine.stream
        cdef size_t write_bytes = pending.size
        cdef int64_t now_ms = 0
        cdef LeaseGuardFields guard = service.guard
        cdef ReplicationFields replication = self.replication
        cdef bint requests_acks = is_probe or replication.acks_requested
        if not self.can_send_directly(requests_acks):
            return False
        cdef int64_t started_ns = service.read_guard_clock()
        cdef bint is_watched = guard is not None and started_ns >= guard.report_writes_at_ns
        cdef bint must_report = False
        if is_watched:
            now_ms = service.read_monotonic_ms()
            if not (self.probe.is_in_time(now_ms) and self.may_request_acks()):
                return False
            must_report = requests_acks or now_ms >= self.probe.covered_until_ms
        if must_report and not requests_acks:
            requests_acks = self.probe.writes.is_getack_due(now_ms)
        if buffer_reserve(pending, strlen(GETACK) + NOTICE_BYTES_MAX) == NULL:
            return False
        if requests_acks:
            buffer_append(pending, GETACK, strlen(GETACK))
            replication.acks_requested = False
        cdef int64_t start_offset = replication.offset
        cdef size_t size = pending.size
        pending.size = 0
        replication.offset = start_offset + size
        append_to_backlog(replication.backlog, pending.data, size)
        self.update_write_offsets(start_offset)
        if must_report:
            self.probe.writes.record_sent(now_ms, start_offset + write_bytes, write_bytes > 0, requests_acks)
            self.probe.update_timer()
        cdef bint is_transmitted = self.deliver(pending, size)
        cdef bint is_stored = self.aof.append(pending.data, size)
        # Python learns of all writes whose replies may be held, and of those that the disk has made late.
        self.has_unsent = not is_stored
        if guard is not None and (not is_transmitted or self.held_replies.unsent_since_ns):
            self.held_replies.set_stream_sent(sent=is_transmitted)
            self.has_unsent = True
        if write_bytes:
            service.sender.begin_commit(start_offset + write_bytes, started_ns, service.read_guard_clock())
        if is_watched and not self.has_unsent:
            self.has_unsent = not self.probe.is_in_time(service.read_monotonic_ms())
        self.needs_python = self.has_unsent
        return not self.has_unsent

    cdef bint deliver(self, Buffer *data, size_t size) except -1:
        """Send the newest `size` bytes of the stream, which fill `data`, to all replicas, like `PrimarySide.deliver`.

        Return False if replies must wait for them to leave this machine.
        """
        cdef NativeCounters counters = self.service.counters
        cdef NativeTransport link
        cdef bint is_transmitted = True
        cdef bint must_check = self.service.guard is not None and not self.is_synchronous  # a commit proves more
        cdef bytes notice = b""
        cdef ConnectedReplicaFields replica
        for replica in self.replicas.values():
            link = replica.link
            if self.is_synchronous:
                notice = self.notices.take(replica, self.replication.offset - <int64_t>size)
                memcpy(data.data + size, <char *>notice, len(notice))
            counters.pending[STATS_TOTAL_WRITES_PROCESSED] += 1
            counters.pending[STATS_NET_OUTPUT_BYTES] += size
            counters.pending[STATS_NET_REPL_OUTPUT_BYTES] += size
            link.client.sent += size
            is_transmitted = link.take_stream(data.data, size + len(notice), is_transmitted and must_check)
        return is_transmitted or not must_check

    cdef int send_prompt_notices(self) except -1:
        """Notify the drained replicas that have asked for it of a commit, as `PrimarySide.on_ack` does."""
        cdef NativeTransport link
        cdef bytes notice
        cdef ConnectedReplicaFields replica
        for replica in self.replicas.values():
            if isinstance(replica.link, NativeTransport) and (<NativeTransport>replica.link).can_take_stream():
                link, notice = replica.link, self.notices.take_if_prompt(replica, self.replication.backlog.end_offset)
                if notice:
                    link.take_stream(notice, len(notice), False)
        return 0
