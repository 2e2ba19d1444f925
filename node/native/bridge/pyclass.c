/* Access to Python objects and lists. bridge/pyclass.h documents the functions. */
#define CLASS_LAYOUT(name, ...) ClassLayout name = {__VA_ARGS__};
#include "bridge/pyclass.h"
#include <structmember.h>

/* Return the offset of the slot `name` in instances of `type`, or 0 if neither the type nor a base declares it. */
static Py_ssize_t find_slot_offset(PyTypeObject *type, const char *name) {
    for (; type; type = PyType_GetSlot(type, Py_tp_base))
        for (const PyMemberDef *member = PyType_GetSlot(type, Py_tp_members); member && member->name; member++)
            if (!strcmp(member->name, name)) return member->offset;
    return 0;
}

bool class_resolve(ClassLayout *class) {
    PyObject *module = PyImport_ImportModule(class->module);
    PyObject *type = module ? PyObject_GetAttrString(module, class->name) : NULL;
    int missing = !type || !PyType_Check(type);
    for (int attr = 0; !missing && attr < CLASS_ATTRS_MAX && class->slots[attr]; attr++) {
        class->offsets[attr] = find_slot_offset((PyTypeObject *)type, class->slots[attr]);
        missing = !class->offsets[attr];
    }
    Py_XDECREF(module);
    if (missing) {
        PyErr_Clear();
        Py_XDECREF(type);
        return false;
    }
    class->type = (PyTypeObject *)type; /* never released, so that no other type can reuse its address */
    return true;
}

int check_all_created(PyObject **objects, int count) {
    int missing = 0;
    for (int i = 0; i < count; i++) missing += !objects[i];
    if (!missing) return 1;
    PyErr_Clear();
    for (int i = 0; i < count; i++) Py_XDECREF(objects[i]);
    return 0;
}

bool list_insert(PyObject *list, Py_ssize_t index, PyObject *element) {
    if (PyList_Append(list, element)) return false;
    Py_DECREF(element);
    PyObject **items = PySequence_Fast_ITEMS(list) + index;
    size_t following = (size_t)(PyList_GET_SIZE(list) - 1 - index);
    memmove(items + 1, items, following * sizeof *items);
    *items = element;
    return true;
}

PyObject *list_pop(PyObject *list, Py_ssize_t index) {
    PyObject **items = PySequence_Fast_ITEMS(list) + index, *element = *items;
    Py_ssize_t size = PyList_GET_SIZE(list) - 1;
    memmove(items, items + 1, (size_t)(size - index) * sizeof *items);
    Py_SET_SIZE(list, size);
    return element;
}
