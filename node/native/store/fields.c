/* Fields of large hashes and members of large sets. store/fields.h documents the public functions. */
#include "store/fields.h"
#include "rdb/rdb.h"

PyTypeObject *field_table_type;
Py_ssize_t field_table_offset;

PyTypeObject *packed_classes[KIND_MASK + 1];
PyObject *python_get_table, *python_create_large_value;

PyObject *get_value_table(PyObject *value) {
    PyObject *table = PyObject_CallOneArg(python_get_table, value);
    if (!table) PyErr_Clear();
    Py_XDECREF(table); /* the value keeps it alive */
    return table == Py_None ? NULL : table;
}

Entry *field_find(const SlotTables *fields, const Slice *name) {
    uint64_t *bucket = table_find(fields->tables, hash_bytes(name->data, name->size), name->data, name->size);
    return bucket ? bucket_entry(*bucket) : NULL;
}

/* Copy a field that is about to change for each FieldTableSnapshot (rdb/snapshot.pxi) that has not visited it yet. */
static void save_for_snapshots(SlotTables *fields, uint64_t *bucket) {
    const Entry *e = bucket_entry(*bucket);
    size_t sizes[2] = {entry_key_size(e), entry_value_size(e)};
    for (uint64_t bits = (*bucket ^ fields->visited_bits) & fields->snapshot_bits; bits; bits &= bits - 1) {
        EarlyWrites *early = early_writes_get(fields, bits);
        if (!buffer_append(&early->out, (const char *)sizes, sizeof sizes)
            || !buffer_append(&early->out, entry_key(e), sizes[0] + sizes[1]))
            early->key_count = -1; /* the snapshot is incomplete, and raises MemoryError when it is read */
        *bucket ^= bits & -bits;
    }
}

int field_set(SlotTables *fields, const Slice *name, const Slice *value) {
    uint64_t hash = hash_bytes(name->data, name->size), *pos = table_find(fields->tables, hash, name->data, name->size);
    if (pos && fields->snapshot_bits) save_for_snapshots(fields, pos);
    if (pos && entry_value_size(bucket_entry(*pos)) == value->size) {
        memcpy(entry_value(bucket_entry(*pos)), value->data, value->size);
        return 0;
    }
    Entry *new_entry = entry_new(name->data, name->size, STRING, value->size, -1);
    if (!new_entry) return -1;
    memcpy(entry_value(new_entry), value->data, value->size);
    if (pos) {
        Entry *old = bucket_entry(*pos);
        table_replace(fields, pos, new_entry);
        entry_free_memory(old);
        return 0;
    }
    if (table_insert(fields, fields->tables, hash, new_entry)) return 1;
    entry_free_memory(new_entry);
    return -1;
}

int field_remove(SlotTables *fields, const Slice *name) {
    uint64_t hash = hash_bytes(name->data, name->size), *pos = table_find(fields->tables, hash, name->data, name->size);
    if (!pos) return 0;
    if (fields->snapshot_bits) save_for_snapshots(fields, pos);
    Entry *removed = bucket_entry(*pos);
    table_remove(fields, fields->tables, hash, pos);
    entry_free_memory(removed);
    return 1;
}
