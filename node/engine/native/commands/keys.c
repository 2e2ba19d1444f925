/* Fast paths for commands on keys of any type: existence, deletion and expiry. node/commands/generic/commands.py and
 * node/commands/generic/expiry.py define the commands. commands/handler.h lists the cases in which every handler
 * declines. */
#include <stdlib.h>
#include "bridge/pyvalue.h"

/* Inspection ------------------------------------------------------------------------------------------------------------ */

/* Fast path for EXISTS. */
static int exists_command(Call *call, Request *r) {
    int64_t found = 0;
    if (!keys_share_slot(call, r, 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Slice *key = &r->argv[i];
        uint64_t *bucket;
        if (!peek_key(call, r->table, i > 1 ? hash_bytes(key->data, key->size) : r->hash, key, &bucket)) return DECLINED;
        found += bucket != NULL;
    }
    return r->argc > 1 ? reply_integer(call, found) : DECLINED;
}

/* Fast path for TYPE. Declines for values that are Python objects, other than strings. */
static int type_command(Call *call, Request *r) {
    static const char *const LINES[] = {
        [STRING] = "+string\r\n", [INTEGER] = "+string\r\n", [HASH] = "+hash\r\n",
        [SET] = "+set\r\n",       [INTSET] = "+set\r\n",     [LIST] = "+list\r\n",
        [ZSET] = "+zset\r\n",     [STREAM] = "+stream\r\n",  [JSON] = "+ReJSON-RL\r\n",
    };
    uint64_t *bucket;
    if (r->argc != 2 || !find_for_peek(call, r, &bucket)) return DECLINED;
    Entry *e = bucket ? bucket_entry(*bucket) : NULL;
    const char *line = !e ? "+none\r\n" : is_bytearray(e) ? LINES[STRING] : LINES[entry_kind(e)];
    return line ? reply_raw(call, line, strlen(line)) : DECLINED;
}

/* Set *ttl_ms to the TTL of the request's key: -1 if it does not expire, -2 if it does not exist. Return DONE or
 * DECLINED. */
static int get_ttl_ms(Call *call, Request *r, int64_t *ttl_ms) {
    uint64_t *bucket;
    if (r->argc != 2 || !find_for_peek(call, r, &bucket)) return DECLINED;
    int64_t expire_at = bucket ? entry_expiry(bucket_entry(*bucket)) : -2;
    *ttl_ms = expire_at < 0 ? expire_at : expire_at - call->now_ms;
    return DONE;
}

/* Fast path for TTL. */
static int ttl_command(Call *call, Request *r) {
    int64_t ttl_ms;
    return get_ttl_ms(call, r, &ttl_ms) ? reply_integer(call, ttl_ms < 0 ? ttl_ms : (ttl_ms + 500) / 1000) : DECLINED;
}

/* Fast path for PTTL. */
static int pttl_command(Call *call, Request *r) {
    int64_t ttl_ms;
    return get_ttl_ms(call, r, &ttl_ms) ? reply_integer(call, ttl_ms) : DECLINED;
}

/* Deletion -------------------------------------------------------------------------------------------------------------- */

/* Fast path for DEL and UNLINK. Declines if any value is a Python object that may be slow to free.
 *
 * All keys are checked, and space for the reply is reserved, before the first key is deleted. */
static int del_command(Call *call, Request *r) {
    uint64_t *bucket = NULL;
    if (!keys_share_slot(call, r, 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Slice *key = &r->argv[i];
        if (!find_key(call, r->table, i > 1 ? hash_bytes(key->data, key->size) : r->hash, key, 1, &bucket)) return DECLINED;
        if (bucket && !is_quick_to_free(bucket_entry(*bucket))) return DECLINED;
    }
    if (r->argc < 2 || !buffer_reserve(call->out, 24)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Slice *key = &r->argv[i];
        uint64_t hash = i > 1 ? hash_bytes(key->data, key->size) : r->hash;
        if (r->argc > 2) bucket = table_find(r->table, hash, key->data, key->size); /* each deletion shifts buckets */
        if (!bucket) continue;
        remove_key(call, r->table, hash, bucket);
        call->changes++;
    }
    return reply_integer(call, call->changes);
}

/* Expiry ---------------------------------------------------------------------------------------------------------------- */

/* Set a key's expiry time in Unix ms, or remove it with -1. Reallocates the entry if its layout changes. Return DONE or
 * DECLINED. */
static int set_expiry(Call *call, uint64_t *bucket, int64_t expire_at) {
    Entry *old = bucket_entry(*bucket);
    if (old->meta & HAS_EXPIRY && expire_at >= 0) {
        memcpy(entry_expiry_ptr(old), &expire_at, 8);
        return DONE;
    }
    Entry *new_entry = entry_new(entry_key(old), entry_key_size(old), entry_kind(old), entry_value_size(old), expire_at);
    if (!new_entry) return DECLINED;
    new_entry->meta |= old->meta >> CLOCK_SHIFT << CLOCK_SHIFT;
    memcpy(entry_value(new_entry), entry_value(old), entry_value_size(old));
    table_replace(call->slots, bucket, new_entry);
    entry_free_memory(old); /* not entry_free: a Python reference has moved to the new entry */
    return DONE;
}

/* Fast path for EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT without NX, XX, GT or LT. Propagated as PEXPIREAT. Declines if
 * the expiry time is not in the future, so that the Python handler deletes the key. */
static int expire_generic(Call *call, Request *r, int64_t unit_ms, int relative) {
    int64_t amount, expire_at;
    uint64_t *bucket;
    char digits[20];
    if (r->argc != 3 || !parse_int64(r->argv[2].data, r->argv[2].size, &amount)) return DECLINED;
    if (__builtin_mul_overflow(amount, unit_ms, &expire_at)) return DECLINED;
    if (relative && __builtin_add_overflow(expire_at, call->now_ms, &expire_at)) return DECLINED;
    if (!find_for_write(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_integer(call, 0);
    if (expire_at <= call->now_ms || !reply_integer(call, 1)) return DECLINED;
    if (call->propagates && (relative || unit_ms != 1)) {
        if (propagate_begin(call, 3) || propagate_arg(call, "PEXPIREAT", 9)) return DECLINED;
        if (propagate_arg(call, r->argv[1].data, r->argv[1].size)) return DECLINED;
        if (propagate_arg(call, digits, (size_t)format_int64(digits, expire_at))) return DECLINED;
    }
    call->changes = 1;
    return set_expiry(call, bucket, expire_at);
}

static int expire_command(Call *call, Request *r) { return expire_generic(call, r, 1000, 1); }

static int pexpire_command(Call *call, Request *r) { return expire_generic(call, r, 1, 1); }

static int expireat_command(Call *call, Request *r) { return expire_generic(call, r, 1000, 0); }

static int pexpireat_command(Call *call, Request *r) { return expire_generic(call, r, 1, 0); }

/* Fast path for PERSIST. */
static int persist_command(Call *call, Request *r) {
    uint64_t *bucket;
    if (r->argc != 2 || !find_for_write(call, r, &bucket)) return DECLINED;
    if (!bucket || !(*bucket & BUCKET_HAS_EXPIRY)) return reply_integer(call, 0);
    call->changes = 1;
    return reply_integer(call, 1) ? set_expiry(call, bucket, -1) : DECLINED;
}

const HandlerSpec KEY_HANDLERS[] = {
    {"EXISTS", exists_command, 0},       {"TYPE", type_command, 0},       {"TTL", ttl_command, 0},
    {"PTTL", pttl_command, 0},           {"DEL", del_command, 1},         {"UNLINK", del_command, 1},
    {"EXPIRE", expire_command, 1},       {"PEXPIRE", pexpire_command, 1}, {"EXPIREAT", expireat_command, 1},
    {"PEXPIREAT", pexpireat_command, 1}, {"PERSIST", persist_command, 1}, {0},
};
