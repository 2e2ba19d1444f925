/* Parsing and executing requests. net/requests.h documents the public functions. */
#include <time.h>
#include "store/eviction.h"
#include "store/fields.h"
#include "store/heap.h"
#include "bridge/pyvalue.h"
#include "rdb/rdb.h"
#include "net/requests.h"

#ifdef __x86_64__
#include <x86intrin.h>

uint64_t ticks_now(void) { return __rdtsc(); }
#else
uint64_t ticks_now(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}
#endif

/* Commands -------------------------------------------------------------------------------------------------------------- */

/* Fast path for PING. */
static int ping_command(Call *call, Request *r) {
    if (r->argc > 2) return DECLINED;
    return r->argc == 1 ? reply_raw(call, "+PONG\r\n", 7) : reply_bulk(call, r->argv[1].data, r->argv[1].size);
}

static const HandlerSpec CONNECTION_HANDLERS[] = {{"PING", ping_command, CMD_READ}, {0}};
REGISTER_HANDLERS(CONNECTION_HANDLERS)

/* Tables that do not register themselves. */
extern __attribute__((weak)) const HandlerSpec STRING_HANDLERS[], KEY_HANDLERS[], HASH_HANDLERS[], LIST_HANDLERS[],
    SET_HANDLERS[], SORTED_SET_HANDLERS[], STREAM_HANDLERS[];

__attribute__((constructor)) static void register_listed_handlers(void) {
    const HandlerSpec *tables[] = {STRING_HANDLERS, KEY_HANDLERS,        HASH_HANDLERS,  LIST_HANDLERS,
                                   SET_HANDLERS,    SORTED_SET_HANDLERS, STREAM_HANDLERS};
    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++)
        if (tables[i]) register_handlers(tables[i]);
}

/* Parsing --------------------------------------------------------------------------------------------------------------- */

/* Return whether CRLF is at `ptr`. */
static inline int is_crlf(const char *ptr) { return !memcmp(ptr, "\r\n", 2); }

/* Parse the length at *ptr and the CRLF after it, and advance *ptr past both. Only the canonical form of up to nine
 * digits is accepted. Return -1 if the chunk ends too early, or -2 for anything else. */
static inline __attribute__((always_inline)) int64_t parse_length(const char **ptr, const char *end) {
    const char *digit = *ptr;
    if (end - digit >= 4) { /* nearly all lengths have one or two digits */
        unsigned first = (unsigned)(digit[0] - '0'), second = (unsigned)(digit[1] - '0');
        if (first <= 9 && is_crlf(digit + 1)) {
            *ptr += 3;
            return first;
        }
        if (first - 1 < 9 && second <= 9 && is_crlf(digit + 2)) {
            *ptr += 4;
            return first * 10 + second;
        }
    }
    int64_t value = 0;
    while (digit < end && (unsigned char)(*digit - '0') <= 9 && digit - *ptr < 9) value = value * 10 + (*digit++ - '0');
    if (end - digit < 2) return digit == end || digit > *ptr ? -1 : -2;
    if (digit == *ptr || !is_crlf(digit) || (**ptr == '0' && digit - *ptr > 1)) return -2;
    *ptr = digit + 2;
    return value;
}

/* Parse one request, starting at offset `start` of `chunk`. `arguments` has space for `capacity` arguments. */
static enum ParseStatus parse_request(Engine *engine, Request *r, const char *chunk, const char *end, size_t start,
                                      Slice *arguments, int capacity) {
    const char *ptr = chunk + start;
    engine->batch.missing = 0;
    if (*ptr++ != '*') return IRREGULAR;
    int64_t count = parse_length(&ptr, end);
    if (count <= 0 || count > capacity) return count == -1 ? INCOMPLETE : IRREGULAR;
    r->is_canonical = 1;
    for (int i = 0; i < count; i++) {
        if (ptr == end) return INCOMPLETE;
        if (*ptr++ != '$') return IRREGULAR;
        int64_t size = parse_length(&ptr, end);
        if (size < 0) return size == -1 ? INCOMPLETE : IRREGULAR;
        if (end - ptr < size + 2) {
            engine->batch.missing = (size_t)(size + 2 - (end - ptr));
            return size > engine->call.limits->bulk_max ? IRREGULAR : INCOMPLETE;
        }
        arguments[i] = (Slice){ptr, (size_t)size};
        ptr += size + 2;
        if (!is_crlf(ptr - 2)) r->is_canonical = 0;
    }
    r->argc = (int)count;
    r->argv = arguments;
    r->start = start;
    r->end = (size_t)(ptr - chunk);
    return COMPLETE;
}

