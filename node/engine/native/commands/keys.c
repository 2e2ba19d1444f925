/* Commands for keys of any type: whether they are there, removing them, and when they expire.
 * node/commands/generic.py and expiry.py define them. */
#include <stdlib.h>
#include "bridge/pyvalue.h"

/* Looking ------------------------------------------------------------------------------------------------------------ */

static int exists(Call *call, Request *r) {
    int64_t found = 0;
    if (!are_in_one_slot(call, r, 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Text *key = &r->argv[i];
        uint64_t *at;
        if (!peek_key(call, r->table, i > 1 ? hash_of(key->at, key->size) : r->hash, key, &at)) return DECLINED;
        found += at != NULL;
    }
    return r->argc > 1 ? reply_number(call, found) : DECLINED;
}

static int type_of(Call *call, Request *r) {
    static const char *const LINES[] = {
        [TEXT] = "+string\r\n", [NUMBER] = "+string\r\n", [HASH] = "+hash\r\n", [SET] = "+set\r\n", [INTSET] = "+set\r\n",
        [LIST] = "+list\r\n", [ZSET] = "+zset\r\n", [STREAM] = "+stream\r\n",
    };
    uint64_t *at;
    if (r->argc != 2 || !find_to_peek(call, r, &at)) return DECLINED;
    Entry *e = at ? word_entry(*at) : NULL;
    const char *line = !e ? "+none\r\n" : is_buffer(e) ? LINES[TEXT] : LINES[entry_kind(e)];
    return line ? reply_line(call, line, strlen(line)) : DECLINED;
}

/* The time that a key has left, in ms: -1 when it does not expire, -2 when there is none. */
static int time_left(Call *call, Request *r, int64_t *left) {
    uint64_t *at;
    if (r->argc != 2 || !find_to_peek(call, r, &at)) return DECLINED;
    int64_t deadline = at ? entry_deadline(word_entry(*at)) : -2;
    *left = deadline < 0 ? deadline : deadline - call->now_ms;
    return DONE;
}

static int ttl(Call *call, Request *r) {
    int64_t left;
    return time_left(call, r, &left) ? reply_number(call, left < 0 ? left : (left + 500) / 1000) : DECLINED;
}

static int ttl_in_ms(Call *call, Request *r) {
    int64_t left;
    return time_left(call, r, &left) ? reply_number(call, left) : DECLINED;
}

/* Removing ----------------------------------------------------------------------------------------------------------- */

/* DEL and UNLINK. All keys are looked at before the first one goes, and there is room for the reply by then. */
static int delete(Call *call, Request *r) {
    uint64_t *at = NULL;
    if (!are_in_one_slot(call, r, 1)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Text *key = &r->argv[i];
        if (!find_key(call, r->table, i > 1 ? hash_of(key->at, key->size) : r->hash, key, 1, &at)) return DECLINED;
        if (at && !is_quick_to_free(word_entry(*at))) return DECLINED;
    }
    if (r->argc < 2 || !buffer_room(call->out, 24)) return DECLINED;
    for (int i = 1; i < r->argc; i++) {
        const Text *key = &r->argv[i];
        uint64_t hash = i > 1 ? hash_of(key->at, key->size) : r->hash;
        if (r->argc > 2) at = table_find(r->table, hash, key->at, key->size);       /* places change with each that goes */
        if (!at) continue;
        remove_key(call, r->table, hash, at);
        call->changes++;
    }
    return reply_number(call, call->changes);
}

/* Expiry ------------------------------------------------------------------------------------------------------------- */

/* Let a key expire at this unix time in ms, -1 for never. Its value moves into an entry with room for that. */
static int give_deadline(Call *call, uint64_t *at, int64_t deadline) {
    Entry *old = word_entry(*at);
    if (old->meta & HAS_DEADLINE && deadline >= 0) {
        memcpy(entry_deadline_at(old), &deadline, 8);
        return DONE;
    }
    Entry *made = entry_make(entry_key(old), entry_key_size(old), entry_kind(old), entry_size(old), deadline);
    if (!made) return DECLINED;
    made->meta |= old->meta >> CLOCK_SHIFT << CLOCK_SHIFT;
    memcpy(entry_value(made), entry_value(old), entry_size(old));
    table_replace(call->slots, at, made);
    entry_release(old);             /* and not entry_free: the reference to a Python object has moved too */
    return DONE;
}

/* EXPIRE and its kin without conditions. A time that has come already removes the key, which is for Python. */
static int expire(Call *call, Request *r, int64_t unit_ms, int relative) {
    int64_t amount, deadline;
    uint64_t *at;
    char digits[20];
    if (r->argc != 3 || !read_number(r->argv[2].at, r->argv[2].size, &amount)) return DECLINED;
    if (__builtin_mul_overflow(amount, unit_ms, &deadline)) return DECLINED;
    if (relative && __builtin_add_overflow(deadline, call->now_ms, &deadline)) return DECLINED;
    if (!find_to_write(call, r, &at)) return DECLINED;
    if (!at) return reply_number(call, 0);
    if (deadline <= call->now_ms || !reply_number(call, 1)) return DECLINED;
    if (call->feeds && (relative || unit_ms != 1)) {
        if (told_begin(call, 3) || told_text(call, "PEXPIREAT", 9)) return DECLINED;
        if (told_text(call, r->argv[1].at, r->argv[1].size)) return DECLINED;
        if (told_text(call, digits, (size_t)write_number(digits, deadline))) return DECLINED;
    }
    call->changes = 1;
    return give_deadline(call, at, deadline);
}

static int expire_in_seconds(Call *call, Request *r) { return expire(call, r, 1000, 1); }
static int expire_in_ms(Call *call, Request *r) { return expire(call, r, 1, 1); }
static int expire_at_second(Call *call, Request *r) { return expire(call, r, 1000, 0); }
static int expire_at_ms(Call *call, Request *r) { return expire(call, r, 1, 0); }

static int persist(Call *call, Request *r) {
    uint64_t *at;
    if (r->argc != 2 || !find_to_write(call, r, &at)) return DECLINED;
    if (!at || !(*at & WORD_DUE)) return reply_number(call, 0);
    call->changes = 1;
    return reply_number(call, 1) ? give_deadline(call, at, -1) : DECLINED;
}

const Native KEYS[] = {
    {"EXISTS", exists, 0}, {"TYPE", type_of, 0}, {"TTL", ttl, 0}, {"PTTL", ttl_in_ms, 0},
    {"DEL", delete, 1}, {"UNLINK", delete, 1},
    {"EXPIRE", expire_in_seconds, 1}, {"PEXPIRE", expire_in_ms, 1}, {"EXPIREAT", expire_at_second, 1},
    {"PEXPIREAT", expire_at_ms, 1}, {"PERSIST", persist, 1}, {0},
};
