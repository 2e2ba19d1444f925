# Client-side caching on the fast path. node/clients/tracking.py defines the behaviour and the state, and net/tracking.h
# finds the changed keys that a client may have cached.


@cython.final
cdef class NativeTracking:
    """The native counterpart of `ClientTracking`, which works on the same objects."""

    cdef Dispatcher dispatcher
    cdef object registry, table, readers, config
    cdef dict clients

    def __cinit__(self, Dispatcher dispatcher, node):
        self.dispatcher, self.registry, self.config = dispatcher, node.tracking, node.config
        self.table, self.readers, self.clients = node.tracking.keys, node.tracking.keys.readers, node.tracking.clients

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
                self.add_reader(client.id, &r.argv[i], r.table - self.dispatcher.engine.call.slots.tables)
                i += keys.step
        keys_max = self.config.tracking_table_max_keys
        if keys_max and len(self.readers) > keys_max:
            self.dispatcher.service.needs_event_loop = True
            self.registry._enforce_key_limit(keys_max)
        return 0

    cdef int add_reader(self, client_id, const Slice *text, int slot) except -1:
        """Record that a client has read a key, like `TrackingTable.add`."""
        key = text.data[: text.size]
        readers = PyDict_GetItem(self.readers, key)
        if readers != NULL:
            if isinstance(<object>readers, set):
                self.table.pair_count += client_id not in <set>readers
                (<set>readers).add(client_id)
            elif <object>readers != client_id:
                self.table.add(key, client_id, slot)
            return 0
        if tracking_count_key(&self.dispatcher.engine.tracking, text.data, text.size, 1):
            raise MemoryError
        self.readers[key] = client_id
        self.table.pair_count += 1
        if self.dispatcher.engine.call.slots.count > 1:
            (<set>(<dict>self.table.slots).setdefault(slot, set())).add(key)
        return 0

    cdef int invalidate(self, const Slice *text) except -1:
        """Send the invalidation messages for a key that the fast path has changed, like `ClientTracking.on_key_written`."""
        cdef NativeService service = self.dispatcher.service
        key = text.data[: text.size]
        writer = None if self.dispatcher.blocking.is_serving else self.dispatcher.pubsub.buffering_client
        if service.engine.tracking.prefixes.size:
            service.needs_event_loop = True
            self.registry.on_key_written(key, writer)
            return 0
        if PyDict_GetItem(self.readers, key) == NULL:
            return 0
        for reader_id in self.pop_readers(key):
            reader = self.clients.get(reader_id)
            if reader is None or (reader is writer and reader.tracking.noloop):
                continue
            if not self.send_invalidation(reader, key, writer):
                service.needs_event_loop = True
                self.registry._send_or_defer(reader, [key])
        return 0

    cdef object pop_readers(self, bytes key):
        """Stop tracking `key` and return the IDs of its readers, like `TrackingTable.pop_readers`."""
        cdef dict by_slot = self.table.slots
        cdef set slot_keys
        readers = <object>PyDict_GetItem(self.readers, key)
        del self.readers[key]
        tracking_count_key(&self.dispatcher.engine.tracking, key, len(key), -1)
        if by_slot:
            slot = key_hash_slot(key, len(key))
            slot_keys = by_slot[slot]
            slot_keys.discard(key)
            if not slot_keys:
                del by_slot[slot]
        if not isinstance(readers, set):
            readers = (readers,)
        self.table.pair_count -= len(readers)
        return readers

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
        if reader is not writer or link.flags & service.subscribed_flag or self.registry._own_invalidations:
            return False
        (<list>pubsub._buffered).append(message.data[: message.size])
        return True

    cdef int end_request(self, NativeTransport link, const Command *command) except -1:
        """Send a tracked client its own invalidations and end CLIENT CACHING, like `ClientTracking.end_request`."""
        if self.dispatcher.engine.tracking.changed.size:
            self.dispatcher.service.flush_invalidations()
        if self.registry._own_invalidations:
            self.registry._flush_own_invalidations(link.client)
        if not self.dispatcher.engine.is_queueing and strncmp(command.name, b"CLIENT|", 7):
            link.client.tracking.caching_requested = False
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
    options.caching_requested = True
    return DONE


register_handler(b"CLIENT|CACHING", client_caching_command)
