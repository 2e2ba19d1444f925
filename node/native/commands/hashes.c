/* Fast paths for hash commands. node/commands/hashes/commands.py defines the commands. commands/handler.h and open_hash list
 * the cases in which every handler declines. Writes also decline for a listpack of more than 512 fields or 32 KiB, which
 * needs settings far above the defaults. */
#include "commands/hash_value.h"
#include "algorithms/long_double.h"
#include "commands/scan.h"

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Reply with the value of a field, or with nil. */
static int reply_value(Call *call, const HashRef *hash, const Slice *field) {
    Slice value;
    return hash_get(hash, field, &value) && (value.data ? reply_slice(call, &value) : reply_nil(call));
}

/* Fast path for HGET. */
static int hget_command(Call *call, Request *r) {
    HashRef hash;
    return open_hash(call, r, 0, &hash) && reply_value(call, &hash, &r->argv[2]);
}

/* Reply with an array of the values of the fields from argv[first] on. */
static int reply_values(Call *call, const Request *r, const HashRef *hash, int first) {
    if (!reply_array(call, r->argc - first)) return DECLINED;
    for (int i = first; i < r->argc; i++)
        if (!reply_value(call, hash, &r->argv[i])) return DECLINED;
    return DONE;
}

/* Fast path for HMGET. */
static int hmget_command(Call *call, Request *r) {
    HashRef hash;
    return open_hash(call, r, 0, &hash) && reply_values(call, r, &hash, 2);
}

/* Fast path for HEXISTS. */
static int hexists_command(Call *call, Request *r) {
    HashRef hash;
    Slice value;
    return open_hash(call, r, 0, &hash) && hash_get(&hash, &r->argv[2], &value) && reply_integer(call, value.data != NULL);
}

/* Fast path for HSTRLEN. */
static int hstrlen_command(Call *call, Request *r) {
    HashRef hash;
    Slice value;
    return open_hash(call, r, 0, &hash) && hash_get(&hash, &r->argv[2], &value) && reply_integer(call, (int64_t)value.size);
}

/* Fast path for HLEN. */
static int hlen_command(Call *call, Request *r) {
    HashRef hash;
    return open_hash(call, r, 0, &hash) && reply_integer(call, hash_count(&hash));
}

/* Run HGETALL, HKEYS or HVALS. */
static int read_all(Call *call, Request *r, int (*header)(Call *, int64_t), int parts) {
    HashRef hash;
    return open_hash(call, r, 0, &hash) && header(call, hash_count(&hash)) && reply_all_fields(call, &hash, parts);
}

static int hgetall_command(Call *call, Request *r) { return read_all(call, r, reply_map, HASH_NAMES | HASH_VALUES); }

static int hkeys_command(Call *call, Request *r) { return read_all(call, r, reply_array, HASH_NAMES); }

static int hvals_command(Call *call, Request *r) { return read_all(call, r, reply_array, HASH_VALUES); }

/* Choose `count` random fields of a hash that exists. */
static int sample_fields(const HashRef *hash, int64_t count, Sample *sample) {
    if (hash->fields) return sample_table(sample, hash->fields, count);
    if (!begin_sample(sample, hash_count(hash), count)) return DECLINED;
    HashIterator it = hash_iterate(hash);
    for (int64_t i = 0; i < sample->count; i++) sample->handles[i] = hash_next(&it);
    choose_sample(sample, count);
    return DONE;
}

/* Fast path for HRANDFIELD. */
static int hrandfield_command(Call *call, Request *r) {
    HashRef hash;
    Sample sample = {0};
    int64_t count = -1;
    int with_values = r->argc == 4 && is_keyword(&r->argv[3], "WITHVALUES"), in_pairs = with_values && call->resp == 3;
    if (r->argc > 3 + with_values || (r->argc > 2 && !parse_sample_count(r, 2, &count))) return DECLINED;
    if (!open_hash(call, r, 0, &hash) || (hash.key.entry && !sample_fields(&hash, count, &sample))) return DECLINED;
    if (r->argc == 2) return sample.count ? reply_field(call, &hash, *sample.handles, HASH_NAMES) : reply_nil(call);
    if (!reply_array(call, with_values && !in_pairs ? 2 * sample.count : sample.count)) return DECLINED;
    for (int64_t i = 0; i < sample.count; i++) {
        if (in_pairs && !reply_array(call, 2)) return DECLINED;
        if (!reply_field(call, &hash, sample.handles[i], HASH_NAMES | with_values * HASH_VALUES)) return DECLINED;
    }
    return DONE;
}

/* Fast path for HSCAN. A packed hash is returned whole. */
static int hscan_command(Call *call, Request *r) {
    ScanOptions options;
    HashRef hash;
    Slice name;
    size_t count = 0, mark;
    if (!parse_scan_options(r, "NOVALUES", &options) || !open_hash(call, r, 0, &hash)) return DECLINED;
    int parts = options.names_only ? HASH_NAMES : HASH_NAMES | HASH_VALUES;
    if (hash.fields) {
        const Entry **page = hash.is_hashtable ? scan_table(hash.fields, &options, &count) : NULL;
        if (!page || !reply_scan_begin(call, options.cursor, &mark)) return DECLINED;
        for (size_t i = 0; i < count; i++)
            if (!reply_field(call, &hash, (FieldHandle)page[i], parts)) return DECLINED;
    } else {
        HashIterator it = hash_iterate(&hash);
        if (!reply_scan_begin(call, 0, &mark)) return DECLINED;
        for (FieldHandle field; (field = hash_next(&it));) {
            if (!hash_get_name(&hash, field, &name)) return DECLINED;
            if (!scan_matches(&options, &name)) continue;
            if (!reply_field(call, &hash, field, parts)) return DECLINED;
            count++;
        }
    }
    return reply_deferred_end(call, mark, reply_array, (int64_t)(options.names_only ? count : 2 * count));
}

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Set the pairs of HSET or HMSET and remove their expiry times, leaving space for a short reply. */
static int set_pairs(Call *call, Request *r, int64_t *created) {
    HashRef hash;
    int count = r->argc / 2 - 1;
    if (r->argc & 1 || !open_hash(call, r, 1, &hash) || !buffer_reserve(call->out, 24)) return DECLINED;
    key_modified_times(call, &hash.key, "hset", count);
    return journal_end(hash_persist(&hash, &r->argv[2], count, 2)
                       && hash_set(call->limits, &hash, &r->argv[2], count, created));
}