/* Prefetch the keys of a batch, but no more than the CPU's nearest caches can hold until they are needed. */
static void prefetch_keys(const Batch *batch) {
    enum { EXTRA_KEYS = 512 };

    struct {
        const Table *table;
        uint64_t hash;
    } lookups[BATCH_MAX + EXTRA_KEYS];

    int count = 0;
    for (const Request *r = batch->requests; r < batch->requests + batch->count; r++) {
        if (!r->table) continue;
        lookups[count].table = r->table;
        lookups[count++].hash = r->hash;
        table_prefetch_bucket(r->table, r->hash);
        if (r->command->key_index > 0 || r->command->flags & CMD_SCRIPT) continue;
        KeyRange keys = find_key_range(r, 0);
        for (int pos = keys.first + keys.step; pos < keys.end && count < EXTRA_KEYS; pos += keys.step) {
            lookups[count].table = r->table;
            lookups[count].hash = hash_bytes(r->argv[pos].data, r->argv[pos].size);
            table_prefetch_bucket(r->table, lookups[count++].hash);
        }
    }
    for (int i = 0; count > 1 && i < count; i++) table_prefetch_entry(lookups[i].table, lookups[i].hash);
}

/* Prefetch the fields and members that a batch names in large hashes and sets. */
static void prefetch_fields(const Batch *batch) {
    struct {
        const Table *table;
        uint64_t hash;
    } lookups[BATCH_MAX];

    const SlotTables *fields = NULL;
    const Request *previous = NULL;
    int count = 0;
    for (const Request *r = batch->requests; r < batch->requests + batch->count; r++) {
        if (!(r->command->flags & CMD_HAS_FIELD) || !r->table || r->argc < 3) continue;
        if (!previous || previous->hash != r->hash || previous->table != r->table) {
            uint64_t *bucket = table_find(r->table, r->hash, r->argv[1].data, r->argv[1].size);
            fields = bucket ? entry_field_table(bucket_entry(*bucket)) : NULL;
        }
        previous = r;
        if (!fields) continue;
        lookups[count].table = fields->tables;
        lookups[count].hash = hash_bytes(r->argv[2].data, r->argv[2].size);
        table_prefetch_bucket(lookups[count].table, lookups[count].hash);
        count++;
    }
    for (int i = 0; i < count; i++) table_prefetch_entry(lookups[i].table, lookups[i].hash);
}

void parse_batch(Engine *engine, const char *chunk, size_t size, size_t offset) {
    Batch *batch = &engine->batch;
    Slice *arguments = batch->arguments;
    int capacity = BATCH_ARGS_MAX, count = 0;
    batch->status = COMPLETE;
    while (count < BATCH_MAX && offset < size) {
        Request *r = &batch->requests[count];
        batch->status = parse_request(engine, r, chunk, chunk + size, offset, arguments, capacity);
        if (batch->status != COMPLETE) break; /* a request whose arguments do not fit starts the next batch */
        r->command = lookup_command(r->argv, r->argc);
        locate_first_key(engine->call.slots, r);
        __builtin_prefetch(r->table);
        offset = r->end;
        arguments += r->argc;
        capacity -= r->argc;
        count++;
    }
    batch->count = count;
    prefetch_keys(batch);
    if (count > 1) prefetch_fields(batch);
}

void prefetch_first_requests(Engine *engine, ReceivedChunk *chunks, int count) {
    enum { ARGS_MAX = 6 };

    Slice arguments[ARGS_MAX];
    Request r;
    for (ReceivedChunk *received = chunks; received < chunks + count; received++) {
        received->table = NULL;
        if (received->size <= 0
            || parse_request(engine, &r, received->chunk, received->chunk + received->size, 0, arguments, ARGS_MAX)
                   != COMPLETE)
            continue;
        if (r.argc < 2 || lookup_command(arguments, r.argc)->key_index != 1) continue;
        received->table = table_for_key(received->slots, arguments[1].data, arguments[1].size);
        received->hash = hash_bytes(arguments[1].data, arguments[1].size);
        __builtin_prefetch(received->table);
    }
    for (const ReceivedChunk *received = chunks; received < chunks + count; received++)
        if (received->table) table_prefetch_bucket(received->table, received->hash);
    for (const ReceivedChunk *received = chunks; received < chunks + count; received++)
        if (received->table) table_prefetch_entry(received->table, received->hash);
}

