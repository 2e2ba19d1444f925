/* The memory layout of Python's array.array, which has no C API, and functions that modify one in place.
 *
 * The layout has been the same in all versions of Python 3. array_layout_matches checks it on a real array before
 * anything relies on it. */
#ifndef HASHSLOT_BRIDGE_PYARRAY_H
#define HASHSLOT_BRIDGE_PYARRAY_H
#include "commands/handler.h"

typedef struct {
    PyObject_VAR_HEAD    /* its size is the number of items */
    char *items;         /* from PyMem_Malloc */
    Py_ssize_t capacity; /* allocated number of items */
    const void *type;
    PyObject *weak;
    Py_ssize_t exports; /* number of buffer views; `items` must not move while there are any */
} ArrayObject;

/* Return whether array.array has the layout of ArrayObject in this interpreter. */
int array_layout_matches(void);

/* Return the number of items in an array. */
static inline Py_ssize_t array_size(PyObject *array) { return Py_SIZE(array); }

/* Insert a gap for one item of `width` bytes at `index` and return its address. Return NULL if out of memory or if the
 * array has buffer views (nothing is changed). */
void *array_insert(PyObject *array, Py_ssize_t index, size_t width);

#endif
