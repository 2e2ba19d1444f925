# Connects the dispatcher in C (net/execute.h) to the state that Python objects hold.
#
# Transactions, blocked clients, subscriptions and tracked keys belong to the classes of node/clients/. The fast path reads
# their public attributes, and changes them only through their methods, so either side can continue what the other has begun.


cdef extern from "generated/constants.h":
    int INDEXING_BACKLOG_MAX


@cython.final
cdef class Dispatcher:
    """Implements `EngineHooks`, and finishes the requests after which `execute_batch` has returned early."""

    def __cinit__(self, NativeService service, node):
        cdef EngineHooks *hooks = &service.engine.hooks
        self.service, self.engine, self.node, self.context = service, service.engine, node, node.context
        self.observers = node.observers
        self.engine.atomic_time_us = &(<ContextFields>node.context).atomic_time_us
        self.transactions, self.watchers = node.watches, node.watches.observed_keys
        self.blocking, self.pubsub = NativeBlocking(self, node), NativePubSub(self, node)
        self.tracking, self.redirects = NativeTracking(self, node), NativeRedirects(node)
        self.acknowledgements = NativeAcknowledgements(service, node)
        self.search, self.reply_so_far, self.postponed = node.search, b"", []
        self.engine.dispatcher = <void *>self
        hooks.enter_python, hooks.leave_python = enter_python_hook, leave_python_hook
        hooks.call_handler, hooks.redirect_request = call_handler, redirect_request
        hooks.is_importing, hooks.end_asking, hooks.end_noops = is_importing, end_asking, end_noops
        hooks.run_queued_in_python, hooks.postpone_transaction = run_queued_in_python, postpone_transaction
        hooks.end_atomic_in_python, hooks.log_nested_request = end_atomic_in_python, log_nested_request
        hooks.count_error, hooks.notify_observers, hooks.record_tracked_read = count_error, notify_observers, record_read
        hooks.queue_request, hooks.end_transaction = queue_request, end_transaction
        from hashslot.node.keyspace.lazy_free import is_slow_to_free
        refuse = node.executor.refuse
        self.python_objects, self.engine.is_slow_to_free = (refuse, is_slow_to_free), <PyObject *>is_slow_to_free
        if node.commands.version is None and not node.commands.has_renames:
            self.engine.refuse = <PyObject *>refuse
        self.adapter, self.scripting = HandlerAdapter(self, node), ScriptFastPath(service, node)

    # Observers -------------------------------------------------------------------------------------------------------------

    cdef bint can_notify_observers(self) except -1:
        """Return whether the fast path can report everything that the node's observers need to know about writes."""
        for observer in self.observers:
            if not getattr(observer, "is_notified_natively", False):
                return False
        return True

    cdef int reload_indexer(self) except -1:
        """Reload which keys the search indexes cover."""
        indexer = self.search.indexer if self.observers else None
        self.indexer = indexer if indexer is not None and indexer.prefixes.items else None
        if self.indexer is not None:
            self.changed_keys, self.indexed_prefixes = indexer.changed_keys, indexer.prefixes
        return 0

    cdef int note_indexed_key(self, const Slice *key) except -1:
        """Have a changed key of database 0 indexed again, like `Indexer.on_key_changed`."""
        text = key.data[: key.size]
        if self.indexed_prefixes.list_prefixes(text):
            self.changed_keys[text] = None
            if not self.indexer.is_scheduled:
                self.indexer.schedule()
                self.service.needs_event_loop = True
        return 0

    cdef inline bint relieve_indexer(self) except -1:
        """Between two batches of requests, index the changed keys if many are waiting. Return whether they were."""
        if self.indexer is not None and len(self.changed_keys) >= INDEXING_BACKLOG_MAX:
            self.indexer.relieve_backlog()
            return True
        return False

    # Running Python code in the middle of a request ------------------------------------------------------------------------

    cdef int enter_python(self) except -1:
        """Make Python's state complete, and let it continue the running transaction or script."""
        cdef Engine *engine = self.engine
        client, context = <object>engine.call.client, self.context
        self.service.needs_event_loop = True
        context.client, context.may_block = client, False
        self.service.record_writes()
        self.service.flush_to_python()
        if not (engine.atomic_depth and self.service.feed.propagates):
            return 0
        if not engine.is_atomic_in_python:
            self.atomic = ExitStack()
            self.atomic.enter_context(self.node.propagator.group_writes())
            engine.is_atomic_in_python = True
        return self.move_atomic_to_python()

    cdef int move_atomic_to_python(self) except -1:
        """Append the commands that the running transaction has propagated natively to those that Python has collected."""
        cdef Engine *engine = self.engine
        if engine.atomic_count:
            self.node.propagator.add_to_group(engine.database_index, decode_commands(&engine.atomic))
            engine.atomic.size = engine.atomic_count = 0
        return 0

    cdef int leave_python(self) except -1:
        """Reload the state that Python code may have changed. The reply buffer and protocol version stay as they are."""
        cdef Engine *engine = self.engine
        cdef Buffer *out = engine.call.out
        cdef int resp = engine.call.resp
        client = <object>engine.call.client
        self.context.may_block = True
        self.service.refresh()
        if engine.link == NULL:
            self.service.select_primary(client, out)
        else:
            (<NativeTransport>engine.link).database = client.database
            self.service.select_client(<NativeTransport>engine.link)
        engine.call.out, engine.call.resp = out, resp
        if self.node.propagator.targets != 3:  # REPL_ALL
            engine.may_expire = False  # only Python can propagate an expiry to targets that the script has turned off
        if engine.costs.ns != NULL and self.node.script_runner.take_cross_slot_mark():
            engine.is_cross_slot = True
        return self.check_ready_keys()

    cdef inline int check_ready_keys(self) except -1:
        """Make `execute_batch` return if Python code has changed a key that a blocked client waits for."""
        if self.blocking.ready_keys:
            self.engine.has_ready_keys = self.engine.must_return = True
        return 0

    cdef int wait_for_handler(self, NativeTransport link, bint is_wait) except -1:
        """Queue the `Deferred` that WAIT or a directly called handler has returned as the client's next reply."""
        reply = <object>self.engine.deferred
        Py_DECREF(reply)
        self.engine.deferred = NULL
        reply.reveals = min(reply.reveals, self.engine.reveals)
        if is_wait:
            return link.block(reply)
        link.connection.wait_for(reply)
        self.service.needs_event_loop = True
        return link.refresh_client(link.connection.finish_direct_call())

    cdef int defer_reply(self, NativeTransport link) except -1:
        """Hand the request whose script has been suspended to Python, which completes it."""
        from hashslot.node.engine.suspended_request import SuspendedRequest
        script_reply = <object>self.engine.deferred
        Py_DECREF(script_reply)
        self.engine.deferred, self.engine.has_ready_keys = NULL, False
        request = SuspendedRequest(
            self.node.context, self.node.executor, self.node.blocking,
            link.client, self.atomic or ExitStack(), self.reply_so_far, self.postponed,
        )
        self.atomic, self.reply_so_far, self.postponed = None, b"", []
        request.reply.reveals = self.engine.reveals
        request.wait_for(script_reply)
        link.connection.wait_for(request.reply)
        link.fast_path_allowed = False
        return 0

    cdef int finish_request(self, NativeTransport link, const Request *request) except -1:
        """Do what is left after `request`, with which `execute_batch` has returned early."""
        cdef Engine *engine = self.engine
        if engine.must_log:
            self.service.log_request(link, &engine.batch.requests[engine.log_index], engine.last_cost)
        if engine.is_blocked:
            self.blocking.block(link, request.command)
        if engine.deferred != NULL and request.command.traits & (IS_CALLED_DIRECTLY | IS_BLOCKING):
            self.wait_for_handler(link, request.command.handler == wait_command)
        elif engine.deferred != NULL:
            self.defer_reply(link)
        if engine.has_lost_reply:
            log.warning("Closing client %s: out of memory for the reply to its request", link.client.address)
            link.connection.abort()
            if engine.reveals == REVEALS_WRITE and self.service.feed.propagates:
                self.service.flush_to_python()
                self.node.replication.divergence.on_write_lost("A request has ended halfway", MemoryError())
                self.service.needs_event_loop = True
                self.service.refresh()
        if engine.has_ready_keys:
            self.blocking.serve_ready_keys()
        return 0


