/* Helpers for values that are Python objects (entry kind OBJECT). */
#ifndef HASHSLOT_BRIDGE_PYVALUE_H
#define HASHSLOT_BRIDGE_PYVALUE_H
#include "commands/handler.h"

/* Return the object in an entry of kind OBJECT (a borrowed reference). */
static inline PyObject *entry_object(const Entry *e) {
    PyObject *object;
    memcpy(&object, entry_value(e), sizeof object);
    return object;
}

/* Return whether an entry holds a string in the form of a bytearray. */
static inline int is_bytearray(const Entry *e) { return entry_kind(e) == OBJECT && PyByteArray_CheckExact(entry_object(e)); }

/* After a request whose input chunk has become a value, trim the chunk to that value. */
void trim_adopted_chunk(Call *call);

#endif
