/* Hashes for the usual case. node/commands/hashes.py defines the commands, node/types/hash.py the two forms: packed in one
 * text, or in a table. What would turn a packed one into a table is declined. */
#include "bridge/pyclass.h"
#include "store/fields.h"
#include "store/packed.h"

#define FIELD '\xc1'
#define VALUE '\xc0'
#define ESCAPE '\xff'
enum { PACKED_FIELDS_MAX = 512, PACKED_BYTES_MAX = 32 * 1024 };

static Class HASH_CLASS = {.module = "hashslot.node.types.hash", .name = "Hash", .slots = {"store", "table", "expiries"}};
enum { STORE, TABLE, DEADLINES };

/* A hash as it was found: either packed in its entry or in a table, and neither when the key is not there. */
typedef struct { Text packed; Slots *fields; } Hash;

/* Escapes ------------------------------------------------------------------------------------------------------------ */

static inline int is_mark(char byte) { return byte == FIELD || byte == VALUE || byte == ESCAPE; }

/* A text as it stands in a packed hash: nearly always as it is, else in `room`. */
static int escape(const Text *plain, Buffer *room, Text *kept) {
    *kept = *plain;
    size_t at = 0;
    while (at + 8 <= plain->size && !(load8(plain->at + at) & 0x8080808080808080ull)) at += 8;     /* eight of ASCII */
    while (at < plain->size && !is_mark(plain->at[at])) at++;
    if (at == plain->size) return DONE;
    room->size = 0;
    char *to = buffer_room(room, 2 * plain->size);
    if (!to) return DECLINED;
    for (at = 0; at < plain->size; at++) {
        char byte = plain->at[at];
        *to++ = is_mark(byte) ? ESCAPE : byte;
        if (is_mark(byte)) *to++ = byte == ESCAPE ? 3 : byte == FIELD ? 2 : 1;
    }
    *kept = (Text){room->at, (size_t)(to - room->at)};
    return DONE;
}

/* The opposite. */
static int unescape(Text *text) {
    static Buffer room;
    if (!memchr(text->at, ESCAPE, text->size)) return DONE;
    room.size = 0;
    char *to = buffer_room(&room, text->size);
    if (!to) return DECLINED;
    for (size_t at = 0; at < text->size; at++) {
        char byte = text->at[at];
        *to++ = byte != ESCAPE ? byte : "\0\xc0\xc1\xff"[text->at[++at] & 3];
    }
    *text = (Text){room.at, (size_t)(to - room.at)};
    return DONE;
}

/* Finding ------------------------------------------------------------------------------------------------------------ */

/* Find the hash at the request's key. False for what is for Python: another type, fields that expire, a form not settled. */
static int find_hash(Call *call, Request *r, int writes, uint64_t **at, Hash *hash) {
    *hash = (Hash){{NULL, 0}, NULL};
    if (!find_key(call, r->table, r->hash, &r->argv[1], writes, at)) return 0;
    if (!*at) return 1;
    Entry *e = word_entry(**at);
    if (entry_kind(e) == OBJECT) {
        PyObject *object = entry_instance(e, &HASH_CLASS);
        if (!object || slot_get(object, &HASH_CLASS, DEADLINES) != Py_None) return 0;
        PyObject *store = slot_get(object, &HASH_CLASS, STORE), *table = slot_get(object, &HASH_CLASS, TABLE);
        if ((hash->fields = fields_of(store))) return table == Py_True || !writes;
        /* A small one that Python has held. Nobody does any more: it goes back into its entry. */
        if (Py_REFCNT(object) > 1 || table != Py_False || !PyBytes_CheckExact(store)) return 0;
        Text packed = text_of(store);
        if (draft_begin(packed.at, packed.size) || !draft_store(call, r, *at, HASH)) return 0;
        e = word_entry(**at);
    }
    if (entry_kind(e) != HASH) return 0;
    hash->packed = (Text){entry_value(e), entry_size(e)};
    return 1;
}

/* Where the value of a field stands in a packed hash, escaped as it is; `at` is NULL when there is none. */
static Text packed_value(const Text *packed, const Text *field) {
    const char *found = find_marked(packed->at, packed->size, FIELD, field, VALUE);
    if (!found) return (Text){NULL, 0};
    found += field->size + 2;
    const char *end = memchr(found, FIELD, (size_t)(packed->at + packed->size - found));
    return (Text){found, (size_t)(end - found)};
}

/* The value of a field; `at` is NULL when there is none. Good until the hash changes or the next one is read. */
static int read_field(const Hash *hash, const Text *field, Text *value) {
    static Buffer room;
    *value = (Text){NULL, 0};
    if (hash->fields) {
        const Entry *found = field_find(hash->fields, field);
        if (found) *value = field_value(found);
        return DONE;
    }
    Text kept;
    if (!hash->packed.at || field->size > hash->packed.size) return DONE;
    if (!escape(field, &room, &kept)) return DECLINED;
    *value = packed_value(&hash->packed, &kept);
    return value->at ? unescape(value) : DONE;
}

