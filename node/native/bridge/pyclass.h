/* Direct access from C to the attributes of Python objects, such as clients and commands.
 *
 * An instance of a class with __slots__ stores its attributes at fixed offsets, which the class's member descriptors
 * record. The offsets are looked up once, on first use; after that, reading an attribute is a single load. Each attribute
 * owns a reference to its value, or is NULL if it was never set. */
#ifndef HASHSLOT_BRIDGE_PYCLASS_H
#define HASHSLOT_BRIDGE_PYCLASS_H
#include "bridge/call.h"

#define CLASS_ATTRS_MAX 20

/* Names a Python class and some of its __slots__. An attribute is identified by its index in `slots`. */
typedef struct {
    const char *module, *name, *slots[CLASS_ATTRS_MAX];
    PyTypeObject *type;                  /* NULL until class_resolve has succeeded */
    Py_ssize_t offsets[CLASS_ATTRS_MAX]; /* the offset of each of `slots` */
} ClassLayout;

/* The layouts of all classes that are marked with `shared_slots` (boundary.py). bridge/pyclass.c defines them. */
#ifndef CLASS_LAYOUT
#define CLASS_LAYOUT(name, ...) extern __attribute__((visibility("hidden"))) ClassLayout name;
#endif
#include "generated/layouts.h"

/* Import the class and look up the offsets. Return false if out of memory: the import checks that they exist. */
bool class_resolve(ClassLayout *class);

/* Return whether `object` is an instance of exactly this class, resolving the class on first use. */
static inline int is_instance_of(ClassLayout *class, PyObject *object) {
    return (class->type || class_resolve(class)) && Py_TYPE(object) == class->type;
}

/* Return an attribute's value (a borrowed reference). */
static inline PyObject *attr_get(PyObject *object, const ClassLayout *class, int attr) {
    return *(PyObject **)((char *)object + class->offsets[attr]);
}

/* Set an attribute, stealing the reference to `value`. */
static inline void attr_set(PyObject *object, const ClassLayout *class, int attr, PyObject *value) {
    PyObject **ptr = (PyObject **)((char *)object + class->offsets[attr]), *old = *ptr;
    *ptr = value;
    Py_XDECREF(old);
}

/* Return an attribute whose value is an int that fits in 64 bits. */
static inline int64_t attr_get_int(PyObject *object, const ClassLayout *class, int attr) {
    return PyLong_AsLongLong(attr_get(object, class, attr));
}

/* Return a slice that borrows the contents of a bytes object. */
static inline Slice bytes_as_slice(PyObject *bytes) {
    return (Slice){PyBytes_AS_STRING(bytes), (size_t)PyBytes_GET_SIZE(bytes)};
}

/* Remove all elements but keep their space, so that filling the list again allocates nothing. */
static inline void list_clear_for_reuse(PyObject *list) {
    for (Py_ssize_t size; (size = PyList_GET_SIZE(list));) {
        PyObject *last = PyList_GET_ITEM(list, size - 1);
        Py_SET_SIZE(list, size - 1);
        Py_DECREF(last);
    }
}

#endif
