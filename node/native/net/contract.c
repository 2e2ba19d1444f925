/* The checks of the sanitizer build. net/contract.h documents the public functions. */
#include "commands/journal.h"
#include "net/contract.h"
#include "store/check.h"
#include "store/fields.h"
#include "store/packed_sequence.h"
#include "store/packed_stream.h"
#include <structmember.h>

enum { HASHED_BYTES_MAX = 4096, HASHED_ARGS_MAX = 64 };

static uint64_t combine(uint64_t hash, uint64_t next) { return (hash ^ next) * 0x9e3779b97f4a7c15u + 1; }

/* Return a hash of the size and the end of some bytes, where appending changes them. */
static uint64_t hash_tail(const char *data, size_t size) {
    size_t hashed = size < HASHED_BYTES_MAX ? size : HASHED_BYTES_MAX;
    return combine(hash_bytes(data + size - hashed, hashed), size);
}

/* Return a hash of a Python object that does not look at the elements of a container. */
static uint64_t hash_shallow(PyObject *object) {
    if (PyBytes_Check(object)) return hash_tail(PyBytes_AS_STRING(object), (size_t)PyBytes_GET_SIZE(object));
    if (PyByteArray_Check(object)) return hash_tail(PyByteArray_AS_STRING(object), (size_t)PyByteArray_GET_SIZE(object));
    if (PyLong_Check(object)) return (uint64_t)PyObject_Hash(object);
    return PyList_Check(object) || PyDict_Check(object) ? (uint64_t)PyObject_Length(object) : 0;
}

/* Return a hash of a value that is a Python object. Private attributes are left out, because most of them are caches. */
static uint64_t hash_object(PyObject *object) {
    uint64_t hash = combine(hash_shallow(object), (uintptr_t)object);
    const PyMemberDef *member = PyType_GetSlot(Py_TYPE(object), Py_tp_members);
    for (; member && member->name; member++) {
        PyObject *value = member->type == T_OBJECT_EX ? *(PyObject **)(void *)((char *)object + member->offset) : NULL;
        if (value && *member->name != '_') hash = combine(hash, hash_shallow(value));
    }
    if (Py_TYPE(object) == ZSET_CLASS.type) {
        PyObject *packed = attr_get(object, &ZSET_CLASS, ZSET_PACKED), *table = attr_get(object, &ZSET_CLASS, ZSET_TABLE);
        hash = combine(hash, packed == Py_None ? (uint64_t)PyObject_Length(table) : hash_shallow(packed));
    }
    return hash;
}

/* Return a hash of a key, or of a field of a large hash or set. */
static uint64_t hash_entry(const Entry *e) {
    uint64_t hash = combine(combine(hash_tail(entry_key(e), entry_key_size(e)), entry_kind(e)), (uint64_t)entry_expiry(e));
    if (entry_kind(e) != OBJECT) return combine(hash, hash_tail(entry_value(e), entry_value_size(e)));
    PyObject *object;
    memcpy(&object, entry_value(e), sizeof object);
    return combine(hash, hash_object(object));
}

/* Return a hash of a large hash's or set's size, and of those of its fields that a request names. */
static uint64_t hash_fields(const SlotTables *fields, const Request *r) {
    uint64_t hash = (uint64_t)fields->key_count;
    for (int i = 1; i < r->argc && i < HASHED_ARGS_MAX; i++) {
        const Entry *field = field_find(fields, &r->argv[i]);
        hash = combine(hash, field ? hash_entry(field) : 0);
    }
    return hash;
}

#ifndef NDEBUG
/* Assert that `packed` starts and ends with `delimiter`, and return the number of elements in it. */
static size_t count_delimited(Slice packed, char delimiter) {
    assert(packed.size && packed.data[0] == delimiter && packed.data[packed.size - 1] == delimiter);
    return count_byte(packed.data, packed.size, delimiter) - 1;
}

