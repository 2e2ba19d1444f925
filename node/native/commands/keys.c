/* Fast paths for commands on keys of any type: existence, deletion, renaming and expiry. node/commands/generic/commands.py
 * and node/commands/generic/expiry.py define the commands. commands/handler.h lists the cases in which every handler
 * declines. Except for DEL, commands that drop a value also decline if it must be freed incrementally. */
#include "commands/hash_value.h"

/* Inspection ------------------------------------------------------------------------------------------------------------ */

/* Fast path for EXISTS. */
static int exists_command(Call *call, Request *r) {
    uint64_t *bucket;
    for (int i = 1; i < r->argc; i++)
        if (!peek_key(call, r->table, key_hash_at(r, i), &r->argv[i], &bucket)) return DECLINED;
    return reply_integer(call, call->hits);
}

/* Fast path for TOUCH. */
static int touch_command(Call *call, Request *r) {
    uint64_t *bucket;
    if (call->slots->touch_on_write) return DECLINED; /* under an LRM policy, find_key does not touch */
    for (int i = 1; i < r->argc; i++)
        if (!find_key_at(call, r, i, 0, &bucket)) return DECLINED;
    return reply_integer(call, call->hits);
}

/* Fast path for TYPE. */
static int type_command(Call *call, Request *r) {
    uint64_t *bucket;
    if (!find_for_peek(call, r, &bucket)) return DECLINED;
    const char *name = bucket ? get_type_name(bucket_entry(*bucket)) : "none";
    return name && reply_raw(call, "+", 1) && reply_raw(call, name, strlen(name)) && reply_raw(call, "\r\n", 2);
}

/* Fast path for DBSIZE. */
static int dbsize_command(Call *call, Request *r) {
    return !call->has_hidden_slots && reply_integer(call, (int64_t)call->slots->key_count);
}

/* Fast path for RANDOMKEY. Declines if it picks an expired key. */
static int randomkey_command(Call *call, Request *r) {
    if (call->has_hidden_slots) return DECLINED;
    if (!call->slots->key_count) return reply_nil(call);
    const Entry *e = slots_nth(call->slots, random_below(call->slots->key_count));
    return !is_entry_expired(call, e) && reply_bulk(call, entry_key(e), entry_key_size(e));
}

/* Deletion and renaming ------------------------------------------------------------------------------------------------- */

/* Fast path for DEL and UNLINK. All keys are checked, and space for the reply is reserved, before the first is deleted. */
static int del_command(Call *call, Request *r) {
    uint64_t *bucket = NULL;
    int has_large_value = 0;
    for (int i = 1; i < r->argc; i++) {
        if (!find_key_at(call, r, i, 1, &bucket)) return DECLINED;
        has_large_value |= bucket && !is_cheap_to_free(bucket_entry(*bucket));
    }
    if ((has_large_value && !reserve_lazy_free(call)) || !buffer_reserve(call->out, 24)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Slice *key = &r->argv[i];
        uint64_t hash = key_hash_at(r, i);
        if (r->argc > 2) bucket = table_find(r->table, hash, key->data, key->size); /* each deletion shifts buckets */
        if (!bucket) continue;
        if (has_large_value && !is_cheap_to_free(bucket_entry(*bucket)))
            journal_end(stage_lazy_free(call, bucket_entry(*bucket)));
        remove_key(call, r->table, hash, bucket);
        key_modified(call, key, "del");
    }
    return reply_integer(call, call->changes);
}

/* Run RENAME, or RENAMENX unless `replaces`. Declines for a hash with field expiry times, which are scheduled by key,
 * and for a time series, which knows its key. */
static int rename_key(Call *call, Request *r, int replaces) {
    KeyRef source, target;
    if (!open_key(call, r, 1, 1, &source) || !source.entry || !open_key(call, r, 2, 1, &target)) return DECLINED;
    int is_renamed = !target.entry || (replaces && target.entry != source.entry);
    if (!(replaces ? reply_ok(call) : reply_integer(call, is_renamed))) return DECLINED;
    if (!is_renamed) return DONE;
    if ((target.entry && !is_cheap_to_free(target.entry)) || has_field_expiries(source.entry)) return DECLINED;
    if (entry_instance(source.entry, &TIME_SERIES_CLASS)) return DECLINED;
    target.expire_at = source.expire_at;
    if (!stage_value_of(&target, source.entry)) return DECLINED;
    entry_set_clock(target.entry, entry_clock(source.entry));
    key_modified(call, source.name, "rename_from");
    notify_key_event(call, target.name, "rename_to");
    return stage_deletion(&source);
}

static int rename_command(Call *call, Request *r) { return journal_end(rename_key(call, r, 1)); }

static int renamenx_command(Call *call, Request *r) { return journal_end(rename_key(call, r, 0)); }

/* Expiry ---------------------------------------------------------------------------------------------------------------- */

/* Reply with the time from `base_ms` until the key expires, rounded to units of `unit_ms`: -1 if the key does not expire,
 * -2 if it does not exist. */
static int reply_expiry(Call *call, Request *r, int64_t base_ms, uint64_t unit_ms) {
    uint64_t *bucket;
    if (!find_for_peek(call, r, &bucket)) return DECLINED;
    int64_t expire_at = bucket ? entry_expiry(bucket_entry(*bucket)) : -2;
    if (expire_at < 0) return reply_integer(call, expire_at);
    return reply_integer(call, (int64_t)(((uint64_t)(expire_at - base_ms) + unit_ms / 2) / unit_ms));
}

