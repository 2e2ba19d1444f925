# Drives the fast path: executes common requests natively and passes all others to the client's Connection in Python.

cdef enum:
    SPARE_BYTES_MAX = 1 << 22  # their total size. A new large buffer costs more in page faults than filling it
    BLOCKED_INPUT_MAX = 1 << 16  # Python queues more input of a blocked client, and enforces the query buffer limit
    FEW_EXPIRED_KEYS = 100  # no further batch of expired keys follows one of this size
    EARLY_SEND_BYTES = 1 << 17  # this much output is sent before the next client is served

cdef extern from "bridge/arguments.h":
    void free_spare_arguments()

cdef int64_t NO_LIMIT = 0x7fffffffffffffff
cdef int64_t ITERATION_NS = 4000000  # time that all clients with long pipelines share in one iteration
cdef int64_t SLICE_MAX_NS = 1000000  # the most that one of them gets
cdef int64_t SLICE_MIN_NS = 100000
cdef int64_t LEASE_MAX_NS = 1 << 40


@cython.final
cdef class NativeService:
    """Serves the requests of all clients of a node. Each client is a `NativeTransport`.

    Two rules keep native and Python state consistent: call `flush_to_python` before any Python code runs, and `refresh`
    after.
    """

    def __cinit__(self, node, loop, guard, send_stream, served, readable, int clock):
        """Attach the native engine to `node`.

        send_stream: sends the pending replication stream to the replicas.
        served: one byte per slot, 1 if this node serves it.
        readable: the same on a replica, for READONLY clients.
        clock: the ID of the system clock that `guard` uses.
        """
        self.engine = <Engine *>calloc(1, sizeof(Engine))
        if self.engine == NULL:
            raise MemoryError
        self.node, self.loop, self.guard, self.send_stream, self.clock = node, loop, guard, send_stream, clock
        self.context, self.flags, self.expiry, self.observers = node.context, node.flags, node.expiry, node.observers
        self.changed_clients = node.census.changed
        self.noops, self.queued_noops = node.aof.roles.noops, node.aof.roles.noops.queued
        self.recent_requests = node.recent_requests if node.config.enable_rehearse_command else None
        self.served, self.readable = memoryview(served), memoryview(readable)
        self.engine.served = <const unsigned char *>PyByteArray_AS_STRING(served)
        self.engine.readable = <const unsigned char *>PyByteArray_AS_STRING(readable)
        self.counters, self.feed = NativeCounters(node), ReplicationFeed(self, node)
        self.engine.ns_per_tick = self.counters.ns_per_tick
        self.settings = NativeSettings(node.config)
        self.engine.call.limits = &self.settings.limits
        self.dispatcher = Dispatcher(self, node)
        from hashslot.node.state.client import SlowPathFlags
        from hashslot.node.protocol.output_labels import OUTPUT_TYPES
        self.output_types = OUTPUT_TYPES
        self.readonly_flag, self.queueing_flag = int(SlowPathFlags.READONLY), int(SlowPathFlags.QUEUEING)
        self.subscribed_flag, self.tracked_flag = int(SlowPathFlags.SUBSCRIBED), int(SlowPathFlags.TRACKED)
        self.asking_flag = int(SlowPathFlags.ASKING)
        self.ignored_flags = int(SlowPathFlags.RECORDING_ACCESS)
        self.read_only_flags = int(SlowPathFlags.REPLICA | SlowPathFlags.OUT_OF_MEMORY)
        self.out_of_memory_flag = int(SlowPathFlags.OUT_OF_MEMORY)
        self.measured_flag, self.exporting_flag = int(SlowPathFlags.MEASURED), int(SlowPathFlags.EXPORTING)
        self.migrating = memoryview(node.migrations.slow_path_slots)
        self.engine.heap_max = self.check_after_bytes = self.client_bytes_max = NO_LIMIT
        self.pending_links, self.sender = [], ReplySender(self, node.replication)
        self.time_slice_factor = 1
        load_command_metadata(node.commands)
        node.memory.attach_native(self)
        node.command_log.attach_native(self)
        node.expiry.attach_native(self.delete_expired)
        node.fault_injection.clock.attach_native(self)
        node.users.enable_native_grants(FastPathAcl)

    def __dealloc__(self):
        cdef int i
        if self.engine != NULL:
            free(self.engine.rewritten.data)
            free(self.engine.stream.data)
            free(self.engine.atomic.data)
            tracking_clear_keys(&self.engine.tracking)
            free(self.engine.tracking.prefix_lengths.data)
            free(self.engine.tracking.prefix_counts)
            free(self.engine.tracking.changed.data)
            free(self.engine)
        for i in range(self.spare_count):
            free(self.spare_buffers[i].data)

    # Event-loop iterations -------------------------------------------------------------------------------------------------

    def set_wall_clock(self, int64_t frozen_ms, int64_t offset_ms):
        """Use the time `frozen_ms` from now on or, if that is 0, the system's time plus `offset_ms` (REHEARSE CLOCK)."""
        self.engine.fixed_time_ms, self.engine.time_offset_ms = frozen_ms, offset_ms

    def monotonic_ms(self):
        """Return `NodeIO.monotonic_ms`. Compiled modules call this, so that they run no Python code."""
        return self.read_monotonic_ms()

    @property
    def fixed_time_ms(self):
        """The wall-clock time that a test has set, or 0."""
        return self.engine.fixed_time_ms

    @fixed_time_ms.setter
    def fixed_time_ms(self, int64_t time_ms):
        self.engine.fixed_time_ms = time_ms

    @property
    def probe(self):
        """The `StreamProbe` of this node."""
        return self.feed.probe

    def call_after_next_write(self, callback):
        """Call `callback` once, after the next native change of the data. It must not use the node."""
        self.counters.on_change = callback

    cdef int begin_iteration(self, int clients) except -1:
        """Prepare to serve `clients` ready clients: set their time slice and refresh the time and the node's state."""
        cdef int64_t slice_ns = (
            max(SLICE_MIN_NS, min(SLICE_MAX_NS, ITERATION_NS // max(clients, 1))) * self.time_slice_factor
        )
        self.slice_ticks = <uint64_t>(slice_ns / self.counters.ns_per_tick)
        self.new_output_bytes = 0
        cdef uint64_t now = ticks_now()
        cdef bint must_refresh = not self.in_iteration  # otherwise no Python code has run since the last refresh
        if must_refresh:
            self.in_iteration, self.needs_event_loop, self.start_ticks = True, False, now
        return self.read_clock(now, must_refresh)

    cdef inline int renew_stale_time(self, uint64_t now) except -1:
        """Read the wall clock again if the last reading is too old at the tick count `now`. Select the client afterwards."""
        return self.read_clock(now, False) if now >= self.engine.time_valid_until_ticks else 0

    cdef int read_clock(self, uint64_t now, bint must_refresh) except -1:
        """Set the time of the following requests from the wall clock, and expire the hash fields that are due.

        The reading is valid until the clock's next millisecond begins.
        """
        cdef int64_t system_ns = 0 if self.engine.fixed_time_ms else clock_ns(CLOCK_REALTIME)
        cdef int64_t now_ms = self.engine.fixed_time_ms or system_ns // 1000000 + self.engine.time_offset_ms
        self.engine.time_valid_until_ticks = now + <uint64_t>((1000000 - system_ns % 1000000) / self.counters.ns_per_tick)
        if now_ms == self.engine.call.now_ms and not must_refresh:
            return 0
        self.engine.call.now_ms = now_ms
        self.context.now_ms = now_ms
        if now_ms >= self.expiry.next_field_expiry_ms:
            must_refresh = True
            self.flush_to_python()
            try:
                self.expiry.expire_fields()
            except Exception:
                log.exception("Internal error while expiring hash fields")
        self.lease_end_ns = -1
        return self.refresh() if must_refresh else self.refresh_lease()

    cdef int send_early(self, int clients) except -1:
        """Send large replies while they are in the CPU's cache, so that the next of `clients` can reuse their buffers."""
        if self.new_output_bytes < EARLY_SEND_BYTES or self.check_after_bytes < 0:
            return 0
        cdef bint needs_event_loop = not self.end_iteration(True)
        self.begin_iteration(clients)
        self.needs_event_loop = needs_event_loop
        return 0

    cdef int refresh(self) except -1:
        """Reload the node state that the fast path depends on. Call this after Python code has run."""
        self.database, self.is_primary_selected = None, False
        self.engine.call.now_ms = self.context.now_ms
        cdef int64_t flags = attr_get_int(self.flags, &NODE_FLAGS_CLASS, NODE_FLAGS_MASK)
        self.engine.records_access = flags & self.ignored_flags != 0
        flags &= ~self.ignored_flags
        self.engine.costs.ns = NULL
        if flags & self.measured_flag and self.attach_slot_stats():
            flags &= ~self.measured_flag
        self.engine.migrating = NULL
        if flags & self.exporting_flag:
            flags &= ~self.exporting_flag
            self.engine.migrating = <const unsigned char *>PyByteArray_AS_STRING(self.node.migrations.slow_path_slots)
        self.fast_path_allowed = not flags & ~self.read_only_flags
        self.is_recording = self.recent_requests is not None and self.recent_requests.is_enabled
        self.feed.refresh()
        self.engine.call.propagates = self.feed.propagates
        self.engine.must_check_replicas = self.feed.must_check_replicas()
        self.engine.reads_allowed = self.fast_path_allowed
        if flags & self.out_of_memory_flag and self.node.memory.is_eviction_due:
            self.engine.reads_allowed = False
        self.reload_observers()
        self.writes_allowed = not flags and (not self.observers or self.dispatcher.can_notify_observers())
        self.engine.may_expire = self.writes_allowed and self.engine.migrating == NULL and not self.settings.import_mode
        return self.refresh_lease()

    cdef int refresh_lease(self) except -1:
        """Reload the end of the lease."""
        cdef int64_t until_ns
        if self.guard is not None:
            until_ns = self.guard.lease_end_ns
            if until_ns != self.lease_end_ns:
                self.update_lease(until_ns)
        return 0

    cdef bint attach_slot_stats(self) except -1:
        """Point the engine at the CLUSTER SLOT-STATS counters. Return False if anything else also measures requests."""
        cdef SlotCosts *costs = &self.engine.costs
        counters = self.node.slot_stats.counters
        if counters is None:
            return False
        if counters is not self.slot_counters:
            self.slot_counters = ns, received, sent = counters
            self.slot_ns = <uint64_t *><size_t>ns.buffer_info()[0]
            costs.received = <uint64_t *><size_t>received.buffer_info()[0]
            costs.sent = <uint64_t *><size_t>sent.buffer_info()[0]
        costs.ns = self.slot_ns
        costs.replica_count = self.node.replication.replica_count
        return True

    cdef inline int64_t read_guard_clock(self) noexcept:
        """Return the time in ns on the clock that the guard uses."""
        return self.fixed_guard_ns or clock_ns(self.clock)

    cdef int64_t read_monotonic_ms(self) except -1:
        """Return `NodeIO.monotonic_ms`, without calling it unless a test has set the time."""
        if self.engine.fixed_time_ms:
            return self.node.io.monotonic_ms()
        return (clock_ns(self.clock) + self.epoch_ns) // 1000000

    cdef int update_lease(self, int64_t until_ns) except -1:
        """Record a new end of the lease, the time until which this node may serve."""
        cdef int64_t left_ns = until_ns - self.read_guard_clock()
        self.lease_end_ns = until_ns
        self.lease_end_ticks = 0
        if left_ns > 0:
            self.lease_end_ticks = ticks_now() + <uint64_t>(min(left_ns, LEASE_MAX_NS) / self.counters.ns_per_tick)
        return 0

    cdef int write_noops(self) except -1:
        """Write the queued no-ops. That must precede their replies, and any later write to the AOF."""
        if self.queued_noops:
            self.noops.flush()
        return 0

    cdef int flush_to_python(self, bint with_counters=True) except -1:
        """Pass the pending writes, messages, counters and invalidations to Python. Call this before Python code runs."""
        copy_borrowed_values()
        self.feed.flush_to_python(self.engine)
        if self.has_outgoing_messages:
            self.dispatcher.pubsub.flush_outgoing()
        if self.dispatcher.redirects.last_code is not None:
            self.dispatcher.redirects.flush_to_python()
        if self.engine.tracking.changed.size:
            self.flush_invalidations()
        return self.counters.flush_to_python(self.engine) if with_counters else self.counters.flush_changes(self.engine)

    cdef bint must_flush_counters(self) noexcept:
        """Return whether the statistics must be flushed at the end of this iteration.

        They are always flushed before Python executes a request, so only the samples for INFO's rates can lag.
        """
        if 0 <= self.engine.call.now_ms - self.counters_flushed_ms < self.counters_lag_ms and not self.needs_event_loop:
            return False
        self.counters_flushed_ms = self.engine.call.now_ms
        return True

    cdef bint end_iteration(self, bint may_continue=False) except -1:
        """Send the replies after all ready clients have been served. Return whether the caller should poll again at once.

        That is only the case if `may_continue` is set and the event loop has nothing to do. The iteration then stays open
        for as long as nothing needs to be flushed to Python.
        """
        cdef Py_ssize_t earlier_count = len(self.pending_links)
        cdef bint stream_sent = (self.engine.stream.size or self.feed.has_unsent) and self.feed.send_directly()
        if self.has_outgoing_messages:
            self.dispatcher.pubsub.flush_outgoing()
        if may_continue and (stream_sent or self.feed.is_flushed()) and self.can_defer_flush():
            self.send_pending_links()
            if not self.needs_event_loop:
                return True
        self.flush_to_python(self.must_flush_counters())
        if self.engine.tracking.prefix_lengths.size:
            self.node.tracking.flush_broadcasts()
            self.prioritize_invalidations(earlier_count)
        self.in_iteration = False
        if self.check_after_bytes < 0:
            self.check_after_bytes, self.needs_event_loop = NO_LIMIT, True
            self.loop.call_soon(self.node.memory.check_limits)
        self.send_all(stream_sent)
        self.counters.pending[STATS_EVENT_LOOP_CYCLES] += 1
        self.counters.pending[STATS_EVENT_LOOP_NS] += self.counters.ticks_to_ns(ticks_now() - self.start_ticks)
        return may_continue and not self.needs_event_loop

    cdef bint can_defer_flush(self) except -1:
        """Return whether the iteration has nothing for Python except counters."""
        cdef TrackingFilter *tracking = &self.engine.tracking
        return not (self.needs_event_loop or self.check_after_bytes < 0 or tracking.changed.size or tracking.prefix_lengths.size)

    cdef int send_pending_links(self) except -1:
        """Send or hold the output of the pending links. Output that this causes is pending afterwards."""
        cdef list links = self.pending_links
        self.write_noops()
        self.pending_links = [] if self.spare_links is None else self.spare_links
        self.spare_links = None
        self.sender.send_or_hold(links)
        list_clear_for_reuse(links)
        self.spare_links = links
        return 0

    cdef int send_all(self, bint stream_sent=False) except -1:
        """Send the replication stream, then the replies.

        With this order, a node that stops in between has acknowledged no write that only it knows. `stream_sent` means
        that the stream has been sent and stored already.
        """
        if not stream_sent:
            self.feed.refresh()
        if self.feed.has_unsent or self.feed.needs_python:
            self.feed.needs_python = False
            self.counters.entries[ENTRY_STREAM] += 1
            try:
                self.send_stream()
            except Exception:
                log.exception("Internal error while sending the replication stream")
        return self.send_pending_links()

    def _send_scheduled(self):
        """Send output that was written outside a native iteration."""
        self.send_scheduled = False
        self.send_all()

    cdef int schedule_send(self, NativeTransport link) except -1:
        """Queue a link's output to be sent at the end of the iteration."""
        if not link.is_queued:
            link.is_queued = True
            self.pending_links.append(link)
        self.changed_clients[link.client] = None
        if not self.in_iteration and not self.send_scheduled:
            self.send_scheduled = True
            self.loop.call_soon(self._send_scheduled)
        return 0

    def set_memory_limit(self, int64_t heap_max, int policy, int samples, int64_t ns, bint lazy, int64_t only_database):
        """Set the heap limit and the eviction parameters. Called by `MemoryLimiter` in node/memory/limit.py.

        `ns` is how long one write may spend evicting. `only_database` is the only database with keys, or -1 if there are
        several.
        """
        cdef Engine *engine = self.engine
        engine.heap_max, engine.samples, engine.lazy_eviction = heap_max, samples, lazy
        engine.evict_ticks = <uint64_t>(ns / self.counters.ns_per_tick)
        self.evict_policy, self.only_database, self.database = policy, only_database, None

    def release_large_buffers(self):
        """Free the buffers that a large request has grown. No request may be running."""
        cdef Engine *engine = self.engine
        self.flush_to_python()
        buffer_release_if_large(&engine.stream)
        buffer_release_if_large(&engine.atomic)
        buffer_release_if_large(&engine.tracking.changed)
        buffer_release_if_large(&engine.rewritten)
        buffer_release_if_large(&self.dispatcher.pubsub.channel)
        release_scratch_buffers()
        free_spare_arguments()

    def evict(self, database, int64_t ns, bint to_limit):
        """Evict keys from `database`, the only one with keys, for at most `ns`.

        Return False if Python must evict a key first. Evicts down to the heap limit if `to_limit`, otherwise only to the
        level that the previous eviction reached.
        """
        cdef Engine *engine = self.engine
        cdef uint64_t ticks = engine.evict_ticks
        self.flush_to_python()
        self.refresh()
        self.select_database(database)
        if not self.dispatcher.can_notify_observers():
            return False
        self.feed.database_index = engine.database_index
        engine.evict_ticks = min(ticks, <uint64_t>(ns / self.counters.ns_per_tick))
        if to_limit:
            engine.evict_reached = 0
        succeeded = evict_keys(engine) != 0
        engine.evict_ticks, engine.has_propagated = ticks, False
        self.flush_to_python()
        self.database = None
        return succeeded

    def delete_expired(self, database, list keys):
        """Delete the expired `keys` of `database` between requests. Return those that Python must delete."""
        cdef Engine *engine = self.engine
        cdef Slice text
        cdef list rest = []
        self.flush_to_python()
        self.refresh()
        self.select_database(database)
        if engine.may_expire and not engine.tracking.active:
            self.feed.database_index = engine.database_index
            for key in keys:
                text = Slice(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
                if not expire_key(engine, &text):
                    rest.append(key)
            # Python would fsync them in a thread, which costs more than a few deletions.
            if self.feed.is_synchronous and len(keys) <= FEW_EXPIRED_KEYS:
                self.feed.send_directly()
            keys, engine.has_propagated = rest, False
        self.flush_to_python()
        self.database = None
        return keys

    def set_log_thresholds(
        self, int64_t slow_ns, int64_t request_bytes, int64_t reply_bytes, bint tracks_latency, int timing_group
    ):
        """Set the thresholds at which a request is reported to `CommandLog`, and whether latency-tracking is on.

        `timing_group` is how many quick requests may share one clock reading.
        """
        cdef RequestCost *threshold = &self.engine.log_threshold
        threshold.ticks = <uint64_t>(min(slow_ns, NO_LIMIT >> 3) / self.counters.ns_per_tick)
        threshold.request, threshold.reply = request_bytes, reply_bytes
        self.engine.tracks_latency = tracks_latency
        self.engine.timing_group = timing_group

    cdef int log_request(self, NativeTransport link, const Request *r, RequestCost cost) except -1:
        """Report a slow or large request to the command log."""
        self.flush_to_python()
        self.node.command_log.record(
            link.client,
            <object>r.command.python,
            request_to_views(r),
            self.counters.ticks_to_ns(cost.ticks),
            cost.request,
            cost.reply,
        )
        return self.refresh()

    cdef int check_heap_limit(self) except -1:
        """Notify Python if the heap is over its limit. Call this before Python executes requests."""
        if heap_live > self.engine.heap_max:
            self.node.memory.on_limit_exceeded()
        return 0

    # Client-side caching ---------------------------------------------------------------------------------------------------

    def adjust_tracked_count(self, bytes key, int delta):
        """Add a key that clients have read to the tracking filter (`delta` is 1), or remove it (-1)."""
        if not tracking_count_key(&self.engine.tracking, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), delta):
            raise MemoryError

    def clear_tracked_keys(self):
        """Remove all keys from the tracking filter."""
        tracking_clear_keys(&self.engine.tracking)

    def adjust_prefix_count(self, bytes prefix, int by, lengths):
        """Add a BCAST prefix (`by` is 1) or remove one (-1). `lengths` are the distinct lengths of all prefixes now."""
        cdef TrackingFilter *tracking = &self.engine.tracking
        cdef size_t length
        tracking.prefix_lengths.size = 0
        for length in lengths:
            if not buffer_append(&tracking.prefix_lengths, <char *>&length, sizeof(length)):
                raise MemoryError
        if not tracking_count_prefix(tracking, prefix, len(prefix), by):
            raise MemoryError

    cdef int flush_invalidations(self) except -1:
        """Send the invalidation messages for the natively changed keys that clients may have cached."""
        cdef Buffer *changed = &self.engine.tracking.changed
        cdef size_t pos = 0
        cdef uint32_t size
        cdef Slice key
        cdef Py_ssize_t earlier_count = len(self.pending_links)
        while pos < changed.size:
            memcpy(&size, changed.data + pos, sizeof(size))
            key = Slice(changed.data + pos + sizeof(size), size)
            pos += sizeof(size) + size
            try:
                self.dispatcher.tracking.invalidate(&key)
            except Exception:
                log.exception("Internal error while sending invalidation messages")
        changed.size = 0
        self.prioritize_invalidations(earlier_count)
        return 0

    cdef int prioritize_invalidations(self, Py_ssize_t earlier_count) except -1:
        """Move the links queued after the first `earlier_count`, which have invalidation messages, to the front.

        An invalidation must be sent before the writer's reply, because the writer may then read the key through another
        client's cache.
        """
        if len(self.pending_links) > earlier_count:
            self.pending_links = self.pending_links[earlier_count:] + self.pending_links[:earlier_count]
        return 0

    # Requests --------------------------------------------------------------------------------------------------------------

    cdef int select_database(self, database) except -1:
        """Point the engine at `database` for the following requests."""
        cdef Call *call = &self.engine.call
        self.feed.flush_to_python(self.engine)  # the pending stream holds commands for one database only
        call.slots = database_tables(database)
        self.database, self.database_index = database, database.index
        self.engine.database_index = self.database_index
        # A snapshot without a bucket bit must see new keys too, so all writes take the slow path.
        self.engine.writes_allowed = self.writes_allowed and not call.slots.snapshot_bits & BUCKET_ADDRESS
        self.engine.may_expire = self.engine.may_expire and self.engine.writes_allowed
        self.engine.evict_policy = self.evict_policy if self.only_database == self.engine.database_index else 0
        return 0

    cdef int select_client(self, NativeTransport link) except -1:
        """Point the engine at the database, reply buffer, protocol, permissions and state of a client."""
        cdef Engine *engine = self.engine
        if link.database is not self.database:
            self.select_database(link.database)
        engine.link, engine.call.client = <void *>link, <PyObject *>link.client
        engine.call.resp, engine.call.out, engine.has_transaction = link.resp, &link.out, link.has_transaction
        engine.acl = NULL if link.acl is None else &link.acl.rules
        engine.labels, engine.labels_start = &link.labels if self.feed.is_synchronous else NULL, link.released_end
        self.load_client_flags(link.flags)
        self.provide_output_buffer(link)
        return 0

    cdef int select_primary(self, client, Buffer *replies) except -1:
        """Point the engine at the client through which this node applies its primary's stream or the AOF."""
        cdef Engine *engine = self.engine
        self.writes_allowed = self.dispatcher.can_notify_observers()
        self.select_database(client.database)
        engine.link, engine.call.client, engine.acl = NULL, <PyObject *>client, NULL
        engine.call.resp, engine.call.out, engine.call.propagates = 2, replies, False
        engine.may_expire = False
        engine.labels = NULL
        engine.reads_allowed = True
        return self.load_primary_flags(client)

    cdef int load_primary_flags(self, client) except -1:
        """Give the engine the state of the client of `select_primary`, which can only be in a transaction."""
        self.load_client_flags(<int64_t>client.slow_path_flags & self.queueing_flag)
        self.engine.has_transaction = self.engine.is_queueing
        self.engine.excluded_traits |= NEEDS_CONNECTION
        return 0

    cdef inline void load_client_flags(self, int64_t flags) noexcept:
        """Give the engine what follows from the SlowPathFlags of the current client."""
        cdef Engine *engine = self.engine
        engine.readonly, engine.is_queueing = flags & self.readonly_flag != 0, flags & self.queueing_flag != 0
        engine.is_tracked, engine.is_asking = flags & self.tracked_flag != 0, flags & self.asking_flag != 0
        engine.receives_pushes = flags & (self.tracked_flag | self.subscribed_flag) != 0
        engine.excluded_traits = 0
        if engine.receives_pushes:
            engine.excluded_traits |= IS_BLOCKING
            if flags & self.subscribed_flag and engine.call.resp == 2:
                engine.excluded_traits |= NOT_WHILE_SUBSCRIBED

    cdef int reload_client(self, NativeTransport link) except -1:
        """Reload the state of the current client, after a command has changed its transaction or subscriptions."""
        link.flags = attr_get_int(link.client, &CLIENT_CLASS, CLIENT_SLOW_PATH_FLAGS)
        link.has_transaction = self.engine.has_transaction = link.client.transaction is not None
        self.load_client_flags(link.flags)
        return self.reload_observers()

    cdef inline int reload_observers(self) except -1:
        """Reload whether anything observes changes to keys."""
        self.engine.call.is_observed = len(self.observers) > 0
        return self.dispatcher.reload_indexer()

    cdef inline void provide_output_buffer(self, NativeTransport link) noexcept:
        """Give a link without a reply buffer a spare one, if there is one."""
        if link.out.data == NULL and self.spare_count:
            self.spare_count -= 1
            link.out = self.spare_buffers[self.spare_count]
            self.spare_bytes -= link.out.capacity

    cdef inline void release_empty_output(self, NativeTransport link) noexcept:
        """Take back the reply buffer of a link that has nothing to send."""
        if not link.out.size:
            self.recycle_buffer(&link.out)

    cdef bint push(self, NativeTransport link, const char *data, size_t size, int reveals) except -1:
        """Append a push message, with the label `reveals`, to the output of a link on the fast path.

        Return False if Python must send it, because the output buffer limits may apply.
        """
        if link.closing or link.out.size - link.sent + size > link.high_water:
            return False
        self.provide_output_buffer(link)
        if not buffer_append(&link.out, data, size):
            return False
        if self.feed.is_synchronous:
            link.label_output(link.out.size - size, reveals)
        self.counters.pending[STATS_NET_OUTPUT_BYTES] += size
        self.counters.pending[STATS_TOTAL_WRITES_PROCESSED] += not link.is_queued
        link.has_new_replies = True
        if self.feed.has_unsent or self.engine.has_propagated or self.engine.atomic_count:
            link.needs_confirmation = True
        self.schedule_send(link)
        return True

    cdef void recycle_buffer(self, Buffer *buffer) noexcept:
        """Retain a fully sent reply buffer for reuse, or free it. Leaves `buffer` empty."""
        if self.spare_count < SPARE_BUFFERS_MAX and 0 < buffer.capacity <= SPARE_BYTES_MAX - self.spare_bytes:
            self.spare_bytes += buffer.capacity
            self.spare_buffers[self.spare_count] = buffer[0]
            self.spare_buffers[self.spare_count].size = 0
            self.spare_count += 1
        else:
            free(buffer.data)
        buffer.data, buffer.size, buffer.capacity = NULL, 0, 0

    cdef size_t serve(self, NativeTransport link, const char *chunk, size_t size) except? 0:
        """Execute the complete requests in `chunk` until the client's time slice ends.

        Return the number of bytes consumed.
        """
        cdef Batch *batch = &self.engine.batch
        cdef size_t consumed = 0
        cdef uint64_t now = ticks_now(), slice_end = now + self.slice_ticks
        cdef bint has_lease = self.guard is None or now < self.lease_end_ticks
        cdef RequestProgress progress = link.progress
        self.out_of_time = False
        link.missing, link.progress = 0, RequestProgress(0, 0)
        self.renew_stale_time(now)
        link.client.last_seen_ms = self.context.now_ms
        if not link.fast_path_allowed and link.connection is not None and link.blocked_on is None:
            link.refresh_client(link.connection.can_use_fast_path)  # it may have been woken or released since
            if not link.fast_path_allowed and has_lease and self.fast_path_allowed:
                consumed = self.finish_inline_request(link, chunk, size)
        while consumed < size and not link.closing and not self.out_of_time:
            if link.blocked_on is not None and size - consumed <= BLOCKED_INPUT_MAX:
                break  # its further requests stay in the input buffer until it is woken
            if not (has_lease and self.fast_path_allowed and link.fast_path_allowed) or size > self.client_bytes_max:
                return consumed + self.pass_bytes_to_python(link, chunk + consumed, size - consumed)
            self.select_client(link)
            parse_batch(self.engine, chunk, size, consumed)
            if consumed:
                progress = RequestProgress(0, 0)
            if batch.count == 0 and batch.status == IRREGULAR:
                parse_long_request(self.engine, chunk, size, consumed, &progress)
            if batch.count == 0:
                if batch.status == INCOMPLETE and size - consumed + batch.missing <= self.settings.query_max:
                    link.missing, link.progress = batch.missing, progress
                    break
                return consumed + self.pass_bytes_to_python(link, chunk + consumed, size - consumed)
            self.is_batch_in_use = True
            try:
                consumed = self.serve_batch(link, chunk)
            finally:
                self.is_batch_in_use = False
            if self.engine.call.is_observed:
                self.dispatcher.relieve_indexer()
            now = ticks_now()
            self.out_of_time = now > slice_end or link.out.size > REPLY_BYTES_MAX
            self.renew_stale_time(now)
        return consumed

    cdef size_t finish_inline_request(self, NativeTransport link, const char *chunk, size_t size) except? 0:
        """Pass Python the rest of an inline request whose start it holds, and return the number of bytes consumed.

        Few chunks of a long pipeline end between two lines, so Python would otherwise keep parsing it.
        """
        if not size or link.closing or not link.connection.is_inside_inline_request:
            return 0
        cdef const char *line_end = <const char *>memchr(chunk, ord("\n"), size)
        return 0 if line_end == NULL else self.pass_bytes_to_python(link, chunk, line_end + 1 - chunk)

    cdef size_t serve_batch(self, NativeTransport link, const char *chunk) except 0:
        """Execute the parsed batch, natively or in Python. Return the offset of the first request that was not executed.

        Stops early if a request takes the client or the node off the fast path.
        """
        cdef Engine *engine = self.engine
        cdef Table *tables
        cdef int index = 0, first
        while index < engine.batch.count and self.fast_path_allowed and link.fast_path_allowed:
            first, tables = index, engine.call.slots.tables
            index = self.execute_requests(link, index, chunk)
            if index > first and engine.must_return:
                self.dispatcher.finish_request(link, &engine.batch.requests[index - 1])
            elif index == engine.batch.count:
                break
            elif self.dispatcher.acknowledgements.serve_ack(link, &engine.batch.requests[index]):
                index += 1
            else:
                index = self.pass_requests_to_python(link, index)
            self.renew_stale_time(ticks_now())
            self.select_client(link)
            if engine.call.slots.tables != tables:
                break  # SELECT or FLUSHALL changed the tables, so the rest must be parsed again
        self.release_empty_output(link)
        return engine.batch.requests[index - 1].end

    cdef int execute_requests(self, NativeTransport link, int first, const char *chunk) except -1:
        """Call `execute_batch`, account for the requests that it has executed, and return its result."""
        cdef Engine *engine = self.engine
        cdef bint is_buffering = engine.receives_pushes
        if is_buffering:
            self.dispatcher.pubsub.begin_buffering(link)
        cdef size_t reply_start = link.out.size
        cdef int index = execute_batch(engine, first, chunk)
        cdef Command *last = engine.batch.requests[index - 1].command if index > first else NULL
        self.record_writes()
        if is_buffering:
            if engine.has_ready_keys and engine.deferred == NULL:  # messages about their changes follow its reply
                self.dispatcher.blocking.serve_ready_keys()
                self.select_client(link)
            self.dispatcher.pubsub.end_buffering(link, last)
        link.total_requests += index - first
        if self.is_recording and index > first:
            record_requests(self, link, &engine.batch.requests[first], index - first, reply_start)
        if link.out.size > reply_start:
            self.record_replies(link, reply_start)
        if last != NULL:
            link.record_command(last)
        return index

    cdef inline int record_writes(self) except -1:
        """Attribute what has been added to the pending replication stream to the current client."""
        if self.engine.has_propagated:
            self.engine.has_propagated = False
            self.feed.record_writer(self.engine, <NativeTransport>self.engine.link)
        return 0

    cdef int record_replies(self, NativeTransport link, size_t reply_start) except -1:
        """Account for the native replies from offset `reply_start` of the link's buffer, and schedule them for sending."""
        if not link.has_new_replies:
            link.has_new_replies = True
            self.counters.pending[STATS_TOTAL_WRITES_PROCESSED] += 1
        link.needs_confirmation = link.needs_confirmation or self.feed.has_unsent
        self.counters.pending[STATS_NET_OUTPUT_BYTES] += link.out.size - reply_start
        self.check_after_bytes -= link.out.size - reply_start
        self.new_output_bytes += link.out.size - reply_start
        return self.schedule_send(link)

    cdef int pass_requests_to_python(self, NativeTransport link, int index) except -1:
        """Execute the declined request at `index` in Python, with those after it that need the slow path.

        Return the next index.
        """
        cdef Engine *engine = self.engine
        cdef size_t start = engine.batch.requests[index].start
        cdef list requests = [parsed_to_python(&engine.batch.requests[index])]
        self.needs_event_loop = True
        self.counters.entries[ENTRY_REQUEST] += 1
        index += 1
        while index < engine.batch.count and not engine.is_queueing:
            if not needs_slow_path(engine, &engine.batch.requests[index]):
                break
            requests.append(parsed_to_python(&engine.batch.requests[index]))
            index += 1
        self.flush_to_python()
        self.check_heap_limit()
        if engine.batch.requests[index - 1].end - start >= engine.log_threshold.request:
            self.node.command_log.record_large_requests(link.client, requests)
        link.refresh_client(link.connection.serve(requests))
        self.refresh()
        return index

    cdef size_t pass_bytes_to_python(self, NativeTransport link, const char *data, size_t size) except 0:
        """Pass unparsed bytes to the Python protocol, because they or the client's or node's state need the slow path."""
        if link.client.closing:
            return size  # it has sent QUIT and only waits for its last replies
        self.needs_event_loop = True
        self.counters.entries[ENTRY_REQUEST] += 1
        self.counters.pending[STATS_TOTAL_READS_PROCESSED] -= 1  # the protocol counts both again
        self.counters.pending[STATS_NET_INPUT_BYTES] -= size
        self.flush_to_python()
        self.check_heap_limit()
        link.protocol.data_received(PyBytes_FromStringAndSize(data, size))
        link.refresh_client(link.connection is not None and link.connection.can_use_fast_path)
        self.refresh()
        return size


cdef object parsed_to_python(const Request *request):
    """Return a request of the batch as Python's parser would."""
    if not request.is_inline:
        return request_to_list(request)
    from hashslot.node.protocol.parser import InlineRequest
    return InlineRequest(request_to_list(request))


cdef SlotTables *database_tables(database) except NULL:
    """Return the native tables of a database."""
    return &(<Keyspace>database.data).slots
