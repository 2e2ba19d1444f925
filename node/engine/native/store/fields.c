/* Fields of big hashes and members of big sets: fields.h says what each of these does. */
#include "bridge/pyclass.h"
#include "store/fields.h"
#include "rdb/rdb.h"

PyTypeObject *fields_class;
Py_ssize_t fields_at;

static Class HOLDERS[] = {
    {.module = "hashslot.node.types.hash", .name = "Hash", .slots = {"store"}},
    {.module = "hashslot.node.types.set", .name = "Set", .slots = {"store"}},
};

Slots *fields_in(const Entry *e) {
    for (int i = 0; i < 2; i++) {
        PyObject *holder = entry_instance(e, &HOLDERS[i]);
        if (holder) return fields_of(slot_get(holder, &HOLDERS[i], 0));
    }
    return NULL;
}

Entry *field_find(const Slots *fields, const Text *name) {
    uint64_t *at = table_find(fields->tables, hash_of(name->at, name->size), name->at, name->size);
    return at ? word_entry(*at) : NULL;
}

/* A field is about to change: whoever reads all of them as they were (FieldsWalk in walks.pxi) has it from here on. */
static void keep_for_walks(Slots *fields, uint64_t *at) {
    const Entry *e = word_entry(*at);
    size_t sizes[2] = {entry_key_size(e), entry_size(e)};
    for (uint64_t bits = (*at ^ fields->walked) & fields->walks; bits; bits &= bits - 1) {
        Early *early = rdb_early(fields, bits);
        if (buffer_add(&early->out, (const char *)sizes, sizeof sizes) || buffer_add(&early->out, entry_key(e), sizes[0] + sizes[1]))
            early->keys = -1;           /* What is left can not be read any more, and the walk will say so. */
        *at ^= bits & -bits;
    }
}

int field_put(Slots *fields, const Text *name, const Text *value) {
    uint64_t hash = hash_of(name->at, name->size), *at = table_find(fields->tables, hash, name->at, name->size);
    if (at && fields->walks) keep_for_walks(fields, at);
    if (at && entry_size(word_entry(*at)) == value->size) {
        memcpy(entry_value(word_entry(*at)), value->at, value->size);
        return 0;
    }
    Entry *made = entry_make(name->at, name->size, TEXT, value->size, -1);
    if (!made) return -1;
    memcpy(entry_value(made), value->at, value->size);
    if (at) {
        Entry *before = word_entry(*at);
        table_replace(fields, at, made);
        entry_release(before);
        return 0;
    }
    if (!table_put(fields, fields->tables, hash, made)) return 1;
    entry_release(made);
    return -1;
}

int field_remove(Slots *fields, const Text *name) {
    uint64_t hash = hash_of(name->at, name->size), *at = table_find(fields->tables, hash, name->at, name->size);
    if (!at) return 0;
    if (fields->walks) keep_for_walks(fields, at);
    Entry *gone = word_entry(*at);
    table_take(fields, fields->tables, hash, at);
    entry_release(gone);
    return 1;
}
