/* Fast paths for the commands of node/commands/hashes/field_expiry.py, with FIELDS as their last option. They decline as
 * those of commands/hashes.c do. Writes also decline if a field is repeated, if an expiry time has already passed, or if a
 * change of expiry times would be propagated inside a transaction, which some replicas cannot apply. */
#include "commands/hash_value.h"
#include "net/engine.h"

#define EXPIRY_MAX_MS ((1ll << 46) - 1)

enum { FIRST_FIELD = 4, CHANGED_FIELDS_MAX = 256 };

/* Return whether the request ends with `FIELDS numfields` at argv[index] and `step` arguments for each field. */
static int has_field_list(const Request *r, int index, int step) {
    int64_t count;
    return parse_int_arg(r, index + 1, &count) && is_keyword(&r->argv[index], "FIELDS") && count > 0 && count < r->argc
           && count * step == r->argc - index - 2;
}

/* Reading expiry times -------------------------------------------------------------------------------------------------- */

/* Reply for each field with the time from `base_ms` until it expires, rounded up to units of `unit_ms`: -1 if it does not
 * expire, -2 if it does not exist. */
static int reply_field_expiries(Call *call, Request *r, int64_t base_ms, int64_t unit_ms) {
    HashRef hash;
    Slice value;
    int64_t expire_at;
    if (!has_field_list(r, 2, 1) || !open_hash(call, r, 0, &hash) || !reply_array(call, r->argc - FIRST_FIELD))
        return DECLINED;
    for (const Slice *field = r->argv + FIRST_FIELD; field < r->argv + r->argc; field++) {
        if (!hash_get(&hash, field, &value) || !hash_get_expiry(&hash, field, &expire_at)) return DECLINED;
        if (!reply_integer(call, !value.data ? -2 : expire_at < 0 ? -1 : (expire_at - base_ms - 1) / unit_ms + 1))
            return DECLINED;
    }
    return DONE;
}

static int httl_command(Call *call, Request *r) { return reply_field_expiries(call, r, call->now_ms, 1000); }

static int hpttl_command(Call *call, Request *r) { return reply_field_expiries(call, r, call->now_ms, 1); }

static int hexpiretime_command(Call *call, Request *r) { return reply_field_expiries(call, r, 0, 1000); }

static int hpexpiretime_command(Call *call, Request *r) { return reply_field_expiries(call, r, 0, 1); }

/* Changing fields ------------------------------------------------------------------------------------------------------- */

/* A write with a list of fields. `changed` collects the fields that are affected. */
typedef struct {
    HashRef hash;
    Slice fields[CHANGED_FIELDS_MAX], changed[CHANGED_FIELDS_MAX];
    int count, changed_count;
    int64_t expire_at; /* the new expiry time, or -1 if the request sets none */
} FieldWrite;

/* Parse the field list at argv[index], and look up the hash. */
static int open_field_write(Call *call, Request *r, int index, int step, FieldWrite *write) {
    write->count = (r->argc - index - 2) / step;
    write->changed_count = 0;
    if (!has_field_list(r, index, step) || write->count > CHANGED_FIELDS_MAX) return DECLINED;
    for (int i = 0; i < write->count; i++) write->fields[i] = r->argv[index + 2 + i * step];
    return !has_repeats(write->fields, write->count) && open_hash(call, r, 1, &write->hash);
}

/* Parse the time at argv[index] into Unix ms. Return false unless it is valid and in the future. */
static int parse_field_expiry(const Call *call, const Request *r, int index, int64_t unit_ms, int is_relative,
                              int64_t *expire_at) {
    int64_t number, base = is_relative ? call->now_ms : 0;
    if (!parse_int_arg(r, index, &number) || number < 0 || number > (EXPIRY_MAX_MS - base) / unit_ms) return 0;
    return (*expire_at = number * unit_ms + base) > call->now_ms;
}

/* Parse EX, PX, EXAT or PXAT and its time if they are at argv[*index], and advance *index. Return false if it is invalid. */
static int parse_expiry_option(const Call *call, const Request *r, int *index, int64_t *expire_at) {
    const Slice *option = &r->argv[*index];
    int in_seconds = is_keyword(option, "EX") || is_keyword(option, "EXAT");
    *expire_at = -1;
    if (!in_seconds && !is_keyword(option, "PX") && !is_keyword(option, "PXAT")) return 1;
    *index += 2;
    return parse_field_expiry(call, r, *index - 1, in_seconds ? 1000 : 1, option->size == 2, expire_at);
}

/* Propagate `name` with the key, the expiry time if there is one, and the changed fields: as a field list if `is_list`.
 * Return false if out of memory. */
