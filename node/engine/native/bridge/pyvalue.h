/* Values that are Python objects (kind OBJECT), as handlers in C see them. */
#ifndef HASHSLOT_OBJECTS_H
#define HASHSLOT_OBJECTS_H
#include "commands/handler.h"

/* The object that an entry of kind OBJECT holds. The reference stays the entry's. */
static inline PyObject *entry_object(const Entry *e) {
    PyObject *held;
    memcpy(&held, entry_value(e), sizeof held);
    return held;
}

/* Whether a value is a string that was changed in place, a bytearray. */
static inline int is_buffer(const Entry *e) { return entry_kind(e) == OBJECT && PyByteArray_CheckExact(entry_object(e)); }

/* A new bytearray of a text and more behind it; NULL without memory. */
PyObject *buffer_with(const Text *text, const Text *more);

/* The request is over: of the chunk that has become a value only the value is left. */
void cut_adopted(Call *call);

/* Whether a value can be freed at once. Python frees the others, piece by piece where they are big. */
static inline int is_quick_to_free(const Entry *e) { return entry_kind(e) != OBJECT || is_buffer(e); }

#endif