static int ttl_command(Call *call, Request *r) { return reply_expiry(call, r, call->now_ms, 1000); }

static int pttl_command(Call *call, Request *r) { return reply_expiry(call, r, call->now_ms, 1); }

static int expiretime_command(Call *call, Request *r) { return reply_expiry(call, r, 0, 1000); }

static int pexpiretime_command(Call *call, Request *r) { return reply_expiry(call, r, 0, 1); }

enum { IF_NX = 1, IF_XX = 2, IF_GT = 4, IF_LT = 8 };

/* Parse the conditions of EXPIRE into IF_* flags. Return -1 if one is unknown or they exclude each other. */
static int parse_conditions(const Request *r) {
    int flags = 0;
    for (const Slice *option = r->argv + 3; option < r->argv + r->argc; option++) {
        if (is_keyword(option, "NX")) flags |= IF_NX;
        else if (is_keyword(option, "XX")) flags |= IF_XX;
        else if (is_keyword(option, "GT")) flags |= IF_GT;
        else if (is_keyword(option, "LT")) flags |= IF_LT;
        else return -1;
    }
    return (flags & IF_NX && flags != IF_NX) || (flags & IF_GT && flags & IF_LT) ? -1 : flags;
}

/* Return whether the conditions allow `expire_at` to replace `current`, which is -1 for a key that does not expire. */
static int meets_conditions(int flags, int64_t current, int64_t expire_at) {
    if (current < 0) return !(flags & (IF_XX | IF_GT));
    return !(flags & IF_NX || (flags & IF_GT && expire_at <= current) || (flags & IF_LT && expire_at >= current));
}

/* Propagate the request as PEXPIREAT, with the same conditions. Return false if out of memory. */
static bool propagate_pexpireat(Call *call, const Request *r, int64_t expire_at) {
    if (!propagate_begin(call, r->argc) || !propagate_arg(call, "PEXPIREAT", 9)) return false;
    for (int i = 1; i < r->argc; i++)
        if (i == 2 ? !propagate_integer(call, expire_at) : !propagate_slice(call, &r->argv[i])) return false;
    return true;
}

/* Run EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT. Declines if the expiry time has passed and another server decides when keys
 * expire. */
static int expire_key(Call *call, Request *r, int64_t unit_ms, int is_relative) {
    int64_t expire_at;
    KeyRef key;
    int conditions = parse_conditions(r);
    if (conditions < 0 || !parse_int_arg(r, 2, &expire_at) || __builtin_mul_overflow(expire_at, unit_ms, &expire_at))
        return DECLINED;
    if (is_relative && __builtin_add_overflow(expire_at, call->now_ms, &expire_at)) return DECLINED;
    if (!open_key(call, r, 1, 1, &key)) return DECLINED;
    if (!key.entry || !meets_conditions(conditions, key.expire_at, expire_at)) return reply_integer(call, 0);
    if (!reply_integer(call, 1)) return DECLINED;
    if (expire_at <= call->now_ms)
        return may_expire_keys(call) && delete_and_propagate(call, &key, call->limits->lazy_expire);
    if (call->propagates && (is_relative || unit_ms != 1) && !propagate_pexpireat(call, r, expire_at)) return DECLINED;
    key_modified(call, key.name, "expire");
    return stage_expiry(&key, expire_at);
}

static int expire_command(Call *call, Request *r) { return journal_end(expire_key(call, r, 1000, 1)); }

static int pexpire_command(Call *call, Request *r) { return journal_end(expire_key(call, r, 1, 1)); }

static int expireat_command(Call *call, Request *r) { return journal_end(expire_key(call, r, 1000, 0)); }

static int pexpireat_command(Call *call, Request *r) { return journal_end(expire_key(call, r, 1, 0)); }

/* Fast path for PERSIST. */
static int persist_command(Call *call, Request *r) {
    KeyRef key;
    if (!open_key(call, r, 1, 1, &key)) return DECLINED;
    if (key.expire_at < 0) return reply_integer(call, 0);
    key_modified(call, key.name, "persist");
    return journal_end(reply_integer(call, 1) && stage_expiry(&key, -1));
}

static const HandlerSpec HANDLERS[] = {
    {"EXISTS", exists_command, CMD_READ},
    {"TOUCH", touch_command, CMD_READ},
    {"TYPE", type_command, CMD_READ},
    {"DBSIZE", dbsize_command, CMD_READ},
    {"RANDOMKEY", randomkey_command, CMD_READ},
    {"DEL", del_command, CMD_WRITE},
    {"UNLINK", del_command, CMD_WRITE},
    {"RENAME", rename_command, CMD_WRITE},
    {"RENAMENX", renamenx_command, CMD_WRITE},
    {"TTL", ttl_command, CMD_READ},
    {"PTTL", pttl_command, CMD_READ},
    {"EXPIRETIME", expiretime_command, CMD_READ},
    {"PEXPIRETIME", pexpiretime_command, CMD_READ},
    {"EXPIRE", expire_command, CMD_WRITE},
    {"PEXPIRE", pexpire_command, CMD_WRITE},
    {"EXPIREAT", expireat_command, CMD_WRITE},
    {"PEXPIREAT", pexpireat_command, CMD_WRITE},
    {"PERSIST", persist_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
