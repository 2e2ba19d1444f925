/* Reading and changing hashes. commands/hash_value.h documents the public functions. */
#include "commands/hash_value.h"
#include "store/packed.h"
#include "store/zset_table.h"

#define FIELD_MARK '\xc1'
#define VALUE_MARK '\xc0'
#define ESCAPE '\xff'

/* Each pair of a request searches a packed hash, so Python is faster if both are large. */
enum { SEARCHED_PAIRS_MAX = 8, SEARCHED_BYTES_MAX = 32 * 1024 };

/* Escaping -------------------------------------------------------------------------------------------------------------- */

/* Return whether a byte has a special meaning in a packed hash. */
static inline int needs_escape(char byte) { return byte == FIELD_MARK || byte == VALUE_MARK || byte == ESCAPE; }

/* Set *escaped to `plain` as it appears in a packed hash. That is nearly always `plain` itself; otherwise it is built in
 * `scratch`. */
static int escape(const Slice *plain, Buffer *scratch, Slice *escaped) {
    *escaped = *plain;
    size_t pos = 0;
    while (pos + 8 <= plain->size && !(load8(plain->data + pos) & 0x8080808080808080ull)) pos += 8; /* skip ASCII */
    while (pos < plain->size && !needs_escape(plain->data[pos])) pos++;
    if (pos == plain->size) return DONE;
    scratch->size = 0;
    char *to = buffer_reserve(scratch, 2 * plain->size);
    if (!to) return DECLINED;
    for (pos = 0; pos < plain->size; pos++) {
        char byte = plain->data[pos];
        *to++ = needs_escape(byte) ? ESCAPE : byte;
        if (needs_escape(byte)) *to++ = byte == ESCAPE ? 3 : byte == FIELD_MARK ? 2 : 1;
    }
    *escaped = (Slice){scratch->data, (size_t)(to - scratch->data)};
    return DONE;
}

/* Undo `escape` on *text. The result may point to a static buffer that the next call overwrites. */
static int unescape(Slice *text) {
    static Buffer scratch = SCRATCH_BUFFER;
    if (!memchr(text->data, ESCAPE, text->size)) return DONE;
    scratch.size = 0;
    char *to = buffer_reserve(&scratch, text->size);
    if (!to) return DECLINED;
    for (size_t pos = 0; pos < text->size; pos++) {
        char byte = text->data[pos];
        *to++ = byte != ESCAPE ? byte : "\0\xc0\xc1\xff"[text->data[++pos] & 3];
    }
    *text = (Slice){scratch.data, (size_t)(to - scratch.data)};
    return DONE;
}

/* Lookup ---------------------------------------------------------------------------------------------------------------- */

/* Return the table of `hash->expiry_times` if that is a NativeExpiryTable, or NULL if they are packed. */
static inline ZsetTable *get_expiry_table(const HashRef *hash) {
    return PyBytes_CheckExact(hash->expiry_times) ? NULL : object_zset_table(hash->expiry_times);
}

/* Return the time in an entry of a NativeExpiryTable. */
static inline int64_t get_table_time(const Entry *e) { return (int64_t)load8(entry_payload(e).data); }

/* Return the time of the item at `item` in packed expiry times (`FieldExpiries` in node/types/hash.py). */
static int64_t get_packed_time(const char *item) {
    int64_t time = 0;
    for (int i = 0; i < PACKED_TIME_DIGITS; i++) time = time * 16 + (item[i] & 15) + (item[i] >= 'a' ? 9 : 0);
    return time;
}

/* Return the item of an escaped field in packed expiry times, or NULL if it has none. */
static const char *find_packed_time(const Slice *times, const Slice *field) {
    const char *found = find_delimited(times->data, times->size, VALUE_MARK, field, FIELD_MARK);
    return found ? found - PACKED_TIME_DIGITS : NULL;
}

/* Set `hash->expiry_times` from a FieldExpiries. Return false if its earliest time has passed, or if the caller `writes`
 * and a snapshot may be reading the times. */