static int hset_command(Call *call, Request *r) {
    int64_t created;
    return set_pairs(call, r, &created) && reply_integer(call, created);
}

static int hmset_command(Call *call, Request *r) {
    int64_t created;
    return set_pairs(call, r, &created) && reply_ok(call);
}

/* Set the field at argv[2] to `value`, keeping its expiry time, and report `event`. The caller has replied. */
static int set_one_field(Call *call, Request *r, HashRef *hash, Slice value, const char *event) {
    int64_t created;
    key_modified(call, &r->argv[1], event);
    return journal_end(hash_set(call->limits, hash, (Slice[]){r->argv[2], value}, 1, &created));
}

/* Fast path for HSETNX. */
static int hsetnx_command(Call *call, Request *r) {
    HashRef hash;
    Slice old;
    if (!open_hash(call, r, 1, &hash) || !hash_get(&hash, &r->argv[2], &old) || !reply_integer(call, !old.data))
        return DECLINED;
    return old.data || set_one_field(call, r, &hash, r->argv[3], "hset");
}

/* Fast path for HINCRBY. */
static int hincrby_command(Call *call, Request *r) {
    HashRef hash;
    int64_t amount, number = 0;
    Slice old;
    char digits[20];
    if (!parse_int_arg(r, 3, &amount) || !open_hash(call, r, 1, &hash) || !hash_get(&hash, &r->argv[2], &old))
        return DECLINED;
    if (old.data && !parse_int64(old.data, old.size, &number)) return DECLINED;
    if (__builtin_add_overflow(number, amount, &number) || !reply_integer(call, number)) return DECLINED;
    return set_one_field(call, r, &hash, (Slice){digits, (size_t)format_int64(digits, number)}, "hincrby");
}

/* Fast path for HINCRBYFLOAT. Propagated as HSET. Declines for a field with an expiry time, which HSET would remove, and
 * for numbers that add_long_doubles does not cover. */
static int hincrbyfloat_command(Call *call, Request *r) {
    HashRef hash;
    Slice old;
    int64_t expire_at;
    char digits[LONG_DOUBLE_TEXT_MAX];
    if (!open_hash(call, r, 1, &hash) || !hash_get(&hash, &r->argv[2], &old)) return DECLINED;
    if (!hash_get_expiry(&hash, &r->argv[2], &expire_at) || expire_at >= 0) return DECLINED;
    if (!old.data) old = (Slice){"0", 1};
    Slice sum = {digits, add_long_doubles(old.data, old.size, r->argv[3].data, r->argv[3].size, digits)};
    if (!sum.size || !reply_slice(call, &sum)) return DECLINED;
    if (!propagate_command(call, "HSET", (Slice[]){r->argv[1], r->argv[2], sum}, 3)) return DECLINED;
    return set_one_field(call, r, &hash, sum, "hincrbyfloat");
}

/* Fast path for HDEL. */
static int hdel_command(Call *call, Request *r) {
    HashRef hash;
    if (!open_hash(call, r, 1, &hash) || !buffer_reserve(call->out, 24)) return DECLINED;
    return journal_end(hash_remove(call, &hash, &r->argv[2], r->argc - 2)) && reply_integer(call, call->changes);
}

static const HandlerSpec HANDLERS[] = {
    {"HGET", hget_command, CMD_READ | CMD_HAS_FIELD},
    {"HMGET", hmget_command, CMD_READ | CMD_HAS_FIELD},
    {"HEXISTS", hexists_command, CMD_READ | CMD_HAS_FIELD},
    {"HSTRLEN", hstrlen_command, CMD_READ | CMD_HAS_FIELD},
    {"HLEN", hlen_command, CMD_READ},
    {"HGETALL", hgetall_command, CMD_READ},
    {"HKEYS", hkeys_command, CMD_READ},
    {"HVALS", hvals_command, CMD_READ},
    {"HRANDFIELD", hrandfield_command, CMD_READ},
    {"HSCAN", hscan_command, CMD_READ},
    {"HSET", hset_command, CMD_WRITE | CMD_HAS_FIELD},
    {"HMSET", hmset_command, CMD_WRITE | CMD_HAS_FIELD},
    {"HSETNX", hsetnx_command, CMD_WRITE | CMD_HAS_FIELD},
    {"HINCRBY", hincrby_command, CMD_WRITE | CMD_HAS_FIELD},
    {"HINCRBYFLOAT", hincrbyfloat_command, CMD_WRITE | CMD_HAS_FIELD},
    {"HDEL", hdel_command, CMD_WRITE | CMD_HAS_FIELD},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
