# The one adapter through which the dispatcher calls Python handlers, compiled or not: for a client, in a transaction or
# script, for the retry of a blocked request, and on a replica. `Executor.call` defines the behaviour.
#
# A handler begins on the fast path: `Context` only collects its changes and keyspace events, and the engine propagates and
# delivers them afterwards. Python's view of the node is stale meanwhile. As soon as a handler asks for `ctx.node`, the
# context leaves the fast path: the engine passes its pending state to Python, which then finishes the request.

cdef extern from "bridge/arguments.h":
    PyObject *make_arguments(const Call *call, const Request *request, bint may_lend_chunk)
    void release_arguments(PyObject *args)

cdef extern from "bridge/python_reply.h":
    bint reply_python_value(Call *call, object value, object encode) except 0

cdef extern from "bridge/tracebacks.h":
    PyObject *error_reply_class

cdef extern from "rdb/rdb.h":
    int rdb_save_before_change(SlotTables *slots, uint64_t *bucket)

cdef extern from "Python.h":
    object PyObject_Vectorcall(PyObject *function, PyObject **arguments, size_t count, PyObject *keywords)
    const char *PyUnicode_AsUTF8(object text) except NULL
    void PyErr_Clear()

cdef enum:
    KNOWN_ERRORS_MAX = 128
    KNOWN_ERROR_LENGTH_MAX = 256


