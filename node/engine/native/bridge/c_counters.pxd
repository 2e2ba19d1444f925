"""Objects in Python that C counts in: counted.h."""

from libc.stdint cimport int64_t

cdef extern from "bridge/counters.h":
    ctypedef struct Class:
        pass
    Class COMMAND, STATS, CLIENT, GUARD, CONTEXT
    int CALLS, NSEC
    int INPUT_BYTES, OUTPUT_BYTES, READS, WRITES, HITS, MISSES, EVICTED, TURNS, TURNS_NS, STATS_SLOTS
    int LAST_SEEN, LAST_REQUEST, WRITE_OFFSET, UNUSUAL, CLIENT_DATABASE, RESP, SENT
    int UNTIL, ANSWERS, ASKS, BEHIND
    int NOW
    int counted_find() except -1
    int slot_set(object owner, const Class *of, int slot, int64_t number) except -1
    int slot_add(object owner, const Class *of, int slot, int64_t more) except -1
    void slot_put(object owner, const Class *of, int slot, object value)
    int64_t slot_number(object owner, const Class *of, int slot)
    int64_t slot_time(object owner, const Class *of, int slot)
    int backlog_add(object backlog, const char *data, size_t size) except -1
