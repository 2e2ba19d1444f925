/* Access to Python's array.array. bridge/pyarray.h documents it. */
#include "bridge/pyarray.h"

void *array_items(PyObject *array) {
    Py_buffer view;
    if (PyObject_GetBuffer(array, &view, PyBUF_SIMPLE)) return NULL;
    void *items = view.buf;
    PyBuffer_Release(&view);
    return items;
}
