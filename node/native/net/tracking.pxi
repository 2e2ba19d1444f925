# Client-side caching on the fast path. node/clients/tracking.py keeps the state, and net/tracking.h
# finds the changed keys that a client may have cached.


@cython.final
cdef class NativeTracking:
    """Passes reads and changes to the table of `ClientTracking`, and sends the simplest invalidations."""

    def __cinit__(self, Dispatcher dispatcher, node):
        node.tracking.attach_native(dispatcher.service)
        self.dispatcher, self.registry, self.config = dispatcher, node.tracking, node.config
        self.table, self.readers, self.clients = node.tracking.keys, node.tracking.keys.readers, node.tracking.clients
        self.is_clustered = node.clustered

    cdef int record_read(self, client, const Request *r) except -1:
        """Remember that `client` may cache the keys of the read `r`, like `ClientTracking.record_read`."""
        cdef KeyRange keys
        cdef int spec, i
        options = client.tracking
        if options.prefixes is not None:
            return 0
        if options.opt_mode and options.caching_requested is not (options.opt_mode == "optin"):
            return 0
        for spec in range(r.command.spec_count):
            keys = find_key_range(r, spec)
            i = keys.first
            while i < keys.end:
                self.table.add(r.argv[i].data[: r.argv[i].size], client.id, r.table - self.dispatcher.engine.call.slots.tables)
                i += keys.step
        keys_max = self.config.tracking_table_max_keys
        if keys_max and len(self.readers) > keys_max:
            self.dispatcher.service.needs_event_loop = True
            self.registry.enforce_key_limit(keys_max)
        return 0

    cdef int invalidate(self, const Slice *text) except -1:
        """Send the invalidation messages for a key that the fast path has changed, like `ClientTracking.on_key_written`."""
        cdef NativeService service = self.dispatcher.service
        key = text.data[: text.size]
        writer = None if self.dispatcher.blocking.is_serving else self.dispatcher.pubsub.buffering_client
        if service.engine.tracking.prefix_lengths.size:
            service.needs_event_loop = True
            self.registry.on_key_written(key, writer)
            return 0
        if PyDict_GetItem(self.readers, key) == NULL:
            return 0
        for reader_id in self.table.pop_readers(key, key_hash_slot(text.data, text.size) if self.is_clustered else 0):
            reader = self.clients.get(reader_id)
            if reader is None or (reader is writer and reader.tracking.noloop):
                continue
            if not self.send_invalidation(reader, key, writer):
                service.needs_event_loop = True
                self.registry.send_or_defer(reader, [key])
        return 0

    cdef bint send_invalidation(self, reader, bytes key, writer) except -1:
        """Send `reader` an invalidation of `key` if it receives its own in RESP3. Return False if Python must send it."""
        cdef NativeService service = self.dispatcher.service
        cdef Buffer *message = &self.dispatcher.pubsub.message
        cdef NativeTransport link = reader.native_transport
        cdef Call to
        if link is None or link.resp != 3 or not link.fast_path_allowed or reader.tracking.redirect:
            return False
        to.out, message.size = message, 0
        if not (reply_raw(&to, b">2\r\n$10\r\ninvalidate\r\n*1\r\n", 25) and reply_bulk(&to, key, len(key))):
            return False
        pubsub = self.dispatcher.pubsub.registry
        if reader is not pubsub.buffering_client:
            return service.push(link, message.data, message.size, REVEALS_NOTHING)
        # A client's own invalidations follow its own pub/sub messages, and keep their order.
        if reader is not writer or link.flags & service.subscribed_flag or self.registry.own_invalidations:
            return False
        pubsub.send_encoded(reader, message.data[: message.size])
        return True

    cdef int end_request(self, NativeTransport link, const Command *command) except -1:
        """Send a tracked client its own invalidations and end CLIENT CACHING."""
        if self.dispatcher.engine.tracking.changed.size:
            self.dispatcher.service.flush_invalidations()
        if self.registry.own_invalidations or link.client.tracking.caching_requested:
            self.registry.end_request(link.client, <object>command.python)
        return 0


cdef void record_read(Engine *engine, const Request *request) noexcept:
    """Record the keys that a tracked client has read."""
    cdef Dispatcher dispatcher = <Dispatcher>engine.dispatcher
    if engine.tracking.changed.size:  # an earlier write of the same transaction must not invalidate this read
        dispatcher.service.flush_invalidations()
    dispatcher.tracking.record_read(<object>engine.call.client, request)


cdef int client_caching_command(Call *call, Request *r) noexcept:
    """Fast path for CLIENT CACHING."""
    options = (<object>call.client).tracking
    mode = "optin" if is_keyword(&r.argv[2], b"YES") else "optout" if is_keyword(&r.argv[2], b"NO") else None
    if options is None or options.opt_mode != mode or not reply_ok(call):
        return DECLINED
    get_dispatcher(call).tracking.registry.request_caching(options)
    return DONE


register_handler(b"CLIENT|CACHING", client_caching_command)