cdef inline Dispatcher get_dispatcher(Call *call):
    """Return the dispatcher of the engine that `call` belongs to."""
    return <Dispatcher>(<Engine *>call).dispatcher


cdef inline NativeTransport get_link(Call *call):
    """Return the link of the client whose request is running. Only for commands with the trait NEEDS_CONNECTION."""
    return <NativeTransport>(<Engine *>call).link


cdef list decode_commands(const Buffer *encoded):
    """Return the commands that the fast path has encoded for propagation, each as a list of bytes."""
    cdef char *ptr = encoded.data
    cdef long count, size
    cdef list commands = [], args
    while ptr < encoded.data + encoded.size:
        count, args = strtol(ptr + 1, &ptr, 10), []
        for _ in range(count):
            size = strtol(ptr + 3, &ptr, 10)
            args.append(ptr[2 : 2 + size])
            ptr += 2 + size
        ptr += 2
        commands.append(args)
    return commands


# EngineHooks ---------------------------------------------------------------------------------------------------------------

cdef void enter_python_hook(Engine *engine) noexcept:
    (<Dispatcher>engine.dispatcher).enter_python()


cdef void leave_python_hook(Engine *engine) noexcept:
    (<Dispatcher>engine.dispatcher).leave_python()


cdef int run_queued_in_python(Engine *engine, const Request *request, size_t earlier_reply_size) noexcept:
    """Run one command of a transaction in Python and append its reply. Return DONE, SUSPENDED, or 0 if out of memory."""
    cdef Dispatcher self = <Dispatcher>engine.dispatcher
    client, command = <object>engine.call.client, <object>request.command.python
    self.enter_python()
    try:
        reply = self.node.executor.create_reply_budget(client, earlier_reply_size).run(
            command, self.node.executor.run_for_native_exec, client, command, request_to_list(request)
        )
    finally:
        self.leave_python()
    if isinstance(reply, bytes):
        return reply_raw(&engine.call, PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply))
    Py_INCREF(reply)
    engine.deferred, engine.must_return = <PyObject *>reply, True
    return SUSPENDED


