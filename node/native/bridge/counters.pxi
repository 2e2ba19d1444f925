# Flushes the counters of the fast path to the Python objects that INFO and related commands read, before any Python code
# runs.

cdef uint64_t *histogram_buckets(histogram) except NULL:
    """Return the bucket array of a `LatencyHistogram` (node/protocol/histogram.py).

    The pointer is valid for as long as that object lives.
    """
    return <uint64_t *><size_t>histogram.counts.buffer_info()[0]


cdef int64_t CALIBRATION_NS = 1000000  # with a clock that counts ns, the error is about 20 parts in a million
cdef double measured_ns_per_tick = 0


cdef (int64_t, uint64_t) read_time_and_ticks() noexcept:
    """Return the monotonic time in ns and the tick count at the same instant.

    An interrupt or a page fault between the two readings would skew them, so this keeps the quickest of several attempts.
    """
    cdef int64_t before_ns, gap_ns, best_gap_ns = 0, best_ns = 0
    cdef uint64_t ticks, best_ticks = 0
    cdef int attempt
    for attempt in range(8):
        before_ns = clock_ns(CLOCK_MONOTONIC)
        ticks = ticks_now()
        gap_ns = clock_ns(CLOCK_MONOTONIC) - before_ns
        if attempt == 0 or gap_ns < best_gap_ns:
            best_gap_ns, best_ns, best_ticks = gap_ns, before_ns + gap_ns // 2, ticks
    return best_ns, best_ticks


cdef (int64_t, uint64_t) wait_for_time(int64_t due_ns) noexcept:
    """Spin until the monotonic time is at least `due_ns`, and return the time and the tick count."""
    cdef (int64_t, uint64_t) reading = read_time_and_ticks()
    while reading[0] < due_ns:
        reading = read_time_and_ticks()
    return reading


cdef double get_ns_per_tick() noexcept:
    """Return the unit of `ticks_now`. The first call in a process measures it."""
    global measured_ns_per_tick
    cdef int64_t start_ns, end_ns
    cdef uint64_t start_ticks, end_ticks
    while measured_ns_per_tick == 0:
        start_ns, start_ticks = wait_for_time(clock_ns(CLOCK_MONOTONIC) + 1)  # a coarse clock is exact only as it steps
        end_ns, end_ticks = wait_for_time(start_ns + CALIBRATION_NS)
        if end_ticks > start_ticks:  # the counter may have gone back after a move to another core
            measured_ns_per_tick = <double>(end_ns - start_ns) / <double>(end_ticks - start_ticks)
    return measured_ns_per_tick


@cython.final
cdef class NativeCounters:
    """The counts since the last flush. `pending` is indexed like the shared slots of `Stats`."""

    def __cinit__(self, node):
        resolve_counter_classes()
        self.node, self.stats = node, node.stats
        self.entries_view = memoryview(node.python_entries.counts)
        self.entries = <int64_t *><size_t>node.python_entries.counts.buffer_info()[0]
        self.ns_per_tick = get_ns_per_tick()

    cdef int64_t ticks_to_ns(self, uint64_t ticks) noexcept:
        """Convert a duration from ticks to nanoseconds."""
        return <int64_t>(ticks * self.ns_per_tick)

    cdef int flush_to_python(self, Engine *engine) except -1:
        """Add all pending counts to their Python objects and reset them."""
        cdef int attr
        self.pending[STATS_KEYSPACE_HITS], self.pending[STATS_KEYSPACE_MISSES] = engine.hits, engine.misses
        self.pending[STATS_EVICTED_KEYS], self.pending[STATS_EXPIRED_KEYS] = engine.evicted, engine.expired
        engine.hits = engine.misses = engine.evicted = engine.expired = 0
        for attr in range(STATS_ATTRS):
            attr_add_int(self.stats, &STATS_CLASS, attr, self.pending[attr])
            self.pending[attr] = 0
        self.flush_changes(engine)
        while engine.unflushed_commands != NULL:
            self.flush_command(engine, engine.unflushed_commands)
            engine.unflushed_commands = engine.unflushed_commands.next
        return 0

    cdef int flush_changes(self, Engine *engine) except -1:
        """Add the pending number of changes, which decides when to save, to the node's."""
        if engine.changes:
            self.node.rdb_saver.unsaved_changes += engine.changes
            engine.changes = 0
            if self.on_change is not None:
                on_change, self.on_change = self.on_change, None
                on_change()
        return 0

    cdef int flush_command(self, Engine *engine, Command *command) except -1:
        """Add a command's pending calls and time to its Python object and reset them."""
        attr_add_int(<object>command.python, &COMMAND_CLASS, COMMAND_CALLS, command.calls)
        attr_add_int(<object>command.python, &COMMAND_CLASS, COMMAND_NATIVE_CALLS, command.calls - command.direct_calls)
        attr_add_int(<object>command.python, &COMMAND_CLASS, COMMAND_NSEC, self.ticks_to_ns(command.ticks))
        if command.histogram == NULL:  # no histogram yet: record these first calls at their average duration
            histogram = (<object>command.python).get_or_create_histogram()
            command.histogram = histogram_buckets(histogram)
            if engine.tracks_latency:
                histogram.add(self.ticks_to_ns(command.ticks) // command.calls, command.calls)
        self.entries[ENTRY_REQUEST] += command.direct_calls
        command.calls = command.direct_calls = command.ticks = 0
        return 0
