# Fast paths for publishing, subscribing, unsubscribing and keyspace notifications. node/clients/pubsub.py and
# node/clients/notifications.py define the behaviour and keep the state.

cdef extern from "generated/constants.h":
    enum: NATIVE_PATTERN_MAX  # `glob_match` can take quadratic time, so Python matches longer patterns


@cython.final
cdef class NativePubSub:
    """Encodes and delivers messages to the subscribers that `PubSub` lists."""

    def __cinit__(self, Dispatcher dispatcher, node):
        from hashslot.node.clients.notifications import EVENT_CLASSES, MODULE_CLASS
        from hashslot.node.state.client import SubscriptionKind
        self.dispatcher, self.registry, self.notifier = dispatcher, node.pubsub, node.notifications
        self.event_classes, self.module_class = EVENT_CLASSES, MODULE_CLASS
        self.cached_classes = [""] * CACHED_EVENTS
        self.outgoing = []
        self.kinds = {kind.value: kind for kind in SubscriptionKind}
        self.channels, self.patterns = node.pubsub.channels, node.pubsub.patterns
        self.shard_channels = node.pubsub.shard_channels
        self.list_candidates = node.pubsub.pattern_index.list_candidates
        self.cluster_nodes = None if node.cluster is None else node.cluster.gossip.members.all_members

    def __dealloc__(self):
        free(self.message.data)
        free(self.channel.data)

    cdef inline bint has_subscribers(self) noexcept:
        """Return whether any client is subscribed to a channel or pattern."""
        return len(self.channels) > 0 or len(self.patterns) > 0

    # Delivering messages ---------------------------------------------------------------------------------------------------

    cdef int64_t publish(self, const Slice *channel, const Slice *text, bint sharded, int reveals) except -1:
        """Deliver a message to this node's subscribers, like `PubSub.publish`. Return the number of deliveries."""
        cdef dict table = self.shard_channels if sharded else self.channels, subscribers
        cdef int64_t count = 0
        cdef bytes pattern
        cdef Slice pattern_text
        subscribers = table.get(channel.data[: channel.size]) if table else None
        if subscribers is not None:
            self.encode(b"*3\r\n$8\r\nsmessage\r\n" if sharded else b"*3\r\n$7\r\nmessage\r\n", NULL, channel, text)
            if sharded and self.dispatcher.engine.costs.ns != NULL:
                self.dispatcher.engine.costs.sent[key_hash_slot(channel.data, channel.size)] += self.message.size * len(subscribers)
            count += self.send(subscribers, reveals)
        if sharded or not self.patterns:
            return count
        for pattern in <list>self.list_candidates(channel.data[: channel.size]):
            pattern_text = Slice(PyBytes_AS_STRING(pattern), PyBytes_GET_SIZE(pattern))
            if self.matches(pattern, channel):
                self.encode(b"*4\r\n$8\r\npmessage\r\n", &pattern_text, channel, text)
                count += self.send(self.patterns[pattern], reveals)
        return count

    cdef void forward(self, const Slice *channel, const Slice *text, bint sharded, bint is_atomic) noexcept:
        """Pass a message to `Broadcaster`. Unless it `is_atomic`, it waits with others until `flush_outgoing`."""
        if is_atomic or sharded != self.is_outgoing_sharded:
            self.flush_outgoing()
        try:
            message = channel.data[: channel.size], text.data[: text.size]
            if is_atomic:
                self.dispatcher.node.broadcaster.broadcast(message[0], message[1], sharded, is_atomic=True)
            else:
                self.outgoing.append(message)
                self.is_outgoing_sharded, self.dispatcher.service.has_outgoing_messages = sharded, True
        except Exception:
            log.exception("Internal error while forwarding a pub/sub message")

    cdef void flush_outgoing(self) noexcept:
        """Send the collected messages to the other nodes."""
        if self.outgoing:
            try:
                messages, self.outgoing = self.outgoing, []
                self.dispatcher.service.has_outgoing_messages = False
                if self.bus is None or not self.bus.send(messages, self.is_outgoing_sharded):
                    self.dispatcher.service.needs_event_loop = True
                    self.dispatcher.node.broadcaster.broadcast_all(messages, self.is_outgoing_sharded)
            except Exception:
                log.exception("Internal error while forwarding pub/sub messages")

    cdef bint matches(self, bytes pattern, const Slice *channel) except -1:
        """Return whether `channel` matches the subscribed `pattern`."""
        if len(pattern) > NATIVE_PATTERN_MAX:
            return self.registry.get_matcher(pattern)(channel.data[: channel.size])
        return glob_match(pattern, len(pattern), channel.data, channel.size)

    cdef int encode(self, const char *head, const Slice *pattern, const Slice *channel, const Slice *text) except -1:
        """Encode a message in `message`. Only its first byte depends on the protocol version."""
        cdef Call to
        to.out, self.message.size = &self.message, 0
        if not reply_raw(&to, head, strlen(head)) or (pattern != NULL and not reply_slice(&to, pattern)):
            raise MemoryError
        if not reply_slice(&to, channel) or not reply_slice(&to, text):
            raise MemoryError
        return 0

    cdef int64_t send(self, dict subscribers, int reveals) except -1:
        """Send `message`, with the label `reveals`, to each of `subscribers`, and return their number."""
        cdef NativeService service = self.dispatcher.service
        cdef Buffer *message = &self.message
        cdef NativeTransport link
        buffering_client = self.registry.buffering_client
        for client in subscribers:
            link = client.native_transport
            if link is not None and link.fast_path_allowed and client is not buffering_client:
                message.data[0] = c">" if link.resp == 3 else c"*"
                if service.push(link, message.data, message.size, reveals):
                    continue
            message.data[0] = c">" if client.protocol == 3 else c"*"
            service.needs_event_loop = True
            data = message.data[: message.size]
            self.registry.send_encoded(client, service.output_types[reveals](data) if service.feed.is_synchronous else data)
        if message.capacity > HIGH_WATER:
            free(message.data)
            message[0] = Buffer(NULL, 0, 0, False)
        return len(subscribers)

    cdef int on_key_changed(self, const KeyEvent *event) except -1:
        """Publish the keyspace and keyevent notifications of `event`, like `KeyspaceNotifier.on_key_changed`."""
        notifier = self.notifier
        cdef frozenset classes = notifier.classes
        if not classes or self.get_class(event.name) not in classes:
            return 0
        cdef Slice name = Slice(event.name, strlen(event.name))
        if notifier.publishes_keyspace:
            self.publish_notification(b"__keyspace@", &event.key, &name)
        if notifier.publishes_keyevent:
            self.publish_notification(b"__keyevent@", &name, &event.key)
        return 0

    cdef str get_class(self, const char *event):
        """Return the class letter of `event`, a string literal."""
        cdef size_t index = <size_t>event % CACHED_EVENTS
        if self.cached_events[index] != event:
            self.cached_classes[index] = self.event_classes.get(event.decode(), self.module_class)
            self.cached_events[index] = event
        return self.cached_classes[index]

    cdef int publish_notification(self, const char *prefix, const Slice *subject, const Slice *text) except -1:
        """Publish `text` on the channel made of the 11 bytes of `prefix`, the database's number, "__:" and `subject`."""
        cdef char *to = buffer_reserve(&self.channel, subject.size + 40)
        if to == NULL:
            raise MemoryError
        memcpy(to, prefix, 11)
        cdef size_t size = 11 + format_int64(to + 11, self.dispatcher.engine.database_index)
        memcpy(to + size, b"__:", 3)
        memcpy(to + size + 3, subject.data, subject.size)
        cdef Slice channel = Slice(to, size + 3 + subject.size)
        self.publish(&channel, text, False, REVEALS_WRITE)
        return 0

    # A client's own messages -----------------------------------------------------------------------------------------------

    cdef int begin_buffering(self, NativeTransport link) except -1:
        """Hold back the push messages for a client while its request runs, like `PubSub.buffer_own_messages`."""
        if self.dispatcher.engine.tracking.changed.size:
            self.dispatcher.service.flush_invalidations()  # other clients' writes come before this request
        self.buffered = self.registry.buffered = []
        self.buffering_client = self.registry.buffering_client = link.client
        return 0

    cdef int end_buffering(self, NativeTransport link, const Command *command) except -1:
        """Append the held messages to the client's output, after `command` has run. That is NULL if it was declined."""
        cdef list messages = self.buffered
        cdef size_t start = link.out.size
        try:
            if command != NULL and self.dispatcher.engine.is_tracked:
                self.dispatcher.tracking.end_request(link, command)
        finally:
            self.buffering_client = self.registry.buffering_client = None
        for data in messages:
            if not buffer_append(&link.out, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data)):
                raise MemoryError
        if messages and self.dispatcher.service.feed.is_synchronous:
            link.label_output(start, self.dispatcher.engine.reveals)
        del messages[:]
        return 0

    # Subscriptions ---------------------------------------------------------------------------------------------------------

    cdef int change_subscriptions(self, NativeTransport link, const Request *r, change, size_t verb_size) except -1:
        """Call `change`, a method of `PubSub`, for each name in the request `r`, and confirm each.

        The command's name is the prefix of a `SubscriptionKind`, and then `verb_size` more bytes.
        """
        cdef char[16] text
        cdef Slice command = Slice(&text[0], r.argv[0].size)
        cdef size_t i
        for i in range(command.size):
            text[i] = r.argv[0].data[i] | 32
        kind = self.kinds[text[: command.size - verb_size]]
        for i in range(1, r.argc):
            self.confirm(&command, &r.argv[i], change(link.client, kind, r.argv[i].data[: r.argv[i].size]))
        return self.dispatcher.service.reload_client(link)

    cdef int confirm(self, const Slice *command, const Slice *name, int64_t count) except -1:
        """Reply with the confirmation of one subscription or its end. `command` is the command's lower-case name."""
        cdef Call *call = &self.dispatcher.engine.call
        if not reply_raw(call, b">3\r\n" if call.resp == 3 else b"*3\r\n", 4) or not reply_slice(call, command):
            raise MemoryError
        if not reply_slice(call, name) or not reply_integer(call, count):
            raise MemoryError
        return 0


