"""Cython declarations for bridge/counters.h and bridge/pyclass.h, which document them."""

from libc.stdint cimport int64_t

cdef extern from "bridge/counters.h":
    ctypedef struct ClassLayout:
        pass
    ClassLayout COMMAND, STATS, CLIENT, GUARD, CONTEXT
    int CALLS, NSEC, NATIVE_CALLS
    int INPUT_BYTES, OUTPUT_BYTES, READS, WRITES, HITS, MISSES, EVICTED, EXPIRED, ITERATIONS, ITERATIONS_NS, STATS_ATTRS
    int LAST_SEEN, LAST_REQUEST, WRITE_OFFSET, SLOW_PATH_FLAGS, CLIENT_DATABASE, RESP, SENT
    int LEASE_END, WRITE_REPLIES_UNTIL, REPORT_WRITES_AT
    int NOW
    int resolve_counter_classes() except -1
    int attr_set_int(object owner, const ClassLayout *layout, int attr, int64_t number) except -1
    int attr_add_int(object owner, const ClassLayout *layout, int attr, int64_t amount) except -1
    void attr_set(object owner, const ClassLayout *layout, int attr, object value)
    void attr_copy(object owner, const ClassLayout *layout, int attr, object source, const ClassLayout *of, int source_attr)
    int64_t attr_get_int(object owner, const ClassLayout *layout, int attr)
    int64_t attr_get_time_ns(object owner, const ClassLayout *layout, int attr)
    int backlog_append(object backlog, const char *data, size_t size) except -1