cdef void postpone_transaction(Engine *engine, size_t reply_start, const Request *rest, int count) noexcept:
    """Set aside the reply of a suspended EXEC, which begins at `reply_start`, and its `count` remaining requests."""
    cdef Dispatcher self = <Dispatcher>engine.dispatcher
    cdef int i
    self.reply_so_far = engine.call.out.data[reply_start : engine.call.out.size]
    engine.call.out.size = reply_start
    self.postponed = [(<object>rest[i].command.python, request_to_list(&rest[i])) for i in range(count)]


cdef void end_atomic_in_python(Engine *engine) noexcept:
    """Propagate a transaction whose commands Python has collected. That of a suspended script stays open."""
    cdef Dispatcher self = <Dispatcher>engine.dispatcher
    engine.is_atomic_in_python = False
    self.move_atomic_to_python()
    if engine.deferred == NULL:
        atomic, self.atomic = self.atomic, None
        self.enter_python()
        offset = self.node.replication.offset
        try:
            atomic.close()
            engine.propagated_bytes += <size_t>(self.node.replication.offset - offset)
        finally:
            self.leave_python()


cdef void log_nested_request(Engine *engine, const Request *request, uint64_t ticks) noexcept:
    """Report a slow command of a transaction or script, or a slow retry, to the command log."""
    cdef Dispatcher self = <Dispatcher>engine.dispatcher
    self.node.command_log.record(
        <object>engine.call.client,
        <object>request.command.python,
        request_to_list(request),
        self.service.counters.ticks_to_ns(ticks),
    )


cdef void count_error(Engine *engine, const Command *command, const char *text, size_t size) noexcept:
    """Count the encoded error reply `text` of `command` in INFO."""
    (<object>command.python).failed += 1
    code = text[1 : size - 2].partition(b" ")[0].decode("utf-8", "surrogateescape")
    (<Dispatcher>engine.dispatcher).node.stats.record_error(code)


cdef void notify_observers(Engine *engine, const KeyEvent *event) noexcept:
    """Report a change to the search indexes, WATCH, blocked clients and keyspace notifications."""
    cdef Dispatcher self = <Dispatcher>engine.dispatcher
    if self.indexer is not None and not engine.database_index:
        self.note_indexed_key(&event.key)
    if self.watchers or self.blocking.waiters:
        key = (self.service.database_index, event.key.data[: event.key.size])
        if key in self.watchers:
            self.transactions.on_key_changed(self.node.databases[key[0]], "", key[1])
        if self.blocking.waiters:
            self.blocking.on_key_changed(key, event.name)
    if self.pubsub.has_subscribers():
        self.pubsub.on_key_changed(event)


cdef int select_command(Call *call, Request *r) noexcept:
    """Fast path for SELECT. In a transaction, a script or a primary's stream, it declines unless nothing changes."""
    cdef Engine *engine = <Engine *>call
    cdef int64_t index
    if not parse_int_arg(r, 1, &index):
        return DECLINED
    if index == engine.database_index:
        return reply_ok(call)
    if engine.link == NULL or engine.atomic_depth:
        return DECLINED
    cdef Dispatcher dispatcher = get_dispatcher(call)
    databases = dispatcher.node.databases
    if not 0 <= index < len(databases) or not reply_ok(call):
        return DECLINED
    cdef NativeTransport link = get_link(call)
    dispatcher.service.record_writes()  # they belong to the previous database
    link.client.database = link.database = databases[index]
    engine.must_return = True  # the service selects the client again
    return DONE


register_handler(b"SELECT", select_command)
