/* Operations on values of any type. commands/key_values.h documents the public functions. */
#include "commands/key_values.h"
#include "net/engine.h"
#include "store/fields.h"

PyObject *call_function(PyObject **function, const char *module_name, const char *name, PyObject *argument) {
    if (!*function) {
        PyObject *module = PyImport_ImportModule(module_name);
        *function = module ? PyObject_GetAttrString(module, name) : NULL;
        Py_XDECREF(module);
    }
    PyObject *result = *function ? PyObject_CallOneArg(*function, argument) : NULL;
    if (!result) PyErr_Clear();
    return result;
}

int is_object_cheap_to_free(const Entry *e) {
    static PyObject *function;
    if (is_bytearray(e)) return 1;
    const SlotTables *fields = entry_field_table(e);
    if (fields) return fields->key_count <= LAZY_FREE_THRESHOLD;
    PyObject *is_slow = call_function(&function, "hashslot.node.keyspace.lazy_free", "is_slow_to_free", entry_object(e));
    int is_cheap = is_slow == Py_False;
    Py_XDECREF(is_slow);
    return is_cheap;
}

/* Finish stage_lazy_free. If Python fails to queue the value, it is freed with its entry. */
static void finish_lazy_free(const Change *change, int keep) {
    if (!keep) return;
    Py_XDECREF(PyObject_CallMethod(change->target, "free_later", "O", change->before));
    PyErr_Clear();
}

int reserve_lazy_free(const Call *call) { return ((const Engine *)call)->dispatcher && journal_reserve(); }

int stage_lazy_free(const Call *call, const Entry *e) {
    if (!reserve_lazy_free(call)) return 0;
    journal_add((Change){finish_lazy_free, ((const Engine *)call)->dispatcher, entry_object(e), NULL});
    return 1;
}

/* Return the type name of a Python value. Python is asked once for each class. */
static const char *get_object_type_name(PyObject *value) {
    static PyObject *function, *names;
    if (!names && !(names = PyDict_New())) return NULL;
    PyObject *class = (PyObject *)Py_TYPE(value), *name = PyDict_GetItem(names, class);
    if (!name) {
        name = call_function(&function, "hashslot.node.types", "get_type_name", value);
        int is_stored = name && !PyDict_SetItem(names, class, name);
        Py_XDECREF(name);
        if (!is_stored) return NULL;
    }
    return PyUnicode_AsUTF8(name);
}

const char *get_type_name(const Entry *e) {
    static const char *const NAMES[KIND_MASK + 1] = {
        [STRING] = "string", [INTEGER] = "string", [HASH] = "hash",     [SET] = "set",        [INTSET] = "set",
        [LIST] = "list",     [ZSET] = "zset",      [STREAM] = "stream", [JSON] = "ReJSON-RL",
    };
    const char *name = entry_kind(e) == OBJECT ? get_object_type_name(entry_object(e)) : NAMES[entry_kind(e)];
    if (!name) PyErr_Clear();
    return name;
}

int holds_type(const Request *r, int index, const char *name) {
    const uint64_t *bucket = table_find(r->table, key_hash_at(r, index), r->argv[index].data, r->argv[index].size);
    const char *type = bucket ? get_type_name(bucket_entry(*bucket)) : NULL;
    return type && !strcmp(type, name);
}

int may_expire_keys(const Call *call) { return ((const Engine *)call)->may_expire; }

int is_replicated(const Call *call) { return call->client && !((const Engine *)call)->link; }

/* Compares only the hashes, in an open-addressed set. Returns true if out of memory. */
int has_repeats(const Slice *args, int count) {
    static Buffer storage = SCRATCH_BUFFER;
    size_t capacity = (size_t)4 << (31 - __builtin_clz((unsigned)count | 1));
    uint64_t *seen = (uint64_t *)buffer_reserve(&storage, capacity * sizeof *seen);
    if (!seen) return 1;
    memset(seen, 0, capacity * sizeof *seen);
    for (int i = 0; i < count; i++) {
        uint64_t hash = hash_bytes(args[i].data, args[i].size) | 1ull << 63;
        size_t pos = hash & (capacity - 1);
        for (; seen[pos]; pos = (pos + 1) & (capacity - 1))
            if (seen[pos] == hash) return 1;
        seen[pos] = hash;
    }
    return 0;
}

int stage_value_of(KeyRef *key, const Entry *source) {
    if (entry_kind(source) == OBJECT) return stage_object(key, Py_NewRef(entry_object(source)));
    return stage_copy(key, entry_kind(source), &(Slice){entry_value(source), entry_value_size(source)});
}

int stage_expiry(KeyRef *key, int64_t expire_at) {
    Entry *old = key->entry;
    key->expire_at = expire_at;
    if (old->meta & HAS_EXPIRY && expire_at >= 0) {
        entry_overwrite_expiry(key->slots, old, expire_at);
        return 1;
    }
    return stage_value_of(key, old);
}

int delete_and_propagate(Call *call, const KeyRef *key, int64_t is_lazy) {
    if (!is_cheap_to_free(key->entry) || !stage_deletion(key)) return 0;
    key_modified(call, key->name, "del");
    return propagate_command(call, is_lazy ? "UNLINK" : "DEL", key->name, 1);
}