static int open_expiries(const Call *call, PyObject *expiries, int writes, HashRef *hash) {
    if (!is_instance_of(&EXPIRIES_CLASS, expiries) || attr_get(expiries, &EXPIRIES_CLASS, EXPIRIES_QUEUE) != Py_None)
        return 0;
    hash->expiry_times = attr_get(expiries, &EXPIRIES_CLASS, EXPIRIES_TIMES);
    const ZsetTable *table = get_expiry_table(hash);
    if (table && writes && Py_REFCNT(hash->expiry_times) > 1) return 0;
    if (table && zset_table_count(table)) {
        TreeCursor cursor;
        tree_seek(&table->tree, 0, &cursor);
        hash->next_expiry = get_table_time(tree_entry(&cursor));
    } else if (!table && PyBytes_GET_SIZE(hash->expiry_times))
        hash->next_expiry = get_packed_time(PyBytes_AS_STRING(hash->expiry_times));
    return hash->next_expiry > call->now_ms;
}

int open_hash(Call *call, Request *r, int writes, HashRef *hash) {
    hash->packed = (Slice){"\xc1", 1};
    hash->fields = NULL;
    hash->object = hash->expiry_times = NULL;
    hash->next_expiry = INT64_MAX;
    hash->is_hashtable = 0;
    if (!open_key(call, r, 1, writes, &hash->key)) return 0;
    const Entry *e = hash->key.entry;
    if (!e) return 1;
    if (entry_kind(e) == HASH) {
        hash->packed = (Slice){entry_value(e), entry_value_size(e)};
        return 1;
    }
    PyObject *object = hash->object = entry_instance(e, &HASH_CLASS);
    if (!object) return 0;
    PyObject *store = attr_get(object, &HASH_CLASS, HASH_STORE), *table = attr_get(object, &HASH_CLASS, HASH_TABLE);
    PyObject *expiries = attr_get(object, &HASH_CLASS, HASH_EXPIRIES);
    if (expiries != Py_None && !open_expiries(call, expiries, writes, hash)) return 0;
    hash->is_hashtable = table == Py_True;
    if ((hash->fields = as_field_table(store))) return hash->is_hashtable || !writes;
    if (table != Py_False || !PyBytes_CheckExact(store)) return 0;
    hash->packed = bytes_as_slice(store);
    return 1;
}

