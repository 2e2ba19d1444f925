# A client's connection as the native way has it: for its `Connection` in Python it is the asyncio transport.

cdef enum:
    HIGH = 1 << 16


cdef class Link:
    """What `Socket` and `TransportAdapter` have in common. The bytes in `out` are replies; those before `sent` are gone already."""

    cdef NativeService service
    cdef readonly object connection      # serves what is not native; None once another protocol has taken over
    cdef object protocol                 # whom an asyncio transport would tell what happens
    cdef object client                   # what the node knows of it
    cdef object database                 # the client's, as of its last request in Python; so is `resp`
    cdef int resp
    cdef bint readonly                   # it has said READONLY
    cdef Grant grant                     # what its user may do for sure; None: everything
    cdef Command *last                   # what it was told to have asked for last; NULL when Python has told it
    cdef size_t wrote                    # where its writes end in the stream that was not handed over yet; 0 without any
    cdef bint usual                      # whether nothing is held back for this client, and nothing about it is odd
    cdef bint closing, ended, reading
    cdef bint leaves                     # is among those whose replies leave at the end of the turn
    cdef bint answered                   # there are replies, from `fresh` on, that the guard has still to let go
    cdef bint late                       # they say what replicas were not told when they were made
    cdef bint congested                  # the protocol was told to pause, since so much is unsent
    cdef bint kept_back                  # what it has to send waits for the disk, and so does what it asks for meanwhile
    cdef bint newer                      # there is more to send by now, which may have to wait longer
    cdef bint at_once                    # what is written does not wait for the end of the turn
    cdef size_t fresh, sent, high
    cdef int64_t received, left, served  # in all: bytes, and requests that took the native way
    cdef Buffer out
    cdef Buffer tail                     # what was received and not served yet
    cdef object long                     # the bytearray in which `tail` lies while a long argument comes, which may become a value
    cdef bint is_long                    # whether there is one
    cdef size_t missing                  # how much has to come at least before that can go on

    def __cinit__(self, NativeService service, connection, *_):
        self.service = service
        self.connection = self.protocol = connection
        self.client = connection.client
        self.reading = True
        self.high = HIGH

    def __dealloc__(self):
        free(self.out.at)
        if not self.is_long:
            free(self.tail.at)

    cdef char *room_behind(self, size_t size) except NULL:
        """Room for so many more bytes behind what is kept."""
        cdef char *to
        if self.missing > TEXT_MAX and not self.is_long:
            self.long = PyByteArray_FromStringAndSize(self.tail.at, self.tail.size)
            self.is_long = True
            free(self.tail.at)
        if self.is_long:
            PyByteArray_Resize(self.long, self.tail.size + size)
            self.tail.at, self.tail.room = PyByteArray_AS_STRING(self.long), self.tail.size + size
        to = buffer_room(&self.tail, size)
        if to == NULL:
            raise MemoryError
        return to

    cdef void drop_tail(self) noexcept:
        """Nothing is kept any more."""
        if not self.is_long:
            free(self.tail.at)
        self.long, self.is_long = None, False
        self.tail.at, self.tail.size, self.tail.room = NULL, 0, 0

    cdef int note(self, bint usual) except -1:
        """Python has served this client, after which it may be in another state."""
        self.usual = usual and self.reading
        self.last = NULL
        self.database, self.resp = self.client.database, self.client.resp
        self.readonly = self.client.slow_path_flags & self.service.readonly
        self.grant = self.client.grant
        return 0

    cdef int serve(self, const char *data, size_t size) except -1:
        """Serve these bytes, behind which nothing is kept yet, and keep what is not served."""
        cdef size_t done = self.service.serve(self, data, size)
        if done < size and not self.closing:
            if buffer_add(&self.tail, data + done, size - done):
                raise MemoryError
            if self.service.out_of_time:
                self.serve_later()
        return 0

    cdef int serve_tail(self, size_t come) except -1:
        """So many bytes have come behind those that were kept: serve all of them."""
        cdef size_t done
        self.tail.size += come
        if come < self.missing:
            self.missing -= come
            return 0
        if self.is_long:
            self.service.engine.call.chunk = <PyObject *>self.long
        try:
            done = self.service.serve(self, self.tail.at, self.tail.size)
        finally:
            self.service.engine.call.chunk = NULL
        if self.closing or done == self.tail.size:
            self.drop_tail()
            return 0
        memmove(self.tail.at, self.tail.at + done, self.tail.size - done)
        self.tail.size -= done
        return self.serve_later() if self.service.out_of_time else 0

    cdef int serve_later(self) except -1:
        """There is more to serve, when others have had their turn."""
        raise NotImplementedError

    cdef int go_on(self) except -1:
        """It may have been kept back, and is no more."""
        return 0

    # Leaving ------------------------------------------------------------------------------------------------------------

    cdef int leave(self) except -1:
        """The turn is over: send what is there, if it may leave."""
        cdef int64_t until_ns = self.service.answers_ns if self.late else self.service.until_ns
        if self.answered and self.service.guard is not None and self.service.ended_ns >= until_ns:
            self.hold_back()
        self.answered = self.late = False
        if self.out.size > self.sent:
            self.flush()
        elif self.closing:
            self.lose(None)
        return 0

    cdef int hold_back(self) except -1:
        """The time to answer is past: let the connection find out what that means. It may take the replies back."""
        self.fresh = max(self.fresh, self.sent)     # What was not to wait for the end of the turn is gone.
        data = PyBytes_FromStringAndSize(self.out.at + self.fresh, self.out.size - self.fresh)
        closing, self.closing = self.closing, False
        if self.connection is None or not self.connection.withhold_native_replies(data):
            self.closing = closing
        elif not self.ended:
            self.out.size = self.fresh
            self.usual = False
        return 0

    cdef int flush(self) except -1:
        """Send as much as can be sent now."""
        raise NotImplementedError

    cdef int lose(self, error) except -1:
        """The connection is at its end: nothing more is sent or received, and its protocol will hear of it."""
        raise NotImplementedError

    cdef int fail(self) except -1:
        """An exception that nobody expected: it costs this client its connection, and nobody else anything."""
        log.exception("Internal error on a client's connection")
        return self.lose(None)

    cdef int went(self, size_t size) except -1:
        """So many bytes have left."""
        cdef size_t left
        self.left += size
        self.sent += size
        left = self.out.size - self.sent
        if left == 0:
            self.service.give_back(&self.out)
            self.sent = self.fresh = 0
        elif self.sent > left:
            memmove(self.out.at, self.out.at + self.sent, left)
            self.fresh -= min(self.fresh, self.sent)
            self.out.size, self.sent = left, 0
        return self.watch_level()

    cdef int watch_level(self) except -1:
        """Tell the protocol when much is unsent, and when that is over."""
        cdef size_t left = self.out.size - self.sent
        if left > self.high:
            self.service.handed = True
            if not self.congested:
                self.congested = True
                self.protocol.pause_writing()
            if self.connection is not None:
                self.connection.enforce_output_limit()
        elif self.congested and left <= self.high // 4:
            self.congested = False
            self.protocol.resume_writing()
        return 0

    def follow_stream(self):
        """What is written from here on tells of what replicas have not been told yet: it leaves behind that."""
        if not self.answered:
            self.answered, self.fresh = True, self.out.size
        self.late = True
        self.service.leave_later(self)

    def reconsider(self):
        """The client may not be what it was, by what others did: what it sends next is for Python, which tells how it goes on."""
        self.usual = False

    # As a transport -----------------------------------------------------------------------------------------------------

    def write(self, data):
        cdef const char *at
        cdef Py_ssize_t size
        cdef bytes text = data if type(data) is bytes else bytes(data)
        at, size = PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text)
        if self.closing or self.ended or not size:
            return
        if buffer_add(&self.out, at, size):
            raise MemoryError
        if self.at_once:
            self.flush()
            return
        self.service.leave_later(self)
        if self.out.size - self.sent > self.high and not self.congested:
            self.congested = True
            self.protocol.pause_writing()

    def close(self):
        """End the connection when everything that was written is out."""
        if self.closing or self.ended:
            return
        self.closing = True
        self.pause_reading()
        self.service.leave_later(self)

    def abort(self):
        self.lose(None)

    def is_closing(self):
        return self.closing or self.ended

    def get_write_buffer_size(self):
        return self.out.size - self.sent

    def totals(self):
        """Bytes received and sent, and requests that were served natively, since the connection began."""
        return self.received, self.left, self.served

    @property
    def unserved_size(self):
        return self.tail.size

    def set_write_buffer_limits(self, high=None, low=None):
        self.high = HIGH if high is None else high
        self.at_once = self.high == 0

    def set_protocol(self, protocol):
        """Let another protocol have what is received from here on; natively nothing is served any more."""
        if protocol is not self.connection:
            self.connection = None
            self.usual = False
        self.protocol = protocol

    def get_protocol(self):
        return self.protocol
