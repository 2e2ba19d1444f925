/* Fast paths for OBJECT and MEMORY USAGE, which node/commands/generic/objects.py and node/commands/server/memory.py define.
 * commands/handler.h lists the cases in which every handler declines. None of these commands counts as an access, or
 * reports a key miss. */
#include "commands/key_values.h"
#include "rdb/rdb.h"

enum { EMBEDDED_MAX = 44, SHARED_BELOW = 10000, MS_PER_MINUTE = 60000 };

/* Reply with nil if the request's key does not exist, and otherwise with `describe`. */
static inline int describe_key(Call *call, Request *r, int (*describe)(Call *, const Entry *)) {
    uint64_t *bucket;
    if (!find_for_peek(call, r, &bucket)) return DECLINED;
    call->events.size = 0;
    return bucket ? describe(call, bucket_entry(*bucket)) : reply_nil(call);
}

/* Declines for a Python object, unless it is a string or a table. */
static int reply_encoding(Call *call, const Entry *e) {
    static const char *const NAMES[KIND_MASK + 1] = {
        [STRING] = "raw",    [INTEGER] = "int",   [HASH] = "listpack", [SET] = "listpack", [INTSET] = "intset",
        [LIST] = "listpack", [ZSET] = "listpack", [STREAM] = "stream", [JSON] = "raw",
    };
    const char *name = NAMES[is_bytearray(e) ? STRING : entry_kind(e)];
    int tag = rdb_choose_table_type(e);
    if (tag >= 0) name = tag == RDB_ZSET_TABLE ? "skiplist" : "hashtable";
    if (entry_kind(e) == STRING && entry_value_size(e) <= EMBEDDED_MAX) name = "embstr";
    return name && reply_bulk(call, name, strlen(name));
}

/* Declines for a small integer, whose count depends on the eviction policy. */
static int reply_refcount(Call *call, const Entry *e) {
    return !(entry_kind(e) == INTEGER && load8(entry_value(e)) < SHARED_BELOW) && reply_integer(call, 1);
}

static int reply_idle_time(Call *call, const Entry *e) {
    return entry_clock(e) && !call->slots->lfu_factor
           && reply_integer(call, (call->now_ms / 1000 - entry_clock(e)) & 0xffffff);
}

static int reply_frequency(Call *call, const Entry *e) {
    SlotTables now = {.clock = (uint32_t)(call->now_ms / MS_PER_MINUTE) << 8, .lfu_decay = call->slots->lfu_decay};
    return entry_clock(e) && call->slots->lfu_factor && reply_integer(call, decayed_frequency(&now, entry_clock(e)));
}

/* Declines for a Python object. */
static int reply_memory_usage(Call *call, const Entry *e) {
    return entry_kind(e) != OBJECT && reply_integer(call, (int64_t)entry_memory_usage(e));
}

static int object_encoding_command(Call *call, Request *r) { return describe_key(call, r, reply_encoding); }

static int object_refcount_command(Call *call, Request *r) { return describe_key(call, r, reply_refcount); }

static int object_freq_command(Call *call, Request *r) { return describe_key(call, r, reply_frequency); }

/* Fast path for OBJECT IDLETIME. Declines the first time, so that Python starts to record accesses exactly. */
static int object_idletime_command(Call *call, Request *r) {
    return !call->slots->touch_on_lookup && describe_key(call, r, reply_idle_time);
}

/* Fast path for MEMORY USAGE, which counts no keyspace hit or miss. */
static int memory_usage_command(Call *call, Request *r) {
    int64_t samples;
    if (r->argc != 3
        && (r->argc != 5 || !is_keyword(r->argv + 3, "SAMPLES") || !parse_int_arg(r, 4, &samples) || samples < 0))
        return DECLINED;
    int result = describe_key(call, r, reply_memory_usage);
    call->hits = call->misses = 0;
    return result;
}

static const HandlerSpec HANDLERS[] = {
    {"OBJECT|ENCODING", object_encoding_command, CMD_READ}, {"OBJECT|REFCOUNT", object_refcount_command, CMD_READ},
    {"OBJECT|FREQ", object_freq_command, CMD_READ},         {"OBJECT|IDLETIME", object_idletime_command, CMD_READ},
    {"MEMORY|USAGE", memory_usage_command, CMD_READ},       {0},
};
REGISTER_HANDLERS(HANDLERS)
