/* Helpers for values that are Python objects (entry kind OBJECT). */
#ifndef HASHSLOT_BRIDGE_PYVALUE_H
#define HASHSLOT_BRIDGE_PYVALUE_H
#include "bridge/call.h"

/* Return the object in an entry of kind OBJECT (a borrowed reference). */
static inline PyObject *entry_object(const Entry *e) {
    PyObject *object;
    memcpy(&object, entry_value(e), sizeof object);
    return object;
}

/* Return whether an entry holds a string in the form of a bytearray. */
static inline int is_bytearray(const Entry *e) { return entry_kind(e) == OBJECT && PyByteArray_CheckExact(entry_object(e)); }

/* Return whether an entry holds a string in the form of a bytes object: see SHARED_STRING_MIN. */
static inline int is_shared_string(const Entry *e) { return entry_kind(e) == OBJECT && PyBytes_CheckExact(entry_object(e)); }

/* Return a new list of `count` bytes objects, or NULL with an exception set. */
static inline PyObject *slices_to_list(const Slice *slices, int count) {
    PyObject *list = PyList_New(count);
    for (int i = 0; list && i < count; i++) {
        PyObject *item = PyBytes_FromStringAndSize(slices[i].data, (Py_ssize_t)slices[i].size);
        if (item) PyList_SET_ITEM(list, i, item);
        else Py_CLEAR(list);
    }
    return list;
}

#endif
