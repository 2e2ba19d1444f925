/* Fast paths for hash commands. node/commands/hashes/commands.py defines the commands, and node/types/hash.py the two
 * forms: packed in one string, or in a table.
 *
 * In addition to the cases in commands/handler.h, all handlers here decline for a hash with expiring fields or one whose
 * encoding has not been chosen yet. Writes decline if they would convert a packed hash to a table. */
#include "bridge/pyclass.h"
#include "store/fields.h"
#include "store/packed.h"

#define FIELD_MARK '\xc1'
#define VALUE_MARK '\xc0'
#define ESCAPE '\xff'

enum { PACKED_FIELDS_MAX = 512, PACKED_BYTES_MAX = 32 * 1024 };

static ClassLayout HASH_CLASS = {
    .module = "hashslot.node.types.hash", .name = "Hash", .slots = {"store", "table", "expiries"}};

enum { STORE, TABLE, FIELD_EXPIRIES };

/* A hash that was looked up: either packed in its entry or in a table. Both are NULL if the key does not exist. */
typedef struct {
    Slice packed;
    SlotTables *fields;
} HashView;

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
    static Buffer scratch;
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

/* Look up the hash at the request's key. Return false if the handler must decline. */
static int find_hash(Call *call, Request *r, int writes, uint64_t **bucket, HashView *hash) {
    *hash = (HashView){{NULL, 0}, NULL};
    if (!find_key(call, r->table, r->hash, &r->argv[1], writes, bucket)) return 0;
    if (!*bucket) return 1;
    Entry *e = bucket_entry(**bucket);
    if (entry_kind(e) == OBJECT) {
        PyObject *object = entry_instance(e, &HASH_CLASS);
        if (!object || attr_get(object, &HASH_CLASS, FIELD_EXPIRIES) != Py_None) return 0;
        PyObject *store = attr_get(object, &HASH_CLASS, STORE), *table = attr_get(object, &HASH_CLASS, TABLE);
        if ((hash->fields = as_field_table(store))) return table == Py_True || !writes;
        /* A small hash that Python has unpacked. If nothing else refers to it, pack it into its entry again. */
        if (Py_REFCNT(object) > 1 || table != Py_False || !PyBytes_CheckExact(store)) return 0;
        Slice packed = bytes_as_slice(store);
        if (draft_begin(packed.data, packed.size) || !draft_store(call, r, *bucket, HASH)) return 0;
        e = bucket_entry(**bucket);
    }
    if (entry_kind(e) != HASH) return 0;
    hash->packed = (Slice){entry_value(e), entry_value_size(e)};
    return 1;
}

/* Return the still escaped value of an escaped `field` in a packed hash. `data` is NULL if the field does not exist. */
static Slice find_packed_value(const Slice *packed, const Slice *field) {
    const char *found = find_delimited(packed->data, packed->size, FIELD_MARK, field, VALUE_MARK);
    if (!found) return (Slice){NULL, 0};
    found += field->size + 2;
    const char *end = memchr(found, FIELD_MARK, (size_t)(packed->data + packed->size - found));
    return (Slice){found, (size_t)(end - found)};
}

/* Set *value to the value of a field; `data` is NULL if it does not exist. Valid until the hash changes or the next call. */
static int get_field(const HashView *hash, const Slice *field, Slice *value) {
    static Buffer scratch;
    *value = (Slice){NULL, 0};
    if (hash->fields) {
        const Entry *found = field_find(hash->fields, field);
        if (found) *value = field_value(found);
        return DONE;
    }
    Slice escaped;
    if (!hash->packed.data || field->size > hash->packed.size) return DONE;
    if (!escape(field, &scratch, &escaped)) return DECLINED;
    *value = find_packed_value(&hash->packed, &escaped);
    return value->data ? unescape(value) : DONE;
}

/* Return the number of fields. */
static int64_t count_fields(const HashView *hash) {
    return hash->fields ? (int64_t)hash->fields->key_count
                        : (int64_t)count_byte(hash->packed.data, hash->packed.size, VALUE_MARK);
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Fast path for HGET. */
static int hget_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    Slice value;
    if (r->argc != 3 || !find_hash(call, r, 0, &bucket, &hash) || !get_field(&hash, &r->argv[2], &value)) return DECLINED;
    return value.data ? reply_bulk(call, value.data, value.size) : reply_nil(call);
}

/* Fast path for HMGET. */
static int hmget_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    Slice value;
    if (r->argc < 3 || !find_hash(call, r, 0, &bucket, &hash) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        if (!get_field(&hash, &r->argv[i], &value)) return DECLINED;
        if (!(value.data ? reply_bulk(call, value.data, value.size) : reply_nil(call))) return DECLINED;
    }
    return DONE;
}

