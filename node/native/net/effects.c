/* What follows a change of the data: propagation and keyspace events. Also the changes that no client asks for, expiry and
 * eviction. net/execute.h documents the public functions. */
#include "bridge/pyvalue.h"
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

/* Propagate the `count` commands in `engine->rewritten`, if they could all be encoded. */
static void propagate_rewritten(Engine *engine, bool is_encoded, int count) {
    if (!is_encoded) Py_FatalError("out of memory while appending to the replication stream");
    propagate_encoded(engine, engine->rewritten.data, engine->rewritten.size, count);
    engine->rewritten.size = 0;
}

/* Propagate the command that consists of `count` arguments. */
static void propagate_arguments(Engine *engine, const Slice *args, int count) {
    bool is_encoded = append_header(&engine->rewritten, '*', count);
    for (int i = 0; i < count; i++) is_encoded &= append_bulk(&engine->rewritten, args[i].data, args[i].size);
    propagate_rewritten(engine, is_encoded, 1);
}

void propagate_request(Engine *engine, const Request *r, const char *chunk) {
    if (r->is_canonical) propagate_encoded(engine, chunk + r->start, r->end - r->start, 1);
    else propagate_arguments(engine, r->argv, r->argc);
}

/* Append one argument of an effect as a bulk string. Return false if out of memory. */
static bool append_argument(Buffer *out, PyObject *arg) {
    char digits[20];
    if (PyBytes_Check(arg)) return append_bulk(out, PyBytes_AS_STRING(arg), (size_t)PyBytes_GET_SIZE(arg));
    if (PyByteArray_Check(arg)) return append_bulk(out, PyByteArray_AS_STRING(arg), (size_t)PyByteArray_GET_SIZE(arg));
    int64_t number = PyLong_AsLongLong(arg);
    if (number == -1 && PyErr_Occurred()) Py_FatalError("a handler has propagated an argument that cannot be encoded");
    return append_bulk(out, digits, (size_t)format_int64(digits, number));
}

void propagate_effects(Engine *engine, PyObject *effects) {
    bool is_encoded = true;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(effects); i++) {
        PyObject *args = PyList_GET_ITEM(effects, i);
        is_encoded &= append_header(&engine->rewritten, '*', PyTuple_GET_SIZE(args));
        for (Py_ssize_t j = 0; j < PyTuple_GET_SIZE(args); j++)
            is_encoded &= append_argument(&engine->rewritten, PyTuple_GET_ITEM(args, j));
    }
    if (PyList_GET_SIZE(effects)) propagate_rewritten(engine, is_encoded, (int)PyList_GET_SIZE(effects));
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
    if (engine->has_noops && !engine->is_atomic_in_python) engine->hooks.end_noops(engine);
    if (engine->is_atomic_in_python) engine->hooks.end_atomic_in_python(engine);
    else if (engine->atomic_count && !move_atomic_to_stream(engine))
        propagate_encoded(engine, engine->atomic.data, engine->atomic.size, engine->atomic_count);
    engine->atomic.size = 0;
    engine->atomic_count = engine->has_noops = 0;
}

/* Keyspace events ------------------------------------------------------------------------------------------------------- */

void deliver_event(Engine *engine, const KeyEvent *event) {
    SlotTables *slots = engine->call.slots;
    const Slice *key = &event->key;
    if (slots->touch_on_write || engine->tracking.active) {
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

void record_access(const SlotTables *slots, const Request *r) {
    if (!slots->clock || slots->touch_on_write) return;
    FOR_EACH_KEY (r, i) {
        uint64_t *bucket = table_find(r->table, key_hash_at(r, i), r->argv[i].data, r->argv[i].size);
        if (bucket) entry_set_clock(bucket_entry(*bucket), next_access_clock(slots, entry_clock(bucket_entry(*bucket))));
    }
}

/* Expiry and eviction --------------------------------------------------------------------------------------------------- */

/* Delete the key in `bucket` on the node's own account, propagate that as UNLINK if `lazy` or else as DEL, and report
 * `event`. Return false if Python must do it. */
static int drop_key(Engine *engine, Table *table, uint64_t hash, uint64_t *bucket, int lazy, const char *event) {
    Call *call = &engine->call;
    if (is_snapshot_pending(call->slots, *bucket) && rdb_save_before_change(call->slots, bucket) <= 0) return 0;
    Entry *entry = bucket_entry(*bucket);
    KeyEvent dropped = {{entry_key(entry), entry_key_size(entry)}, event};
    if (call->propagates)
        propagate_arguments(engine, (Slice[]){lazy ? (Slice){"UNLINK", 6} : (Slice){"DEL", 3}, dropped.key}, 2);
    table_remove(call->slots, table, hash, bucket);
    if (call->is_observed) deliver_event(engine, &dropped);
    entry_free(entry);
    return 1;
}

/* Return whether a value can be freed at once. Python frees the others incrementally (node/keyspace/lazy_free.py). */
static bool is_cheap_to_free(const Engine *engine, const Entry *e) {
    if (entry_kind(e) != OBJECT) return true;
    PyObject *is_slow = PyObject_CallOneArg(engine->is_slow_to_free, entry_object(e));
    if (!is_slow) PyErr_Clear();
    Py_XDECREF(is_slow);
    return is_slow == Py_False;
}

int expire_key(Engine *engine, const Slice *key) {
    Table *table = table_for_key(engine->call.slots, key->data, key->size);
    uint64_t hash = hash_bytes(key->data, key->size), *bucket = table_find(table, hash, key->data, key->size);
    if (!bucket || !is_cheap_to_free(engine, bucket_entry(*bucket))) return 0;
    if (!drop_key(engine, table, hash, bucket, (int)engine->call.limits->lazy_expire, "expired")) return 0;
    engine->expired++;
    return 1;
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
        if (!bucket || (entry_kind(chosen.entry) == OBJECT && !is_shared_string(chosen.entry))) return 0;
        if (!drop_key(engine, slots->tables + chosen.slot, chosen.hash, bucket, engine->lazy_eviction, "evicted")) return 0;
        engine->evicted++;
        if (count % 16 == 0 && ticks_now() - start_ticks > engine->evict_ticks) break;
    }
    engine->evict_reached = heap_live;
    return 1;
}
