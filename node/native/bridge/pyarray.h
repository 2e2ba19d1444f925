/* Access to an array.array. It has no C API of its own, so this uses the buffer protocol. */
#ifndef HASHSLOT_BRIDGE_PYARRAY_H
#define HASHSLOT_BRIDGE_PYARRAY_H
#include "bridge/call.h"

/* Return the address of the items of an array of any type, which is valid until its size changes. This allocates nothing. */
void *array_items(PyObject *array);

#endif