/* Fast path for HEXISTS. */
static int hexists_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    Slice value;
    if (r->argc != 3 || !find_hash(call, r, 0, &bucket, &hash) || !get_field(&hash, &r->argv[2], &value)) return DECLINED;
    return reply_integer(call, value.data != NULL);
}

/* Fast path for HLEN. */
static int hlen_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    return r->argc == 2 && find_hash(call, r, 0, &bucket, &hash) ? reply_integer(call, count_fields(&hash)) : DECLINED;
}

enum { NAMES = 1, VALUES = 2 };

/* Fast path for HGETALL, HKEYS and HVALS. `parts` is NAMES, VALUES or both. */
static int hgetall_generic(Call *call, Request *r, int parts) {
    uint64_t *bucket;
    HashView hash;
    if (r->argc != 2 || !find_hash(call, r, 0, &bucket, &hash)) return DECLINED;
    int64_t count = count_fields(&hash);
    if (!(parts == (NAMES | VALUES) ? reply_map(call, count) : reply_array(call, count))) return DECLINED;
    if (hash.fields) {
        TableIterator it = iterator_at(hash.fields, 0, 1, 0);
        for (uint64_t *field_bucket; (field_bucket = iterator_next(&it));) {
            Slice field = field_name(bucket_entry(*field_bucket)), text = field_value(bucket_entry(*field_bucket));
            if (parts & NAMES && !reply_bulk(call, field.data, field.size)) return DECLINED;
            if (parts & VALUES && !reply_bulk(call, text.data, text.size)) return DECLINED;
        }
        return DONE;
    }
    const char *text = hash.packed.data + 1, *end = hash.packed.data + hash.packed.size;
    for (int64_t i = 0; i < 2 * count; i++) {
        const char *mark = memchr(text, i & 1 ? FIELD_MARK : VALUE_MARK, (size_t)(end - text));
        Slice item = {text, (size_t)(mark - text)};
        if (parts & (i & 1 ? VALUES : NAMES) && (!unescape(&item) || !reply_bulk(call, item.data, item.size)))
            return DECLINED;
        text = mark + 1;
    }
    return DONE;
}

static int hgetall_command(Call *call, Request *r) { return hgetall_generic(call, r, NAMES | VALUES); }

static int hkeys_command(Call *call, Request *r) { return hgetall_generic(call, r, NAMES); }

static int hvals_command(Call *call, Request *r) { return hgetall_generic(call, r, VALUES); }

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Return whether a packed hash is within the size limits. Each field has two marks, so a short hash needs no counting. */
static int fits_packed(const Limits *limits, const Slice *packed) {
    int64_t max_fields = limits->hash_entries < PACKED_FIELDS_MAX ? limits->hash_entries : PACKED_FIELDS_MAX;
    if ((int64_t)packed->size <= 2 * max_fields) return 1;
    return packed->size <= PACKED_BYTES_MAX && (int64_t)count_byte(packed->data, packed->size, VALUE_MARK) <= max_fields;
}

/* Set `count` field-value pairs in a packed or new hash, and add the new fields to *created. Declines if the hash would
 * become a table. */
static int set_packed_fields(Call *call, Request *r, uint64_t *bucket, const HashView *hash, const Slice *pairs, int count,
                             int64_t *created) {
    static Buffer name_scratch, value_scratch;
    const Limits *limits = call->limits;
    Slice packed = bucket ? hash->packed : (Slice){(char[]){FIELD_MARK}, 1}, name, value;
    if (count > limits->hash_entries) return DECLINED;
    for (const Slice *pair = pairs; pair < pairs + 2 * count; pair += 2) {
        if ((int64_t)pair[0].size > limits->hash_value || (int64_t)pair[1].size > limits->hash_value) return DECLINED;
        if (!escape(&pair[0], &name_scratch, &name) || !escape(&pair[1], &value_scratch, &value)) return DECLINED;
        Slice old_value = find_packed_value(&packed, &name);
        if (count == 1 && old_value.data && old_value.size == value.size && fits_packed(limits, &packed)) {
            memcpy((char *)old_value.data, value.data, value.size); /* overwrite in place */
            return DONE;
        }
        size_t offset = old_value.data ? (size_t)(old_value.data - packed.data) : packed.size;
        if (pair == pairs && draft_begin(packed.data, packed.size)) return DECLINED;
        if (!old_value.data) {
            ++*created;
            if (buffer_append(&draft, name.data, name.size) || buffer_append(&draft, (char[]){VALUE_MARK, FIELD_MARK}, 2))
                return DECLINED;
            offset = draft.size - 1;
        }
        if (draft_splice(offset, old_value.size, value.data, value.size)) return DECLINED;
        packed = (Slice){draft.data, draft.size};
        if (!fits_packed(limits, &packed)) return DECLINED;
    }
    return draft_store(call, r, bucket, HASH);
}

