# Fast paths for pub/sub messages on the cluster bus. gossip/codec.py defines their light frames, and node/net/cluster_bus/bus.py
# decides which links may send and receive them.

cdef enum:
    LIGHT_HEADER_BYTES = 24


cdef inline size_t load_big_endian(const char *text) noexcept:
    cdef const unsigned char *at = <const unsigned char *>text
    return <size_t>at[0] << 24 | at[1] << 16 | at[2] << 8 | at[3]


cdef inline void store_big_endian(char *to, size_t number) noexcept:
    to[0], to[1], to[2], to[3] = <char>(number >> 24), <char>(number >> 16), <char>(number >> 8), <char>number


@cython.final
cdef class NativeBus:
    """Encodes, sends, decodes and delivers the messages of PUBLISH and SPUBLISH."""

    def __cinit__(self, NativeService service, find_transports):
        """Attach to `service`. `find_transports(sharded)` returns where messages go, or None if Python must send them."""
        from hashslot.gossip.codec import encode_light_messages
        from hashslot.gossip.messages import PUBLISH_TYPES
        self.service, self.find_transports, self.kinds = service, find_transports, tuple(PUBLISH_TYPES)
        self.cluster, self.broadcaster, self.outbox = service.node.cluster, service.node.broadcaster, service.node.cluster.outbox
        self.empty_frames = encode_light_messages([(b"", b"")], False), encode_light_messages([(b"", b"")], True)
        service.dispatcher.pubsub.bus = self

    cdef bint send(self, list messages, bint sharded) except -1:
        """Send `messages` like `Broadcaster.broadcast_all`. Return False if that must do it."""
        if self.step_count != self.cluster.step_count:
            self.transports, self.step_count = [self.find_transports(False), self.find_transports(True)], self.cluster.step_count
        cdef list transports = self.transports[sharded]
        if transports is None or self.broadcaster.held_count:
            return False
        cdef bytes data = self.encode(messages, sharded) if transports else b""
        if data is None:
            return False
        for transport in transports:
            if not transport.is_closing():
                transport.write(data)
        if transports:
            self.add_count(self.outbox.sent, sharded, len(messages) * len(transports))
            self.add_count(self.outbox.bytes_sent, sharded, len(data) * len(transports))
        return True

    cdef bytes encode(self, list messages, bint sharded):
        """Return the frames of `messages`, or None if a length may not fit."""
        cdef bytes channel, text
        cdef size_t size = 0
        for channel, text in messages:
            size += LIGHT_HEADER_BYTES + len(channel) + len(text)
        if size >> 31:
            return None
        cdef bytes data = PyBytes_FromStringAndSize(NULL, size)
        cdef char *to = PyBytes_AS_STRING(data)
        for channel, text in messages:
            size = LIGHT_HEADER_BYTES + len(channel) + len(text)
            memcpy(to, PyBytes_AS_STRING(self.empty_frames[sharded]), LIGHT_HEADER_BYTES)
            store_big_endian(to + 4, size)
            store_big_endian(to + 16, len(channel))
            store_big_endian(to + 20, len(text))
            memcpy(to + LIGHT_HEADER_BYTES, <char *>channel, len(channel))
            memcpy(to + size - len(text), <char *>text, len(text))
            to += size
        return data

    cdef Py_ssize_t deliver(self, const char *data, size_t size) except -1:
        """Deliver the complete and valid frames of one type with which `data` begins, and return their size."""
        cdef NativePubSub pubsub = self.service.dispatcher.pubsub
        cdef bint sharded = size >= LIGHT_HEADER_BYTES and data[13] == PyBytes_AS_STRING(self.empty_frames[1])[13]
        cdef bint has_subscribers = len(pubsub.shard_channels) > 0 if sharded else pubsub.has_subscribers()
        cdef const char *empty = PyBytes_AS_STRING(self.empty_frames[sharded])
        cdef size_t start = 0, count = 0, frame_size
        cdef Slice channel, text
        while size - start >= LIGHT_HEADER_BYTES and not (memcmp(data, empty, 4) or memcmp(data + 8, empty + 8, 8)):
            channel.size, text.size, frame_size = load_big_endian(data + 16), load_big_endian(data + 20), load_big_endian(data + 4)
            if frame_size != LIGHT_HEADER_BYTES + channel.size + text.size or frame_size > size - start:
                break
            if has_subscribers:
                if not count:
                    self.service.begin_iteration(1)
                channel.data, text.data = data + LIGHT_HEADER_BYTES, data + frame_size - text.size
                pubsub.publish(&channel, &text, sharded, REVEALS_NOTHING)
            data, start, count = data + frame_size, start + frame_size, count + 1
        if count:
            self.add_count(self.outbox.received, sharded, count)
            self.add_count(self.outbox.bytes_received, sharded, start)
        return start

    cdef inline int add_count(self, dict counters, bint sharded, size_t amount) except -1:
        """Add `amount` to one of the counters of `Outbox.count_published`."""
        counters[self.kinds[sharded]] = counters.get(self.kinds[sharded], 0) + amount
        return 0

    def create_reader(self, receive_in_python):
        """Return the `data_received` of a bus connection. It passes all but the usual messages to `receive_in_python`."""
        return BusReader(self, receive_in_python)


@cython.final
cdef class BusReader:
    """Delivers the messages that arrive on one bus connection, from `allow` until Python next gets input."""

    cdef NativeBus bus
    cdef object receive_in_python, faults, debug
    cdef object link
    cdef object member, member_flags  # those of `link` when it was allowed. They decide its state

    def __cinit__(self, NativeBus bus, receive_in_python):
        self.bus, self.receive_in_python = bus, receive_in_python
        self.faults, self.debug = bus.service.node.fault_injection, bus.service.node.debug

    def allow(self, link):
        """Note that the connection is between frames, and that the state of its `BusLink` lets it deliver messages."""
        self.link, self.member, self.member_flags = link, link.member, getattr(link.member, "flags", 0)

    cdef bint is_unchanged(self, link) except -1:
        """Return whether `link` is still in the state in which it was allowed."""
        return link.member is self.member and (self.member is None or self.member.flags == self.member_flags)

    def __call__(self, bytes data):
        cdef NativeService service = self.bus.service
        cdef Py_ssize_t size = 0
        link, self.link = self.link, None
        if link is not None and self.is_unchanged(link) and not self.faults.latency_ms and self.debug.drop_packet_filter < 0:
            try:
                size = self.bus.deliver(data, len(data))
            finally:
                if service.in_iteration:
                    service.end_iteration()
        if size:
            link.last_received_ms = service.read_monotonic_ms()
        if size < len(data):
            self.receive_in_python(data[size:])
        else:
            self.link = link
