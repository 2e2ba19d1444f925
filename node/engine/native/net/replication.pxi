# What replicas are told of native writes. It is gathered in C, and `Replication` has it before any Python code can look.


cdef class Stream:
    """The native end of the replication stream."""

    cdef object replication
    cdef object database        # on which the requests ran that were not handed over yet
    cdef list writers           # whose they are
    cdef bint feeding           # whether there are replicas, as of the last look
    cdef bint behind            # whether they still have to be told something, and what is answered leaves after it

    def __cinit__(self, replication):
        self.replication = replication
        self.writers = []

    cdef int look(self) except -1:
        self.feeding = self.replication.is_feeding
        self.behind = self.feeding and self.has_more()
        return 0

    cdef bint is_told(self) except -1:
        """Whether no reply has to wait: nothing was written, or replicas have been told and there is no append-only file."""
        return not self.feeding or (not self.behind and self.replication.primary_side.direct_links is not None)

    cdef bint has_more(self) except -1:
        """What Replication.is_behind says."""
        replication = self.replication
        if replication._pending or replication._acks_requested:
            return True
        recorder = replication.recorder
        return recorder is not None and recorder.has_unflushed_data

    cdef int wrote(self, Engine *engine, Link link) except -1:
        """The requests up to here include some of this client."""
        if not link.wrote:
            self.writers.append(link)
        link.wrote = engine.stream.size
        self.database = link.database
        self.behind = True
        return 0

    cdef int tell(self, Engine *engine) except -1:
        """Hand over what there is."""
        cdef Link link
        cdef int64_t before
        if not engine.stream.size:
            return 0
        data = PyBytes_FromStringAndSize(engine.stream.at, engine.stream.size)
        engine.stream.size = 0
        return self.note_writers(self.replication.feed_encoded(self.database.index, data))

    cdef int note_writers(self, int64_t before) except -1:
        """The stream had so many bytes before what was written natively."""
        cdef Link link
        for link in self.writers:
            slot_set(link.client, &CLIENT, WRITE_OFFSET, before + link.wrote)
            link.wrote = 0
        self.writers.clear()
        return 0

    cdef bint go_straight(self, NativeService service) except -1:
        """The turn is over. If all that was written came from here, and there is nothing to it but to keep it in the backlog and
        to send it to replicas that have taken all before it, do that: as `Replication.feed_served` and `Server.send_stream`
        would, without a step in Python. Returns whether it was so."""
        cdef Buffer *written = &service.engine.stream
        cdef Socket link
        cdef int64_t before
        cdef bint left = True
        guard, replication = service.guard, self.replication
        cdef list way = replication.primary_side.direct_links
        if way is None or replication._pending or replication._acks_requested:
            return False
        if self.database.index != replication._selected:
            return False
        if guard is not None and clock_ns(service.clock) >= slot_time(guard, &GUARD, ASKS):
            return False
        for one in way:
            if not isinstance(one, Socket) or not (<Socket>one).is_clear():
                return False
        before = replication.offset
        replication.offset = before + written.size
        backlog_add(replication.backlog, written.at, written.size)
        self.note_writers(before)
        if way:
            service.counters.counted[WRITES] += len(way)
            service.counters.counted[OUTPUT_BYTES] += written.size * len(way)
            service.node.stats.net_repl_output_bytes += written.size * len(way)
        for link in way:
            slot_add(link.client, &CLIENT, SENT, written.size)
            try:
                link.feed(written.at, written.size)
            except Exception:
                link.fail()
            left = left and (link.ended or (link.is_clear() and has_left(link.fd)))
        written.size = 0
        if guard is not None and (not left or slot_time(guard, &GUARD, BEHIND)):
            guard.set_stream_sent(sent=left)
        self.behind = False
        return True
