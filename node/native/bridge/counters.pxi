# Flushes the counters of the fast path to the Python objects that INFO and related commands read, before any Python code
# runs.

cdef uint64_t *histogram_buckets(histogram) except NULL:
    """Return the bucket array of a `LatencyHistogram` (node/protocol/histogram.py).

    The pointer is valid for as long as that object lives.
    """
    return <uint64_t *><size_t>histogram.counts.buffer_info()[0]


cdef int64_t CALIBRATION_NS = 2000000
cdef double measured_ns_per_tick = 0


cdef (int64_t, int64_t, int64_t) wait_for_clock_step() noexcept:
    """Spin until the monotonic clock changes. Return its new time, and tick counts from before and after the change."""
    cdef int64_t before, next_before = ticks_now()
    cdef int64_t old_ns = clock_ns(CLOCK_MONOTONIC), new_ns
    while True:
        before, next_before = next_before, ticks_now()
        new_ns = clock_ns(CLOCK_MONOTONIC)
        if new_ns != old_ns:
            return new_ns, before, ticks_now()


cdef double get_ns_per_tick() noexcept:
    """Return the unit of `ticks_now`. The first call in a process measures it, between two steps of the monotonic clock.

    The measurement is repeated if an interrupt has blurred a step, or the counter has gone back after a move to another
    core. Each attempt tolerates a larger error, so that a clock that is slow to read succeeds too. The result is
    rounded up, because a lease that is converted to ticks must not end late.
    """
    global measured_ns_per_tick
    cdef int64_t start_ns, start_before, start_after, end_ns, end_before, end_after, shortest, longest
    cdef double tolerance = 0.0002
    while measured_ns_per_tick == 0:
        start_ns, start_before, start_after = wait_for_clock_step()
        end_ns, end_before, end_after = wait_for_clock_step()
        while end_ns - start_ns < CALIBRATION_NS:
            end_ns, end_before, end_after = wait_for_clock_step()
        shortest, longest = end_before - start_after, end_after - start_before
        if 0 < shortest <= longest <= shortest * (1 + tolerance):
            measured_ns_per_tick = <double>(end_ns - start_ns) / shortest
        tolerance *= 1.25
    return measured_ns_per_tick


@cython.final
cdef class NativeCounters:
    """The counts since the last flush. `pending` is indexed like the shared slots of `Stats`."""

    def __cinit__(self, node):
        resolve_counter_classes()
        self.node, self.stats, self.context = node, node.stats, node.context
        self.entries_view = memoryview(node.python_entries.counts)
        self.entries = <int64_t *><size_t>node.python_entries.counts.buffer_info()[0]
        self.ns_per_tick = get_ns_per_tick()

    cdef int64_t ticks_to_ns(self, uint64_t ticks) noexcept:
        """Convert a duration from ticks to nanoseconds."""
        return <int64_t>(ticks * self.ns_per_tick)

    cdef int flush_to_python(self, Engine *engine) except -1:
        """Add all pending counts to their Python objects and reset them."""
        cdef int attr
        self.pending[STATS_KEYSPACE_HITS], self.pending[STATS_KEYSPACE_MISSES] = self.context.hits, self.context.misses
        self.pending[STATS_EVICTED_KEYS], self.pending[STATS_EXPIRED_KEYS] = engine.evicted, engine.expired
        self.pending[STATS_SCRIPT_CALLS] = engine.script_calls
        self.context.hits = self.context.misses = engine.evicted = engine.expired = engine.script_calls = 0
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
