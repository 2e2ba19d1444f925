# Clients' sockets on Linux: an epoll of their own, which the event loop watches as one descriptor.

cdef enum:
    IN_SIZE = 1 << 16           # what is received of a client at a time, with what was kept of it
    EVENTS = 128
    AHEAD = 16                  # so many clients are read before the first of them is served
    AHEAD_SIZE = 1 << 12        # unless one has sent so much: then there is enough to do
    AGAIN_NS = 1000000          # the event loop has its turn after so long, if some clients or other always have sent something
    TRUSTED = 1 << 20           # more is only made room for when a client has sent as much


cdef class Socket(Link):
    """A client's socket."""

    cdef SocketPoller poller
    cdef object plain               # the Python socket, which owns the descriptor
    cdef int fd
    cdef uint32_t watched           # what epoll waits for; 0 when it does not know the socket
    cdef bint deaf                  # has been woken while it was kept back, and epoll does not wait for it until that is over
    cdef bint waits                 # has been served as long as it may in a turn, and goes on in the next one
    cdef int64_t last_read          # its number among the reads of all clients
    cdef size_t unsent              # bytes that are in `out` no more and have not left: with TLS alone

    def __cinit__(self, NativeService service, connection, SocketPoller poller, plain):
        self.poller, self.plain, self.fd = poller, plain, plain.fileno()

    cdef int begin(self) except -1:
        self.poller.sockets.add(self)
        try:
            self.connection.connection_made(self)
            self.note(self.connection.can_use_fast_path)
            self.watch()
        except Exception:
            self.fail()
        return 0

    cdef int watch(self) except -1:
        """Let epoll wait for what this socket waits for."""
        cdef epoll_event event
        cdef uint32_t wanted = (EPOLLIN if self.reading else 0) | (EPOLLOUT if self.out.size > self.sent or self.unsent else 0)
        if self.deaf:
            wanted = 0
        if wanted == self.watched or self.ended:
            return 0
        event.events, event.data.ptr = wanted, <void *>self
        how = EPOLL_CTL_DEL if not wanted else EPOLL_CTL_MOD if self.watched else EPOLL_CTL_ADD
        if epoll_ctl(self.poller.epoll, how, self.fd, &event):
            raise OSError(errno, "epoll_ctl")
        self.watched = wanted
        return 0

    cdef int go_on(self) except -1:
        if self.deaf and not self.kept_back:
            self.deaf = False
            self.watch()
            if self.tail.size and self.reading:
                self.serve_later()
        return 0

    cdef int flush(self) except -1:
        cdef ssize_t size
        if self.ended:
            return 0
        if self.out.size == self.sent:      # The connection has taken back what was to be sent.
            return self.watch()
        size = send(self.fd, self.out.at + self.sent, self.out.size - self.sent, MSG_NOSIGNAL)
        if size < 0:
            if errno != EAGAIN and errno != EINTR:
                return self.lose(OSError(errno, "send"))
            size = 0
        self.went(size)
        if self.closing and self.out.size == self.sent:
            return self.lose(None)
        return self.watch()

    cdef bint is_clear(self) noexcept:
        """Whether all that it was to send is out."""
        return not self.closing and self.out.size == self.sent and not self.unsent

    cdef int feed(self, const char *data, size_t size) except -1:
        """Send a replica, which is clear, what follows in the stream."""
        cdef ssize_t gone = send(self.fd, data, size, MSG_NOSIGNAL)
        if gone < 0:
            if errno != EAGAIN and errno != EINTR:
                return self.lose(OSError(errno, "send"))
            gone = 0
        self.left += gone
        if <size_t>gone < size:
            if buffer_add(&self.out, data + gone, size - gone):
                raise MemoryError
            self.watch()
            self.watch_level()
        return 0

    cdef bint reads_ahead(self) noexcept:
        """Whether it may be read although its turn is still to come."""
        return self.reading and not self.tail.size and not self.waits and not self.kept_back

    cdef int take_ahead(self, char *data, ssize_t size, int error) except -1:
        """This was received before others were served, who may have changed what this client may do."""
        if self.ended:
            return 0
        if size <= 0:
            return self.missed(size, error)
        self.count(size)
        if self.reading:
            return self.serve(data, size)
        if buffer_add(&self.tail, data, size):
            raise MemoryError
        return 0

    cdef int count(self, ssize_t size) except -1:
        self.service.counters.counted[READS] += 1
        self.service.counters.counted[INPUT_BYTES] += size
        self.service.check_after_bytes -= size
        self.received += size
        self.last_read = self.poller.crowd.read(self.last_read)
        return 0

    cdef int receive(self) except -1:
        """Read once, to where the beginning of a request is kept if there is one."""
        cdef size_t room = IN_SIZE
        cdef char *to = self.poller.chunk
        cdef ssize_t size
        if self.tail.size:
            room = min(self.missing, max(TRUSTED, self.tail.size))
            if not (self.is_long and self.missing):     # What came behind a long argument would have it copied.
                room = max(IN_SIZE, room)
            to = self.room_behind(room)
        size = recv(self.fd, to, room, 0)
        if size > 0:
            self.count(size)
            return self.serve_tail(size) if self.tail.size else self.serve(to, size)
        return self.missed(size, errno)

    cdef int missed(self, ssize_t size, int error) except -1:
        """Nothing was received."""
        if size == 0:
            self.close()
        elif error != EAGAIN and error != EINTR:
            self.lose(OSError(error, "recv"))
        return 0

    cdef int lose(self, error) except -1:
        if self.ended:
            return 0
        self.ended = self.closing = True
        self.usual = self.reading = False
        if self.watched:
            epoll_ctl(self.poller.epoll, EPOLL_CTL_DEL, self.fd, NULL)
        self.fd = -1
        self.service.loop.call_soon(self._end, error)
        return 0

    def _end(self, error):
        self.plain.close()
        self.poller.sockets.discard(self)
        self.protocol.connection_lost(error)
        free(self.out.at)       # Its connection refers to this and is referred to, so it may be around for a while.
        self.out.at, self.out.size, self.out.room, self.sent = NULL, 0, 0, 0
        self.drop_tail()

    cdef int serve_later(self) except -1:
        if not self.waits:
            if not self.poller.waiting:
                self.service.loop.call_soon(self.poller.poll)
            self.waits = True
            self.poller.waiting.append(self)
        return 0

    def pause_reading(self):
        self.reading = self.usual = False
        self.watch()

    def resume_reading(self):
        if self.closing or self.reading:
            return
        self.reading = True
        self.watch()
        if self.tail.size:
            self.serve_later()

    def get_extra_info(self, name, default=None):
        if name == "socket":
            return self.plain
        if name == "peername" or name == "sockname":
            try:
                return self.plain.getpeername() if name == "peername" else self.plain.getsockname()
            except OSError:     # It has gone already.
                return default
        return default


