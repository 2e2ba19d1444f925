"""Cython declarations for bridge/counters.h and bridge/pyclass.h, which document them, and for the generated layouts."""

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t

cdef extern from "bridge/counters.h":
    int COMMAND_HANDLER, COMMAND_FAILED, COMMAND_DECLINED_FOR_REQUEST
    ctypedef struct ClassLayout:
        pass
    ClassLayout COMMAND_CLASS, STATS_CLASS, CLIENT_CLASS, NODE_FLAGS_CLASS
    int COMMAND_CALLS, COMMAND_NSEC, COMMAND_NATIVE_CALLS
    int STATS_NET_INPUT_BYTES, STATS_NET_OUTPUT_BYTES, STATS_TOTAL_READS_PROCESSED, STATS_TOTAL_WRITES_PROCESSED
    int STATS_KEYSPACE_HITS, STATS_KEYSPACE_MISSES, STATS_EVICTED_KEYS, STATS_EXPIRED_KEYS, STATS_EVENT_LOOP_CYCLES
    int STATS_EVENT_LOOP_NS, STATS_NET_REPL_INPUT_BYTES, STATS_NET_REPL_OUTPUT_BYTES, STATS_SCRIPT_CALLS, STATS_ATTRS
    int CLIENT_LAST_REQUEST, CLIENT_SLOW_PATH_FLAGS, CLIENT_DATABASE, CLIENT_RESP
    int NODE_FLAGS_MASK
    bint resolve_counter_classes() except 0
    bint attr_set_int(object owner, const ClassLayout *layout, int attr, int64_t number) except 0
    bint attr_add_int(object owner, const ClassLayout *layout, int attr, int64_t amount) except 0
    void attr_set(object owner, const ClassLayout *layout, int attr, object value)
    PyObject *get_attribute "attr_get"(object owner, const ClassLayout *layout, int attr)
    int64_t attr_get_int(object owner, const ClassLayout *layout, int attr)
    void list_clear_for_reuse(list elements)