/* Executing ------------------------------------------------------------------------------------------------------------- */

/* Return whether an observer in Python, such as WATCH or a blocked client, needs to know about changes to this key. */
static int is_key_observed(const Engine *engine, const char *text, size_t size) {
    PyObject *key = PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
    PyObject *db_and_key = key ? PyTuple_Pack(2, engine->database, key) : NULL;
    int found = !db_and_key;
    for (int i = 0; db_and_key && i < engine->observer_count; i++)
        found |= PyDict_Contains(engine->observed_keys[i], db_and_key) != 0;
    Py_XDECREF(db_and_key);
    Py_XDECREF(key);
    PyErr_Clear();
    return found;
}

/* Return whether any key of a request is observed. */
static int has_observed_key(const Engine *engine, const Request *r) {
    FOR_EACH_KEY (r, i)
        if (is_key_observed(engine, r->argv[i].data, r->argv[i].size)) return 1;
    return 0;
}

/* Return whether a request has several keys and a client may be caching one of them. Only the Python handlers report
 * which of several keys they changed. */
static int is_tracked_multi_key(const Engine *engine, const Request *r) {
    if (r->command->key_index > 0) return 0;
    FOR_EACH_KEY (r, i)
        if (tracking_may_match(&engine->tracking, hash_bytes(r->argv[i].data, r->argv[i].size), r->argv[i].data,
                               r->argv[i].size))
            return 1;
    return 0;
}

/* Queue an invalidation message for a key that was changed or deleted, if a client may be caching it. */
static void queue_invalidation(Engine *engine, uint64_t hash, const char *key, size_t size) {
    if (!tracking_may_match(&engine->tracking, hash, key, size)) return;
    /* Aborting is better than leaving client caches stale forever. */
    if (tracking_append(&engine->tracking.changed, key, size))
        Py_FatalError("out of memory while queuing a client-side caching invalidation");
}

int needs_slow_path(const Engine *engine, const Request *r) {
    const Command *command = r->command;
    if (!command->handler || !(command->flags & CMD_WRITE_BIT ? engine->writes_allowed : engine->reads_allowed)) return 1;
    if (r->argc < command->args_min || r->argc > command->args_max) return 1;
    if (engine->acl && !acl_allows(engine->acl, r)) return 1;
    if (command->key_index && !(r->table ? has_single_slot(engine->call.slots, r) : command->flags & CMD_SCRIPT)) return 1;
    if (command->flags & CMD_SCRIPT) return 1;
    if (r->table) {
        ptrdiff_t slot = r->table - engine->call.slots->tables;
        if (!engine->served[slot] && (!engine->readonly || command->flags & CMD_WRITE_BIT || !engine->readable[slot]))
            return 1;
        if (engine->migrating && engine->migrating[slot]) return 1;
    }
    if (!(command->flags & CMD_WRITE_BIT)) return 0;
    return (engine->observer_count && has_observed_key(engine, r))
           || (engine->tracking.active && is_tracked_multi_key(engine, r));
}

/* Append an executed request, or its rewritten form, to the replication stream. Canonical input is copied as it is.
 * Return -1 if out of memory. */
static int propagate_request(Engine *engine, const Request *r, const char *chunk) {
    Call *call = &engine->call;
    Buffer *stream = &engine->stream;
    if (!call->rewritten.size) {
        if (call->skips_propagation) return 0;
        if (r->is_canonical) return buffer_append(stream, chunk + r->start, r->end - r->start);
        if (propagate_begin(call, r->argc)) return -1;
        for (int i = 0; i < r->argc; i++)
            if (propagate_arg(call, r->argv[i].data, r->argv[i].size)) return -1;
    }
    int is_transaction = call->rewritten_count > 1;
    if (is_transaction && buffer_append(stream, "*1\r\n$5\r\nMULTI\r\n", 15)) return -1;
    if (buffer_append(stream, call->rewritten.data, call->rewritten.size)) return -1;
    return is_transaction ? buffer_append(stream, "*1\r\n$4\r\nEXEC\r\n", 14) : 0;
}

/* Append DEL or UNLINK for an evicted key to the replication stream. Return -1 if out of memory. */
static int propagate_eviction(Engine *engine, const Entry *e) {
    Call *call = &engine->call;
    call->rewritten.size = 0;
    if (propagate_begin(call, 2)
        || propagate_arg(call, engine->lazy_eviction ? "UNLINK" : "DEL", engine->lazy_eviction ? 6 : 3))
        return -1;
    if (propagate_arg(call, entry_key(e), entry_key_size(e))) return -1;
    return buffer_append(&engine->stream, call->rewritten.data, call->rewritten.size);
}