int has_field_expiries(const Entry *e) {
    PyObject *object = entry_instance(e, &HASH_CLASS);
    return object && attr_get(object, &HASH_CLASS, HASH_EXPIRIES) != Py_None;
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

int64_t hash_count(const HashRef *hash) {
    return (int64_t)(hash->fields ? hash->fields->key_count : count_byte(hash->packed.data, hash->packed.size, VALUE_MARK));
}

/* Return the still escaped value of an escaped `field` in a packed hash. `data` is NULL if the field does not exist. */
static Slice find_packed_value(const Slice *packed, const Slice *field) {
    const char *found = find_delimited(packed->data, packed->size, FIELD_MARK, field, VALUE_MARK);
    if (!found) return (Slice){NULL, 0};
    found += field->size + 2;
    const char *end = memchr(found, FIELD_MARK, (size_t)(packed->data + packed->size - found));
    return (Slice){found, (size_t)(end - found)};
}

int hash_get(const HashRef *hash, const Slice *field, Slice *value) {
    static Buffer scratch = SCRATCH_BUFFER;
    *value = (Slice){NULL, 0};
    if (hash->fields) {
        const Entry *found = field_find(hash->fields, field);
        if (found) *value = field_value(found);
        return DONE;
    }
    Slice escaped;
    if (field->size > hash->packed.size) return DONE;
    if (!escape(field, &scratch, &escaped)) return DECLINED;
    *value = find_packed_value(&hash->packed, &escaped);
    return value->data ? unescape(value) : DONE;
}

int hash_get_expiry(const HashRef *hash, const Slice *field, int64_t *expire_at) {
    static Buffer scratch = SCRATCH_BUFFER;
    *expire_at = -1;
    if (!hash->expiry_times) return DONE;
    if (get_expiry_table(hash)) {
        const Entry *e = zset_table_find(get_expiry_table(hash), field);
        if (e) *expire_at = get_table_time(e);
        return DONE;
    }
    Slice times = bytes_as_slice(hash->expiry_times), name;
    if (field->size > times.size) return DONE;
    if (!escape(field, &scratch, &name)) return DECLINED;
    const char *item = find_packed_time(&times, &name);
    if (item) *expire_at = get_packed_time(item);
    return DONE;
}

/* Return the still escaped name (`end_mark` is VALUE_MARK) or value (FIELD_MARK) that starts at `ptr`. */
static inline Slice packed_item(const Slice *packed, const char *ptr, char end_mark) {
    return (Slice){ptr, (size_t)((const char *)memchr(ptr, end_mark, (size_t)(packed->data + packed->size - ptr)) - ptr)};
}

HashIterator hash_iterate(const HashRef *hash) {
    return (HashIterator){hash, iterator_at(hash->fields, 0, 1, 0), hash->packed.data + 1};
}

FieldHandle hash_next(HashIterator *it) {
    const Slice *packed = &it->hash->packed;
    if (it->hash->fields) {
        const uint64_t *bucket = iterator_next(&it->table);
        return bucket ? (FieldHandle)bucket_entry(*bucket) : 0;
    }
    const char *field = it->next;
    if (field == packed->data + packed->size) return 0;
    it->next += packed_item(packed, field, FIELD_MARK).size + 1;
    return (FieldHandle)field;
}

int hash_get_name(const HashRef *hash, FieldHandle field, Slice *name) {
    *name = hash->fields ? field_name((const Entry *)field) : packed_item(&hash->packed, (const char *)field, VALUE_MARK);
    return hash->fields || unescape(name);
}

/* Reply with parts of the packed field at `ptr`. Return the address of the next field, or NULL if out of memory. */
static inline const char *reply_packed_field(Call *call, const Slice *packed, const char *ptr, int parts, int has_escapes) {
    Slice name = packed_item(packed, ptr, VALUE_MARK), value = packed_item(packed, ptr + name.size + 1, FIELD_MARK);
    const char *next = value.data + value.size + 1;
    if (parts & HASH_NAMES && ((has_escapes && !unescape(&name)) || !reply_slice(call, &name))) return NULL;
    if (parts & HASH_VALUES && ((has_escapes && !unescape(&value)) || !reply_slice(call, &value))) return NULL;
    return next;
}

int reply_field(Call *call, const HashRef *hash, FieldHandle field, int parts) {
    if (!hash->fields) return reply_packed_field(call, &hash->packed, (const char *)field, parts, 1) != NULL;
    Slice name = field_name((const Entry *)field), value = field_value((const Entry *)field);
    return (!(parts & HASH_NAMES) || reply_slice(call, &name)) && (!(parts & HASH_VALUES) || reply_slice(call, &value));
}

int reply_all_fields(Call *call, const HashRef *hash, int parts) {
    if (hash->fields) {
        HashIterator it = hash_iterate(hash);
        for (FieldHandle field; (field = hash_next(&it));)
            if (!reply_field(call, hash, field, parts)) return DECLINED;
        return DONE;
    }
    const Slice *packed = &hash->packed;
    const char *ptr = packed->data + 1;
    int has_escapes = memchr(packed->data, ESCAPE, packed->size) != NULL;
    while (ptr && ptr < packed->data + packed->size) ptr = reply_packed_field(call, packed, ptr, parts, has_escapes);
    return ptr != NULL;
}

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Insert the item of an escaped field into the packed expiry times in the draft. Return false if out of memory. */
static bool insert_packed_time(const Slice *name, int64_t expire_at) {
    static Buffer scratch = SCRATCH_BUFFER;
    size_t size = PACKED_TIME_DIGITS + name->size + 2, offset = draft.size;
    char *item = buffer_reserve(&scratch, size);
    if (!item) return false;
    for (int i = PACKED_TIME_DIGITS; i--; expire_at >>= 4) item[i] = "0123456789abcdef"[expire_at & 15];
    item[PACKED_TIME_DIGITS] = VALUE_MARK;
    memcpy(item + PACKED_TIME_DIGITS + 1, name->data, name->size);
    item[size - 1] = FIELD_MARK;
    while (offset) { /* from the end, because a new time is usually the latest */
        size_t start = offset - 1;
        while (start && draft.data[start - 1] != FIELD_MARK) start--;
        if (compare_slices(&(Slice){draft.data + start, offset - 1 - start}, &(Slice){item, size - 1}) < 0) break;
        offset = start;
    }
    return draft_splice(offset, 0, item, size);
}

/* Replace the expiry times of a hash with `times`, stealing the reference. */
static int stage_times(HashRef *hash, PyObject *times) {
    hash->expiry_times = times;
    return stage_attr(attr_get(hash->object, &HASH_CLASS, HASH_EXPIRIES), &EXPIRIES_CLASS, EXPIRIES_TIMES, times);
}

/* Give `count` fields, `step` arguments apart, the time `expire_at` in packed expiry times, or none if that is -1. Return
 * how many were changed before the times outgrew that form and became a table, or -1 if out of memory. */
static int change_packed_times(HashRef *hash, const Slice *fields, int count, int step, int64_t expire_at) {
    static Buffer scratch = SCRATCH_BUFFER;
    static PyObject *unpack;
    Slice before = bytes_as_slice(hash->expiry_times), name;
    int done = 0;
    if (!buffer_reserve(&draft, 1) || !draft_begin(before.data, before.size)) return -1;
    for (; done < count && draft.size <= PACKED_TIMES_BYTES_MAX; done++) {
        if (!escape(&fields[done * step], &scratch, &name)) return -1;
        const char *item = find_packed_time(&(Slice){draft.data, draft.size}, &name);
        if (item) draft_splice((size_t)(item - draft.data), PACKED_TIME_DIGITS + name.size + 2, "", 0);
        if (expire_at >= 0 && !insert_packed_time(&name, expire_at)) return -1;
    }
    if (expire_at < 0 && draft.size == before.size) return done;
    PyObject *times = slice_to_bytes(&(Slice){draft.data, draft.size});
    if (times && draft.size > PACKED_TIMES_BYTES_MAX)
        Py_SETREF(times, call_function(&unpack, HASH_CLASS.module, "unpack_to_large_form", times));
    return stage_times(hash, times) ? done : -1;
}

int hash_persist(HashRef *hash, const Slice *fields, int count, int step) {
    if (!hash->expiry_times) return DONE;
    ZsetTable *table = get_expiry_table(hash);
    if (!table) return change_packed_times(hash, fields, count, step, -1) >= 0;
    for (int i = 0; i < count; i++) {
        Entry *e = zset_table_find(table, &fields[i * step]);
        if (e && !zset_table_stage_removal(table, e)) return DECLINED;
    }
    return DONE;
}

PyObject *new_hash_object(PyObject *store, int is_table) {
    PyObject *attrs[HASH_ATTRS] = {[HASH_STORE] = store,
                                   [HASH_TABLE] = PyBool_FromLong(is_table),
                                   [HASH_EXPIRIES] = Py_NewRef(Py_None),
                                   [HASH_SAMPLING_INDEX] = Py_NewRef(Py_None)};
    return new_instance_with(&HASH_CLASS, attrs, HASH_ATTRS);
}

/* Give a hash an empty FieldExpiries, and a Hash to hold it if it has none. */
static int create_expiries(HashRef *hash) {
    if (!hash->object) {
        hash->object = new_hash_object(slice_to_bytes(&hash->packed), 0);
        if (!stage_object(&hash->key, hash->object)) return DECLINED;
    }
    hash->expiry_times = PyBytes_FromStringAndSize("", 0);
    PyObject *attrs[EXPIRIES_ATTRS] = {[EXPIRIES_TIMES] = hash->expiry_times, [EXPIRIES_QUEUE] = Py_NewRef(Py_None)};
    return stage_attr(hash->object, &HASH_CLASS, HASH_EXPIRIES, new_instance_with(&EXPIRIES_CLASS, attrs, EXPIRIES_ATTRS));
}

int hash_expire(HashRef *hash, const Slice *fields, int count, int64_t expire_at) {
    if (!hash->expiry_times && !create_expiries(hash)) return DECLINED;
    int done = get_expiry_table(hash) ? 0 : change_packed_times(hash, fields, count, 1, expire_at);
    if (done < 0) return DECLINED;
    for (; done < count; done++) {
        Entry *e = zset_table_stage_put(get_expiry_table(hash), &fields[done], (double)expire_at, sizeof expire_at);
        if (!e) return DECLINED;
        memcpy((char *)entry_payload(e).data, &expire_at, sizeof expire_at);
    }
    return DONE;
}

/* Store the draft as a packed hash. It goes into the entry, unless the Hash has expiry times or is referenced elsewhere. */
static int store_draft(HashRef *hash) {
    Slice packed = {draft.data, draft.size};
    if (hash->object && (hash->expiry_times || Py_REFCNT(hash->object) > 1))
        return stage_attr(hash->object, &HASH_CLASS, HASH_STORE, slice_to_bytes(&packed));
    return stage_copy(&hash->key, HASH, &packed);
}

/* Copy the fields of a packed hash to a table. */
static int copy_to_table(const HashRef *hash, SlotTables *fields) {
    static Buffer name_copy = SCRATCH_BUFFER;
    HashIterator it = hash_iterate(hash);
    for (const char *ptr; (ptr = (const char *)hash_next(&it));) {
        Slice name = packed_item(&hash->packed, ptr, VALUE_MARK), value = {ptr + name.size + 1, 0};
        value.size = (size_t)(it.next - 1 - value.data);
        name_copy.size = 0;
        if (memchr(name.data, ESCAPE, name.size)) { /* unescaping the value reuses the buffer of `unescape` */
            if (!unescape(&name) || !buffer_append(&name_copy, name.data, name.size)) return DECLINED;
            name.data = name_copy.data;
        }
        if (!unescape(&value) || field_set(fields, &name, &value) < 0) return DECLINED;
    }
    return DONE;
}

/* Convert a packed hash to the hashtable encoding. */
static int convert_to_table(HashRef *hash) {
    PyObject *store = new_field_table(), *object = hash->object;
    if (!store || !copy_to_table(hash, as_field_table(store))) {
        Py_XDECREF(store);
        return DECLINED;
    }
    hash->fields = as_field_table(store);
    if (object)
        return stage_attr(object, &HASH_CLASS, HASH_STORE, store)
               && stage_attr(object, &HASH_CLASS, HASH_TABLE, Py_NewRef(Py_True));
    return stage_object(&hash->key, new_hash_object(store, 1));
}

/* The results of set_in_packed besides DONE and DECLINED. */
enum { NEEDS_TABLE = -1 };

/* Return whether a packed hash has more fields than a listpack. Each field has two marks, so a short hash needs no
 * counting. */
static int has_too_many_fields(const Limits *limits, const Slice *packed) {
    return (int64_t)packed->size / 2 > limits->hash_entries
           && (int64_t)count_byte(packed->data, packed->size, VALUE_MARK) > limits->hash_entries;
}

/* Implement hash_set for a packed hash. Return NEEDS_TABLE, without changing it, if it must be converted first. */
static int set_in_packed(const Limits *limits, HashRef *hash, const Slice *pairs, int count, int64_t *created) {
    static Buffer name_scratch = SCRATCH_BUFFER, value_scratch = SCRATCH_BUFFER;
    Slice packed = hash->packed, name, value;
    if (count > limits->hash_entries) return NEEDS_TABLE;
    for (int i = 0; i < 2 * count; i++)
        if ((int64_t)pairs[i].size > limits->hash_value) return NEEDS_TABLE;
    for (const Slice *pair = pairs; pair < pairs + 2 * count; pair += 2) {
        if (!escape(&pair[0], &name_scratch, &name) || !escape(&pair[1], &value_scratch, &value)) return DECLINED;
        Slice old_value = find_packed_value(&packed, &name);
        if (count == 1 && old_value.data && old_value.size == value.size && !hash->object
            && !has_too_many_fields(limits, &packed)) {
            copy_bytes((char *)old_value.data, value.data, value.size); /* overwrite in place */
            return DONE;
        }
        size_t offset = old_value.data ? (size_t)(old_value.data - packed.data) : packed.size;
        if (pair == pairs && !draft_begin(packed.data, packed.size)) return DECLINED;
        if (!old_value.data) {
            ++*created;
            if (!buffer_append(&draft, name.data, name.size) || !buffer_append(&draft, (char[]){VALUE_MARK, FIELD_MARK}, 2))
                return DECLINED;
            offset = draft.size - 1;
        }
        if (!draft_splice(offset, old_value.size, value.data, value.size)) return DECLINED;
        packed = (Slice){draft.data, draft.size};
        if (count > SEARCHED_PAIRS_MAX && packed.size > SEARCHED_BYTES_MAX)
            return has_too_many_fields(limits, &packed) ? NEEDS_TABLE : DECLINED;
    }
    return has_too_many_fields(limits, &packed) ? NEEDS_TABLE : store_draft(hash);
}

int hash_set(const Limits *limits, HashRef *hash, const Slice *pairs, int count, int64_t *created) {
    int is_new_table = !hash->fields;
    *created = 0;
    if (is_new_table) {
        int result = set_in_packed(limits, hash, pairs, count, created);
        if (result != NEEDS_TABLE) return result;
        if (!convert_to_table(hash)) return DECLINED;
        *created = 0;
    }
    for (int i = 0; i < count; i++) {
        /* Undoing drops a new table as a whole, and nothing can fail after the last field. */
        int is_new =
            (is_new_table || i == count - 1 ? field_set : stage_field)(hash->fields, pairs + 2 * i, pairs + 2 * i + 1);
        if (is_new < 0) return DECLINED;
        *created += is_new;
    }
    return DONE;
}

/* Removing -------------------------------------------------------------------------------------------------------------- */

/* Remove `count` fields from the hash in the draft. Return how many existed, or -1 if out of memory. */
static int64_t remove_from_draft(const Slice *fields, int count) {
    static Buffer scratch = SCRATCH_BUFFER;
    int64_t removed = 0;
    for (int i = 0; i < count; i++) {
        Slice name, packed = {draft.data, draft.size};
        if (fields[i].size > packed.size) continue;
        if (!escape(&fields[i], &scratch, &name)) return -1;
        Slice value = find_packed_value(&packed, &name);
        if (!value.data) continue;
        size_t size = name.size + 2 + value.size; /* includes both marks */
        draft_splice((size_t)(value.data - draft.data) - name.size - 2, size, "", 0);
        removed++;
    }
    return removed;
}

int hash_remove(Call *call, HashRef *hash, const Slice *fields, int count) {
    int64_t removed = 0;
    if (!hash->key.entry) return DONE;
    if (!hash_persist(hash, fields, count, 1) || !journal_reserve()) return DECLINED;
    if (hash->fields) {
        for (int i = 0; i < count; i++) removed += field_remove(hash->fields, &fields[i]);
    } else {
        if (!draft_begin(hash->packed.data, hash->packed.size) || (removed = remove_from_draft(fields, count)) < 0)
            return DECLINED;
        if (removed && draft.size > 1 && !store_draft(hash)) return DECLINED;
    }
    key_modified_times(call, &hash->key, "hdel", removed);
    return (hash->fields ? hash->fields->key_count : draft.size - 1) || delete_empty_collection(call, &hash->key);
}
