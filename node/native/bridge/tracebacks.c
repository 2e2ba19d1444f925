/* bridge/tracebacks.h documents this variable. */
#include "bridge/tracebacks.h"

PyObject *error_reply_class;