@cython.final
cdef class HandlerAdapter:
    """Calls the Python handler of a request, and finishes the request. It is the `FastPath` of the node's `Context`."""

    def __cinit__(self, Dispatcher dispatcher, node):
        global error_reply_class
        from hashslot.node.engine.terminated_tokens import retry_with_trimmed_tokens
        from hashslot.node.protocol.deferred import Deferred
        from hashslot.node.protocol.errors import CommandError
        from hashslot.node.protocol.resp import encode2, encode3, encode_error
        from hashslot.node.replication.compatibility import required_level
        from hashslot.node.state.context import STILL_BLOCKED
        self.dispatcher, self.service, self.engine = dispatcher, dispatcher.service, dispatcher.engine
        self.context, self.executor, self.event_names = node.context, node.executor, {}
        self.encode2, self.encode3, self.still_blocked = encode2, encode3, STILL_BLOCKED
        self.deferred_class, self.error_class = Deferred, CommandError
        self.retry_with_trimmed_tokens, self.required_level = retry_with_trimmed_tokens, required_level
        self.encode_error, self.known_errors = encode_error, {}
        self.noops, self.propagator = node.aof.roles.noops, node.propagator
        error_reply_class = <PyObject *>CommandError
        node.context.fast_path = self

    # Services for the context ----------------------------------------------------------------------------------------------

    def enter_python(self):
        """Pass the engine's pending state to Python, because the running handler is about to use the node."""
        cdef Engine *engine = self.engine
        self.flags_before = attr_get_int(self.service.flags, &NODE_FLAGS_CLASS, NODE_FLAGS_MASK)
        if engine.atomic_depth and engine.call.propagates:
            self.dispatcher.enter_python()
            return
        if engine.link != NULL:
            self.service.record_writes()
        self.service.flush_to_python(self.traits & (IS_STATEFUL | READS_STATISTICS))

    def is_in_script(self):
        """Return whether the running request comes from a script."""
        return self.engine.is_in_script

    def wake_event_loop(self):
        """Let the event loop run after this request, which has scheduled work."""
        self.service.needs_event_loop = True

    def delete_expired(self, bytes key not None):
        """Delete the expired `key` and propagate that. Return False if Python must do it."""
        cdef Slice text = Slice(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        # NOLOOP must not hide an expiry from a tracked client.
        return self.engine.may_expire and not self.engine.is_tracked and expire_key(self.engine, &text)

    def save_for_snapshots(self, bytes key not None):
        """Save `key`, which is about to change, for the running snapshots. Return False if Python must do it."""
        cdef SlotTables *slots = self.engine.call.slots
        cdef Slice text = Slice(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        cdef Table *table = table_for_key(slots, text.data, text.size)
        cdef uint64_t *bucket = table_find(table, hash_bytes(text.data, text.size), text.data, text.size)
        if slots.snapshot_bits & BUCKET_ADDRESS:
            return False
        return bucket == NULL or not is_snapshot_pending(slots, bucket[0]) or rdb_save_before_change(slots, bucket) > 0

    # One request -----------------------------------------------------------------------------------------------------------

    cdef int run(self, const Request *r, const char *chunk, list args) except -1:
        """Run the request `r`, whose arguments are `args`, and return how it has ended."""
        cdef Engine *engine = self.engine
        cdef ContextFields context = self.context
        cdef size_t reply_start = engine.call.out.size
        cdef bint may_block = context.may_block
        cdef PyObject *arguments[2]
        if (r.command.traits & HAS_UNKNOWN_KEYS or r.command.replica_level) and self.must_decline(r, args):
            return DECLINED
        client_resp = self.bind_context(r)
        try:
            if not r.command.traits & (IS_DATA | IS_PLAIN):
                (<object>context).leave_fast_path()
            if r.argc >= r.command.checked_args_min and engine.link != NULL:
                (<object>r.command.python).check(context, args)
            arguments[0], arguments[1] = <PyObject *>context, <PyObject *>args
            handler = get_attribute(<object>r.command.python, &COMMAND_CLASS, COMMAND_HANDLER)
            return self.finish(r, chunk, args, PyObject_Vectorcall(handler, arguments, 2, NULL))
        except Exception as error:
            copy_borrowed_values()
            engine.call.out.size = reply_start
            return self.fail(r, chunk, args, error)
        finally:
            if client_resp is not None:
                context.client.resp = client_resp
            context.is_dispatched, context.is_retry, context.is_propagating = False, False, True
            if context.is_on_fast_path:
                context.is_on_fast_path = False
            else:
                self.return_from_python(r)
            context.may_block = may_block

    cdef bint must_decline(self, const Request *r, list args) except -1:
        """Return whether only the executor can check the keys of `r`, or whether this replica's own replicas support it."""
        if r.command.traits & HAS_UNKNOWN_KEYS and self.engine.call.slots.count > 1:
            if len((<object>r.command.python).find_key_positions(args)) != 1 or r.table == NULL:
                return True
        return self.engine.link == NULL and self.may_replica_lack(r.command, args, self.engine.atomic_depth)

    cdef bint may_replica_lack(self, const Command *command, args, bint is_in_transaction) except -1:
        """Return whether Python must check that the replicas support the request `args` before it enters the stream."""
        cdef int level = self.required_level(args) if command.replica_level == LEVEL_OF_PAYLOAD else command.replica_level
        if level >= LEVEL_HASHSLOT_ONLY or command.python == NULL:
            return True
        return self.engine.must_check_replicas and (level >= LEVEL_NEWER_COMMANDS or (level and is_in_transaction))

    cdef inline object bind_context(self, const Request *r):
        """Point the context at the request, on the fast path. Return the client's `resp` if a script's has replaced it."""
        cdef Call *call = &self.engine.call
        cdef ContextFields context = self.context
        cdef PyObject *database = get_attribute(<object>call.client, &CLIENT_CLASS, CLIENT_DATABASE)
        if <PyObject *>context.client != call.client or <PyObject *>context.database != database:
            context.client, context.database = <object>call.client, <DatabaseFields>database
        context.slot = 0 if r.table == NULL else r.table - call.slots.tables
        context.may_block, context.is_retry, context.is_propagating = call.may_block, call.is_retry, call.propagates
        context.is_dispatched = context.is_on_fast_path = True
        self.traits = r.command.traits
        if self.engine.records_access and r.table != NULL and self.traits & COUNTS_AS_ACCESS:
            record_access(call.slots, r)
        if not self.engine.atomic_depth or attr_get_int(context.client, &CLIENT_CLASS, CLIENT_RESP) == call.resp:
            return None
        client_resp, context.client.resp = context.client.resp, call.resp
        return client_resp

    cdef inline int finish(self, const Request *r, const char *chunk, list args, reply) except -1:
        """Append the handler's `reply`, propagate its changes and deliver its events. Return how the request has ended."""
        cdef Engine *engine = self.engine
        cdef int status = DONE
        if reply is self.still_blocked:
            status = BLOCKED
        elif type(reply) is self.deferred_class and not engine.atomic_depth:
            status = SUSPENDED
        elif self.traits & (IS_STATEFUL | CHANGES_OWN_CLIENT):  # it may have changed how its client's replies are encoded
            encode = self.context.client.encode
            if encode is self.encode2 or encode is self.encode3:
                engine.call.resp = 3 if encode is self.encode3 else 2
                reply_python_value(&engine.call, reply, encode)
            else:
                self.append_encoded(encode(reply))
        else:
            reply_python_value(&engine.call, reply, self.encode3 if engine.call.resp == 3 else self.encode2)
        if not self.context.dirty and r.command.flags & CMD_WRITE and engine.call.propagates and not self.context.effects:
            self.record_noop(r, args)
        if self.context.dirty or self.context.effects is not None:
            self.propagate(r, chunk, args)
        if self.context.events:
            self.deliver_events()
        if status == SUSPENDED:
            Py_INCREF(reply)
            engine.deferred, engine.must_return = <PyObject *>reply, True
        return status

    cdef int append_encoded(self, bytes data) except -1:
        """Append a reply that is encoded already."""
        if data and not reply_raw(&self.engine.call, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data)):
            raise MemoryError
        return 0

    cdef inline int propagate(self, const Request *r, const char *chunk, list args) except -1:
        """Count the handler's changes, and send them to the replicas and the AOF."""
        cdef Engine *engine = self.engine
        cdef ContextFields context = self.context
        engine.changes += context.dirty
        context.dirty = 0
        if not engine.call.propagates:
            context.effects = None
        elif not context.is_on_fast_path or self.needs_replica_check(r, args):
            (<object>context).leave_fast_path()
            context.may_block = False  # the dispatcher serves the blocked clients
            engine.propagated_bytes += <size_t>self.executor.propagate_direct_call(args)
        elif context.effects is None:
            propagate_request(engine, r, chunk)
        else:
            propagate_effects(engine, context.effects)
            context.effects = None
        return 0

    cdef int record_noop(self, const Request *r, list args) except -1:
        """Record that the write request `r` has changed nothing."""
        cdef Engine *engine = self.engine
        if not self.noops.is_open:
            return 0
        index = engine.atomic_count + self.propagator.group_size if engine.is_atomic_in_python else engine.atomic_count
        if not self.noops.add(<object>r.command.python, args, index):
            return 0
        if not engine.atomic_depth:
            return self.end_noops()
        engine.has_noops = True
        return 0

    cdef int end_noops(self) except -1:
        """Queue the no-ops of the request or transaction that has ended, which is about to be propagated."""
        self.noops.queue(self.engine.atomic_count > 0, self.engine.stream.size)
        return 0

    cdef inline bint needs_replica_check(self, const Request *r, list args) except -1:
        """Return whether `may_replica_lack` holds for any command that the request propagates."""
        cdef list effects = self.context.effects
        cdef const Command *command
        cdef Slice name
        if effects is None:
            return r.command.replica_level and self.may_replica_lack(r.command, args, self.engine.atomic_depth)
        for effect in effects:
            name = Slice(PyBytes_AS_STRING((<tuple>effect)[0]), PyBytes_GET_SIZE((<tuple>effect)[0]))
            command = lookup_command(&name, 1)
            if self.may_replica_lack(command, effect, self.engine.atomic_depth or len(effects) > 1):
                return True
        return False

    cdef int deliver_events(self) except -1:
        """Report the keyspace events that the context has collected."""
        cdef KeyEvent event
        for name, key in self.context.events:
            event.key = Slice(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
            event.name = PyUnicode_AsUTF8(self.event_names.setdefault(name, name))
            deliver_event(self.engine, &event)
        list_clear_for_reuse(self.context.events)
        return 0

    cdef int fail(self, const Request *r, const char *chunk, list args, error) except -1:
        """End a request whose handler has raised `error`, and return how it has ended."""
        cdef ContextFields context = self.context
        command = <object>r.command.python
        if isinstance(error, self.error_class) and not context.dirty and has_zero_byte(r):
            args = [bytes(arg) for arg in args]
            try:
                return self.finish(r, chunk, args, self.retry_with_trimmed_tokens(context, command, args, error))
            except Exception as second_error:
                error = second_error
        if self.engine.link != NULL and context.is_on_fast_path and type(error) is self.error_class:
            if not (context.dirty or context.client.is_replica) and context.effects is None:
                return self.reply_with_error(r, error.args[0])
        (<object>context).leave_fast_path()
        args = [bytes(arg) for arg in args]
        if self.engine.link != NULL:
            self.append_encoded(self.executor.encode_failure(context.client, command, args, error))
            return DONE
        # The code that applies the primary's stream or the AOF decides what an error means.
        self.engine.changes += context.dirty
        r.command.direct_calls -= 1  # that code also counts the call
        (<object>context).discard_effects()
        (<object>context).failure = context.client, request_to_list(r), error
        return DECLINED

    cdef int reply_with_error(self, const Request *r, str text) except -1:
        """End a client's request that has changed nothing with the error `text`, like `Executor.encode_failure`."""
        cdef tuple known = self.known_errors.get(text)
        if known is None:
            known = self.encode_error(text), text.partition(" ")[0]
            if len(self.known_errors) < KNOWN_ERRORS_MAX and len(text) < KNOWN_ERROR_LENGTH_MAX:
                self.known_errors[text] = known
        self.append_encoded(known[0])
        attr_add_int(<object>r.command.python, &COMMAND_CLASS, COMMAND_FAILED, 1)
        (<object>self.context).stats.record_error(known[1])
        if self.context.events:
            self.deliver_events()
        return DONE

    cdef int return_from_python(self, const Request *r) except -1:
        """Reload what a handler that has left the fast path may have changed."""
        cdef Engine *engine = self.engine
        cdef NativeService service = self.service
        cdef NativeTransport link
        cdef int64_t flags = attr_get_int(service.flags, &NODE_FLAGS_CLASS, NODE_FLAGS_MASK)
        cdef bint is_stateful = self.traits & IS_STATEFUL or flags != self.flags_before
        r.command.direct_calls += 1
        if self.traits & IS_DATA:
            attr_add_int(<object>r.command.python, &COMMAND_CLASS, COMMAND_DECLINED_FOR_REQUEST, 1)
            service.needs_event_loop = True  # it may have scheduled work, such as freeing a large value
        if self.traits & CHANGES_OWN_CLIENT:
            self.reload_own_client()
        if is_stateful:
            service.needs_event_loop = engine.must_return = True
            if engine.link != NULL and not engine.atomic_depth:
                link = <NativeTransport>engine.link
                link.refresh_client(link.connection.finish_direct_call())
        if (is_stateful and engine.link != NULL) or (engine.atomic_depth and engine.call.propagates):
            return self.dispatcher.leave_python()
        service.feed.refresh()
        engine.must_check_replicas = service.feed.must_check_replicas()
        return self.dispatcher.check_ready_keys()

    cdef int reload_own_client(self) except -1:
        """Reload the state of the current client, which its handler may have changed."""
        cdef NativeService service = self.service
        cdef NativeTransport link = <NativeTransport>self.engine.link
        link.refresh_client(link.fast_path_allowed or link.connection.can_use_fast_path)
        if link.flags & ~<int64_t>link.client.native_safe_flags or link.client.reply_skip:
            link.fast_path_allowed = False
        if not link.fast_path_allowed or link.database is not service.database:
            self.engine.must_return = True
        service.select_client(link)
        return service.reload_observers()


cdef bint has_zero_byte(const Request *r) noexcept:
    """Return whether any argument of `r` contains a zero byte."""
    cdef int index
    for index in range(r.argc):
        if memchr(r.argv[index].data, 0, r.argv[index].size) != NULL:
            return True
    return False


cdef void end_noops(Engine *engine) noexcept:
    """Queue the no-ops of a transaction or script. See `EngineHooks`."""
    (<Dispatcher>engine.dispatcher).adapter.end_noops()


cdef int call_handler(Engine *engine, const Request *r, const char *chunk) noexcept:
    """Run a request with its Python handler, and return how it has ended. See `EngineHooks`."""
    cdef int status = DONE
    # A later command of a transaction or script could change the stored argument before Python has propagated it.
    cdef PyObject *args = make_arguments(&engine.call, r, not engine.atomic_depth)
    if args == NULL:
        PyErr_Clear()
        return DECLINED
    try:
        status = (<Dispatcher>engine.dispatcher).adapter.run(r, chunk, <list>args)
    except BaseException:  # there was no memory even for the error reply
        engine.has_lost_reply = engine.must_return = True
    release_arguments(args)
    return status