int evict_keys(Engine *engine) {
    if (engine->migrating) return 0; /* Python must forward evictions to the migration target */
    SlotTables *slots = engine->call.slots;
    const unsigned char *served = slots->count > 1 ? engine->served : NULL;
    uint64_t start_ticks = ticks_now();
    int64_t target = engine->evict_reached > engine->heap_max ? engine->evict_reached : engine->heap_max;
    EvictionCandidate chosen;
    for (int count = 1; heap_live > target; count++) {
        uint64_t *bucket =
            engine->evict_policy ? choose_to_evict(slots, engine->evict_policy, engine->samples, served, &chosen) : NULL;
        if (!bucket || entry_kind(chosen.entry) == OBJECT
            || (is_snapshot_pending(slots, *bucket) && rdb_save_before_change(slots, bucket) <= 0))
            return 0;
        if (engine->observer_count && is_key_observed(engine, entry_key(chosen.entry), entry_key_size(chosen.entry)))
            return 0;
        if (engine->call.propagates && propagate_eviction(engine, chosen.entry)) return 0;
        if (engine->tracking.active) { /* the candidate has only part of the hash */
            const char *key = entry_key(chosen.entry);
            size_t size = entry_key_size(chosen.entry);
            queue_invalidation(engine, hash_bytes(key, size), key, size);
        }
        table_remove(slots, slots->tables + chosen.slot, chosen.hash, bucket);
        entry_free(chosen.entry);
        engine->evicted++;
        if (count % 16 == 0 && ticks_now() - start_ticks > engine->evict_ticks) break;
    }
    engine->evict_reached = heap_live;
    return 1;
}

/* Update the access clock of the keys of a request that changed data, for the LRM policies. */
static void touch_modified_keys(const Call *call, const Request *r) {
    FOR_EACH_KEY (r, i) {
        const Slice *key = &r->argv[i];
        uint64_t *bucket = table_find(table_for_key(call->slots, key->data, key->size), hash_bytes(key->data, key->size),
                                      key->data, key->size);
        if (bucket) entry_set_clock(bucket_entry(*bucket), call->slots->clock);
    }
}

/* Execute one request, and propagate and count it. Return false if it is declined, in which case it has had no effect. */
static int execute_request(Engine *engine, Request *r, const char *chunk) {
    Call *call = &engine->call;
    size_t reply_start = call->out->size;
    call->unsaved_key.data = call->adopted.data = NULL;
    if (needs_slow_path(engine, r)) return 0;
    call->hits = call->misses = call->changes = 0;
    call->rewritten.size = 0;
    call->rewritten_count = call->skips_propagation = 0;
    call->retry_args.size = 0;
    call->may_block = 1;
    if (r->command->handler(call, r) != DONE) {
        call->out->size = reply_start;
        return 0;
    }
    /* Aborting is better than keeping a write that replicas never receive. */
    if (call->propagates && (call->changes || call->rewritten_count) && propagate_request(engine, r, chunk))
        Py_FatalError("out of memory while appending to the replication stream");
    if (call->adopted.data) trim_adopted_chunk(call);
    if (call->changes && call->slots->touch_on_write) touch_modified_keys(call, r);
    if (engine->tracking.active && call->changes && r->table)
        queue_invalidation(engine, r->hash, r->argv[r->first_key].data, r->argv[r->first_key].size);
    engine->hits += call->hits;
    engine->misses += call->misses;
    engine->changes += call->changes;
    return 1;
}

void record_latency(const Engine *engine, uint64_t *histogram, uint64_t ticks, int calls) {
    enum { FINE = 64, STEP_BITS = 5, LONGEST_BITS = 36 }; /* must match node/engine/histogram.py */

    if (!histogram || !engine->tracks_latency) return;
    uint64_t ns = (uint64_t)((double)ticks * engine->ns_per_tick);
    if (ns >> LONGEST_BITS) ns = (1ull << LONGEST_BITS) - 1;
    int shift = 58 - __builtin_clzll(ns | (FINE - 1));
    histogram[((uint64_t)shift << STEP_BITS) + (ns >> shift)] += (uint64_t)calls;
}