# Handlers ------------------------------------------------------------------------------------------------------------------

cdef int publish_generic(Call *call, Request *r, bint sharded) noexcept:
    """Fast path for PUBLISH and SPUBLISH."""
    if (<Engine *>call).dispatcher == NULL or buffer_reserve(call.out, 24) == NULL:
        return DECLINED
    cdef Dispatcher dispatcher = get_dispatcher(call)
    cdef bint is_atomic = dispatcher.engine.atomic_depth > 0
    cdef int reveals = REVEALS_WRITE if is_atomic else REVEALS_NOTHING
    if dispatcher.engine.tracking.changed.size:  # a subscriber may read its cache as soon as it has the message
        dispatcher.service.flush_invalidations()
    cdef int64_t count = dispatcher.pubsub.publish(&r.argv[1], &r.argv[2], sharded, reveals)
    if dispatcher.pubsub.cluster_nodes is None:
        call.must_propagate = True
    elif len(dispatcher.pubsub.cluster_nodes) > 1:
        dispatcher.service.needs_event_loop |= is_atomic
        dispatcher.pubsub.forward(&r.argv[1], &r.argv[2], sharded, is_atomic)
    return reply_integer(call, count)


cdef int publish_command(Call *call, Request *r) noexcept:
    return publish_generic(call, r, False)


