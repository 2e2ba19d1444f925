/* The objects in Python that hold what INFO, CLIENT LIST and their kin show, as C finds them. Their counters are Python's
 * numbers in slots: to add to one costs two calls here, and a walk through the interpreter from Cython. */
#ifndef HASHSLOT_COUNTED_H
#define HASHSLOT_COUNTED_H
#include "bridge/pyclass.h"

enum { CALLS, NSEC };
static Class COMMAND = {"hashslot.node.engine.registry", "Command", {"calls", "nsec"}, NULL, {0}};

enum { INPUT_BYTES, OUTPUT_BYTES, READS, WRITES, HITS, MISSES, EVICTED, TURNS, TURNS_NS, STATS_SLOTS };
static Class STATS = {
    "hashslot.node.engine.stats", "Stats",
    {
        "net_input_bytes", "net_output_bytes", "total_reads_processed", "total_writes_processed", "keyspace_hits",
        "keyspace_misses", "evicted_keys", "event_loop_cycles", "event_loop_ns",
    },
    NULL, {0},
};

enum { LAST_SEEN, LAST_REQUEST, WRITE_OFFSET, UNUSUAL, CLIENT_DATABASE, RESP, SENT };
static Class CLIENT = {
    "hashslot.node.engine.client", "Client", {"last_seen_ms", "last_request", "write_offset", "slow_path_flags", "database", "resp", "sent"}, NULL, {0},
};

enum { RING, RING_AT, RING_END, RING_LENGTH, RING_SIZE };
static Class BACKLOG = {"hashslot.node.replication.backlog", "Backlog", {"_ring", "_write_index", "end_offset", "length", "size"}, NULL, {0}};

enum { UNTIL, ANSWERS, ASKS, BEHIND };
static Class GUARD = {"hashslot.node.engine.gate", "LeaseGuard", {"lease_end_ns", "reply_until_ns", "report_writes_at_ns", "_unsent_since_ns"}, NULL, {0}};

enum { NOW };
static Class CONTEXT = {"hashslot.node.engine.context", "Context", {"now_ms"}, NULL, {0}};

/* Find the places of their slots: 0, or -1 with an exception where a class is not as it is written here. */
static inline int counted_find(void) {
    Class *classes[] = {&COMMAND, &STATS, &CLIENT, &BACKLOG, &GUARD, &CONTEXT};
    int missing = 0;
    for (size_t i = 0; i < sizeof classes / sizeof *classes; i++) missing |= class_find(classes[i]);
    if (!missing) return 0;
    PyErr_SetString(PyExc_ImportError, "node/engine/native/bridge/counters.h names a class or an attribute that is not there");
    return -1;
}

/* Put a number in a slot. -1 without memory. */
static inline int slot_set(PyObject *object, const Class *class, int slot, int64_t number) {
    PyObject *value = PyLong_FromLongLong(number);
    if (!value) return -1;
    slot_put(object, class, slot, value);
    return 0;
}
static inline int slot_add(PyObject *object, const Class *class, int slot, int64_t more) {
    return more ? slot_set(object, class, slot, slot_number(object, class, slot) + more) : 0;
}
/* A time in ns, of which those that are too far for 64 bits mean never. */
static inline int64_t slot_time(PyObject *object, const Class *class, int slot) {
    int beyond;
    int64_t time = PyLong_AsLongLongAndOverflow(slot_get(object, class, slot), &beyond);
    return beyond ? INT64_MAX : time;
}

/* What `Backlog.append` does. -1 without memory. */
static inline int backlog_add(PyObject *backlog, const char *data, size_t size) {
    PyObject *bytes = slot_get(backlog, &BACKLOG, RING);
    size_t all = (size_t)slot_number(backlog, &BACKLOG, RING_SIZE), at = (size_t)slot_number(backlog, &BACKLOG, RING_AT);
    int64_t length = slot_number(backlog, &BACKLOG, RING_LENGTH) + (int64_t)size;
    size_t kept = size < all ? size : all, first = kept < all - at ? kept : all - at;
    if ((size_t)PyByteArray_GET_SIZE(bytes) < at + first && PyByteArray_Resize(bytes, (Py_ssize_t)(at + first))) return -1;
    char *ring = PyByteArray_AS_STRING(bytes);
    memcpy(ring + at, data + size - kept, first);
    memcpy(ring, data + size - kept + first, kept - first);
    if (slot_set(backlog, &BACKLOG, RING_AT, (int64_t)((at + kept) % all))) return -1;
    if (slot_set(backlog, &BACKLOG, RING_LENGTH, length < (int64_t)all ? length : (int64_t)all)) return -1;
    return slot_add(backlog, &BACKLOG, RING_END, (int64_t)size);
}

#endif
