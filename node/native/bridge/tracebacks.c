/* The tracebacks of error replies. bridge/tracebacks.h documents the public names. */
#include "bridge/tracebacks.h"

PyObject *error_reply_class;

int is_traced_error_reply(void) {
    if (!error_reply_class || PyErr_Occurred() != error_reply_class) return 0;
    PyObject *error = PyErr_GetRaisedException(), *traceback = PyException_GetTraceback(error);
    PyErr_SetRaisedException(error);
    Py_XDECREF(traceback);
    return traceback != NULL;
}
