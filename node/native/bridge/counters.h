/* The Python objects whose counters INFO, CLIENT LIST and related commands report. The counters are Python ints in
 * __slots__. Adding to one takes two calls here, whereas Cython would go through the interpreter's attribute lookup. */
#ifndef HASHSLOT_BRIDGE_COUNTERS_H
#define HASHSLOT_BRIDGE_COUNTERS_H
#include "bridge/pyclass.h"

/* Resolve the classes whose attributes the Cython code and the dispatcher use. Return false, with MemoryError set, on
 * failure. */
static inline bool resolve_counter_classes(void) {
    ClassLayout *classes[] = {&COMMAND_CLASS, &STATS_CLASS, &CLIENT_CLASS, &NODE_FLAGS_CLASS};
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

#endif
