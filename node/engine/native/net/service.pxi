# The native way of a request: whatever is usual is served here, everything else goes to the client's Connection in Python.

cdef enum:
    SPARE = 64                  # so many buffers for replies are kept for whoever answers next
    SPARE_SIZE = 1 << 16

cdef int64_t FOREVER = 0x7fffffffffffffff
cdef int64_t TURN_NS = 4000000      # what clients that have sent much share in a turn
cdef int64_t SLICE_NS = 1000000     # what one of them gets at the most
cdef int64_t SLICE_LEAST_NS = 100000
cdef int64_t LONG_NS = 1 << 40


cdef class NativeService:
    """Serves the requests of all clients of a node. `Link` is one client."""

    cdef Engine *engine
    cdef Counters counters
    cdef Stream stream
    cdef Settings settings
    cdef object node, context, observers, loop, guard, send_stream
    cdef object tail                # of the append-only file: tells whether replies wait for the disk
    cdef object database            # whose tables `engine` has at hand; None when that has to be looked up
    cdef object spread              # tells the cluster's other nodes of a message
    cdef object number              # the number of that database
    cdef object now                 # the time of the turn, as Python has it
    cdef object served, readable, watched   # keep the tables of slots where they are
    cdef public int64_t check_after_bytes      # how much clients may send and be sent before `Memory` looks at them again
    cdef public int64_t fixed_time_ms      # the time of day where a test sets it; 0: it is the system's
    cdef public int64_t time_slice_factor    # how many times the usual slice a client gets: 1, unless a test wants more, or 0 for the least
    cdef int clock                  # by which the guard counts
    cdef bint usual                 # whether requests may be served natively at all, as far as the node is concerned
    cdef int64_t readonly           # SlowPathFlags.READONLY
    cdef int64_t noted              # SlowPathFlags.RECORDING_ACCESS: what does not matter here, since handlers note the keys that they use
    cdef bint writes                # whether commands that write may be
    cdef int64_t follows            # SlowPathFlags.REPLICA and OUT_OF_MEMORY: such a node serves those who read
    cdef int64_t measured           # SlowPathFlags.MEASURED
    cdef int64_t exporting          # SlowPathFlags.EXPORTING
    cdef object costs               # the counters of CLUSTER SLOT-STATS that the engine adds to
    cdef int64_t alone              # the only database with keys, where the native way may evict; -1: Python does
    cdef int evicts
    cdef bint in_turn, leaves_soon
    cdef bint handed                # whether this turn may have left something for the event loop: Python code has run, or is to
    cdef bint out_of_time           # whether `serve` has ended since the client had had its share of the turn
    cdef int64_t until_ns, answers_ns   # as the guard says
    cdef uint64_t until_ticks       # when `until_ns` will be, by the processor's counter
    cdef int64_t ended_ns           # when all requests of the turn had been served
    cdef uint64_t began_ticks       # when the turn began
    cdef uint64_t slice             # how long one client is served in a turn, in ticks
    cdef Scripting scripting        # runs scripts
    cdef list leaving               # links with something to send at the end of the turn
    cdef Uncovered uncovered        # those that have to wait with it
    cdef Buffer[SPARE] spare
    cdef int spares

    def __cinit__(self, node, loop, guard, send_stream, served, readable, int clock):
        """send_stream: gives replicas what they have not been told yet. served: one byte a slot, 1 where this node serves it.
        readable: the same of a replica, for clients that have said READONLY. clock: the number of the system's clock that `guard` uses."""
        self.engine = <Engine *>calloc(1, sizeof(Engine))
        if self.engine == NULL:
            raise MemoryError
        self.node, self.loop, self.guard, self.send_stream, self.clock = node, loop, guard, send_stream, clock
        self.tail = node.aof.writer
        self.context, self.observers = node.context, node.observers
        self.served, self.readable = memoryview(served), memoryview(readable)
        self.engine.served = <const unsigned char *>PyByteArray_AS_STRING(served)
        self.engine.readable = <const unsigned char *>PyByteArray_AS_STRING(readable)
        self.counters, self.stream = Counters(node), Stream(node.replication)
        self.engine.ns_per_tick = self.counters.ns_per_tick
        self.settings = Settings(node.config)
        self.engine.call.limits = &self.settings.limits
        self.engine.call.channels = <PyObject *>node.pubsub.channels      # the node keeps both as long as it lives
        self.engine.call.patterns = <PyObject *>node.pubsub.patterns
        if node.cluster is not None:
            self.spread = node.broadcast_message
            self.engine.call.spread = <PyObject *>self.spread
            self.engine.call.members = <PyObject *>node.cluster.gossip.members.all_members
        from hashslot.node.engine.client import SlowPathFlags
        self.readonly = int(SlowPathFlags.READONLY)
        self.noted, self.follows = int(SlowPathFlags.RECORDING_ACCESS), int(SlowPathFlags.REPLICA | SlowPathFlags.OUT_OF_MEMORY)
        self.measured, self.exporting = int(SlowPathFlags.MEASURED), int(SlowPathFlags.EXPORTING)
        self.watched = memoryview(node.migrations.slow_path_slots)
        self.engine.heap_max = self.check_after_bytes = FOREVER
        self.leaving, self.uncovered = [], Uncovered(self)
        self.scripting = Scripting(self, node)
        self.time_slice_factor = 1
        learn_commands(node.commands.by_name)
        node.memory.native = node.tracking.native = self
        node.memory.schedule_next_check()
        node.command_log.attach_native(self)
        node.users.enable_native_grants(Grant)

    def __dealloc__(self):
        cdef int at
        if self.engine != NULL:
            free(self.engine.call.told.at)
            free(self.engine.stream.at)
            cached_forget(&self.engine.cached)
            free(self.engine.cached.prefixes.at)
            free(self.engine.cached.changed.at)
            free(self.engine)
        for at in range(self.spares):
            free(self.spare[at].at)

    # The turn -----------------------------------------------------------------------------------------------------------

    cdef int begin(self, int clients) except -1:
        """So many clients are about to be served: what is the time, and what has become of the node?"""
        cdef int64_t now_ms = self.fixed_time_ms or clock_ns(CLOCK_REALTIME) // 1000000
        cdef int64_t slice_ns = max(SLICE_LEAST_NS, min(SLICE_NS, TURN_NS // max(clients, 1))) * self.time_slice_factor
        self.slice = <uint64_t>(slice_ns / self.counters.ns_per_tick)
        if not self.in_turn:
            self.in_turn, self.handed, self.began_ticks = True, False, ticks_now()
        elif now_ms == self.engine.call.now_ms:
            return 0            # The same turn goes on, and nothing can have changed.
        self.engine.call.now_ms = now_ms
        self.now = now_ms
        Py_INCREF(self.now)
        slot_put(self.context, &CONTEXT, NOW, self.now)
        if now_ms >= <int64_t>self.node.next_field_expiry_ms:
            try:
                self.node.expire_fields()
            except Exception:
                log.exception("Internal error while fields expire")
        self.until_ns = -1
        return self.look()

    cdef int look(self) except -1:
        """Python code has run: see what it has changed about the node."""
        self.database = None
        cdef int64_t unusual = self.node.slow_path_flags, until_ns
        unusual &= ~self.noted
        self.engine.costs.ns = NULL
        if unusual & self.measured and self.counts_slots():
            unusual &= ~self.measured
        self.engine.watched = NULL
        if unusual & self.exporting:
            unusual &= ~self.exporting
            self.engine.watched = <const unsigned char *>PyByteArray_AS_STRING(self.node.migrations.slow_path_slots)
        self.usual = not unusual & ~self.follows
        self.stream.look()
        self.engine.call.feeds = self.stream.feeding
        self.engine.reads = not self.context.notifies_misses
        self.engine.awaited_count = 0
        self.writes = not unusual and (not self.observers or self.knows_awaited())
        if self.guard is not None:
            until_ns = slot_time(self.guard, &GUARD, UNTIL)
            if until_ns != self.until_ns:
                self.note_lease(until_ns)
        return 0

    cdef bint counts_slots(self) except -1:
        """Whether CLUSTER SLOT-STATS is all for which requests are measured: the engine does that itself."""
        cdef SlotCosts *costs = &self.engine.costs
        self.costs = self.node.slot_stats.counters
        if self.costs is None:
            return False
        ns, received, sent = self.costs
        costs.ns = <uint64_t *><size_t>ns.buffer_info()[0]
        costs.received = <uint64_t *><size_t>received.buffer_info()[0]
        costs.sent = <uint64_t *><size_t>sent.buffer_info()[0]
        costs.copies = self.node.replication.replica_count
        return True

    cdef bint knows_awaited(self) except -1:
        """Note of which keys observers want to hear. False when one wants to hear of all."""
        cdef int count = 0
        for observer in self.observers:
            keys = getattr(observer, "observed_keys", None)
            if keys is None or count == AWAITED:
                return False
            if keys:
                self.engine.awaited[count] = <PyObject *>keys      # The observer keeps it, and no Python code runs meanwhile.
                count += 1
        self.engine.awaited_count = count
        return True

    cdef int note_lease(self, int64_t until_ns) except -1:
        """The guard has set another end to the time in which this node may serve."""
        cdef int64_t left_ns = until_ns - clock_ns(self.clock)
        self.until_ns = until_ns
        self.until_ticks = 0
        if left_ns > 0:
            self.until_ticks = ticks_now() + <uint64_t>(min(left_ns, LONG_NS) / self.counters.ns_per_tick)
        return 0

    cdef int tell(self) except -1:
        """Python code is about to run, and may look at what was counted and written."""
        self.stream.tell(self.engine)
        self.counters.tell(self.engine)
        return self.tell_changed() if self.engine.cached.changed.size else 0

    cdef bint end(self, bint may_go_on=False) except -1:
        """All who had sent something have been served: let their replies leave. may_go_on: unless something may be left for the event
        loop, others are looked for at once. Returns whether to do that; the turn lasts until Python code has to hear of it."""
        cdef Py_ssize_t others = len(self.leaving)
        cdef bint told = self.engine.stream.size and self.stream.go_straight(self)
        if may_go_on and (told or self.stream.is_told()) and self.is_plain():
            self.send_to(self.taken())
            if not self.handed:
                return True
        self.tell()
        if self.engine.cached.prefixes.size:
            self.node.tracking.flush_broadcasts()
            self.let_go_first(others)
        self.in_turn = False
        if self.check_after_bytes < 0:
            self.check_after_bytes, self.handed = FOREVER, True
            self.loop.call_soon(self.node.memory.check_limits)
        self.send_all(told)
        self.counters.counted[TURNS] += 1
        self.counters.counted[TURNS_NS] += self.counters.ns_of(ticks_now() - self.began_ticks)
        return may_go_on and not self.handed

    cdef bint is_plain(self) except -1:
        """Whether nothing of the turn so far concerns Python code, but for what was counted; if so `ended_ns` is set."""
        cdef Cached *cached = &self.engine.cached
        if self.handed or self.check_after_bytes < 0 or cached.changed.size or cached.prefixes.size:
            return False
        if self.guard is None:
            return True
        self.ask_guard()
        return self.ended_ns < self.answers_ns and self.ended_ns < self.until_ns

    cdef list taken(self):
        """Those with something to send, who are to get it now."""
        cdef list leaving
        leaving, self.leaving = self.leaving, []
        return leaving

    cdef int send_all(self, bint told=False) except -1:
        """Send what has been written, replicas first: a node that stops in between has then told nobody what it alone knows.
        told: they have been, and there is no append-only file."""
        cdef Link link
        cdef list leaving
        if not told:
            self.stream.look()
        if self.stream.behind:
            try:
                self.send_stream()
            except Exception:
                log.exception("Internal error while replicas are told what was written")
        leaving = self.taken()
        if not told and self.stream.feeding and self.tail.is_holding_replies():
            leaving = self.keep_back(leaving)
        return self.let_leave(leaving)

    cdef list keep_back(self, list leaving):
        """Let those wait whose answers rest on what the disk does not have yet. Returns the others."""
        cdef Link link
        cdef list held = [link for link in leaving if not link.at_once]      # What replicas get is no answer.
        if self.tail.error:
            held = [link for link in held if self.tail.must_hold_client(link.client)]
        for link in held:
            link.kept_back = True
        if held:
            self.tail.call_when_safe(partial(self._let_go, held))
        return [link for link in leaving if not link.kept_back]

    def _let_go(self, leaving):
        """The disk has what these replies rest on."""
        self.let_leave(leaving)

    cdef int let_leave(self, list leaving) except -1:
        if self.guard is not None:
            self.ask_guard()
            if self.answers_ns <= self.ended_ns < self.until_ns:
                leaving = self.uncovered.keep(leaving)
        return self.send_to(leaving)

    cdef int send_to(self, list leaving) except -1:
        """Send these links what was written for them."""
        cdef Link link
        for link in leaving:
            link.leaves = link.kept_back = False
            try:
                if link.newer:
                    link.newer = False
                    self.leave_later(link)
                else:
                    link.leave()
                link.go_on()
            except Exception:
                link.fail()
        return 0

    cdef int ask_guard(self) except -1:
        """What is the time, and until when may replies leave?"""
        self.ended_ns = clock_ns(self.clock)
        self.until_ns, self.answers_ns = slot_time(self.guard, &GUARD, UNTIL), slot_time(self.guard, &GUARD, ANSWERS)
        return 0

    def _leave(self):
        """What was written outside of a turn leaves at the end of the loop's."""
        self.leaves_soon = False
        self.send_all()

    cdef int leave_later(self, Link link) except -1:
        """This link has something to send."""
        link.newer = link.kept_back
        if not link.leaves:
            link.leaves = True
            self.leaving.append(link)
        if not self.in_turn and not self.leaves_soon:
            self.leaves_soon = True
            self.loop.call_soon(self._leave)
        return 0

    def set_memory_limit(self, int64_t heap_max, int policy, int samples, int64_t ns, bint lazily, int64_t alone):
        """What tables may take, and how keys are evicted: `Memory` in node/memory says so. ns: how long a write may do that.
        alone: the only database with keys, -1 for several."""
        cdef Engine *engine = self.engine
        engine.heap_max, engine.samples, engine.removes_lazily = heap_max, samples, lazily
        engine.evict_ticks = <uint64_t>(ns / self.counters.ns_per_tick)
        self.evicts, self.alone, self.database = policy, alone, None

    def evict(self, database, int64_t ns, bint all):
        """Make room in the tables of a database, the only one with keys, for so long at the most: all that is wanted, or as much
        as was reached before. False when Python has to evict a key first."""
        cdef Engine *engine = self.engine
        cdef uint64_t ticks = engine.evict_ticks
        self.tell()
        self.look()
        self.enter(database)
        if self.observers and not self.knows_awaited():
            return False
        self.stream.database = database
        engine.evict_ticks = min(ticks, <uint64_t>(ns / self.counters.ns_per_tick))
        if all:
            engine.evict_reached = 0
        done = make_room(engine) != 0
        engine.evict_ticks = ticks
        self.tell()
        self.database = None
        return done

    def set_log_thresholds(self, int64_t slow_ns, int64_t request_bytes, int64_t reply_bytes, bint counts_spans, int together):
        """From where on Python wants to hear of a request, whether `latency-tracking` is on, and how many quick requests
        may share a reading of the clock: `CommandLog` says so."""
        cdef Notable *least = &self.engine.notable
        least.ticks = <uint64_t>(min(slow_ns, FOREVER >> 3) / self.counters.ns_per_tick)
        least.request, least.reply = request_bytes, reply_bytes
        self.engine.counts_spans = counts_spans
        self.engine.together = together

    cdef int tell_notable(self, Link link, const Request *r, Notable took) except -1:
        """A request was run that Python wants to hear of."""
        self.tell()
        self.node.command_log.record(
            link.client, <object>r.command.python, args_shown(r), self.counters.ns_of(took.ticks), took.request, took.reply
        )
        return self.look()

    cdef int check_room(self) except -1:
        """Python is about to serve requests: tell it when tables take more than they may."""
        if heap_live > self.engine.heap_max:
            self.node.memory.on_limit_exceeded()
        return 0

    # Clients that cache -------------------------------------------------------------------------------------------------

    def adjust_tracked_count(self, bytes key, int by):
        """Clients have read one key more (by: 1), or one less (-1)."""
        if cached_count(&self.engine.cached, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key), by):
            raise MemoryError

    def clear_tracked_keys(self):
        """Nobody has read anything."""
        cached_forget(&self.engine.cached)

    def set_tracked_prefixes(self, list prefixes):
        """Changes of all keys that begin so are to be told."""
        cdef Cached *cached = &self.engine.cached
        cdef bytes prefix
        cached.prefixes.size = 0
        for prefix in prefixes:
            if cached_add(&cached.prefixes, PyBytes_AS_STRING(prefix), PyBytes_GET_SIZE(prefix)):
                raise MemoryError
        cached.any = cached.keys > 0 or cached.prefixes.size > 0

    cdef int tell_changed(self) except -1:
        """Tell which keys were changed natively that clients may have cached."""
        cdef Buffer *changed = &self.engine.cached.changed
        cdef size_t at = 0
        cdef uint32_t size
        cdef list keys = []
        cdef Py_ssize_t others = len(self.leaving)
        while at < changed.size:
            memcpy(&size, changed.at + at, sizeof(size))
            keys.append(PyBytes_FromStringAndSize(changed.at + at + sizeof(size), size))
            at += sizeof(size) + size
        changed.size = 0
        try:
            self.node.tracking.on_native_changes(keys)
        except Exception:
            log.exception("Internal error while clients are told what they cache no more")
        self.let_go_first(others)
        return 0

    cdef int let_go_first(self, Py_ssize_t others) except -1:
        """Whoever came behind so many others was told that a cached key has changed: that leaves before its writer is answered, who
        may then read the key through another client's cache."""
        if len(self.leaving) > others:
            self.leaving = self.leaving[others:] + self.leaving[:others]
        return 0

    # Requests -----------------------------------------------------------------------------------------------------------

    cdef int enter(self, database) except -1:
        """Let the requests that follow be for this database."""
        cdef Call *call = &self.engine.call
        self.stream.tell(self.engine)   # It is told of one database at a time.
        call.slots = slots_of(database)
        self.database, self.number = database, database.index
        self.engine.database = <PyObject *>self.number
        # A walk that has no bit of its own wants to hear of new keys as well.
        self.engine.writes = self.writes and not call.slots.walks & WORD_ADDRESS
        self.engine.evicts = self.evicts if self.alone == database.index else 0
        return 0

    cdef int point_at(self, Link link) except -1:
        """Make the client's database and buffer those of the requests that follow."""
        if link.database is not self.database:
            self.enter(link.database)
        self.engine.call.resp, self.engine.call.out, self.engine.readonly = link.resp, &link.out, link.readonly
        self.engine.granted = NULL if link.grant is None else &link.grant.plain
        if link.out.at == NULL and self.spares:
            self.spares -= 1
            link.out = self.spare[self.spares]
        return 0

    cdef void give_back(self, Buffer *buffer) noexcept:
        """A buffer of which everything was sent: the next one who answers gets it."""
        if self.spares < SPARE and buffer.room <= SPARE_SIZE and buffer.at != NULL:
            self.spare[self.spares] = buffer[0]
            self.spare[self.spares].size = 0
            self.spares += 1
        else:
            free(buffer.at)
        buffer.at, buffer.size, buffer.room = NULL, 0, 0

    cdef size_t serve(self, Link link, const char *chunk, size_t size) except? 0:
        """Serve what a client has sent, as far as it is whole and there is time. Returns how many bytes that was."""
        cdef Batch *batch = &self.engine.batch
        cdef size_t done = 0
        cdef uint64_t now = ticks_now(), until = now + self.slice
        cdef bint in_time = self.guard is None or now < self.until_ticks
        self.out_of_time = False
        link.missing = 0
        Py_INCREF(self.now)
        slot_put(link.client, &CLIENT, LAST_SEEN, self.now)
        while done < size and not link.closing and not self.out_of_time:
            if not (in_time and self.usual and link.usual):
                return done + self.hand_bytes(link, chunk + done, size - done)
            self.point_at(link)
            read_requests(self.engine, chunk, size, done)
            if batch.count == 0:
                if batch.next == UNFINISHED and size - done + batch.missing <= self.settings.query_max:
                    link.missing = batch.missing
                    break
                return done + self.hand_bytes(link, chunk + done, size - done)
            done = self.serve_batch(link, chunk)
            self.out_of_time = ticks_now() > until or link.out.size > REPLIES_ENOUGH
        return done

    cdef size_t serve_batch(self, Link link, const char *chunk) except 0:
        """Serve the requests that were read, natively or in Python. Returns where the first one begins that was not served:
        one may have left the client, or the node, in an unusual state."""
        cdef Engine *engine = self.engine
        cdef size_t replied, written
        cdef Table *tables
        cdef int at = 0, first
        while at < engine.batch.count and self.usual and link.usual:
            first, replied, written = at, link.out.size, engine.stream.size
            at = serve_requests(engine, at, chunk)
            if at > first:
                link.served += at - first
                if engine.stream.size > written:
                    self.stream.wrote(engine, link)
                self.answered(link, replied, engine.batch.requests[at - 1].command)
                if engine.is_notable:
                    self.tell_notable(link, &engine.batch.requests[engine.noted], engine.last)
                    self.point_at(link)
                    continue
            if at < engine.batch.count:
                if engine.call.unwritten.at != NULL and self.write_first():
                    self.point_at(link)
                    continue
                if engine.batch.requests[at].argv[0].size == 7 and self.scripting.serve(link, &engine.batch.requests[at]):
                    at += 1
                    self.point_at(link)
                    continue
                tables = engine.call.slots.tables
                at = self.hand_requests(link, at)
                self.point_at(link)
                if engine.call.slots.tables != tables:
                    break       # What was read is for other tables by now (SELECT, FLUSHALL), and has to be read again.
        return engine.batch.requests[at - 1].end

    cdef bint write_first(self) except -1:
        """A snapshot has still to have the key that a request is about to change. Whether it has it now, so that the request can be
        served natively."""
        cdef Text *text = &self.engine.call.unwritten
        cdef Slots *slots = self.engine.call.slots
        cdef Table *table = slots_table(slots, text.at, text.size)
        cdef bytes key = PyBytes_FromStringAndSize(text.at, text.size)
        cdef uint64_t *at
        database = self.database
        text.at = NULL
        self.tell()
        for walker in list(database.walkers):
            walker.before_change(database, table - slots.tables, key)
        at = table_find(table, hash_of(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)), PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        return at == NULL or not word_is_awaited(slots, at[0])

    cdef int answered(self, Link link, size_t before, Command *last) except -1:
        """There are native replies, from this place of the link's buffer on. last: the last command that was run."""
        if not link.answered:
            link.answered = True
            link.fresh = before
            self.counters.counted[WRITES] += 1
        link.late = link.late or self.stream.behind
        self.counters.counted[OUTPUT_BYTES] += link.out.size - before
        self.check_after_bytes -= link.out.size - before
        if link.last != last:
            link.last = last
            Py_INCREF(<object>last.words)
            slot_put(link.client, &CLIENT, LAST_REQUEST, <object>last.words)
        return self.leave_later(link)

    cdef int hand_requests(self, Link link, int at) except -1:
        """Take a request that was declined to the client's Connection, with those behind it that would be too. Returns the
        number of the next."""
        cdef Engine *engine = self.engine
        cdef size_t start = engine.batch.requests[at].start
        cdef list requests = [args_of(&engine.batch.requests[at])]
        self.handed = True
        at += 1
        while at < engine.batch.count and is_for_python(engine, &engine.batch.requests[at]):
            requests.append(args_of(&engine.batch.requests[at]))
            at += 1
        self.tell()
        self.check_room()
        if engine.batch.requests[at - 1].end - start >= engine.notable.request:
            self.node.command_log.record_large_requests(link.client, requests)
        link.note(link.connection.serve(requests))
        self.look()
        return at

    cdef size_t hand_bytes(self, Link link, const char *at, size_t size) except 0:
        """Let the protocol read the rest itself: these bytes, or the state of the client or the node, are out of the ordinary."""
        if link.client.closing:
            return size         # It has said QUIT, and waits for its last replies.
        self.handed = True
        self.counters.counted[READS] -= 1        # The protocol counts both.
        self.counters.counted[INPUT_BYTES] -= size
        self.tell()
        self.check_room()
        link.protocol.data_received(PyBytes_FromStringAndSize(at, size))
        link.note(link.connection is not None and link.connection.can_use_fast_path)
        self.look()
        return size


cdef Slots *slots_of(database) except NULL:
    """The native tables of a database."""
    return &(<Keyspace>database.data).slots


cdef list args_of(const Request *request):
    """A request as Python's handlers get it."""
    return args_from(request, 0)


cdef list args_shown(const Request *request):
    """The same for one who looks into them at once, and keeps nothing: long ones are not copied."""
    cdef int at
    return [
        PyBytes_FromStringAndSize(request.argv[at].at, request.argv[at].size) if request.argv[at].size <= TEXT_MAX
        else PyMemoryView_FromMemory(<char *>request.argv[at].at, request.argv[at].size, PyBUF_READ)
        for at in range(request.argc)
    ]


cdef list args_from(const Request *request, int first):
    """Its arguments from this one on."""
    cdef int at
    return [PyBytes_FromStringAndSize(request.argv[at].at, request.argv[at].size) for at in range(first, request.argc)]


cdef int learn_commands(dict by_name) except -1:
    """Complete what is known of the commands with native handlers by what their declarations in Python say. One that clients
    know by another name, or not at all, is left to Python."""
    cdef Command *command
    cdef int left = all_commands(&command)
    forget_spellings()
    while left:
        left -= 1
        name = <bytes>command.name
        declared = by_name.get(name.lower())
        if declared is None or declared.name.encode() != name.lower():
            command.python, command.spans = NULL, NULL
            command += 1
            continue
        if command.words == NULL:
            words = [name]
            Py_INCREF(words)
            command.words = <PyObject *>words
        command.python, command.spans = <PyObject *>declared, NULL
        command.args_min, command.args_max = declared.min_args, min(declared.max_args, 1 << 30)
        command.has_key = declared.key_index != 0
        command.is_quick = declared.is_constant_time
        command.keys_end, command.keys_step = 2, 1
        if declared.key_slice is not None:
            command.keys_end, command.keys_step = declared.key_slice.stop or 0, declared.key_slice.step
        command += 1
    return 0
