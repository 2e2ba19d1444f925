/* Access to Python objects. bridge/pyclass.h documents the functions. */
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
