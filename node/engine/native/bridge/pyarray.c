/* Access to Python's array.array. bridge/pyarray.h documents the functions. */
#include "bridge/pyarray.h"

int array_layout_matches(void) {
    static int known = -1;
    if (known >= 0) return known;
    PyObject *module = PyImport_ImportModule("array");
    PyObject *array = module ? PyObject_CallMethod(module, "array", "s(ddd)", "d", 1.0, 2.0, 3.0) : NULL;
    Py_buffer view;
    if (array && !PyObject_GetBuffer(array, &view, PyBUF_SIMPLE)) {
        const ArrayObject *a = (ArrayObject *)array;
        known = Py_TYPE(array)->tp_basicsize == sizeof(ArrayObject) && Py_SIZE(a) == 3 && a->items == view.buf
                && a->capacity >= 3 && a->exports == 1;
        PyBuffer_Release(&view);
    }
    PyErr_Clear();
    Py_XDECREF(array);
    Py_XDECREF(module);
    return known > 0; /* after an allocation failure, the next call checks again */
}

void *array_insert(PyObject *object, Py_ssize_t index, size_t width) {
    ArrayObject *array = (ArrayObject *)object;
    Py_ssize_t size = Py_SIZE(array);
    if (array->exports) return NULL;
    if (size == array->capacity) {
        Py_ssize_t capacity = size + size / 8 + 8;
        char *items = PyMem_Realloc(array->items, (size_t)capacity * width);
        if (!items) return NULL;
        array->items = items;
        array->capacity = capacity;
    }
    char *ptr = array->items + (size_t)index * width;
    memmove(ptr + width, ptr, (size_t)(size - index) * width);
    Py_SET_SIZE(array, size + 1);
    return ptr;
}
