/* Keeping an error reply from collecting a traceback. deploy/build_native.py includes this file in Cython's output.
 *
 * Cython creates a frame for each function that an exception leaves, which would double the cost of a refused request. If
 * it gets no frame, it passes the exception on unchanged. */
#ifndef HASHSLOT_BRIDGE_TRACEBACKS_H
#define HASHSLOT_BRIDGE_TRACEBACKS_H
#include <Python.h>
#include <frameobject.h>

/* The class CommandError, or NULL until net/adapter.pxi has set it. */
extern __attribute__((visibility("hidden"))) PyObject *error_reply_class;

#define PyFrame_New(...) (error_reply_class && PyErr_Occurred() == error_reply_class ? NULL : PyFrame_New(__VA_ARGS__))

#endif
