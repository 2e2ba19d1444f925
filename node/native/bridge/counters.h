/* The Python objects whose counters INFO, CLIENT LIST and related commands report. The counters are Python ints in
 * __slots__. Adding to one takes two calls here, whereas Cython would go through the interpreter's attribute lookup. */
#ifndef HASHSLOT_BRIDGE_COUNTERS_H
#define HASHSLOT_BRIDGE_COUNTERS_H
#include "bridge/pyclass.h"

/* Resolve the classes whose attributes the Cython code and the dispatcher use. Return false, with MemoryError set, on
 * failure. */
static inline bool resolve_counter_classes(void) {
    ClassLayout *classes[] = {&COMMAND_CLASS, &STATS_CLASS,   &CLIENT_CLASS,   &BACKLOG_CLASS,
                              &GUARD_CLASS,   &CONTEXT_CLASS, &DATABASE_CLASS, &NODE_FLAGS_CLASS};
    int missing = 0;
    for (size_t i = 0; i < sizeof classes / sizeof *classes; i++) missing |= !class_resolve(classes[i]);
    if (!missing) return true;
    PyErr_NoMemory();
    return false;
}

/* Set an attribute to an integer. Return false if out of memory. */
static inline bool attr_set_int(PyObject *object, const ClassLayout *class, int attr, int64_t number) {
    PyObject *value = PyLong_FromLongLong(number);
    if (!value) return false;
    attr_set(object, class, attr, value);
    return true;
}

/* Add `amount` to an integer attribute. Return false if out of memory. */
static inline bool attr_add_int(PyObject *object, const ClassLayout *class, int attr, int64_t amount) {
    return !amount || attr_set_int(object, class, attr, attr_get_int(object, class, attr) + amount);
}

/* Return an attribute that is a time in ns. A value beyond 64 bits means never, and gives INT64_MAX. */
static inline int64_t attr_get_time_ns(PyObject *object, const ClassLayout *class, int attr) {
    int overflow;
    int64_t time = PyLong_AsLongLongAndOverflow(attr_get(object, class, attr), &overflow);
    return overflow ? INT64_MAX : time;
}

/* Append to the replication backlog, like `Backlog.append`. Return false if out of memory. */
static inline bool backlog_append(PyObject *backlog, const char *data, size_t size) {
    PyObject *bytes = attr_get(backlog, &BACKLOG_CLASS, BACKLOG_RING);
    size_t ring_size = (size_t)attr_get_int(backlog, &BACKLOG_CLASS, BACKLOG_SIZE),
           pos = (size_t)attr_get_int(backlog, &BACKLOG_CLASS, BACKLOG_WRITE_INDEX);
    int64_t length = attr_get_int(backlog, &BACKLOG_CLASS, BACKLOG_LENGTH) + (int64_t)size;
    size_t retained = size < ring_size ? size : ring_size, first = retained < ring_size - pos ? retained : ring_size - pos;
    if ((size_t)PyByteArray_GET_SIZE(bytes) < pos + first && PyByteArray_Resize(bytes, (Py_ssize_t)(pos + first)))
        return false;
    char *ring = PyByteArray_AS_STRING(bytes);
    memcpy(ring + pos, data + size - retained, first);
    memcpy(ring, data + size - retained + first, retained - first);
    if (!attr_set_int(backlog, &BACKLOG_CLASS, BACKLOG_WRITE_INDEX, (int64_t)((pos + retained) % ring_size))) return false;
    if (!attr_set_int(backlog, &BACKLOG_CLASS, BACKLOG_LENGTH, length < (int64_t)ring_size ? length : (int64_t)ring_size))
        return false;
    return attr_add_int(backlog, &BACKLOG_CLASS, BACKLOG_END_OFFSET, (int64_t)size);
}

#endif
