/* Big hashes and sets: a Python object of node/types/ whose `store` is a Fields (fields.pxi), a table like that of the keys.
 * Fields are its keys, their values are texts; a set's members are fields with empty ones. */
#ifndef HASHSLOT_FIELDS_H
#define HASHSLOT_FIELDS_H
#include "commands/handler.h"

/* The class Fields, and where its Slots lie in an object of it: core.pyx says so at import. */
extern PyTypeObject *fields_class;
extern Py_ssize_t fields_at;

/* The table of a big collection; NULL when its store is something else. */
static inline Slots *fields_of(PyObject *store) {
    return Py_TYPE(store) == fields_class ? (Slots *)(void *)((char *)store + fields_at) : NULL;
}

/* The table of what a key has; NULL when that is no big hash or set. */
Slots *fields_in(const Entry *e);

/* The entry of a field; NULL when it is not there. */
Entry *field_find(const Slots *fields, const Text *name);
/* Set a field. How many are new, 0 or 1; -1 without memory, and nothing has changed. */
int field_put(Slots *fields, const Text *name, const Text *value);
/* Remove a field. How many were there, 0 or 1. */
int field_remove(Slots *fields, const Text *name);

static inline Text field_name(const Entry *e) { return (Text){entry_key(e), entry_key_size(e)}; }
static inline Text field_value(const Entry *e) { return (Text){entry_value(e), entry_size(e)}; }

#endif
