/* What follows a change of the data: propagation and keyspace events. Also the changes that no client asks for, expiry and
 * eviction. net/execute.h documents the public functions. */
#include "commands/key_values.h"
#include "net/borrowed_values.h"
#include "net/execute.h"
#include "rdb/rdb.h"
#include "store/eviction.h"
#include "store/heap.h"

/* Propagation ----------------------------------------------------------------------------------------------------------- */

static const char MULTI[] = "*1\r\n$5\r\nMULTI\r\n", EXEC[] = "*1\r\n$4\r\nEXEC\r\n";

/* Append `count` encoded commands to the replication stream, or to the running transaction. */
static void propagate_encoded(Engine *engine, const char *data, size_t size, int count) {
    Buffer *to = engine->atomic_depth ? &engine->atomic : &engine->stream;
    int wraps = count > 1 && !engine->atomic_depth;
    /* Aborting is better than keeping a write that replicas never receive. */
    if ((wraps && !buffer_append(to, MULTI, strlen(MULTI))) || !buffer_append(to, data, size)
        || (wraps && !buffer_append(to, EXEC, strlen(EXEC))))
        Py_FatalError("out of memory while appending to the replication stream");
    if (engine->atomic_depth) engine->atomic_count += count;
    else {
        engine->has_propagated = 1;
        engine->propagated_bytes += size + (wraps ? MULTI_AND_EXEC_BYTES : 0);
    }
}

void propagate_request(Engine *engine, const Request *r, const char *chunk) {
    Call *call = &engine->call;
    if (!call->rewritten.size) {
        if (call->skips_propagation) return;
        if (r->is_canonical) {
            propagate_encoded(engine, chunk + r->start, r->end - r->start, 1);
            return;
        }
        call->rewritten_count = 0;
        int failed = !propagate_begin(call, r->argc);
        for (int i = 0; i < r->argc; i++) failed |= !propagate_slice(call, &r->argv[i]);
        if (failed) Py_FatalError("out of memory while appending to the replication stream");
    }
    propagate_encoded(engine, call->rewritten.data, call->rewritten.size, call->rewritten_count);
}

/* Make the buffer of a large transaction the pending stream, if that is empty: a copy would cost more in page faults than
 * the commands. Return whether it has done so. */
static bool move_atomic_to_stream(Engine *engine) {
    enum { LARGE_BYTES = 1 << 18 };

    Buffer *atomic = &engine->atomic, empty = engine->stream;
    if (atomic->size < LARGE_BYTES || empty.size || engine->atomic_count < 2) return false;
    if (!buffer_reserve(atomic, MULTI_AND_EXEC_BYTES)) return false;
    memmove(atomic->data + strlen(MULTI), atomic->data, atomic->size);
    memcpy(atomic->data, MULTI, strlen(MULTI));
    atomic->size += strlen(MULTI);
    engine->propagated_bytes += atomic->size;
    engine->stream = *atomic;
    *atomic = empty;
    propagate_encoded(engine, EXEC, strlen(EXEC), 1);
    return true;
}

void end_atomic(Engine *engine) {
    if (--engine->atomic_depth) return;
    if (engine->is_atomic_in_python) engine->hooks.end_atomic_in_python(engine);
    else if (engine->atomic_count && !move_atomic_to_stream(engine))
        propagate_encoded(engine, engine->atomic.data, engine->atomic.size, engine->atomic_count);
    engine->atomic.size = 0;
    engine->atomic_count = 0;
}

/* Keyspace events ------------------------------------------------------------------------------------------------------- */

void deliver_event(Engine *engine, const KeyEvent *event) {
    SlotTables *slots = engine->call.slots;
    const Slice *key = &event->key;
    if (event->name && (slots->touch_on_write || engine->tracking.active)) {
        uint64_t hash = hash_bytes(key->data, key->size), *bucket;
        if (slots->touch_on_write
            && (bucket = table_find(table_for_key(slots, key->data, key->size), hash, key->data, key->size)))
            entry_set_clock(bucket_entry(*bucket), slots->clock);
        /* Aborting is better than leaving client caches stale forever. */
        if (tracking_may_match(&engine->tracking, hash, key->data, key->size)
            && !tracking_append(&engine->tracking.changed, key->data, key->size))
            Py_FatalError("out of memory while queuing a client-side caching invalidation");
    }
    engine->hooks.notify_observers(engine, event);
}

/* Expiry and eviction --------------------------------------------------------------------------------------------------- */

/* Delete the key in `bucket` on the node's own account, propagate that as UNLINK if `lazy` or else as DEL, and report
 * `event`. Return false if Python must do it. */
static int drop_key(Engine *engine, Table *table, uint64_t hash, uint64_t *bucket, int lazy, const char *event) {
    Call *call = &engine->call;
    if (is_snapshot_pending(call->slots, *bucket) && rdb_save_before_change(call->slots, bucket) <= 0) return 0;
    Entry *entry = bucket_entry(*bucket);
    KeyEvent dropped = {{entry_key(entry), entry_key_size(entry)}, event};
    call->rewritten.size = 0;
    if (!propagate_command(call, lazy ? "UNLINK" : "DEL", &dropped.key, 1)) return 0;
    if (call->propagates) propagate_encoded(engine, call->rewritten.data, call->rewritten.size, 1);
    call->rewritten.size = 0;
    call->rewritten_count = 0;
    table_remove(call->slots, table, hash, bucket);
    if (call->is_observed) deliver_event(engine, &dropped);
    entry_free(entry);
    return 1;
}

int expire_key(Engine *engine, const Slice *key) {
    Table *table = table_for_key(engine->call.slots, key->data, key->size);
    uint64_t hash = hash_bytes(key->data, key->size), *bucket = table_find(table, hash, key->data, key->size);
    if (!bucket || !is_cheap_to_free(bucket_entry(*bucket))) return 0;
    if (!drop_key(engine, table, hash, bucket, (int)engine->call.limits->lazy_expire, "expired")) return 0;
    engine->expired++;
    return 1;
}

int delete_expired_key(Engine *engine, const Request *r) {
    const Slice *key = &r->argv[r->first_key];
    int key_count = 0;
    /* With several keys, only Python knows when it deletes which. NOLOOP must not hide an expiry from a tracked client. */
    FOR_EACH_KEY (r, i) key_count++;
    if (!engine->may_expire || engine->is_tracked || key_count != 1 || engine->call.expired_key.data != key->data) return 0;
    return expire_key(engine, key);
}

int evict_keys(Engine *engine) {
    if (engine->migrating) return 0; /* Python must forward evictions to the migration target */
    copy_borrowed_values();
    SlotTables *slots = engine->call.slots;
    const unsigned char *served = slots->count > 1 ? engine->served : NULL;
    uint64_t start_ticks = ticks_now();
    int64_t target = engine->evict_reached > engine->heap_max ? engine->evict_reached : engine->heap_max;
    EvictionCandidate chosen;
    for (int count = 1; heap_live > target; count++) {
        uint64_t *bucket =
            engine->evict_policy ? choose_to_evict(slots, engine->evict_policy, engine->samples, served, &chosen) : NULL;
        if (!bucket || entry_kind(chosen.entry) == OBJECT) return 0;
        if (!drop_key(engine, slots->tables + chosen.slot, chosen.hash, bucket, engine->lazy_eviction, "evicted")) return 0;
        engine->evicted++;
        if (count % 16 == 0 && ticks_now() - start_ticks > engine->evict_ticks) break;
    }
    engine->evict_reached = heap_live;
    return 1;
}
