# What native serving counts is told to the objects in Python that INFO and its kin show: before any Python code can look.

cdef uint64_t *spans_at(spans) except NULL:
    """Where a `Spans` of node/engine/spans.py counts, for as long as it lives."""
    return <uint64_t *><size_t>spans.counts.buffer_info()[0]


cdef class Counters:
    """What was counted since Python was told last. `stats` is by the slots of node.engine.stats.Stats."""

    cdef object node, stats
    cdef int64_t[16] counted
    cdef int64_t began_ns
    cdef uint64_t began_ticks
    cdef double ns_per_tick     # how long the unit of `ticks_now` is

    def __cinit__(self, node):
        counted_find()
        self.node, self.stats = node, node.stats
        self.began_ns, self.began_ticks = clock_ns(CLOCK_MONOTONIC), ticks_now()
        while clock_ns(CLOCK_MONOTONIC) - self.began_ns < 100000:   # A tenth of a millisecond tells it to one in a thousand.
            pass
        self.measure()

    cdef int measure(self) except -1:
        """The longer this process runs, the better the unit is known."""
        cdef uint64_t ticks = ticks_now() - self.began_ticks
        if ticks:
            self.ns_per_tick = <double>(clock_ns(CLOCK_MONOTONIC) - self.began_ns) / <double>ticks
        return 0

    cdef int64_t ns_of(self, uint64_t ticks) noexcept:
        return <int64_t>(ticks * self.ns_per_tick)

    cdef int tell(self, Engine *engine) except -1:
        cdef int slot
        self.counted[HITS], self.counted[MISSES] = engine.hits, engine.misses
        self.counted[EVICTED] = engine.evicted
        engine.hits = engine.misses = engine.evicted = 0
        for slot in range(STATS_SLOTS):
            slot_add(self.stats, &STATS, slot, self.counted[slot])
            self.counted[slot] = 0
        if engine.changes:
            self.node.dirty += engine.changes
            engine.changes = 0
        while engine.touched != NULL:
            self.tell_command(engine, engine.touched)
            engine.touched = engine.touched.next
        return 0

    cdef int tell_command(self, Engine *engine, Command *command) except -1:
        slot_add(<object>command.python, &COMMAND, CALLS, command.calls)
        slot_add(<object>command.python, &COMMAND, NSEC, self.ns_of(command.ticks))
        if command.spans == NULL:      # The first calls are counted here, with what they took on average.
            spans = (<object>command.python).get_or_create_histogram()
            command.spans = spans_at(spans)
            if engine.counts_spans:
                spans.add(self.ns_of(command.ticks) // command.calls, command.calls)
        command.calls = command.ticks = 0
        return 0