/* Set `count` field-value pairs and store the number of new fields in *created. The caller has reserved space for its
 * reply. */
static int set_fields(Call *call, Request *r, uint64_t *bucket, const HashView *hash, const Slice *pairs, int count,
                      int64_t *created) {
    *created = 0;
    if (hash->fields) {
        for (int i = 0; i < 2 * count; i += 2) {
            int is_new = field_set(hash->fields, pairs + i, pairs + i + 1);
            if (is_new < 0) return DECLINED;
            *created += is_new;
        }
        return DONE;
    }
    return set_packed_fields(call, r, bucket, hash, pairs, count, created);
}

/* Fast path for HSET. */
static int hset_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    int64_t created;
    if (r->argc < 4 || r->argc & 1 || !find_hash(call, r, 1, &bucket, &hash) || !buffer_reserve(call->out, 24))
        return DECLINED;
    if (!set_fields(call, r, bucket, &hash, &r->argv[2], r->argc / 2 - 1, &created)) return DECLINED;
    call->changes = r->argc / 2 - 1;
    return reply_integer(call, created);
}

/* Fast path for HMSET. */
static int hmset_command(Call *call, Request *r) {
    size_t reply_start = call->out->size;
    if (!hset_command(call, r)) return DECLINED;
    call->out->size = reply_start; /* replace HSET's integer reply with OK */
    return reply_raw(call, "+OK\r\n", 5);
}

/* Fast path for HSETNX. */
static int hsetnx_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    int64_t created;
    Slice value;
    if (r->argc != 4 || !find_hash(call, r, 1, &bucket, &hash) || !get_field(&hash, &r->argv[2], &value)) return DECLINED;
    if (value.data) return reply_integer(call, 0);
    if (!buffer_reserve(call->out, 24) || !set_fields(call, r, bucket, &hash, &r->argv[2], 1, &created)) return DECLINED;
    call->changes = 1;
    return reply_integer(call, 1);
}

/* Fast path for HINCRBY. Declines on overflow or if the value is not an integer. */
static int hincrby_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    int64_t amount, created, number = 0;
    Slice old_value;
    char digits[20];
    if (r->argc != 4 || !parse_int64(r->argv[3].data, r->argv[3].size, &amount)) return DECLINED;
    if (!find_hash(call, r, 1, &bucket, &hash) || !get_field(&hash, &r->argv[2], &old_value)) return DECLINED;
    if (old_value.data && !parse_int64(old_value.data, old_value.size, &number)) return DECLINED;
    if (__builtin_add_overflow(number, amount, &number) || !buffer_reserve(call->out, 24)) return DECLINED;
    Slice pair[2] = {r->argv[2], {digits, (size_t)format_int64(digits, number)}};
    if (!set_fields(call, r, bucket, &hash, pair, 1, &created)) return DECLINED;
    call->changes = 1;
    return reply_integer(call, number);
}

/* Deleting -------------------------------------------------------------------------------------------------------------- */

/* Remove `count` fields from the hash in the draft. Return how many existed, or -1 if out of memory. */
static int64_t remove_from_draft(const Slice *fields, int count) {
    static Buffer scratch;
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

/* Fast path for HDEL. */
static int hdel_command(Call *call, Request *r) {
    uint64_t *bucket;
    HashView hash;
    int64_t removed = 0;
    if (r->argc < 3 || !find_hash(call, r, 1, &bucket, &hash) || !buffer_reserve(call->out, 24)) return DECLINED;
    if (!bucket) return reply_integer(call, 0);
    int is_empty;
    if (hash.fields) {
        for (int i = 2; i < r->argc; i++) removed += field_remove(hash.fields, &r->argv[i]);
        is_empty = !hash.fields->key_count;
    } else {
        if (draft_begin(hash.packed.data, hash.packed.size)) return DECLINED;
        if ((removed = remove_from_draft(&r->argv[2], r->argc - 2)) < 0) return DECLINED;
        is_empty = draft.size == 1;
        if (removed && !is_empty && !draft_store(call, r, bucket, HASH)) return DECLINED;
    }
    if (is_empty) remove_key(call, r->table, r->hash, bucket);
    call->changes = removed;
    return reply_integer(call, removed);
}

const HandlerSpec HASH_HANDLERS[] = {
    {"HGET", hget_command, 0},
    {"HMGET", hmget_command, 0},
    {"HEXISTS", hexists_command, 0},
    {"HLEN", hlen_command, 0},
    {"HGETALL", hgetall_command, 0},
    {"HKEYS", hkeys_command, 0},
    {"HVALS", hvals_command, 0},
    {"HSET", hset_command, 1},
    {"HMSET", hmset_command, 1},
    {"HSETNX", hsetnx_command, 1},
    {"HINCRBY", hincrby_command, 1},
    {"HDEL", hdel_command, 1},
    {0},
};
