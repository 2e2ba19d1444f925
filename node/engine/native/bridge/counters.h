/* The Python objects whose counters INFO, CLIENT LIST and related commands report. The counters are Python ints in
 * __slots__. Adding to one takes two calls here, whereas Cython would go through the interpreter's attribute lookup. */
#ifndef HASHSLOT_BRIDGE_COUNTERS_H
#define HASHSLOT_BRIDGE_COUNTERS_H
#include "bridge/pyclass.h"

enum { CALLS, NSEC, NATIVE_CALLS };

static ClassLayout COMMAND = {"hashslot.node.engine.registry", "Command", {"calls", "nsec", "native_calls"}, NULL, {0}};

enum { INPUT_BYTES, OUTPUT_BYTES, READS, WRITES, HITS, MISSES, EVICTED, EXPIRED, ITERATIONS, ITERATIONS_NS, STATS_ATTRS };

static ClassLayout STATS = {
    "hashslot.node.engine.stats",
    "Stats",
    {
        "net_input_bytes",
        "net_output_bytes",
        "total_reads_processed",
        "total_writes_processed",
        "keyspace_hits",
        "keyspace_misses",
        "evicted_keys",
        "expired_keys",
        "event_loop_cycles",
        "event_loop_ns",
    },
    NULL,
    {0},
};

enum { LAST_SEEN, LAST_REQUEST, WRITE_OFFSET, SLOW_PATH_FLAGS, CLIENT_DATABASE, RESP, SENT };

static ClassLayout CLIENT = {
    "hashslot.node.engine.client",
    "Client",
    {"last_seen_ms", "last_request", "write_offset", "slow_path_flags", "database", "resp", "sent"},
    NULL,
    {0},
};

enum { RING, RING_POSITION, RING_END, RING_LENGTH, RING_SIZE };

static ClassLayout BACKLOG = {
    "hashslot.node.replication.backlog", "Backlog", {"_ring", "_write_index", "end_offset", "length", "size"}, NULL, {0}};

enum { LEASE_END, WRITE_REPLIES_UNTIL, REPORT_WRITES_AT };

static ClassLayout GUARD = {
    "hashslot.node.engine.gate", "LeaseGuard", {"lease_end_ns", "reply_until_ns", "report_writes_at_ns"}, NULL, {0}};

enum { NOW };

static ClassLayout CONTEXT = {"hashslot.node.engine.context", "Context", {"now_ms"}, NULL, {0}};

/* Resolve the classes above. Return 0, or -1 with ImportError set if one does not match its description. */
static inline int resolve_counter_classes(void) {
    ClassLayout *classes[] = {&COMMAND, &STATS, &CLIENT, &BACKLOG, &GUARD, &CONTEXT};
    int missing = 0;
    for (size_t i = 0; i < sizeof classes / sizeof *classes; i++) missing |= class_resolve(classes[i]);
    if (!missing) return 0;
    PyErr_SetString(PyExc_ImportError,
                    "node/engine/native/bridge/counters.h names a class or attribute that does not exist");
    return -1;
}

/* Set an attribute to an integer. Return -1 if out of memory. */
static inline int attr_set_int(PyObject *object, const ClassLayout *class, int attr, int64_t number) {
    PyObject *value = PyLong_FromLongLong(number);
    if (!value) return -1;
    attr_set(object, class, attr, value);
    return 0;
}

/* Add `amount` to an integer attribute. Return -1 if out of memory. */
static inline int attr_add_int(PyObject *object, const ClassLayout *class, int attr, int64_t amount) {
    return amount ? attr_set_int(object, class, attr, attr_get_int(object, class, attr) + amount) : 0;
}

/* Return an attribute that is a time in ns. A value beyond 64 bits means never, and gives INT64_MAX. */
static inline int64_t attr_get_time_ns(PyObject *object, const ClassLayout *class, int attr) {
    int overflow;
    int64_t time = PyLong_AsLongLongAndOverflow(attr_get(object, class, attr), &overflow);
    return overflow ? INT64_MAX : time;
}

/* Append to the replication backlog, like `Backlog.append`. Return -1 if out of memory. */
static inline int backlog_append(PyObject *backlog, const char *data, size_t size) {
    PyObject *bytes = attr_get(backlog, &BACKLOG, RING);
    size_t ring_size = (size_t)attr_get_int(backlog, &BACKLOG, RING_SIZE),
           pos = (size_t)attr_get_int(backlog, &BACKLOG, RING_POSITION);
    int64_t length = attr_get_int(backlog, &BACKLOG, RING_LENGTH) + (int64_t)size;
    size_t retained = size < ring_size ? size : ring_size, first = retained < ring_size - pos ? retained : ring_size - pos;
    if ((size_t)PyByteArray_GET_SIZE(bytes) < pos + first && PyByteArray_Resize(bytes, (Py_ssize_t)(pos + first))) return -1;
    char *ring = PyByteArray_AS_STRING(bytes);
    memcpy(ring + pos, data + size - retained, first);
    memcpy(ring, data + size - retained + first, retained - first);
    if (attr_set_int(backlog, &BACKLOG, RING_POSITION, (int64_t)((pos + retained) % ring_size))) return -1;
    if (attr_set_int(backlog, &BACKLOG, RING_LENGTH, length < (int64_t)ring_size ? length : (int64_t)ring_size)) return -1;
    return attr_add_int(backlog, &BACKLOG, RING_END, (int64_t)size);
}

#endif