/* Assert that the delimiters, counts and sizes of a collection that is stored in its entry agree (store/packed.h). */
static void check_packed(unsigned kind, Slice value) {
    if (kind == HASH) assert(count_delimited(value, '\xc1') == count_byte(value.data, value.size, '\xc0'));
    if (kind == SET) assert(count_delimited(value, 0));
    if (kind == INTSET) assert((value.size - 1) % (*value.data == 'h' ? 2 : *value.data == 'i' ? 4 : 8) == 0);
    if (kind == LIST || kind == ZSET) {
        size_t count = load4(value.data) & ~FLOAT_SCORES;
        size_t start = kind == LIST ? 8 : 4 + count * (load4(value.data) & FLOAT_SCORES ? 4 : 8);
        assert(start < value.size && count_delimited((Slice){value.data + start, value.size - start}, 0) == count);
    }
    if (kind == STREAM) {
        PackedStream stream;
        memcpy(&stream, value.data, sizeof stream);
        assert(value.size == sizeof stream + stream.head + stream.body + 4 * stream.entries);
    }
}

/* Assert that the count of a list matches its packed elements or its blocks, none of which is empty. */
static void check_list(PyObject *list) {
    PyObject *packed = attr_get(list, &LIST_CLASS, LIST_PACKED), *blocks = attr_get(list, &LIST_CLASS, LIST_BLOCKS);
    int64_t total = packed == Py_None ? 0 : (int64_t)count_delimited(bytes_as_slice(packed), 0);
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(blocks); i++) {
        PyObject *block = PyList_GET_ITEM(blocks, i), *items = attr_get(block, &BLOCK_CLASS, BLOCK_ITEMS);
        int64_t count = items == Py_None ? attr_get_int(block, &BLOCK_CLASS, BLOCK_COUNT) : PyList_GET_SIZE(items);
        assert(count > 0);
        total += count;
    }
    assert(total == attr_get_int(list, &LIST_CLASS, LIST_COUNT));
}

/* Check a value that handlers change directly. Tables and graphs check themselves. This must not allocate. */
static void check_value(const Entry *e) {
    PyObject *list = LIST_CLASS.type && BLOCK_CLASS.type ? entry_instance(e, &LIST_CLASS) : NULL;
    if (list) check_list(list);
    else check_packed(entry_kind(e), field_value(e));
}
#endif

Fingerprint fingerprint_keys(const Request *r) {
    Fingerprint state = {r->table ? r->table->count : 0, 0};
    for (int i = 1; r->table && i < r->argc && i < HASHED_ARGS_MAX; i++) {
        const Slice *key = &r->argv[i];
        const uint64_t *bucket = table_find(r->table, hash_bytes(key->data, key->size), key->data, key->size);
        if (!bucket) continue;
        const Entry *e = bucket_entry(*bucket);
        CHECK_STRUCTURE(check_value(e), entry_value_size(e) / 16);
        const SlotTables *fields = entry_field_table(e);
        state.hash = combine(combine(state.hash, hash_entry(e)), fields ? hash_fields(fields, r) : 0);
        state.objects += entry_kind(e) == OBJECT;
    }
    return state;
}

/* Return whether the keys of a request have changed since their state was `before`. */
static int have_keys_changed(Fingerprint before, Fingerprint after) {
    return after.hash != before.hash && after.objects >= before.objects;
}

void check_contract(const Call *call, const Request *r, int status, Fingerprint before) {
    int may_write = r->command->flags & (CMD_WRITE | CMD_SCRIPT) || r->command->traits & MAY_REPLICATE;
    Fingerprint after = PyErr_Occurred() ? before : fingerprint_keys(r);
    const char *breach = NULL;
    if (PyErr_Occurred()) breach = "has left a Python exception set";
    else if (journal.size) breach = "has left changes in the journal";
    else if (status == DECLINED && have_keys_changed(before, after)) breach = "has declined after changing a key";
    else if (status != DECLINED && call->changes && !may_write) breach = "has written without CMD_WRITE";
    if (!breach) return;
    fprintf(stderr, "The native handler of %s %s.\n", r->command->name, breach);
    abort();
}
