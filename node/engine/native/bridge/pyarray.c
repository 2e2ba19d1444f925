/* Python's arrays: arrays.h says what each of these does. */
#include "bridge/pyarray.h"

int arrays_known(void) {
    static int known = -1;
    if (known >= 0) return known;
    PyObject *module = PyImport_ImportModule("array");
    PyObject *array = module ? PyObject_CallMethod(module, "array", "s(ddd)", "d", 1.0, 2.0, 3.0) : NULL;
    Py_buffer seen;
    if (array && !PyObject_GetBuffer(array, &seen, PyBUF_SIMPLE)) {
        const Array *a = (Array *)array;
        known = Py_TYPE(array)->tp_basicsize == sizeof(Array) && Py_SIZE(a) == 3 && a->items == seen.buf && a->room >= 3 && a->exports == 1;
        PyBuffer_Release(&seen);
    }
    PyErr_Clear();
    Py_XDECREF(array);
    Py_XDECREF(module);
    return known > 0;       /* Without memory it is asked again. */
}

PyObject *array_of_integers(Py_ssize_t size) {
    PyObject *module = PyImport_ImportModule("array");
    PyObject *one = module ? PyObject_CallMethod(module, "array", "s(i)", "q", 0) : NULL;
    PyObject *made = one ? PySequence_Repeat(one, size) : NULL;
    PyErr_Clear();
    Py_XDECREF(one);
    Py_XDECREF(module);
    return made;
}

void *array_open(PyObject *object, Py_ssize_t place, size_t width) {
    Array *array = (Array *)object;
    Py_ssize_t size = Py_SIZE(array);
    if (array->exports) return NULL;
    if (size == array->room) {
        Py_ssize_t room = size + size / 8 + 8;
        char *items = PyMem_Realloc(array->items, (size_t)room * width);
        if (!items) return NULL;
        array->items = items;
        array->room = room;
    }
    char *at = array->items + (size_t)place * width;
    memmove(at + width, at, (size_t)(size - place) * width);
    Py_SET_SIZE(array, size + 1);
    return at;
}

void array_close(PyObject *object, Py_ssize_t place, size_t width) {
    Array *array = (Array *)object;
    char *at = array->items + (size_t)place * width;
    Py_SET_SIZE(array, Py_SIZE(array) - 1);
    memmove(at, at + width, (size_t)(Py_SIZE(array) - place) * width);
}
