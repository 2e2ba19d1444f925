# Accepts TCP clients on a listening socket in the engine's epoll.

cdef enum:
    ACCEPTS_MAX = 32  # connections accepted before the ready clients are served again


@cython.final
cdef class IpFormatter:
    """Formats IP addresses. It remembers the last one, since consecutive connections mostly have the same."""

    cdef SocketAddress last
    cdef str ip, prefix

    cdef str format(self, const SocketAddress *address):
        """Set `ip` from `address`, and return the address as CLIENT LIST shows it."""
        cdef char[64] text
        if self.ip is None or memcmp(address.ip, self.last.ip, sizeof(address.ip)):
            ip = format_ip(address, text, sizeof(text)).decode("ascii")
            self.ip, self.prefix, self.last = ip, f"[{ip}]:" if ":" in ip else f"{ip}:", address[0]
        return f"{self.prefix}{address.port}"


@cython.final
cdef class Acceptor:
    """A listening socket. Its clients inherit its socket options."""

    cdef SocketPoller poller
    cdef int fd
    cdef object create_connection, on_error
    cdef IpFormatter peers, own
    cdef str local_address  # None if the socket listens on all addresses
    cdef int64_t ready_round  # the poller's last round in which the socket was ready

    def __cinit__(self, SocketPoller poller, int fd, create_connection, on_error):
        cdef SocketAddress address
        self.poller, self.fd, self.create_connection, self.on_error = poller, fd, create_connection, on_error
        self.peers, self.own = IpFormatter(), IpFormatter()
        if read_local_address(fd, &address):
            local_address = self.own.format(&address)
            self.local_address = None if self.own.ip in ("0.0.0.0", "::") else local_address

    cdef int accept_ready(self, int64_t round) except -1:
        """Accept one connection, or several if the socket was also ready in the previous `round`.

        Most connections arrive alone, and trying to accept a second one would waste a system call.
        """
        cdef SocketAddress peer
        cdef int i, fd, count = ACCEPTS_MAX if round == self.ready_round + 1 else 1
        self.ready_round = round
        for i in range(count):
            fd = accept_socket(self.fd, &peer)
            if fd < 0:
                if errno != EAGAIN and errno != EINTR:
                    self.poller.service.needs_event_loop = True
                    self.on_error(errno)
                break
            try:
                self.start_client(fd, &peer)
            except Exception:
                log.exception("Internal error while accepting a client")
        return 0

    cdef int start_client(self, int fd, const SocketAddress *peer) except -1:
        """Start serving the client on the new socket `fd`, or close that."""
        cdef SocketTransport link
        cdef SocketAddress own
        try:
            address, local_address = self.peers.format(peer), self.local_address
            if local_address is None:
                local_address = self.own.format(&own) if read_local_address(fd, &own) else ""
            link = SocketTransport.__new__(SocketTransport, self.poller.service, self.create_connection(), self.poller)
        except BaseException:
            close(fd)
            raise
        link.fd = link.open_fd = fd
        client = link.client
        client.fd, client.ip, client.address, client.local_address = fd, self.peers.ip, address, local_address
        return link.start(True)
