# TLS client sockets. Input is decrypted and then served like any other; replies are encrypted as they are sent.

cdef enum:
    TLS_RECORD_MAX = 1 << 14  # maximum plaintext in a TLS record
    ENCRYPT_MAX = 1 << 18  # bytes encrypted at a time; the rest stays where output buffer limits count it
    SHORT_READ = 1 << 10


cdef object get_ssl_object(tls):
    """Return the object that reads and writes the plaintext of a `TlsSession`. `ssl.SSLObject` only forwards, in Python."""
    return getattr(tls.session, "_sslobj", tls.session)


cdef bint read_records(tls, incoming, session, want_read_error, Py_ssize_t read_size, list parts) except -1:
    """Append the plaintext of the complete records in `incoming` to `parts`, like `TlsSession.decrypt`.

    Return False if the peer has ended the session or has sent invalid data, which sets `tls.error`.
    """
    try:
        while incoming.pending or session.pending():
            record = session.read(read_size)
            if not record:
                return False
            parts.append(record)
    except want_read_error:
        pass
    except OSError as error:  # includes ssl.SSLError
        tls.error = error
        return False
    return True


cdef class TlsTransport(SocketTransport):
    """A client socket after its TLS handshake."""

    cdef object tls  # see node/net/transport/encryption.py; the attributes below cache its bound methods
    cdef object incoming, outgoing, write_incoming, read_plaintext, write_plaintext, read_outgoing, want_read_error
    cdef bytes ciphertext  # its last `unsent` bytes have not been sent yet

    cdef int attach_tls(self, tls) except -1:
        """Use the TLS session `tls` for this socket."""
        self.tls = tls
        self.incoming, self.write_incoming = tls.incoming, tls.incoming.write
        session = get_ssl_object(tls)
        self.read_plaintext, self.write_plaintext = session.read, session.write
        self.outgoing, self.read_outgoing = tls.outgoing, tls.outgoing.read
        self.want_read_error = tls.WANT_READ
        return 0

    cdef int queue_ciphertext(self, bytes data) except -1:
        """Append encrypted bytes to those that have not been sent yet."""
        if self.unsent:
            data = self.ciphertext[len(self.ciphertext) - self.unsent :] + data
        self.ciphertext, self.unsent = data, len(data)
        return 0

    cdef int send_stream(self, const char *data, size_t size) except -1:
        if not buffer_append(&self.out, data, size):
            raise MemoryError
        return self.flush()

    cdef int receive(self) except -1:
        cdef ssize_t size = recv(self.fd, self.poller.chunk, READ_SIZE, 0)
        if size > 0:
            self.service.counters.pending[STATS_TOTAL_READS_PROCESSED] += 1
            return self.decrypt_and_serve(PyBytes_FromStringAndSize(self.poller.chunk, size))
        return self.on_empty_read(size, errno)

    cdef bint can_read_ahead(self) noexcept:
        return False

    cdef int decrypt_and_serve(self, bytes data) except -1:
        """Decrypt received bytes and execute the requests. Optimized for a single short record."""
        cdef Py_ssize_t read_size = SHORT_READ if len(data) < SHORT_READ else TLS_RECORD_MAX
        cdef bytes plaintext = b""
        cdef bint at_eof = False
        try:
            self.write_incoming(data)
            plaintext = self.read_plaintext(read_size)
            at_eof = not plaintext
            if len(plaintext) == read_size or (plaintext and self.incoming.pending):
                parts = [plaintext]
                at_eof = not read_records(
                    self.tls, self.incoming, get_ssl_object(self.tls), self.want_read_error, TLS_RECORD_MAX, parts
                )
                plaintext = b"".join(parts)
        except self.want_read_error:
            pass
        except Exception as error:  # invalid TLS data
            self.tls.release_buffers()
            return self.disconnect(error)
        if at_eof or self.outgoing.pending:
            self.tls.release_buffers()
            self.queue_ciphertext(self.tls.take_pending_output())
            self.update_epoll()
        if plaintext:
            self.serve_plaintext(plaintext)
        if at_eof:
            self.close()
        return 0

    cdef int serve_plaintext(self, bytes plaintext) except -1:
        """Execute the requests in decrypted input."""
        cdef Py_ssize_t size = len(plaintext)
        self.service.counters.pending[STATS_NET_INPUT_BYTES] += size
        self.service.check_after_bytes -= size
        self.total_received += size
        if not self.input.size:
            return self.serve(PyBytes_AS_STRING(plaintext), size)
        memcpy(self.reserve_input(size), PyBytes_AS_STRING(plaintext), size)
        return self.serve_buffered(size)

    cdef int flush(self) except -1:
        cdef ssize_t size
        cdef size_t ready, start
        while not self.ended:
            if not self.unsent:
                ready = min(self.out.size - self.sent, ENCRYPT_MAX)
                if not ready:
                    self.ciphertext = b""
                    break
                try:
                    for start in range(0, ready, TLS_RECORD_MAX):
                        self.write_plaintext(self.out.data[self.sent + start : self.sent + min(ready, start + TLS_RECORD_MAX)])
                    self.queue_ciphertext(self.read_outgoing())
                except Exception as error:  # the session has failed on invalid input
                    self.tls.release_buffers()
                    return self.disconnect(error)
                self.on_sent(ready)
                continue
            size = send(
                self.fd, PyBytes_AS_STRING(self.ciphertext) + len(self.ciphertext) - self.unsent, self.unsent, MSG_NOSIGNAL
            )
            if size < 0:
                if errno != EAGAIN and errno != EINTR:
                    return self.disconnect(OSError(errno, "send"))
                self.check_water_marks()
                break
            self.unsent -= size
        if self.ended:
            return 0
        if self.closing and not self.unsent:
            return self.disconnect(None)
        return self.update_epoll()

    cdef int send_output(self) except -1:
        if self.unsent and self.out.size == self.sent:
            return self.flush()
        return SocketTransport.send_output(self)

    cdef int disconnect(self, error) except -1:
        cdef bytes close_notify
        if error is None and not self.ended and not self.unsent:
            close_notify = self.tls.create_close_notify()  # without it, the peer may suspect truncation
            send(self.fd, PyBytes_AS_STRING(close_notify), len(close_notify), MSG_NOSIGNAL)
        return SocketTransport.disconnect(self, error)

    def finish_disconnect(self, error):
        SocketTransport.finish_disconnect(self, error)
        # Frees a lot of memory before the cycle collector would.
        self.tls = self.incoming = self.outgoing = self.write_incoming = None
        self.read_plaintext = self.write_plaintext = self.read_outgoing = None

    def get_write_buffer_size(self):
        return self.out.size - self.sent + self.unsent

    def get_extra_info(self, name, default=None):
        return self.tls if name == "encryption" else SocketTransport.get_extra_info(self, name, default)
