# A replica's connection to its primary, once the sync is complete. node/net/peers/replication_link.py owns the socket.

cdef enum:
    UNREAD_MS = 500  # a stall lasts at least as long as a cluster's primary holds the replies to unsent writes
    WAITING_MS = 125  # the newest input has then waited this long. TCP's probes can still add some after 200 ms
    STREAM_READ_SIZE = 1 << 16  # about half a millisecond of work. A node that fsyncs after each read takes READ_SIZE


@cython.final
cdef class PrimaryStream:
    """Reads the replication stream, and applies and acknowledges it without Python while `client` is set.

    `connection.data_received` gets all other input: from the first request that has no fast path or stays incomplete, and
    everything while the AOF is busy or a sub-replica needs the stream.
    """

    cdef SocketPoller poller
    cdef NativeService service
    cdef ReplicationApplier applier
    cdef ReplicationFields replication
    cdef ReplicaSideFields replica_side
    cdef SynchronousFields synchronous  # None outside cluster mode
    cdef object connection
    cdef object transport  # that of the socket, below any TLS
    cdef object tls, session  # the `TlsSession` of node/net/transport/encryption.py and its SSL object, or None
    cdef bint has_tls_ended  # the primary has ended the session, or has sent invalid data
    cdef public ClientFields client  # that of the primary, or None while Python has earlier input or must see the next
    cdef readonly bytes rest  # input that has been read but not applied. It is incomplete, or more is waiting in the socket
    cdef bint is_rest_incomplete  # `apply` has stopped at a request whose end has not arrived
    cdef int fd  # -1 after `close`
    cdef bint is_reading
    cdef int64_t read_ms  # when the socket was last read
    cdef int64_t paused_flag

    def __cinit__(self, SocketPoller poller, ReplicationApplier applier, connection, int fd):
        from hashslot.node.state.client import SlowPathFlags
        self.poller, self.service, self.applier, self.fd = poller, poller.service, applier, fd
        self.connection, self.transport = connection, connection.transport
        self.rest, self.tls = b"", self.transport.get_extra_info("encryption")
        if self.tls is not None:
            self.transport, self.session = self.transport.get_extra_info("raw_transport"), get_ssl_object(self.tls)
        self.replication, self.paused_flag = self.service.node.replication, SlowPathFlags.PAUSED
        self.replica_side, self.read_ms = <ReplicaSideFields?>self.replication.replica_side, self.service.read_monotonic_ms()
        self.synchronous = self.replication.synchronous

    def resume_reading(self):
        cdef epoll_event event
        if not self.is_reading and self.fd >= 0:
            event.events, event.data.u64 = EPOLLIN, PRIMARY_EVENT
            if epoll_ctl(self.poller.epoll, EPOLL_CTL_ADD, self.fd, &event):
                raise OSError(errno, "epoll_ctl")
            self.is_reading, self.poller.primary = True, self

    def pause_reading(self):
        if self.is_reading:
            epoll_ctl(self.poller.epoll, EPOLL_CTL_DEL, self.fd, NULL)
            self.is_reading, self.poller.primary = False, None

    def close(self):
        """Stop using the socket. Call this before it is closed."""
        self.pause_reading()
        self.fd, self.client, self.connection = -1, None, None

    def take_rest(self):
        """Return and forget the input that has been read, but neither applied nor passed on."""
        rest, self.rest = self.rest, b""
        return rest

    def can_measure_stalls(self):
        """Return whether the kernel has been seen to report the age of input, which `measure_stall_ms` needs."""
        return get_input_age_ms(self.fd) > 0

    cpdef int64_t measure_stall_ms(self) except -1:
        """Return how long the newest input has waited, if the socket has not been read for a while. Otherwise return 0."""
        if not self.is_reading or self.service.read_monotonic_ms() - self.read_ms < UNREAD_MS:
            return 0
        cdef int64_t age_ms = get_input_age_ms(self.fd)
        return age_ms if age_ms >= WAITING_MS and has_input(self.fd) else 0

    cdef int receive(self) except -1:
        """Read from the socket once, and apply the input or pass it to Python. After an internal error, reconnect."""
        try:
            self.read_and_apply()
        except Exception:
            log.exception("Internal error on the connection to the primary")
            self.replication.divergence.begin()  # commands may have been applied, but not counted
            self.close()
            self.transport.abort()
            self.service.needs_event_loop = True
        return self.service.refresh() if self.service.needs_event_loop else 0

    cdef int read_and_apply(self) except -1:
        """Do the work of `receive`."""
        cdef char *chunk = self.poller.chunk
        cdef size_t applied = 0
        cdef bint can_keep, is_buffer_full
        if self.measure_stall_ms():
            self.enter_python().catch_up_if_stalled()
            self.service.refresh()
        cdef DirectAppendFields direct = self.service.feed.aof.writer.direct
        cdef bint is_direct = self.can_apply()
        cdef size_t size_max = STREAM_READ_SIZE if is_direct and (direct is None or direct.sync is None) else READ_SIZE
        cdef size_t size = len(self.rest)
        cdef ssize_t received = recv(self.fd, chunk + size, size_max, 0)
        cdef int error = errno if received < 0 else 0
        if received <= 0:
            if error != EAGAIN and error != EINTR:
                self.enter_python().on_read_failed(OSError(error, os.strerror(error)) if error else None)
            return 0
        if size:
            memcpy(chunk, PyBytes_AS_STRING(self.rest), size)
            self.rest = b""
        size += received if self.tls is None else self.decrypt(chunk + size, received)
        self.read_ms = self.service.read_monotonic_ms()
        if is_direct:
            applied = self.apply(chunk, size)
        if applied < size and self.connection is not None:
            can_keep = applied > 0 and size - applied <= CARRY_MAX
            is_buffer_full = <size_t>received == size_max  # that may have split a transaction too
            if can_keep and (self.is_rest_incomplete or (is_buffer_full and has_input(self.fd))):
                self.rest = chunk[applied:size]
            else:
                self.enter_python().data_received(chunk[applied:size])
        if self.has_tls_ended and self.connection is not None:
            self.enter_python().on_read_failed(self.tls.error)
        return 0

    cdef Py_ssize_t decrypt(self, char *data, size_t size) except -1:
        """Replace the received `data` with its plaintext, and return that size. It can be larger by one TLS record."""
        cdef list parts = []
        cdef Py_ssize_t read_size = SHORT_READ if size < SHORT_READ else TLS_RECORD_MAX
        incoming = self.tls.incoming
        try:
            incoming.write(data[:size])
            self.has_tls_ended = not read_records(self.tls, incoming, self.session, self.tls.WANT_READ, read_size, parts)
        finally:
            if incoming.pending or self.tls.outgoing.pending:
                self.tls.release_buffers()
        cdef bytes plaintext = b"".join(parts)
        memcpy(data, PyBytes_AS_STRING(plaintext), len(plaintext))
        return len(plaintext)

    cdef bytes encrypt(self, bytes data):
        """Return the bytes to send for the short `data`, like `TlsSession.encrypt`."""
        if self.tls.pending_output:
            return self.tls.encrypt(data)
        try:
            self.session.write(data)
            return self.tls.outgoing.read()
        except BaseException:
            self.tls.release_buffers()
            raise

    cdef object enter_python(self):
        """Prepare for a call of the connection, and return it."""
        self.service.counters.entries[ENTRY_PRIMARY] += 1
        self.service.needs_event_loop = True
        self.service.flush_to_python()
        return self.connection

    cdef bint can_apply(self) except -1:
        """Return whether commands may be applied now, and then only have to be added to the backlog and the AOF."""
        if self.client is None or not self.service.feed.aof.is_ready():
            return False
        if self.service.is_primary_selected:
            return True
        if not self.applier.is_allowed(self.client, self.paused_flag):
            return False
        cdef list sub_replicas = self.service.feed.primary_side.direct_links
        return sub_replicas is not None and not sub_replicas and not self.replication.pending

    cdef Py_ssize_t read_notice(self, const char *data, size_t size) except -1:
        """If `data` begins with a whole notice (node/replication/commit_notices.py), record it and return its size."""
        cdef const char *end = <const char *>memchr(data, ord("\n"), size) if size and data[0] == ord("#") else NULL
        return end + 1 - data if end != NULL and self.service.feed.notices.read(data[: end + 1 - data]) else 0

    cdef int release_reads(self) except -1:
        """Release the reads that a notice has shown to be committed, like `SynchronousReplication.on_notice`."""
        if self.synchronous is None or not self.synchronous.link:
            return 0
        if not self.service.sender.commit(self.service.node.cluster.sync.committed):
            self.enter_python()
            self.synchronous.on_notice()
        return 0

    cdef Py_ssize_t apply(self, char *chunk, size_t size) except -1:
        """Apply the first commands and notices of `chunk` like `ReplicaSide.on_data`, and return their size."""
        cdef NativeService service = self.service
        cdef bint is_ack_requested = False
        cdef size_t applied = 0, consumed = 0, start = size
        cdef ClientFields client = self.client
        while start != consumed and consumed < size and not (service.engine.has_ready_keys and applied):
            start, consumed = consumed, self.applier.apply(client, chunk, size, consumed, &is_ack_requested)
            service.is_primary_selected = True
            if client.replay_error is not None and not self.check_success():
                return size
            if applied < start:  # the commands close the gap that a notice has left
                memmove(chunk + applied, chunk + start, consumed - start)
            applied += consumed - start
            consumed += self.read_notice(chunk + consumed, size - consumed)
        cdef Batch *batch = &service.engine.batch
        self.is_rest_incomplete = start == consumed and not batch.count and batch.status == INCOMPLETE
        if consumed:
            service.counters.pending[STATS_NET_REPL_INPUT_BYTES] += consumed
            self.replica_side.last_io_ms, client.last_seen_ms = self.read_ms, service.context.now_ms
        if applied:
            self.store(chunk, applied, is_ack_requested)
        if applied < consumed:
            self.release_reads()
        return consumed

    cdef bint check_success(self) except -1:
        """Let Python handle a command that has failed, and return whether the connection goes on."""
        self.enter_python()
        return self.replica_side.check_success()

    cdef int store(self, const char *chunk, size_t applied, bint is_ack_requested) except -1:
        """Add the `applied` bytes of commands in `chunk` to the backlog and the AOF, and acknowledge them if that is due."""
        cdef NativeService service = self.service
        cdef int64_t offset = self.replication.offset + applied
        self.replication.offset = offset
        append_to_backlog(self.replication.backlog, chunk, applied)
        link = self.synchronous.link if self.synchronous is not None else 0
        cdef bint is_synchronous = link != 0
        if is_ack_requested and not is_synchronous:  # WAIT does not wait for the disk
            self.acknowledge(offset, 0)
        cdef bint is_stored = service.feed.aof.append(chunk, applied)
        if service.engine.tracking.changed.size or service.engine.has_ready_keys:
            service.needs_event_loop = True
            self.applier.notify_clients()
        if is_synchronous and is_stored:
            self.acknowledge(offset, link)
        return 0

    cdef int acknowledge(self, int64_t offset, link) except -1:
        """Send REPLCONF ACK like `ReplicaSide.send_ack`. `link` is the name of a synchronous link, or 0."""
        cdef char[20] digits
        if self.measure_stall_ms() or self.has_tls_ended or self.transport.is_closing() or (
            link and self.service.flags.is_exiting
        ):
            self.enter_python()
            self.replica_side.send_ack()
            return 0
        cdef list args = [b"REPLCONF", b"ACK", digits[: format_int64(digits, offset)]]
        if self.replication.recorder is not None:
            args += b"FACK", digits[: format_int64(digits, self.replication.reply_gate.fsynced_offset)]
        if link:
            args += b"SYNC", b"%d" % link
        data = encode_request(args)
        if self.tls is not None:
            data = self.encrypt(data)
        self.transport.write(data)
        return 0