static int64_t count_fields(const Hash *hash) {
    return hash->fields ? (int64_t)hash->fields->keys : (int64_t)count_byte(hash->packed.at, hash->packed.size, VALUE);
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

static int get(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    Text value;
    if (r->argc != 3 || !find_hash(call, r, 0, &at, &hash) || !read_field(&hash, &r->argv[2], &value)) return DECLINED;
    return value.at ? reply_text(call, value.at, value.size) : reply_nil(call);
}

static int get_many(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    Text value;
    if (r->argc < 3 || !find_hash(call, r, 0, &at, &hash) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        if (!read_field(&hash, &r->argv[i], &value)) return DECLINED;
        if (!(value.at ? reply_text(call, value.at, value.size) : reply_nil(call))) return DECLINED;
    }
    return DONE;
}

static int exists(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    Text value;
    if (r->argc != 3 || !find_hash(call, r, 0, &at, &hash) || !read_field(&hash, &r->argv[2], &value)) return DECLINED;
    return reply_number(call, value.at != NULL);
}

static int length(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    return r->argc == 2 && find_hash(call, r, 0, &at, &hash) ? reply_number(call, count_fields(&hash)) : DECLINED;
}

enum { NAMES = 1, VALUES = 2 };

/* Reply with all fields, or all values, or both in turn. */
static int reply_all(Call *call, Request *r, int what) {
    uint64_t *at;
    Hash hash;
    if (r->argc != 2 || !find_hash(call, r, 0, &at, &hash)) return DECLINED;
    int64_t count = count_fields(&hash);
    if (!(what == (NAMES | VALUES) ? reply_map(call, count) : reply_array(call, count))) return DECLINED;
    if (hash.fields) {
        Reader reader = reader_from(hash.fields, 0, 1, 0);
        for (uint64_t *word; (word = reader_next(&reader));) {
            Text field = field_name(word_entry(*word)), text = field_value(word_entry(*word));
            if (what & NAMES && !reply_text(call, field.at, field.size)) return DECLINED;
            if (what & VALUES && !reply_text(call, text.at, text.size)) return DECLINED;
        }
        return DONE;
    }
    const char *text = hash.packed.at + 1, *end = hash.packed.at + hash.packed.size;
    for (int64_t i = 0; i < 2 * count; i++) {
        const char *mark = memchr(text, i & 1 ? FIELD : VALUE, (size_t)(end - text));
        Text one = {text, (size_t)(mark - text)};
        if (what & (i & 1 ? VALUES : NAMES) && (!unescape(&one) || !reply_text(call, one.at, one.size))) return DECLINED;
        text = mark + 1;
    }
    return DONE;
}

static int get_all(Call *call, Request *r) { return reply_all(call, r, NAMES | VALUES); }
static int names(Call *call, Request *r) { return reply_all(call, r, NAMES); }
static int values(Call *call, Request *r) { return reply_all(call, r, VALUES); }

/* Changing ----------------------------------------------------------------------------------------------------------- */

/* Whether a packed hash may be this long. As there are two marks for each field, a short one has to be counted seldom. */
static int may_be_packed(const Limits *limits, const Text *packed) {
    int64_t most = limits->hash_entries < PACKED_FIELDS_MAX ? limits->hash_entries : PACKED_FIELDS_MAX;
    if ((int64_t)packed->size <= 2 * most) return 1;
    return packed->size <= PACKED_BYTES_MAX && (int64_t)count_byte(packed->at, packed->size, VALUE) <= most;
}

/* Set fields of a packed hash, or of a new one. Declines when it would be a dict from then on. */
static int put_packed(Call *call, Request *r, uint64_t *at, const Hash *hash, const Text *pairs, int count,
                      int64_t *created) {
    static Buffer names, values;
    const Limits *limits = call->limits;
    Text packed = at ? hash->packed : (Text){(char[]){FIELD}, 1}, name, value;
    if (count > limits->hash_entries) return DECLINED;
    for (const Text *pair = pairs; pair < pairs + 2 * count; pair += 2) {
        if ((int64_t)pair[0].size > limits->hash_value || (int64_t)pair[1].size > limits->hash_value) return DECLINED;
        if (!escape(&pair[0], &names, &name) || !escape(&pair[1], &values, &value)) return DECLINED;
        Text before = packed_value(&packed, &name);
        if (count == 1 && before.at && before.size == value.size && may_be_packed(limits, &packed)) {
            memcpy((char *)before.at, value.at, value.size);        /* where it stands */
            return DONE;
        }
        size_t place = before.at ? (size_t)(before.at - packed.at) : packed.size;
        if (pair == pairs && draft_begin(packed.at, packed.size)) return DECLINED;
        if (!before.at) {
            ++*created;
            if (buffer_add(&draft, name.at, name.size) || buffer_add(&draft, (char[]){VALUE, FIELD}, 2)) return DECLINED;
            place = draft.size - 1;
        }
        if (draft_splice(place, before.size, value.at, value.size)) return DECLINED;
        packed = (Text){draft.at, draft.size};
        if (!may_be_packed(limits, &packed)) return DECLINED;
    }
    return draft_store(call, r, at, HASH);
}

/* Set fields and values, which stand in turn at `pairs`. Replies are the caller's, who has made room for them. */
static int put(Call *call, Request *r, uint64_t *at, const Hash *hash, const Text *pairs, int count, int64_t *created) {
    *created = 0;
    if (hash->fields) {
        for (int i = 0; i < 2 * count; i += 2) {
            int is_new = field_put(hash->fields, pairs + i, pairs + i + 1);
            if (is_new < 0) return DECLINED;
            *created += is_new;
        }
        return DONE;
    }
    return put_packed(call, r, at, hash, pairs, count, created);
}

static int set(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    int64_t created;
    if (r->argc < 4 || r->argc & 1 || !find_hash(call, r, 1, &at, &hash) || !buffer_room(call->out, 24)) return DECLINED;
    if (!put(call, r, at, &hash, &r->argv[2], r->argc / 2 - 1, &created)) return DECLINED;
    call->changes = r->argc / 2 - 1;
    return reply_number(call, created);
}

static int set_many(Call *call, Request *r) {
    size_t before = call->out->size;
    if (!set(call, r)) return DECLINED;
    call->out->size = before;           /* HMSET says OK in place of the number */
    return reply_line(call, "+OK\r\n", 5);
}

static int set_if_new(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    int64_t created;
    Text value;
    if (r->argc != 4 || !find_hash(call, r, 1, &at, &hash) || !read_field(&hash, &r->argv[2], &value)) return DECLINED;
    if (value.at) return reply_number(call, 0);
    if (!buffer_room(call->out, 24) || !put(call, r, at, &hash, &r->argv[2], 1, &created)) return DECLINED;
    call->changes = 1;
    return reply_number(call, 1);
}

static int increment(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    int64_t amount, created, number = 0;
    Text before;
    char digits[20];
    if (r->argc != 4 || !read_number(r->argv[3].at, r->argv[3].size, &amount)) return DECLINED;
    if (!find_hash(call, r, 1, &at, &hash) || !read_field(&hash, &r->argv[2], &before)) return DECLINED;
    if (before.at && !read_number(before.at, before.size, &number)) return DECLINED;
    if (__builtin_add_overflow(number, amount, &number) || !buffer_room(call->out, 24)) return DECLINED;
    Text pair[2] = {r->argv[2], {digits, (size_t)write_number(digits, number)}};
    if (!put(call, r, at, &hash, pair, 1, &created)) return DECLINED;
    call->changes = 1;
    return reply_number(call, number);
}

/* Removing ----------------------------------------------------------------------------------------------------------- */

/* Remove fields of the hash that is in the draft. -1 without memory. */
static int64_t remove_packed(const Text *fields, int count) {
    static Buffer room;
    int64_t removed = 0;
    for (int i = 0; i < count; i++) {
        Text name, packed = {draft.at, draft.size};
        if (fields[i].size > packed.size) continue;
        if (!escape(&fields[i], &room, &name)) return -1;
        Text value = packed_value(&packed, &name);
        if (!value.at) continue;
        size_t size = name.size + 2 + value.size;           /* and the mark before the field */
        draft_splice((size_t)(value.at - draft.at) - name.size - 2, size, "", 0);
        removed++;
    }
    return removed;
}

static int delete(Call *call, Request *r) {
    uint64_t *at;
    Hash hash;
    int64_t removed = 0;
    if (r->argc < 3 || !find_hash(call, r, 1, &at, &hash) || !buffer_room(call->out, 24)) return DECLINED;
    if (!at) return reply_number(call, 0);
    int is_empty;
    if (hash.fields) {
        for (int i = 2; i < r->argc; i++) removed += field_remove(hash.fields, &r->argv[i]);
        is_empty = !hash.fields->keys;
    } else {
        if (draft_begin(hash.packed.at, hash.packed.size)) return DECLINED;
        if ((removed = remove_packed(&r->argv[2], r->argc - 2)) < 0) return DECLINED;
        is_empty = draft.size == 1;
        if (removed && !is_empty && !draft_store(call, r, at, HASH)) return DECLINED;
    }
    if (is_empty) remove_key(call, r->table, r->hash, at);
    call->changes = removed;
    return reply_number(call, removed);
}

const Native HASHES[] = {
    {"HGET", get, 0}, {"HMGET", get_many, 0}, {"HEXISTS", exists, 0}, {"HLEN", length, 0},
    {"HGETALL", get_all, 0}, {"HKEYS", names, 0}, {"HVALS", values, 0},
    {"HSET", set, 1}, {"HMSET", set_many, 1}, {"HSETNX", set_if_new, 1}, {"HINCRBY", increment, 1}, {"HDEL", delete, 1}, {0},
};
