# Fast path for short scripts that read and write a few keys. Neither EVALSHA nor the commands that the script calls go
# through the Python executor. `node/scripts` defines the behaviour and handles every other case.

cdef enum:
    SCRIPT_ARGS = 16  # requests and calls with more arguments take the slow path


cdef class ScriptFastPath:
    """Runs EVALSHA.

    The instance is also `redis.call` for all scripts: see `ScriptCalls.build_host_api` in node/scripts/calls.py.
    """

    cdef NativeService service
    cdef object runner  # the ScriptRunner of node/scripts/runner.py
    cdef object scripts  # the node's scripts by SHA1
    cdef object evalsha  # the Command for EVALSHA
    cdef uint64_t *histogram  # the latency buckets of EVALSHA
    cdef object last_request  # recorded as the client's last request
    cdef object python_call  # the Python implementation of redis.call
    cdef object run_few, run_plain, memory_used  # methods of the Lua interpreter
    cdef size_t memory_max
    cdef object client  # the client whose script is running on the fast path, or None
    cdef bint entered  # whether the Python context has been prepared for this script
    cdef Table *table  # the table of the slot of the script's keys; NULL outside cluster mode
    cdef int slot
    cdef Buffer out  # the reply of the command that the script called

    def __init__(self, NativeService service, node):
        self.service, self.runner, self.scripts = service, node.script_runner, node.scripts.by_name
        self.evalsha, self.last_request = node.commands.by_name[b"evalsha"], [b"EVALSHA"]
        self.python_call = self.runner.install_native_call(self)
        self.memory_max = self.runner.memory_max

    def __dealloc__(self):
        free(self.out.data)

    # redis.call ------------------------------------------------------------------------------------------------------------

    def __call__(self, *args):
        """Implement `redis.call`: run a command and return its reply in the form that `ScriptCalls` defines.

        Never raises, because the script would get hold of the exception object.
        """
        if self.client is None or <size_t>self.memory_used() > self.memory_max:
            return self.python_call(*args)
        reply = self.call_native(args)
        if reply is not NotImplemented:
            return reply
        return self.call_python(args)

    def stop(self):
        """Send the script's remaining calls to the slow path, because it has changed a setting such as the protocol."""
        if self.client is not None:
            self.service.flush_to_python()
            if not self.entered:
                self.entered = True
                self.runner.enter_from_native(self.client, self.slot)
            self.client = None

    cdef object call_native(self, tuple args):
        """Run a command with its native handler and return the reply.

        Return NotImplemented if there is none or it declines.
        """
        cdef Engine *engine = self.service.engine
        cdef Request request
        cdef Slice[SCRIPT_ARGS] argv
        cdef Py_ssize_t i, count = len(args)
        if not 0 < count <= SCRIPT_ARGS:
            return NotImplemented
        for i in range(count):
            if type(args[i]) is not bytes:
                return NotImplemented
            argv[i].data, argv[i].size = PyBytes_AS_STRING(args[i]), PyBytes_GET_SIZE(args[i])
        request.argc, request.argv = <int>count, argv
        self.out.size = 0
        if not execute_script_call(engine, &request, self.table):
            return NotImplemented
        if engine.must_log:
            self.service.flush_to_python()
            self.service.node.command_log.record(
                self.client,
                <object>request.command.python,
                list(args),
                self.service.counters.ticks_to_ns(engine.last_cost.ticks),
            )
        return self.decode_reply()

    cdef object decode_reply(self):
        """Convert the RESP2 reply in `out` to the form that `redis.call` returns to the sandbox."""
        cdef const char *data = self.out.data
        cdef size_t size = self.out.size
        cdef size_t head = 1
        cdef int64_t number
        if data[0] == b"$":
            if data[1] == b"-":
                return False
            while data[head] != b"\n":
                head += 1
            return PyBytes_FromStringAndSize(data + head + 1, size - head - 3)
        if data[0] == b":" and parse_int64(data + 1, size - 3, &number):
            return number
        if data[0] == b"+":
            return PyBytes_FromStringAndSize(data + 1, size - 3), 1
        return PyBytes_FromStringAndSize(data, size), 3

    cdef object call_python(self, tuple args):
        """Run a command in Python. Native state is flushed before the call and refreshed after it."""
        cdef NativeService service = self.service
        client = self.client
        service.flush_to_python()
        if not self.entered:
            self.entered = True
            self.runner.enter_from_native(client, self.slot)
        reply = self.python_call(*args)
        service.refresh()
        if service.fast_path_allowed and service.writes_allowed and not service.feed.propagates:
            service.select_database(client.database)
            self.capture_replies()
        else:
            self.client = None  # the rest of the script takes the slow path too
        return reply

    cdef int capture_replies(self) except -1:
        """Make native handlers write their replies to `out` in RESP2."""
        cdef Call *call = &self.service.engine.call
        call.resp, call.out = 2, &self.out
        return 0

    # EVALSHA ---------------------------------------------------------------------------------------------------------------

    cdef bint try_evalsha(self, NativeTransport link, const Request *r) except -1:
        """Run the request and write its reply if it is an EVALSHA that qualifies. Otherwise return False and change nothing.

        Declines for unknown or non-trivial scripts, restricted users, and while writes are propagated or slot statistics
        are on. In cluster mode the script must have exactly one key, in a slot that is served here and not migrating.
        """
        cdef NativeService service = self.service
        cdef SlotTables *slots = service.engine.call.slots
        cdef Table *table
        cdef int count
        cdef size_t reply_start = link.out.size
        cdef uint64_t began = ticks_now()
        if not 3 <= r.argc <= SCRIPT_ARGS or r.argv[2].size != 1 or not is_keyword(&r.argv[0], b"EVALSHA"):
            return False
        if service.engine.acl != NULL or service.engine.costs.ns != NULL:
            return False
        count = r.argv[2].data[0] - c"0"
        if not 0 <= count <= r.argc - 3 or not service.writes_allowed or service.feed.propagates:
            return False
        if heap_live > service.engine.heap_max and not evict_keys(service.engine):
            return False
        script = self.scripts.get(PyBytes_FromStringAndSize(r.argv[1].data, r.argv[1].size))
        if script is None or not script.can_run_natively:
            return False
        self.table, self.slot = NULL, 0
        if slots.count > 1:
            if count != 1:
                return False
            self.table = table_for_key(slots, r.argv[3].data, r.argv[3].size)
            self.slot = <int>(self.table - slots.tables)
            if not service.engine.served[self.slot] or (
                service.engine.migrating != NULL and service.engine.migrating[self.slot]
            ):
                return False
        script.recently_used = True
        plain = script.can_reuse_tables and count <= 2 and r.argc <= 9
        if self.run_few is None:
            interpreter = self.runner.interpreter
            self.run_few, self.run_plain = interpreter.run_on_stack, interpreter.run_with_reused_tables
            self.histogram = histogram_buckets(self.evalsha.get_or_create_histogram())
            self.memory_used = interpreter.memory_used
        attr_add_int(self.evalsha, &COMMAND, CALLS, 1)
        self.client, self.entered = link.client, False
        self.capture_replies()
        try:
            if plain and r.argc == 4:
                outcome = self.run_plain(script.body, count, PyBytes_FromStringAndSize(r.argv[3].data, r.argv[3].size))
            elif plain:
                outcome = self.run_plain(script.body, count, *args_to_list(r, 3))
            else:
                outcome = self.run_few(script.body, link.resp, count, *args_to_list(r, 3))
        except Exception as error:
            outcome = error
        stayed_native, self.client = self.client is not None, None
        if <size_t>self.memory_used() > self.memory_max:
            self.runner.collect_garbage()
        if self.entered or type(outcome) is not bytes and type(outcome) is not int:
            if stayed_native:
                service.flush_to_python()
            outcome = self.runner.finish_native_script(link.client, script, outcome, self.entered)
            service.refresh()
        self.record_duration(link, r, ticks_now() - began)
        self.write_reply(link, outcome)
        self.record_reply(link, reply_start)
        return True

    cdef int record_duration(self, NativeTransport link, const Request *r, uint64_t ticks) except -1:
        """Record in the command statistics and the slow log that the script took `ticks`."""
        cdef NativeService service = self.service
        cdef int64_t ns = service.counters.ticks_to_ns(ticks)
        attr_add_int(self.evalsha, &COMMAND, NSEC, ns)
        record_latency(service.engine, self.histogram, ticks, 1)
        if ticks >= service.engine.log_threshold.ticks:
            service.flush_to_python()
            service.node.command_log.record(link.client, self.evalsha, args_to_list(r, 0), ns)
        return 0

    cdef int write_reply(self, NativeTransport link, outcome) except -1:
        """Write the script's result to the client. `outcome` is bytes, an int, or a list that holds an encoded reply."""
        cdef Call *call = &self.service.engine.call
        cdef bint done
        call.out = &link.out
        if type(outcome) is bytes:
            done = reply_bulk(call, PyBytes_AS_STRING(outcome), PyBytes_GET_SIZE(outcome))
        elif type(outcome) is int:
            done = reply_integer(call, outcome)
        else:
            done = reply_raw(call, PyBytes_AS_STRING(outcome[0]), PyBytes_GET_SIZE(outcome[0]))
        if not done:
            raise MemoryError
        return 0

    cdef int record_reply(self, NativeTransport link, size_t reply_start) except -1:
        """Account for the reply that starts at offset `reply_start` of the link's buffer, and schedule it for sending."""
        cdef NativeCounters counters = self.service.counters
        link.total_requests += 1
        if not link.has_new_replies:
            link.has_new_replies = True
            counters.pending[WRITES] += 1
        link.needs_confirmation = link.needs_confirmation or self.service.feed.has_unsent
        counters.pending[OUTPUT_BYTES] += link.out.size - reply_start
        if link.last_command != NULL or link.client.last_request is not self.last_request:
            link.last_command = NULL
            link.client.last_request = self.last_request
        return self.service.schedule_send(link)
