/* The inner loops of INFO. See bridge/statistics.h. */
#include "bridge/statistics.h"

#define PREFETCH_DISTANCE 16

/* Return whether a counter of `command` is not 0. Most counters are the interpreter's shared object `zero`. */
static inline bool has_counted(PyObject *command, int attr, PyObject *zero) {
    return attr_get(command, &COMMAND_CLASS, attr) != zero && attr_get_int(command, &COMMAND_CLASS, attr);
}

/* Append `command` to the list `used` if it has statistics. Return false, with an exception set, on failure. */
static inline bool append_if_used(PyObject *used, PyObject *command, PyObject *zero) {
    if (!is_instance_of(&COMMAND_CLASS, command)) {
        PyErr_SetString(PyExc_TypeError, "expected a Command");
        return false;
    }
    bool is_used = has_counted(command, COMMAND_CALLS, zero) || has_counted(command, COMMAND_REJECTED, zero)
                   || has_counted(command, COMMAND_FAILED, zero);
    return !is_used || PyList_Append(used, command) == 0;
}

/* Start loading the parts of `command` that append_if_used reads. */
#define PREFETCH_COMMAND(command)                                                                                           \
    do {                                                                                                                    \
        __builtin_prefetch(command);                                                                                        \
        __builtin_prefetch((char *)(command) + COMMAND_CLASS.offsets[COMMAND_CALLS]);                                       \
        __builtin_prefetch((char *)(command) + COMMAND_CLASS.offsets[COMMAND_REJECTED]);                                    \
        __builtin_prefetch((char *)(command) + COMMAND_CLASS.offsets[COMMAND_FAILED]);                                      \
    } while (0)

PyObject *select_used_commands(PyObject *commands) {
    PyObject *used = PyList_New(0), *zero = PyLong_FromLong(0);
    Py_ssize_t count = PyTuple_GET_SIZE(commands);
    for (Py_ssize_t i = 0; used && i < count; i++) {
        if (i + PREFETCH_DISTANCE < count) PREFETCH_COMMAND(PyTuple_GET_ITEM(commands, i + PREFETCH_DISTANCE));
        if (!append_if_used(used, PyTuple_GET_ITEM(commands, i), zero)) Py_CLEAR(used);
    }
    Py_XDECREF(zero);
    return used;
}

uint64_t sum_histogram_blocks(const uint64_t *counts, size_t blocks, uint64_t *before) {
    uint64_t total = 0;
    for (size_t block = 0; block < blocks; block++) {
        before[block] = total;
        for (size_t i = 0; i < HISTOGRAM_BLOCK_BUCKETS; i++) total += *counts++;
    }
    return total;
}
