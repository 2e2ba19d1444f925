# The native way in front of a Connection whose socket the event loop has: other systems than Linux, unix sockets.


cdef class TransportAdapter(Link):
    """For the loop a protocol, for the client's Connection the transport."""

    cdef object transport
    cdef bint waits             # has been served as long as it may in a turn, and goes on in the next one

    def connection_made(self, transport):
        self.transport = transport
        self.connection.connection_made(self)
        self.note(self.connection.can_use_fast_path)

    def connection_lost(self, error):
        self.ended = self.closing = True
        self.usual = self.reading = False
        self.protocol.connection_lost(error)

    def eof_received(self):
        return None

    def pause_writing(self):
        self.protocol.pause_writing()

    def resume_writing(self):
        self.protocol.resume_writing()

    def data_received(self, data):
        self.service.counters.counted[READS] += 1
        self.service.counters.counted[INPUT_BYTES] += len(data)
        self.received += len(data)
        self.service.begin(1)
        if not self.tail.size:
            self.serve(PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        else:
            memcpy(self.room_behind(PyBytes_GET_SIZE(data)), PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
            self.serve_tail(PyBytes_GET_SIZE(data))
        self.service.end()

    cdef int serve_later(self) except -1:
        """Meanwhile nothing more comes in."""
        if not self.waits:
            self.waits = True
            self.transport.pause_reading()
            self.service.loop.call_soon(self._go_on)
        return 0

    def _go_on(self):
        self.waits = False
        if self.reading:
            self.transport.resume_reading()
            self.service.begin(1)
            self.serve_tail(0)
            self.service.end()

    cdef int flush(self) except -1:
        if self.out.size > self.sent:
            self.left += self.out.size - self.sent
            self.transport.write(PyBytes_FromStringAndSize(self.out.at + self.sent, self.out.size - self.sent))
            self.service.give_back(&self.out)
            self.sent = self.fresh = 0
        if self.closing:
            self.transport.close()
        return 0

    cdef int lose(self, error) except -1:
        if not self.ended:
            self.ended = self.closing = True
            self.transport.close()
        return 0

    def abort(self):
        self.ended = self.closing = True
        self.transport.abort()

    def pause_reading(self):
        self.reading = self.usual = False
        self.transport.pause_reading()

    def resume_reading(self):
        if self.closing or self.reading:
            return
        self.reading = True
        if self.tail.size:
            self.serve_later()
        else:
            self.transport.resume_reading()

    def get_write_buffer_size(self):
        return self.out.size - self.sent + self.transport.get_write_buffer_size()

    def set_write_buffer_limits(self, high=None, low=None):
        self.transport.set_write_buffer_limits(high, low)
        self.at_once = high == 0

    def get_extra_info(self, name, default=None):
        return self.transport.get_extra_info(name, default)
