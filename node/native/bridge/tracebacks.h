/* Limiting the traceback of an error reply to one frame. deploy/build_native.py includes this file in Cython's output.
 *
 * Cython creates a frame for each function that an exception leaves, which would double the cost of a refused request. If
 * it gets no frame, it passes the exception on unchanged. One frame must stay, because its `except` clauses need a
 * traceback. */
#ifndef HASHSLOT_BRIDGE_TRACEBACKS_H
#define HASHSLOT_BRIDGE_TRACEBACKS_H
#include <Python.h>
#include <frameobject.h>

/* The class CommandError, or NULL until net/adapter.pxi has set it. */
extern __attribute__((visibility("hidden"))) PyObject *error_reply_class;

/* Return whether the exception that is being raised is a CommandError that already has a traceback. */
int is_traced_error_reply(void);

#define PyFrame_New(...) (is_traced_error_reply() ? NULL : PyFrame_New(__VA_ARGS__))

#endif
