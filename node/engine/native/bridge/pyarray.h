/* Python's arrays of numbers (module array), which have no interface in C: what one looks like in memory, and changing one in place.
 *
 * The layout has been the same in all versions of Python 3; arrays_known looks at a real one before anything relies on it. */
#ifndef HASHSLOT_ARRAYS_H
#define HASHSLOT_ARRAYS_H
#include "commands/handler.h"

typedef struct {
    PyObject_VAR_HEAD       /* its size: how many numbers there are */
    char *items;            /* from PyMem_Malloc */
    Py_ssize_t room;        /* for how many numbers there is memory */
    const void *type;
    PyObject *weak;
    Py_ssize_t exports;     /* who looks into it: it must not move meanwhile */
} Array;

int arrays_known(void);
static inline Py_ssize_t array_size(PyObject *array) { return Py_SIZE(array); }
static inline double *array_doubles(PyObject *array) { return (double *)(void *)((Array *)array)->items; }
static inline int64_t *array_integers(PyObject *array) { return (int64_t *)(void *)((Array *)array)->items; }
/* A new one of so many integers of 64 bits, all 0; NULL without memory. */
PyObject *array_of_integers(Py_ssize_t size);
/* Room for one more number of `width` bytes at `place`, the others moved away; NULL without memory, and nothing has changed. */
void *array_open(PyObject *array, Py_ssize_t place, size_t width);
void array_close(PyObject *array, Py_ssize_t place, size_t width);      /* take a number out */

#endif