static bool propagate_changed(Call *call, const char *name, const FieldWrite *write, int is_list) {
    if (!call->propagates) return true;
    int has_time = write->expire_at >= 0;
    int failed = !propagate_begin(call, 2 + has_time + 2 * is_list + write->changed_count)
                 || !propagate_arg(call, name, strlen(name)) || !propagate_slice(call, write->hash.key.name)
                 || (has_time && !propagate_integer(call, write->expire_at))
                 || (is_list && (!propagate_arg(call, "FIELDS", 6) || !propagate_integer(call, write->changed_count)));
    for (int i = 0; !failed && i < write->changed_count; i++) failed = !propagate_slice(call, &write->changed[i]);
    return !failed;
}

/* Give the changed fields the request's expiry time, or remove theirs if it has none. Report and propagate that. */
static int change_expiries(Call *call, FieldWrite *write) {
    int persists = write->expire_at < 0, count = write->changed_count;
    if (!count) return DONE;
    if (call->propagates && (call->rewritten_count || ((const Engine *)call)->atomic_depth)) return DECLINED;
    key_modified_times(call, &write->hash.key, persists ? "hpersist" : "hexpire", count);
    if (!propagate_changed(call, persists ? "HPERSIST" : "HPEXPIREAT", write, 1)) return DECLINED;
    return persists ? hash_persist(&write->hash, write->changed, count, 1)
                    : hash_expire(&write->hash, write->changed, count, write->expire_at);
}

/* Schedule the deletion of a hash's next field. If memory runs out, expired fields are still hidden from readers. */
static void schedule_expiry(const Call *call, const HashRef *hash) {
    PyObject *expiry = PyObject_GetAttrString(((const Engine *)call)->dispatcher, "expiry");
    PyObject *database = expiry ? PyObject_GetAttrString(call->client, "database") : NULL;
    PyObject *key = database ? slice_to_bytes(hash->key.name) : NULL;
    PyObject *result = key ? PyObject_CallMethod(expiry, "schedule_fields", "OOO", database, key, hash->object) : NULL;
    PyErr_Clear();
    PyObject *held[] = {expiry, database, key, result};
    for (size_t i = 0; i < sizeof held / sizeof *held; i++) Py_XDECREF(held[i]);
}

/* End a write that returns `result`, and schedule the hash if a field now expires before all others did. The
 * database already checks it by the time at which the first of those expires. */
static int end_field_write(Call *call, FieldWrite *write, int result) {
    if (!journal_end(result)) return DECLINED;
    if (write->expire_at >= 0 && write->changed_count && call->client && write->expire_at < write->hash.next_expiry)
        schedule_expiry(call, &write->hash);
    return DONE;
}

/* Return whether NX, XX, GT or LT, given by its first letter, allows `expire_at` to replace `current` (-1 for none). */
static int meets_condition(char condition, int64_t current, int64_t expire_at) {
    if (current < 0) return condition != 'X' && condition != 'G';
    return condition != 'N' && (condition != 'G' || expire_at > current) && (condition != 'L' || expire_at < current);
}

/* Reply with a code for each field, and change the expiry time of those that meet `condition`. The code is -2 for a missing
 * field, `unchanged_code` for one that fails the condition, and otherwise 1. */
static int change_matching_fields(Call *call, FieldWrite *write, char condition, int unchanged_code) {
    Slice value;
    int64_t current;
    if (!reply_array(call, write->count)) return DECLINED;
    for (const Slice *field = write->fields; field < write->fields + write->count; field++) {
        if (!hash_get(&write->hash, field, &value) || !hash_get_expiry(&write->hash, field, &current)) return DECLINED;
        int is_changed = value.data && meets_condition(condition, current, write->expire_at);
        if (!reply_integer(call, is_changed ? 1 : value.data ? unchanged_code : -2)) return DECLINED;
        if (is_changed) write->changed[write->changed_count++] = *field;
    }
    return end_field_write(call, write, change_expiries(call, write));
}

/* Run HEXPIRE, HPEXPIRE, HEXPIREAT or HPEXPIREAT. Propagated as HPEXPIREAT. */
static int expire_fields(Call *call, Request *r, int64_t unit_ms, int is_relative) {
    FieldWrite write;
    const Slice *option = &r->argv[3];
    int has_condition =
        is_keyword(option, "NX") || is_keyword(option, "XX") || is_keyword(option, "GT") || is_keyword(option, "LT");
    if (!parse_field_expiry(call, r, 2, unit_ms, is_relative, &write.expire_at)) return DECLINED;
    return open_field_write(call, r, 3 + has_condition, 1, &write)
           && change_matching_fields(call, &write, has_condition ? *option->data & ~32 : 0, 0);
}

static int hexpire_command(Call *call, Request *r) { return expire_fields(call, r, 1000, 1); }

static int hpexpire_command(Call *call, Request *r) { return expire_fields(call, r, 1, 1); }

static int hexpireat_command(Call *call, Request *r) { return expire_fields(call, r, 1000, 0); }

static int hpexpireat_command(Call *call, Request *r) { return expire_fields(call, r, 1, 0); }

/* Fast path for HPERSIST. */
static int hpersist_command(Call *call, Request *r) {
    FieldWrite write;
    write.expire_at = -1;
    return open_field_write(call, r, 2, 1, &write) && change_matching_fields(call, &write, 'X', -1);
}