/* Add `calls` calls that took `ticks` in total to a command's statistics. */
static void count_calls(Engine *engine, Command *command, int calls, uint64_t ticks) {
    if (!command->calls) {
        command->next = engine->unflushed_commands;
        engine->unflushed_commands = command;
    }
    command->calls += calls;
    command->ticks += (int64_t)ticks;
    record_latency(engine, command->histogram, calls == 1 ? ticks : ticks / (unsigned)calls, calls);
}

/* Add a request's cost to the statistics of its slot. `propagated` is the number of bytes that it added to the
 * replication stream. */
static void count_slot_cost(Engine *engine, const Request *r, RequestCost cost, size_t propagated) {
    SlotCosts *costs = &engine->costs;
    size_t slot = (size_t)(r->table - engine->call.slots->tables);
    costs->ns[slot] += (uint64_t)((double)cost.ticks * engine->ns_per_tick);
    costs->received[slot] += cost.request;
    costs->sent[slot] += cost.reply + propagated * costs->replica_count;
}

/* Execute the request at `index`, evicting first if needed. Truncates the batch if the client's unsent replies have grown
 * large. Return false if the request is declined. */
static int execute_at(Engine *engine, int index, const char *chunk) {
    Request *r = &engine->batch.requests[index];
    if (heap_live > engine->heap_max && r->command->flags & CMD_WRITE_BIT
        && (needs_slow_path(engine, r) || !evict_keys(engine)))
        return 0;
    if (!execute_request(engine, r, chunk)) return 0;
    if (engine->call.out->size > REPLY_BYTES_MAX) engine->batch.count = index + 1;
    return 1;
}

/* Execute a few consecutive requests of the same quick command, starting at index `from`, and time them together. A large
 * request ends the group. Return the index of the next request.
 *
 * Reading the clock costs a thirtieth of a short request, so sharing a reading pays off. */
static int execute_timing_group(Engine *engine, int from, const char *chunk, uint64_t *start_ticks) {
    const Batch *batch = &engine->batch;
    Command *command = batch->requests[from].command;
    int index = from, last = from + (command->is_quick && !engine->costs.ns ? engine->timing_group : 1);
    size_t largest = 0, stream_start = engine->stream.size;
    while (index < batch->count && index < last && batch->requests[index].command == command) {
        const Request *r = &batch->requests[index];
        size_t reply_start = engine->call.out->size;
        if (!execute_at(engine, index, chunk)) break;
        RequestCost cost = {0, r->end - r->start, engine->call.out->size - reply_start};
        if (cost.request + cost.reply > largest) {
            largest = cost.request + cost.reply;
            engine->last_cost = cost;
            engine->log_index = index;
        }
        index++;
        if (cost.request >= engine->log_threshold.request || cost.reply >= engine->log_threshold.reply) {
            engine->last_cost = cost;
            engine->log_index = index - 1;
            engine->must_log = 1;
            break;
        }
    }
    if (index == from) return index;
    uint64_t end_ticks = ticks_now();
    engine->last_cost.ticks = end_ticks - *start_ticks;
    /* In a group, the largest request is the one logged. */
    engine->must_log |= engine->last_cost.ticks >= engine->log_threshold.ticks;
    count_calls(engine, command, index - from, engine->last_cost.ticks);
    if (engine->costs.ns && batch->requests[from].table)
        count_slot_cost(engine, &batch->requests[from], engine->last_cost, engine->stream.size - stream_start);
    *start_ticks = end_ticks;
    return index;
}

int execute_batch(Engine *engine, int from, const char *chunk) {
    uint64_t start_ticks = ticks_now();
    engine->must_log = 0;
    while (from < engine->batch.count && !engine->must_log) {
        int index = execute_timing_group(engine, from, chunk, &start_ticks);
        if (index == from) break;
        from = index;
    }
    return from;
}

int execute_script_call(Engine *engine, Request *r, const Table *table) {
    uint64_t start_ticks = ticks_now();
    engine->must_log = 0;
    r->command = lookup_command(r->argv, r->argc);
    r->start = r->end = 0;
    r->is_canonical = 0;
    locate_first_key(engine->call.slots, r);
    if (!r->table) return 0;
    if ((table && r->table != table) || !execute_request(engine, r, NULL)) return 0;
    engine->last_cost = (RequestCost){ticks_now() - start_ticks, 0, 0};
    engine->must_log = engine->last_cost.ticks >= engine->log_threshold.ticks;
    count_calls(engine, r->command, 1, engine->last_cost.ticks);
    return 1;
}
