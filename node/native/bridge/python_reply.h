/* Encoding the values that Python handlers return. node/protocol/resp.py defines the result. */
#ifndef HASHSLOT_BRIDGE_PYTHON_REPLY_H
#define HASHSLOT_BRIDGE_PYTHON_REPLY_H
#include "bridge/call.h"

/* Append `value` to the reply. `encode` is `encode2` or `encode3`, as `call->resp` requires, and is called for the parts
 * whose types are rare. Return false, with an exception set, on failure; part of the value may have been written. */
bool reply_python_value(Call *call, PyObject *value, PyObject *encode);

/* Append `encoded`, which must be a bytes object, and release it. Return false, with an exception set, on failure or if it
 * is NULL. */
bool reply_encoded_object(Call *call, PyObject *encoded);

#endif
