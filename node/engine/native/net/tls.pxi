# Sockets of clients that talk TLS: what they send is opened and served as that of others, and replies are sealed as they leave.

cdef enum:
    RECORD = 1 << 14            # no record of TLS holds more
    SEALED = 1 << 18            # so much is sealed at a time: the rest stays where limits see it
    SHORT = 1 << 10


cdef class Encrypted(Socket):
    """A client's socket behind its handshake."""

    cdef object tls             # `node/net/encryption.py`; what follows are methods of its parts
    cdef object put, read, write, get, wants_more
    cdef bytes sealed           # of it the last `unsent` bytes have still to leave

    cdef int equip(self, tls) except -1:
        self.tls = tls
        self.put, self.read, self.write, self.get = tls.incoming.write, tls.session.read, tls.session.write, tls.outgoing.read
        self.wants_more = tls.WANT_READ
        return 0

    cdef int seal(self, bytes data) except -1:
        """Put sealed bytes behind those that have not left."""
        if self.unsent:
            data = self.sealed[len(self.sealed) - self.unsent :] + data
        self.sealed, self.unsent = data, len(data)
        return 0

    cdef int feed(self, const char *data, size_t size) except -1:
        if buffer_add(&self.out, data, size):
            raise MemoryError
        return self.flush()

    cdef int receive(self) except -1:
        cdef ssize_t size = recv(self.fd, self.poller.chunk, IN_SIZE, 0)
        if size > 0:
            self.service.counters.counted[READS] += 1
            return self.open(PyBytes_FromStringAndSize(self.poller.chunk, size))
        return self.missed(size, errno)

    cdef bint reads_ahead(self) noexcept:
        return False

    cdef int open(self, bytes data) except -1:
        """Mostly it is one record, and a short one."""
        cdef Py_ssize_t room = SHORT if len(data) < SHORT else RECORD
        cdef bytes plain
        cdef bint ends = False
        self.put(data)
        try:
            plain = self.read(room)
        except self.wants_more:
            return 0
        except Exception as error:      # It was no TLS.
            return self.lose(error)
        if not plain:
            self.close()
            return 0
        if len(plain) == room or self.tls.incoming.pending:
            plain += self.tls.decrypt(b"")
            ends = self.tls.ended or self.tls.error is not None
        self.take(plain)
        if ends:
            self.close()
        return 0

    cdef int take(self, bytes plain) except -1:
        """Serve what the client has sent."""
        cdef Py_ssize_t size = len(plain)
        self.service.counters.counted[INPUT_BYTES] += size
        self.service.check_after_bytes -= size
        self.received += size
        if not self.tail.size:
            return self.serve(PyBytes_AS_STRING(plain), size)
        memcpy(self.room_behind(size), PyBytes_AS_STRING(plain), size)
        return self.serve_tail(size)

    cdef int flush(self) except -1:
        cdef ssize_t size
        cdef size_t ready
        while not self.ended:
            if not self.unsent:
                ready = min(self.out.size - self.sent, SEALED)
                if not ready:
                    break
                plain = PyBytes_FromStringAndSize(self.out.at + self.sent, ready)
                try:
                    if ready > RECORD:
                        self.seal(self.tls.encrypt(plain))
                    else:
                        self.write(plain)
                        self.seal(self.get())
                except Exception as error:      # What has come was no TLS any more.
                    return self.lose(error)
                self.went(ready)
                continue
            size = send(self.fd, PyBytes_AS_STRING(self.sealed) + len(self.sealed) - self.unsent, self.unsent, MSG_NOSIGNAL)
            if size < 0:
                if errno != EAGAIN and errno != EINTR:
                    return self.lose(OSError(errno, "send"))
                break
            self.unsent -= size
        if self.ended:
            return 0
        if self.closing and not self.unsent:
            return self.lose(None)
        return self.watch()

    cdef int leave(self) except -1:
        if self.unsent and self.out.size == self.sent:
            return self.flush()
        return Socket.leave(self)

    cdef int lose(self, error) except -1:
        cdef bytes last
        if error is None and not self.ended and not self.unsent:
            last = self.tls.create_close_notify()      # Who does not get it might think that something was cut off.
            send(self.fd, PyBytes_AS_STRING(last), len(last), MSG_NOSIGNAL)
        return Socket.lose(self, error)

    def _end(self, error):
        Socket._end(self, error)
        self.tls = self.put = self.read = self.write = self.get = None      # Much memory, and nobody else looks for it soon.

    def get_write_buffer_size(self):
        return self.out.size - self.sent + self.unsent

    def get_extra_info(self, name, default=None):
        return self.tls if name == "encryption" else Socket.get_extra_info(self, name, default)