/* Reply with the value of each field, and collect those that exist, or only those that expire if `needs_expiry`. */
static int reply_and_collect(Call *call, FieldWrite *write, int needs_expiry) {
    Slice value;
    int64_t current = 0;
    if (!reply_array(call, write->count)) return DECLINED;
    for (const Slice *field = write->fields; field < write->fields + write->count; field++) {
        if (!hash_get(&write->hash, field, &value) || !(value.data ? reply_slice(call, &value) : reply_nil(call)))
            return DECLINED;
        if (needs_expiry && !hash_get_expiry(&write->hash, field, &current)) return DECLINED;
        if (value.data && current >= 0) write->changed[write->changed_count++] = *field;
    }
    return DONE;
}

/* Fast path for HGETDEL. Propagated as HDEL of the fields that exist. */
static int hgetdel_command(Call *call, Request *r) {
    FieldWrite write;
    write.expire_at = -1;
    if (is_replicated(call) || !open_field_write(call, r, 2, 1, &write) || !reply_and_collect(call, &write, 0))
        return DECLINED;
    if (!write.changed_count) return DONE;
    return journal_end(propagate_changed(call, "HDEL", &write, 0)
                       && hash_remove(call, &write.hash, write.changed, write.changed_count));
}

/* Fast path for HGETEX. Propagated as HPEXPIREAT or HPERSIST. */
static int hgetex_command(Call *call, Request *r) {
    FieldWrite write;
    int index = 2, persists = is_keyword(&r->argv[2], "PERSIST");
    if (is_replicated(call) || !parse_expiry_option(call, r, &index, &write.expire_at)) return DECLINED;
    if (!open_field_write(call, r, index + persists, 1, &write) || !reply_and_collect(call, &write, persists))
        return DECLINED;
    return (!persists && write.expire_at < 0) || end_field_write(call, &write, change_expiries(call, &write));
}

/* Set the pairs of HSETEX, which start at argv[first], and their expiry times. */
static int set_with_expiry(Call *call, Request *r, int first, FieldWrite *write, int keeps_ttl) {
    int64_t created;
    int count = write->count;
    if (keeps_ttl && call->propagates && write->hash.expiry_times) return DECLINED; /* they would follow the HSET */
    key_modified_times(call, &write->hash.key, "hset", count);
    if (call->propagates) {
        if (!propagate_begin(call, 2 + 2 * count) || !propagate_arg(call, "HSET", 4) || !propagate_slice(call, &r->argv[1]))
            return DECLINED;
        for (int i = first; i < r->argc; i++)
            if (!propagate_slice(call, &r->argv[i])) return DECLINED;
    }
    if (write->expire_at >= 0) {
        memcpy(write->changed, write->fields, (size_t)count * sizeof *write->fields);
        write->changed_count = count;
    } else if (!keeps_ttl && !hash_persist(&write->hash, write->fields, count, 1)) return DECLINED;
    return change_expiries(call, write) && hash_set(call->limits, &write->hash, &r->argv[first], count, &created);
}

/* Fast path for HSETEX, with FNX or FXX before the expiry option. Propagated as HSET. */
static int hsetex_command(Call *call, Request *r) {
    FieldWrite write;
    Slice value;
    int if_new = is_keyword(&r->argv[2], "FNX"), if_existing = is_keyword(&r->argv[2], "FXX");
    int index = 2 + if_new + if_existing, keeps_ttl = is_keyword(&r->argv[index], "KEEPTTL");
    if (is_replicated(call) || !parse_expiry_option(call, r, &index, &write.expire_at)) return DECLINED;
    if (!open_field_write(call, r, index + keeps_ttl, 2, &write)) return DECLINED;
    for (int i = 0; (if_new || if_existing) && i < write.count; i++) {
        if (!hash_get(&write.hash, &write.fields[i], &value)) return DECLINED;
        if (value.data ? if_new : if_existing) return reply_integer(call, 0);
    }
    return end_field_write(call, &write,
                           reply_integer(call, 1) && set_with_expiry(call, r, index + keeps_ttl + 2, &write, keeps_ttl));
}

static const HandlerSpec HANDLERS[] = {
    {"HTTL", httl_command, CMD_READ},
    {"HPTTL", hpttl_command, CMD_READ},
    {"HEXPIRETIME", hexpiretime_command, CMD_READ},
    {"HPEXPIRETIME", hpexpiretime_command, CMD_READ},
    {"HGETDEL", hgetdel_command, CMD_WRITE},
    {"HEXPIRE", hexpire_command, CMD_WRITE},
    {"HPEXPIRE", hpexpire_command, CMD_WRITE},
    {"HEXPIREAT", hexpireat_command, CMD_WRITE},
    {"HPEXPIREAT", hpexpireat_command, CMD_WRITE},
    {"HPERSIST", hpersist_command, CMD_WRITE},
    {"HGETEX", hgetex_command, CMD_WRITE},
    {"HSETEX", hsetex_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
