/* Access to an array.array of type "I". It has no C API of its own, so this uses the buffer and sequence protocols. */
#ifndef HASHSLOT_BRIDGE_PYARRAY_H
#define HASHSLOT_BRIDGE_PYARRAY_H
#include "bridge/call.h"

/* Return the address of the items of an array of any type, which is valid until its size changes. This allocates nothing. */
void *array_items(PyObject *array);

/* Append an item. Return false if out of memory or if the array has buffer views (nothing is changed). */
int array_append(PyObject *array, uint32_t item);

#endif