cdef int spublish_command(Call *call, Request *r) noexcept:
    return publish_generic(call, r, True)


cdef int subscribe_command(Call *call, Request *r) noexcept:
    """Fast path for SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE."""
    cdef NativePubSub pubsub = get_dispatcher(call).pubsub
    pubsub.change_subscriptions(get_link(call), r, pubsub.registry.add_subscription, len(b"subscribe"))
    (<Engine *>call).must_return = True  # from now on its requests need `begin_buffering`
    return DONE


cdef int unsubscribe_command(Call *call, Request *r) noexcept:
    """Fast path for UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE of named subscriptions by a subscribed client."""
    if r.argc == 1 or (<object>call.client).subscriptions is None:
        return DECLINED
    cdef NativePubSub pubsub = get_dispatcher(call).pubsub
    pubsub.change_subscriptions(get_link(call), r, pubsub.registry.remove_subscription, len(b"unsubscribe"))
    return DONE


register_handler(b"PUBLISH", publish_command)
register_handler(b"SPUBLISH", spublish_command)
register_handler(b"SUBSCRIBE", subscribe_command)
register_handler(b"PSUBSCRIBE", subscribe_command)
register_handler(b"SSUBSCRIBE", subscribe_command)
register_handler(b"UNSUBSCRIBE", unsubscribe_command)
register_handler(b"PUNSUBSCRIBE", unsubscribe_command)
register_handler(b"SUNSUBSCRIBE", unsubscribe_command)
