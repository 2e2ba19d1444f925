/* Python's collections as C sees them: classes.h says what each of these does. */
#include "bridge/pyclass.h"
#include <structmember.h>

int class_find(Class *class) {
    PyObject *module = PyImport_ImportModule(class->module);
    PyObject *type = module ? PyObject_GetAttrString(module, class->name) : NULL;
    int missing = !type || !PyType_Check(type);
    for (int slot = 0; !missing && slot < CLASS_SLOTS && class->slots[slot]; slot++) {
        PyObject *member = PyObject_GetAttrString(type, class->slots[slot]);
        if (member && Py_TYPE(member) == &PyMemberDescr_Type) class->at[slot] = ((PyMemberDescrObject *)member)->d_member->offset;
        else missing = 1;
        Py_XDECREF(member);
    }
    Py_XDECREF(module);
    if (missing) {
        PyErr_Clear();
        Py_XDECREF(type);
        return -1;
    }
    class->type = (PyTypeObject *)type;      /* kept as long as the process lives, so that no other has its address */
    return 0;
}

int all_made(PyObject **made, int count) {
    int missing = 0;
    for (int i = 0; i < count; i++) missing += !made[i];
    if (!missing) return 1;
    PyErr_Clear();
    for (int i = 0; i < count; i++) Py_XDECREF(made[i]);
    return 0;
}

int call_method(PyObject *object, const char *name, PyObject *argument) {
    PyObject *done = argument ? PyObject_CallMethod(object, name, "O", argument) : PyObject_CallMethod(object, name, NULL);
    if (!done) PyErr_Clear();
    Py_XDECREF(done);
    return done != NULL;
}

int list_push(PyObject *list, Py_ssize_t place, PyObject *element) {
    if (PyList_Append(list, element)) return -1;
    Py_DECREF(element);
    PyObject **items = ((PyListObject *)list)->ob_item + place;
    size_t behind = (size_t)(PyList_GET_SIZE(list) - 1 - place);
    memmove(items + 1, items, behind * sizeof *items);
    *items = element;
    return 0;
}

PyObject *list_take(PyObject *list, Py_ssize_t place) {
    PyObject **items = ((PyListObject *)list)->ob_item + place, *taken = *items;
    Py_ssize_t size = PyList_GET_SIZE(list) - 1;
    memmove(items, items + 1, (size_t)(size - place) * sizeof *items);
    Py_SET_SIZE(list, size);
    return taken;
}
