/* Large hashes and sets. Their Python object (node/types/) has a FieldTable (store/fields.pxi) as its store: the same
 * kind of table as the keyspace, with fields as keys and strings as values. The members of a set are fields with empty
 * values. */
#ifndef HASHSLOT_STORE_FIELDS_H
#define HASHSLOT_STORE_FIELDS_H
#include "bridge/call.h"

/* The FieldTable type and the offset of SlotTables in its instances. store/fields.pxi sets both at import. */
extern PyTypeObject *field_table_type;
extern Py_ssize_t field_table_offset;

/* Return the table in `store`, or NULL if `store` is not a FieldTable. */
static inline SlotTables *as_field_table(PyObject *store) {
    return Py_TYPE(store) == field_table_type ? (SlotTables *)(void *)((char *)store + field_table_offset) : NULL;
}

/* The class of the values of each packed kind, and two functions of node/types/native_entries.py. store/keyspace.pxi sets
 * them when the first keyspace is created. */
extern PyTypeObject *packed_classes[KIND_MASK + 1];
extern PyObject *python_get_table, *python_create_large_value;

/* Return the FieldTable or ZsetTable that holds all of a hash, set or sorted set (a borrowed reference). Return NULL for any
 * other value. */
PyObject *get_value_table(PyObject *value);

/* Return the entry of a field, or NULL if the field does not exist. */
Entry *field_find(const SlotTables *fields, const Slice *name);

/* Set a field. Return 1 if it is new, 0 if it existed, or -1 if out of memory (nothing is changed). */
int field_set(SlotTables *fields, const Slice *name, const Slice *value);

/* Remove a field. Return 1 if it existed, otherwise 0. */
int field_remove(SlotTables *fields, const Slice *name);

/* The name and the value in a field's entry. */
static inline Slice field_name(const Entry *e) { return (Slice){entry_key(e), entry_key_size(e)}; }

static inline Slice field_value(const Entry *e) { return (Slice){entry_value(e), entry_value_size(e)}; }

#endif
