# Blocking and waking clients on the fast path. node/clients/blocking.py keeps their state, and handles
# timeouts, CLIENT UNBLOCK and redirects. A client that Python has blocked, or that has sent much since, is woken by Python.

cdef enum:
    RETRY_ARGS_MAX = 64  # longer blocked requests are retried by Python


@cython.final
cdef class NativeBlocking:
    """Passes blocking requests to `BlockedClients`, and retries them on the fast path."""

    def __cinit__(self, Dispatcher dispatcher, node):
        self.dispatcher, self.registry = dispatcher, node.blocking
        self.waiters, self.ready_keys = node.blocking.observed_keys, node.blocking.ready_keys
        self.databases, self.replaced_keys = node.databases, self.registry.replaced_keys
        self.add_waiter, self.remove_client = self.registry.block, self.registry.remove_client
        self.mark_ready, self.visit_ready_waiters = self.registry.mark_ready, self.registry.visit_ready_waiters
        self.visitor = self.serve_waiter

    # Blocking --------------------------------------------------------------------------------------------------------------

    cdef int block(self, NativeTransport link, const Command *command) except -1:
        """Block a client whose request has returned BLOCKED, as its handler has asked with `Context.block`."""
        cdef ContextFields context = self.dispatcher.context
        (args, keys, kind, timeout_ms, at_timeout, retry_at_ms), context.blocking = context.blocking, None
        due_ms = self.registry.next_due_ms
        request = (<object>command.python, args)
        link.block(self.add_waiter(link.client, request, keys, kind, timeout_ms, at_timeout, retry_at_ms))
        if self.dispatcher.engine.costs.ns != NULL:
            link.client.spent_ns = self.dispatcher.service.counters.ticks_to_ns(self.dispatcher.engine.last_cost.ticks)
        if self.registry.next_due_ms != due_ms:  # it has set a timer
            self.dispatcher.service.needs_event_loop = True
        return self.dispatcher.service.reload_observers()

    # Waking ----------------------------------------------------------------------------------------------------------------

    cdef int on_key_changed(self, tuple key, const char *event) except -1:
        """Queue the clients that are blocked on `key` to be served after the current request."""
        cdef Engine *engine = self.dispatcher.engine
        cdef bint is_expiry = strcmp(event, b"expired") == 0
        if key in self.waiters:
            self.mark_ready(key, event.decode())
            self.dispatcher.service.needs_event_loop |= is_expiry
        if self.ready_keys and (engine.atomic_depth or not is_expiry):
            engine.has_ready_keys = engine.must_return = True
        return 0

    cdef int serve_ready_keys(self) except -1:
        """Retry the requests that are blocked on changed keys, like `BlockedClients.serve_ready_keys`."""
        cdef NativeService service = self.dispatcher.service
        service.renew_stale_time(ticks_now())  # the command that changed the keys may have been slow
        self.set_serving(True)
        self.visit_ready_waiters(self.visitor)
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

    def serve_waiter(self, waiter, tuple key):
        """Retry the request `waiter`, whose `key` has changed, natively if possible."""
        cdef NativeService service = self.dispatcher.service
        if not self.retry_natively(waiter, key):
            service.needs_event_loop = True
            service.flush_to_python()
            self.registry.serve_waiter(waiter, key)
            service.refresh()

    cdef bint retry_natively(self, waiter, tuple key) except -1:
        """Retry the request `waiter`, whose `key` has changed, and send its reply if it has one.

        Return False if Python must do that.
        """
        cdef NativeService service = self.dispatcher.service
        cdef Slice text = Slice(PyBytes_AS_STRING(key[1]), PyBytes_GET_SIZE(key[1]))
        cdef Slice[RETRY_ARGS_MAX] argv
        cdef Request request
        cdef Table *table = table_for_key(database_tables(self.databases[key[0]]), text.data, text.size)
        cdef uint64_t *bucket = table_find(table, hash_bytes(text.data, text.size), text.data, text.size)
        kind = waiter.kind
        if bucket == NULL:
            return kind is not None
        if kind is not None and entry_to_class(bucket_entry(bucket[0])) is not kind:
            return True  # a retry could take what another of its keys holds for an earlier client
        cdef NativeTransport link = waiter.client.native_transport
        if link is None or not self.can_wake(link, waiter) or self.replaced_keys:
            return False
        service.select_client(link)
        cdef size_t reply_start = link.out.size
        list_to_request(waiter.args, &request, argv)
        cdef int status = execute_retry(service.engine, &request)
        service.record_writes()
        if status == DONE:
            if service.engine.costs.ns != NULL:
                service.engine.costs.ns[request.table - service.engine.call.slots.tables] += <uint64_t>link.client.spent_ns
            self.unblock(link)
            label_output(service.engine, reply_start, request.command.reveals, ANY_SLOT)
            service.record_replies(link, reply_start)
        else:
            service.release_empty_output(link)
        return status != DECLINED

    cdef bint can_wake(self, NativeTransport link, waiter) except -1:
        """Return whether a client was blocked natively, and nothing else has happened to its connection since."""
        is_readable = link.reading and not link.closing
        return link.blocked_on is waiter.deferred and is_readable and len(<list>waiter.args) <= RETRY_ARGS_MAX

    cdef int unblock(self, NativeTransport link) except -1:
        """Remove a served client from the blocked clients, and return it to the fast path."""
        self.remove_client(link.client)
        link.client.spent_ns = 0
        link.unblock()
        return self.dispatcher.service.reload_observers()