cdef class SocketPoller:
    """All sockets of clients, and the one descriptor that is readable when any of them is."""

    cdef NativeService service
    cdef int epoll
    cdef set sockets
    cdef list waiting           # who has been served as long as it may, and has sent more
    cdef Crowd crowd
    cdef char *chunk
    cdef epoll_event[EVENTS] events
    cdef Sent[AHEAD] sent
    cdef int[AHEAD] errors

    def __cinit__(self, NativeService service):
        self.service = service
        self.sockets, self.waiting, self.crowd = set(), [], Crowd()
        self.chunk = <char *>malloc(AHEAD * IN_SIZE)      # What was never used of it takes no memory.
        self.epoll = epoll_create1(EPOLL_CLOEXEC)
        if self.chunk == NULL or self.epoll < 0:
            raise OSError(errno, "epoll_create1")

    def __dealloc__(self):
        free(self.chunk)
        if self.epoll >= 0:
            close(self.epoll)

    def fileno(self):
        return self.epoll

    def add(self, plain, connection):
        """A client has connected. plain: its socket, which does not block."""
        cdef Socket link = Socket(self.service, connection, self, plain)
        link.begin()

    def add_tls(self, plain, connection, tls, bytes come, bytes owed):
        """A client has shaken hands. come: what it has sent since. owed: what it is still to get of the handshake."""
        cdef Encrypted link = Encrypted(self.service, connection, self, plain)
        link.equip(tls)
        link.seal(owed)
        self.service.begin(1)
        link.begin()
        try:
            link.flush()
            if come and link.reading:
                link.take(come)
        except Exception:
            link.fail()
        self.service.end()

    def poll(self):
        """Some clients have sent something, or can be sent more. While these are served others do: that is looked for here first,
        unless something may be left for the event loop."""
        cdef uint64_t until = ticks_now() + <uint64_t>(AGAIN_NS / self.service.counters.ns_per_tick)
        while self.serve_ready(until):
            pass

    cdef bint serve_ready(self, uint64_t until) except -1:
        """Serve all who are ready, and who have waited. Returns whether to look for others, which is so until that time."""
        cdef int at = 0, count = self.find_ready()
        cdef Socket link
        cdef list waiting = self.waiting
        if count == 0 and not waiting:
            return self.service.in_turn and self.service.end()
        self.waiting = []
        self.service.begin(count + len(waiting))
        while at < count and self.service.check_after_bytes >= 0:      # Else the others have their turn when all have been looked at.
            at += self.serve_some(at, min(count - at, AHEAD))
        for link in waiting:
            link.waits = False
            self.wake(link, 0)
        return self.service.end(not self.waiting and ticks_now() < until)

    cdef int find_ready(self) noexcept:
        """Fill `events`, and return how many there are. Within a turn, when all replies have left, a few may wait for more."""
        cdef int more, count = epoll_wait(self.epoll, self.events, EVENTS, 0)
        cdef long wait_ns = self.service.settings.gather_ns
        cdef uint64_t began
        if not (self.crowd.is_worth_waiting(count, self.service.engine.call.now_ms) and wait_ns and self.service.in_turn):
            return count
        began = ticks_now()
        with nogil:
            sleep_ns(wait_ns)
        self.service.began_ticks += ticks_now() - began     # INFO tells how long turns have worked.
        more = epoll_wait(self.epoll, self.events, EVENTS, 0)
        self.crowd.waited(more - count)
        return more

    cdef int serve_some(self, int first, int most) except -1:
        """Serve some of those who are ready, of whom most have sent one request: what all of them need comes from memory while the
        first ones are served. Returns how many."""
        cdef int at, count = 0
        cdef ssize_t size = 0
        cdef Sent *sent
        cdef Socket link
        cdef object database = None
        cdef const Slots *slots = NULL
        while count < most and size < AHEAD_SIZE:
            sent, link = &self.sent[count], <Socket>self.events[first + count].data.ptr
            sent.chunk = NULL
            if self.events[first + count].events == EPOLLIN and link.reads_ahead():
                if link.database is not database:
                    database, slots = link.database, slots_of(link.database)
                sent.chunk, sent.slots = self.chunk + count * IN_SIZE, slots
                size = sent.size = recv(link.fd, self.chunk + count * IN_SIZE, IN_SIZE, 0)
                if size < 0:
                    self.errors[count] = errno
            else:
                sent.size = 0
            count += 1
        if count > 1:
            ask_for_first(self.service.engine, self.sent, count)
        for at in range(count):
            link = <Socket>self.events[first + at].data.ptr
            if self.sent[at].chunk == NULL:
                self.wake(link, self.events[first + at].events)
                continue
            try:
                link.take_ahead(<char *>self.sent[at].chunk, self.sent[at].size, self.errors[at])
            except Exception:
                link.fail()
        return count

    cdef int wake(self, Socket link, uint32_t events) except -1:
        """A socket can be used (or, with no event, it is the client's turn again)."""
        try:
            if link.kept_back:
                link.deaf = True
                return link.watch()
            if events & EPOLLOUT:
                link.flush()
            if not link.reading or link.waits:
                return 0
            if not events:
                link.serve_tail(0)
            elif events & ~EPOLLOUT:
                link.receive()
        except Exception:
            link.fail()
        return 0
