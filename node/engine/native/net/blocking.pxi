# Blocking and waking clients on the fast path. node/clients/blocking.py defines the behaviour and the state, and handles
# timeouts, CLIENT UNBLOCK and redirects. A client that Python has blocked, or that has sent much since, is woken by Python.

cdef enum:
    RETRY_ARGS_MAX = 64  # longer blocked requests are retried by Python


@cython.final
cdef class NativeBlocking:
    """The native counterpart of `BlockedClients`, which works on the same objects."""

    cdef Dispatcher dispatcher
    cdef object registry, request_class, deferred_class, null_array
    cdef tuple value_types  # indexed by WaitKind
    cdef dict waiters, by_client  # `BlockedClients.observed_keys` and `_by_client`
    cdef object ready_keys
    cdef set replaced_keys
    cdef bint is_serving  # whether the changes being reported are those of woken clients

    def __cinit__(self, Dispatcher dispatcher, node):
        from hashslot.node.clients import blocking
        from hashslot.node.engine.gate import Deferred
        from hashslot.node.engine.resp import NULL_ARRAY
        self.dispatcher, self.registry, self.value_types = dispatcher, node.blocking, blocking.AWAITED_TYPES
        self.request_class, self.deferred_class, self.null_array = blocking.BlockedRequest, Deferred, NULL_ARRAY
        self.waiters, self.by_client = node.blocking.observed_keys, node.blocking._by_client
        self.ready_keys, self.replaced_keys = node.blocking.ready_keys, node.blocking._replaced_keys

    # Blocking --------------------------------------------------------------------------------------------------------------

    cdef int block(self, NativeTransport link, const Request *r) except -1:
        """Block a client whose request `r` has returned BLOCKED, like `BlockedClients.block`."""
        cdef Call *call = &self.dispatcher.engine.call
        cdef Blocking *how = &call.blocking
        cdef RetryArg *replacements = <RetryArg *>call.retry_args.data
        cdef list args = request_to_list(r)
        cdef Py_ssize_t i, size = 0
        cdef dict waiting
        for i in range(call.retry_args.size // sizeof(RetryArg)):
            args[replacements[i].index] = replacements[i].text[: replacements[i].size]
        for i in range(r.argc):
            size += PyBytes_GET_SIZE(args[i])
        client, index = link.client, link.database.index
        cdef tuple keys = tuple({(index, args[how.first_key + i]): None for i in range(how.key_count)})
        deadline_ms = <object>call.now_ms + how.timeout_ms if how.timeout_ms else None
        waiter = self.request_class(
            client, <object>r.command.python, args, keys, self.value_types[how.kind], self.hold_reply(link), deadline_ms,
            None if how.times_out_with_nil else self.null_array,
        )
        self.by_client[client] = waiter
        client.blocked_key_count, client.arg_bytes = len(keys), size
        if self.dispatcher.engine.costs.ns != NULL:
            client.spent_ns = self.dispatcher.service.counters.ticks_to_ns(self.dispatcher.engine.last_cost.ticks)
        for key in keys:
            waiting = self.waiters.get(key)
            if waiting is None:
                self.waiters[key] = {client: waiter}
            else:
                waiting[client] = waiter
        if deadline_ms is not None and deadline_ms < self.registry.next_due_ms:
            self.registry.schedule_tick(deadline_ms)
            self.dispatcher.service.needs_event_loop = True
        return self.dispatcher.set_observing(self.registry, True)

    cdef object hold_reply(self, NativeTransport link):
        """Return a new Deferred that the client's connection waits for, like `Connection._defer`."""
        connection, deferred = link.connection, self.deferred_class.__new__(self.deferred_class)
        deferred.blocks_client, deferred.ready, deferred.value = True, False, None
        deferred._listener = link.on_unblocked
        connection._ordered_replies.append(deferred)
        connection._blocked_on = link.client.blocked_on = link.blocked_on = deferred
        link.fast_path_allowed = False
        return deferred

    # Waking ----------------------------------------------------------------------------------------------------------------

    cdef int on_key_changed(self, tuple key, const char *event) except -1:
        """Queue the clients that are blocked on `key` to be served after the current request."""
        cdef Engine *engine = self.dispatcher.engine
        cdef bint is_expiry = strcmp(event, b"expired") == 0
        if key in self.waiters:
            self.ready_keys.append(key)
            if is_expiry:  # the request may turn out not to be a write, after which clients are served
                self.dispatcher.node.io.call_later(0, self.dispatcher.node.time_out_blocked_clients)
                self.dispatcher.service.needs_event_loop = True
        if self.ready_keys and (engine.atomic_depth or not is_expiry):
            engine.has_ready_keys = engine.must_return = True
        return 0

    cdef int serve_ready_keys(self) except -1:
        """Retry the requests that are blocked on changed keys, like `BlockedClients.serve_ready_keys`."""
        cdef NativeService service = self.dispatcher.service
        cdef dict waiting
        service.renew_stale_time(ticks_now())  # the command that changed the keys may have been slow
        self.set_serving(True)
        while self.ready_keys:
            key = self.ready_keys.popleft()
            waiting = self.waiters.get(key)
            for waiter in list(waiting.values()) if waiting else ():
                if self.by_client.get(waiter.client) is waiter and not self.serve_waiter(waiter, key):
                    service.needs_event_loop = True
                    service.flush_to_python()
                    self.registry.serve_waiter(waiter, key)
                    service.refresh()
            self.replaced_keys.discard(key)
        self.set_serving(False)
        service.engine.has_ready_keys = False
        return 0

    cdef int set_serving(self, bint is_serving) except -1:
        """Begin or end serving blocked clients, whose changes NOLOOP must not hide from the client that has woken them."""
        if self.dispatcher.engine.receives_pushes or self.is_serving:
            if self.dispatcher.engine.tracking.changed.size:
                self.dispatcher.service.flush_invalidations()
            self.is_serving = is_serving
        return 0

    cdef bint serve_waiter(self, waiter, tuple key) except -1:
        """Retry the request `waiter`, whose `key` has changed, and send its reply if it has one.

        Return False if Python must do that.
        """
        cdef NativeService service = self.dispatcher.service
        cdef Slice text = Slice(PyBytes_AS_STRING(key[1]), PyBytes_GET_SIZE(key[1]))
        cdef Slice[RETRY_ARGS_MAX] argv
        cdef Request request
        if find_bucket(database_tables(self.dispatcher.node.databases[key[0]]), &text) == NULL:
            return waiter.kind is not None
        cdef NativeTransport link = waiter.client.native_transport
        if link is None or not self.can_wake(link, waiter) or self.replaced_keys:
            return False
        service.select_client(link)
        cdef size_t reply_start = link.out.size
        list_to_request(waiter.args, &request, argv)
        cdef int status = execute_retry(service.engine, &request)
        service.record_writes()
        if status == DONE:
            self.unblock(link, waiter)
            label_output(service.engine, reply_start, request.command.reveals)
            service.record_replies(link, reply_start)
        else:
            service.release_empty_output(link)
        return status != DECLINED

    cdef bint can_wake(self, NativeTransport link, waiter) except -1:
        """Return whether a client was blocked natively, and nothing else has happened to its connection since."""
        return (
            link.blocked_on is waiter.deferred
            and link.reading
            and not link.closing
            and len(<list>waiter.args) <= RETRY_ARGS_MAX
            and len(link.connection._ordered_replies) == 1
        )

    cdef int unblock(self, NativeTransport link, waiter) except -1:
        """Remove a served client from the blocked clients, and return it to the fast path."""
        cdef dict waiting
        client, connection = link.client, link.connection
        del self.by_client[client]
        client.blocked_key_count = client.arg_bytes = client.spent_ns = 0
        for key in <tuple>waiter.keys:
            waiting = self.waiters[key]
            del waiting[client]
            if not waiting:
                del self.waiters[key]
        connection._ordered_replies.clear()
        connection._blocked_on = client.blocked_on = link.blocked_on = None
        link.fast_path_allowed = True
        if link.input.size:
            link.serve_after_wake()
        return 0 if self.by_client else self.dispatcher.set_observing(self.registry, False)
