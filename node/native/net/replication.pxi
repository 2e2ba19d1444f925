# Propagation of native writes. They are collected in C and passed to `Replication` before any Python code runs.

cdef const char *GETACK = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n"


@cython.final
cdef class ReplicationFeed:
    """The native end of the replication stream."""

    def __cinit__(self, replication):
        self.replication, self.held_replies = replication, replication.held_replies
        self.primary_side, self.writers = replication.primary_side, []

    cdef int refresh(self) except -1:
        """Reload the replication state after Python code has run."""
        self.propagates, self.is_synchronous = self.replication.is_feeding, self.held_replies.is_synchronous
        self.has_unsent = self.propagates and self.has_unsent_in_python()
        return 0

    cdef bint must_check_modules(self) except -1:
        """Return whether there is a stream, and Python must see the next command of a module type that enters it."""
        return self.replication.backlog is not None and not self.primary_side.accepts_module_commands

    cdef bint is_flushed(self) except -1:
        """Return whether no reply has to wait.

        That is so if nothing is propagated, or the stream has been sent and there is no AOF.
        """
        return not self.propagates or (not self.has_unsent and self.primary_side.direct_links is not None)

    cdef bint has_unsent_in_python(self) except -1:
        """Return `Replication.has_unflushed_data` without calling it."""
        replication = self.replication
        if replication.pending or replication.acks_requested:
            return True
        recorder = replication.recorder
        return recorder is not None and recorder.has_unflushed_data

    cdef int record_writer(self, Engine *engine, NativeTransport link) except -1:
        """Record that the pending stream, up to its current end, includes writes of `link`."""
        if not link.stream_end:
            self.writers.append(link)
        link.stream_end = engine.stream.size
        self.database = link.database
        self.has_unsent = True
        return 0

    cdef object get_write_offset(self, Engine *engine, NativeTransport link):
        """Return the replication offset after the last write of `link`, which may still be pending."""
        if link.stream_end and self.database.index != self.replication.selected_database:
            self.flush_to_python(engine)
        return <int64_t>self.replication.offset + link.stream_end if link.stream_end else link.client.write_offset

    cdef int flush_to_python(self, Engine *engine) except -1:
        """Pass the pending commands to `Replication`."""
        cdef NativeTransport link
        cdef int64_t start_offset
        if not engine.stream.size:
            return 0
        data = PyBytes_FromStringAndSize(engine.stream.data, engine.stream.size)
        engine.stream.size = 0
        return self.update_write_offsets(self.replication.feed_encoded(self.database.index, data))

    cdef int update_write_offsets(self, int64_t start_offset) except -1:
        """Set each writer's replication offset, given that the pending commands start at `start_offset`."""
        cdef NativeTransport link
        for link in self.writers:
            attr_set_int(link.client, &CLIENT_CLASS, CLIENT_WRITE_OFFSET, start_offset + link.stream_end)
            link.stream_end = 0
        self.writers.clear()
        return 0

    cdef bint send_directly(self, NativeService service) except -1:
        """Append the pending commands to the backlog and send them to the replicas without running Python.

        Return whether it did. This does the work of `Replication.feed_encoded` and `NodeServer.send_stream` at the end of
        an iteration. It applies only if all pending writes are native, all replicas are drained, and nothing else needs
        the stream.
        """
        cdef Buffer *pending = &service.engine.stream
        cdef NativeTransport link
        cdef int64_t start_offset
        cdef bint transmitted = True
        guard, replication = service.guard, self.replication
        cdef list replica_links = self.primary_side.direct_links
        cdef bint requests_acks = replication.acks_requested
        if replica_links is None or replication.pending or not (pending.size or requests_acks):
            return False
        if requests_acks and not (self.propagates and service.writes_allowed and not service.flags.is_exiting):
            return False  # the stream may be frozen
        if pending.size and self.database.index != replication.selected_database:
            return False
        if guard is not None and (
            service.read_guard_clock() >= attr_get_time_ns(guard, &GUARD_CLASS, GUARD_REPORT_WRITES_AT_NS)
        ):
            return False
        for candidate in replica_links:
            if not isinstance(candidate, NativeTransport) or not (<NativeTransport>candidate).can_take_stream():
                return False
        if requests_acks:
            if not buffer_append(pending, GETACK, strlen(GETACK)):
                return False
            replication.acks_requested = False
        start_offset = replication.offset
        replication.offset = start_offset + pending.size
        backlog_append(replication.backlog, pending.data, pending.size)
        self.update_write_offsets(start_offset)
        if replica_links:
            service.counters.pending[STATS_TOTAL_WRITES_PROCESSED] += len(replica_links)
            service.counters.pending[STATS_NET_OUTPUT_BYTES] += pending.size * len(replica_links)
            service.counters.pending[STATS_NET_REPL_OUTPUT_BYTES] += pending.size * len(replica_links)
        for link in replica_links:
            attr_add_int(link.client, &CLIENT_CLASS, CLIENT_SENT, pending.size)
            transmitted = link.take_stream(pending.data, pending.size, transmitted)
        pending.size = 0
        if guard is not None and (not transmitted or self.held_replies.unsent_since_ns):
            self.held_replies.set_stream_sent(sent=transmitted)
        self.has_unsent = False
        return True
