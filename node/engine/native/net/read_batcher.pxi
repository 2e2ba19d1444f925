# When it pays to let requests gather (`client-gather-us`).
#
# A node that is faster than its clients falls asleep after each request and is woken for the next one, which costs both sides
# about as much as the request. A short sleep that nobody interrupts gives it a dozen at a time. That must not slow clients down
# that wait for this node alone: so it is only for many that take turns.

cdef enum:
    CROWD = 16                  # so many clients are a crowd
    CROWD_MS = 1000             # for so long after they were all ready at one moment
    STEADY = 64                 # so many reads in a row were of clients that had let a crowd of others go first
    ENOUGH = 8                  # so many that are ready are served at once


@cython.final
cdef class Crowd:
    """Tells from the order in which clients are read whether many of them take turns."""

    cdef int64_t reads          # of all clients
    cdef int64_t steady_from    # since which of those no client has come right back
    cdef int64_t seen_ms        # when a crowd was ready at one moment

    cpdef int64_t read(self, int64_t last) noexcept:
        """A client is read. Returns the number of this read; last: that of the client's read before."""
        self.reads += 1
        if self.reads - last <= CROWD:
            self.steady_from = self.reads
        return self.reads

    cpdef bint is_worth_waiting(self, int ready, int64_t now_ms) noexcept:
        """So many clients are ready: whether to wait for more. One caller that goes round a pool of connections is no crowd."""
        if ready >= CROWD:
            self.seen_ms = now_ms
        return ready < ENOUGH and self.reads - self.steady_from >= STEADY and 0 <= now_ms - self.seen_ms < CROWD_MS

    cpdef void waited(self, int come) noexcept:
        """So many clients became ready during a wait. If none did, the crowd has to show itself anew."""
        if come <= 0:
            self.steady_from = self.reads
