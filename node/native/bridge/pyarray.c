/* Access to Python's array.array. bridge/pyarray.h documents the functions. */
#include "bridge/pyarray.h"

void *array_items(PyObject *array) {
    Py_buffer view;
    if (PyObject_GetBuffer(array, &view, PyBUF_SIMPLE)) return NULL;
    void *items = view.buf;
    PyBuffer_Release(&view);
    return items;
}

int array_append(PyObject *array, uint32_t item) {
    /* Extending by an array of one item needs neither a method call nor a Python int. */
    static PyObject *single;
    static uint32_t *single_item;
    if (!single && (single = PyObject_CallFunction((PyObject *)Py_TYPE(array), "s(i)", "I", 0)))
        single_item = array_items(single);
    if (single) *single_item = item;
    PyObject *result = single ? PySequence_InPlaceConcat(array, single) : NULL;
    if (!result) PyErr_Clear();
    Py_XDECREF(result);
    return result != NULL;
}
