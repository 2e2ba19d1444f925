/* Reading requests and running them: requests.h says what each of these does. */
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

/* Commands ----------------------------------------------------------------------------------------------------------- */

static int ping(Call *call, Request *r) {
    if (r->argc > 2) return DECLINED;
    return r->argc == 1 ? reply_line(call, "+PONG\r\n", 7) : reply_text(call, r->argv[1].at, r->argv[1].size);
}
static const Native CONNECTION[] = {{"PING", ping, 0}, {0}};

const Native *const GROUPS[] = {CONNECTION, STRINGS, KEYS, HASHES, LISTS, SETS, SORTED_SETS, STREAMS, PUBSUB, NULL};

enum { SPELLINGS = 1024 };

Command NOT_NATIVE;
static Command commands[COMMANDS];

int all_commands(Command **first) {
    static int count;
    *first = commands;
    if (count) return count;
    for (const Native *const *group = GROUPS; *group; group++)
        for (const Native *one = *group; one->name && count < COMMANDS; one++)
            commands[count++] = (Command){
                .name = one->name, .handler = one->handler, .writes = one->writes, .has_field = *group == HASHES || *group == SETS,
            };
    return count;
}

static Command *find_command(const Text *name) {
    Command *first;
    for (int left = all_commands(&first); left--; first++)
        if (first->python && is_word(name, first->name)) return first;
    return &NOT_NATIVE;
}

/* A name as it was sent, and its command. */
typedef struct { Short text; size_t size; Command *command; } Spelling;
static Spelling spellings[SPELLINGS];

Command *command_named(const Text *name) {
    if (!name->size || name->size > SHORT_MAX) return &NOT_NATIVE;
    Short text = short_of(name->at, name->size);
    Spelling *found = &spellings[((text.front ^ text.back * 31) * 0x9e3779b97f4a7c15ull) >> 54];
    if (found->text.front != text.front || found->text.back != text.back || found->size != name->size)
        *found = (Spelling){text, name->size, find_command(name)};
    return found->command;
}

void forget_spellings(void) { memset(spellings, 0, sizeof spellings); }

/* Reading ------------------------------------------------------------------------------------------------------------ */

static inline int is_line_break(const char *at) { return !memcmp(at, "\r\n", 2); }

/* The number at *at and the line break behind it: *at is behind both then. Only its canonical form of up to nine digits is
 * read here. -1: the chunk ends too early, -2: it is something else. */
static inline __attribute__((always_inline)) int64_t read_count(const char **at, const char *end) {
    const char *digit = *at;
    if (end - digit >= 4) {      /* Nearly all have one digit or two. */
        unsigned first = (unsigned)(digit[0] - '0'), second = (unsigned)(digit[1] - '0');
        if (first <= 9 && is_line_break(digit + 1)) { *at += 3; return first; }
        if (first - 1 < 9 && second <= 9 && is_line_break(digit + 2)) { *at += 4; return first * 10 + second; }
    }
    int64_t value = 0;
    while (digit < end && (unsigned char)(*digit - '0') <= 9 && digit - *at < 9) value = value * 10 + (*digit++ - '0');
    if (end - digit < 2) return digit == end || digit > *at ? -1 : -2;
    if (digit == *at || !is_line_break(digit) || (**at == '0' && digit - *at > 1)) return -2;
    *at = digit + 2;
    return value;
}

/* One request. `arguments`: room for `room` of them. */
static enum Reading read_request(Engine *engine, Request *r, const char *chunk, const char *end, size_t start, Text *arguments, int room) {
    const char *at = chunk + start;
    engine->batch.missing = 0;
    if (*at++ != '*') return ODD;
    int64_t count = read_count(&at, end);
    if (count <= 0 || count > room) return count == -1 ? UNFINISHED : ODD;
    r->is_canonical = 1;
    for (int i = 0; i < count; i++) {
        if (at == end) return UNFINISHED;
        if (*at++ != '$') return ODD;
        int64_t size = read_count(&at, end);
        if (size < 0) return size == -1 ? UNFINISHED : ODD;
        if (end - at < size + 2) {
            engine->batch.missing = (size_t)(size + 2 - (end - at));
            return size > engine->call.limits->bulk_max ? ODD : UNFINISHED;
        }
        arguments[i] = (Text){at, (size_t)size};
        at += size + 2;
        if (!is_line_break(at - 2)) r->is_canonical = 0;
    }
    r->argc = (int)count;
    r->argv = arguments;
    r->start = start;
    r->end = (size_t)(at - chunk);
    return WHOLE;
}

/* Ask for the memory of the keys that requests name, as many as the processor's nearest caches keep until they are needed. */
static void ask_for_keys(const Batch *batch) {
    enum { FURTHER = 512 };
    struct { const Table *table; uint64_t hash; } asked[BATCH + FURTHER];
    int count = 0;
    for (const Request *r = batch->requests; r < batch->requests + batch->count; r++) {
        if (!r->table) continue;
        int at = 1, end = keys_end(r) < r->argc ? keys_end(r) : r->argc;
        do {
            asked[count].table = r->table;
            asked[count].hash = at > 1 ? hash_of(r->argv[at].at, r->argv[at].size) : r->hash;
            table_ask_for_word(r->table, asked[count++].hash);
            at += r->command->keys_step;
        } while (at < end && count < FURTHER);
    }
    for (int i = 0; count > 1 && i < count; i++) table_ask_for_entry(asked[i].table, asked[i].hash);
}

/* Ask for the memory of what requests name in big hashes and sets, as for that of their keys. */
static void ask_for_fields(const Batch *batch) {
    struct { const Table *table; uint64_t hash; } asked[BATCH];
    const Slots *fields = NULL;
    const Request *before = NULL;
    int count = 0;
    for (const Request *r = batch->requests; r < batch->requests + batch->count; r++) {
        if (!r->command->has_field || !r->table || r->argc < 3) continue;
        if (!before || before->hash != r->hash || before->table != r->table) {
            uint64_t *at = table_find(r->table, r->hash, r->argv[1].at, r->argv[1].size);
            fields = at ? fields_in(word_entry(*at)) : NULL;
        }
        before = r;
        if (!fields) continue;
        asked[count].table = fields->tables;
        asked[count].hash = hash_of(r->argv[2].at, r->argv[2].size);
        table_ask_for_word(asked[count].table, asked[count].hash);
        count++;
    }
    for (int i = 0; i < count; i++) table_ask_for_entry(asked[i].table, asked[i].hash);
}

void read_requests(Engine *engine, const char *chunk, size_t size, size_t at) {
    Batch *batch = &engine->batch;
    Text *arguments = batch->arguments;
    int room = ARGUMENTS, count = 0;
    batch->next = WHOLE;
    while (count < BATCH && at < size) {
        Request *r = &batch->requests[count];
        batch->next = read_request(engine, r, chunk, chunk + size, at, arguments, room);
        if (batch->next != WHOLE) break;     /* Where those before have used up the room, the next batch begins with this one. */
        r->command = command_named(&r->argv[0]);
        r->table = NULL;
        if (r->command->has_key && r->argc > 1) {
            r->table = slots_table(engine->call.slots, r->argv[1].at, r->argv[1].size);
            r->hash = hash_of(r->argv[1].at, r->argv[1].size);
            __builtin_prefetch(r->table);
        }
        at = r->end;
        arguments += r->argc;
        room -= r->argc;
        count++;
    }
    batch->count = count;
    ask_for_keys(batch);
    if (count > 1) ask_for_fields(batch);
}

void ask_for_first(Engine *engine, Sent *sent, int count) {
    enum { FEW = 6 };
    Text arguments[FEW];
    Request r;
    for (Sent *one = sent; one < sent + count; one++) {
        one->table = NULL;
        if (one->size <= 0 || read_request(engine, &r, one->chunk, one->chunk + one->size, 0, arguments, FEW) != WHOLE) continue;
        if (r.argc < 2 || !command_named(&arguments[0])->has_key) continue;
        one->table = slots_table(one->slots, arguments[1].at, arguments[1].size);
        one->hash = hash_of(arguments[1].at, arguments[1].size);
        __builtin_prefetch(one->table);
    }
    for (const Sent *one = sent; one < sent + count; one++)
        if (one->table) table_ask_for_word(one->table, one->hash);
    for (const Sent *one = sent; one < sent + count; one++)
        if (one->table) table_ask_for_entry(one->table, one->hash);
}

/* Serving ------------------------------------------------------------------------------------------------------------ */

/* Whether somebody wants to hear of a change to this key. */
static int key_is_awaited(const Engine *engine, const char *text, size_t size) {
    PyObject *key = PyBytes_FromStringAndSize(text, (Py_ssize_t)size);
    PyObject *place = key ? PyTuple_Pack(2, engine->database, key) : NULL;
    int found = !place;
    for (int at = 0; place && at < engine->awaited_count; at++) found |= PyDict_Contains(engine->awaited[at], place) != 0;
    Py_XDECREF(place);
    Py_XDECREF(key);
    PyErr_Clear();
    return found;
}

/* The same of one of the keys that a request names. */
static int is_awaited(const Engine *engine, const Request *r) {
    int end = keys_end(r), found = 0;
    for (int i = 1; i < end && !found; i += r->command->keys_step)
        found = key_is_awaited(engine, r->argv[i].at, r->argv[i].size);
    return found;
}

/* Whether one of several keys is cached by a client. Which of them a request changes, and so has to be told, Python's handlers say. */
static int is_one_cached(const Engine *engine, const Request *r) {
    int end = keys_end(r), step = r->command->keys_step;
    if (1 + step >= end) return 0;
    for (int i = 1; i < end; i += step)
        if (cached_cares(&engine->cached, hash_of(r->argv[i].at, r->argv[i].size), r->argv[i].at, r->argv[i].size)) return 1;
    return 0;
}

/* This key was changed or removed here: clients that cache it are to be told. */
static void note_changed(Engine *engine, uint64_t hash, const char *key, size_t size) {
    if (!cached_cares(&engine->cached, hash, key, size)) return;
    /* Caches that are out of date for ever would be worse than a node that ends. */
    if (cached_add(&engine->cached.changed, key, size)) Py_FatalError("no memory for what clients that cache are told");
}

int is_for_python(const Engine *engine, const Request *r) {
    const Command *command = r->command;
    if (!command->handler || !(command->writes ? engine->writes : engine->reads)) return 1;
    if (r->argc < command->args_min || r->argc > command->args_max) return 1;
    if (engine->granted && !is_granted(engine->granted, (int)(command - commands), r)) return 1;
    if (r->table) {
        ptrdiff_t slot = r->table - engine->call.slots->tables;
        if (!engine->served[slot] && (!engine->readonly || command->writes || !engine->readable[slot])) return 1;
        if (engine->watched && engine->watched[slot]) return 1;
    }
    if (!command->writes) return 0;
    return (engine->awaited_count && is_awaited(engine, r)) || (engine->cached.any && is_one_cached(engine, r));
}

/* Append to the stream what replicas have to be told of a request that was run: its own bytes where they are canonical. */
static int feed(Engine *engine, const Request *r, const char *chunk) {
    Call *call = &engine->call;
    Buffer *stream = &engine->stream;
    if (!call->told.size) {
        if (r->is_canonical) return buffer_add(stream, chunk + r->start, r->end - r->start);
        if (told_begin(call, r->argc)) return -1;
        for (int i = 0; i < r->argc; i++)
            if (told_text(call, r->argv[i].at, r->argv[i].size)) return -1;
    }
    int several = call->told_count > 1;
    if (several && buffer_add(stream, "*1\r\n$5\r\nMULTI\r\n", 15)) return -1;
    if (buffer_add(stream, call->told.at, call->told.size)) return -1;
    return several ? buffer_add(stream, "*1\r\n$4\r\nEXEC\r\n", 14) : 0;
}

/* Tell replicas that a key is gone. */
static int feed_removal(Engine *engine, const Entry *e) {
    Call *call = &engine->call;
    call->told.size = 0;
    if (told_begin(call, 2) || told_text(call, engine->removes_lazily ? "UNLINK" : "DEL", engine->removes_lazily ? 6 : 3)) return -1;
    if (told_text(call, entry_key(e), entry_key_size(e))) return -1;
    return buffer_add(&engine->stream, call->told.at, call->told.size);
}

int make_room(Engine *engine) {
    if (engine->watched) return 0;  /* The other node is told of what is evicted here. */
    Slots *slots = engine->call.slots;
    const unsigned char *served = slots->count > 1 ? engine->served : NULL;
    uint64_t began = ticks_now();
    int64_t enough = engine->evict_reached > engine->heap_max ? engine->evict_reached : engine->heap_max;
    Candidate chosen;
    for (int count = 1; heap_live > enough; count++) {
        uint64_t *at = engine->evicts ? choose_to_evict(slots, engine->evicts, engine->samples, served, &chosen) : NULL;
        if (!at || entry_kind(chosen.entry) == OBJECT || (word_is_awaited(slots, *at) && rdb_write_early(slots, at) <= 0)) return 0;
        if (engine->awaited_count && key_is_awaited(engine, entry_key(chosen.entry), entry_key_size(chosen.entry))) return 0;
        if (engine->call.feeds && feed_removal(engine, chosen.entry)) return 0;
        if (engine->cached.any) {       /* The candidate's hash is not all of it. */
            const char *key = entry_key(chosen.entry);
            size_t size = entry_key_size(chosen.entry);
            note_changed(engine, hash_of(key, size), key, size);
        }
        table_take(slots, slots->tables + chosen.slot, chosen.hash, at);
        entry_free(chosen.entry);
        engine->evicted++;
        if (count % 16 == 0 && ticks_now() - began > engine->evict_ticks) break;
    }
    engine->evict_reached = heap_live;
    return 1;
}

/* A request has changed its keys: they count as used. */
static void note_changes(const Call *call, const Request *r) {
    const Command *command = r->command;
    int end = keys_end(r);
    for (int i = 1; command->has_key && i < end; i += command->keys_step) {
        const Text *key = &r->argv[i];
        uint64_t *at = table_find(slots_table(call->slots, key->at, key->size), hash_of(key->at, key->size), key->at, key->size);
        if (at) entry_set_clock(word_entry(*at), call->slots->clock);
    }
}

/* Run one request. False when it is declined: then nothing of it is left. */
static int serve_request(Engine *engine, Request *r, const char *chunk) {
    Call *call = &engine->call;
    size_t before = call->out->size;
    call->unwritten.at = call->adopted.at = NULL;
    if (is_for_python(engine, r)) return 0;
    call->hits = call->misses = call->changes = 0;
    call->told.size = 0;
    call->told_count = 0;
    if (r->command->handler(call, r) == DECLINED) {
        call->out->size = before;
        return 0;
    }
    /* Data that replicas never hear of would be worse than a node that ends. */
    if (call->feeds && (call->changes || call->told_count) && feed(engine, r, chunk)) Py_FatalError("no memory for the replication stream");
    if (call->adopted.at) cut_adopted(call);
    if (call->changes && call->slots->by_change) note_changes(call, r);
    if (engine->cached.any && call->changes && r->command->has_key) note_changed(engine, r->hash, r->argv[1].at, r->argv[1].size);
    engine->hits += call->hits;
    engine->misses += call->misses;
    engine->changes += call->changes;
    return 1;
}

void count_spans(const Engine *engine, uint64_t *spans, uint64_t ticks, int calls) {
    enum { FINE = 64, STEP_BITS = 5, LONGEST_BITS = 36 };    /* as node/engine/spans.py has it */
    if (!spans || !engine->counts_spans) return;
    uint64_t ns = (uint64_t)((double)ticks * engine->ns_per_tick);
    if (ns >> LONGEST_BITS) ns = (1ull << LONGEST_BITS) - 1;
    int shift = 58 - __builtin_clzll(ns | (FINE - 1));
    spans[((uint64_t)shift << STEP_BITS) + (ns >> shift)] += (uint64_t)calls;
}

/* These calls of a command took so long together. */
static void count_calls(Engine *engine, Command *command, int calls, uint64_t ticks) {
    if (!command->calls) {
        command->next = engine->touched;
        engine->touched = command;
    }
    command->calls += calls;
    command->ticks += (int64_t)ticks;
    count_spans(engine, command->spans, calls == 1 ? ticks : ticks / (unsigned)calls, calls);
}

/* The same for the slot of its key. fed: the bytes that it has added to the replication stream. */
static void count_slot(Engine *engine, const Request *r, Notable took, size_t fed) {
    SlotCosts *costs = &engine->costs;
    size_t slot = (size_t)(r->table - engine->call.slots->tables);
    costs->ns[slot] += (uint64_t)((double)took.ticks * engine->ns_per_tick);
    costs->received[slot] += took.request;
    costs->sent[slot] += took.reply + fed * costs->copies;
}

/* Serve a request of the batch, which ends there when much has come together for its client. */
static int serve_next(Engine *engine, int at, const char *chunk) {
    Request *r = &engine->batch.requests[at];
    if (heap_live > engine->heap_max && r->command->writes && (is_for_python(engine, r) || !make_room(engine))) return 0;
    if (!serve_request(engine, r, chunk)) return 0;
    if (engine->call.out->size > REPLIES_ENOUGH) engine->batch.count = at + 1;
    return 1;
}

/* Serve requests from number `from` on that share two readings of the clock, since reading it takes a thirtieth of a short one:
 * a few of the same quick command, up to a large one. Returns the number of the next. */
static int serve_together(Engine *engine, int from, const char *chunk, uint64_t *began) {
    const Batch *batch = &engine->batch;
    Command *command = batch->requests[from].command;
    int at = from, last = from + (command->is_quick && !engine->costs.ns ? engine->together : 1);
    size_t greatest = 0, written = engine->stream.size;
    while (at < batch->count && at < last && batch->requests[at].command == command) {
        const Request *r = &batch->requests[at];
        size_t replied = engine->call.out->size;
        if (!serve_next(engine, at, chunk)) break;
        Notable took = {0, r->end - r->start, engine->call.out->size - replied};
        if (took.request + took.reply > greatest) {
            greatest = took.request + took.reply;
            engine->last = took;
            engine->noted = at;
        }
        at++;
        if (took.request >= engine->notable.request || took.reply >= engine->notable.reply) {
            engine->last = took;
            engine->noted = at - 1;
            engine->is_notable = 1;
            break;
        }
    }
    if (at == from) return at;
    uint64_t ended = ticks_now();
    engine->last.ticks = ended - *began;
    engine->is_notable |= engine->last.ticks >= engine->notable.ticks;   /* The one that moved most, if there are several. */
    count_calls(engine, command, at - from, engine->last.ticks);
    if (engine->costs.ns && command->has_key) count_slot(engine, &batch->requests[from], engine->last, engine->stream.size - written);
    *began = ended;
    return at;
}

int serve_requests(Engine *engine, int from, const char *chunk) {
    uint64_t began = ticks_now();
    engine->is_notable = 0;
    while (from < engine->batch.count && !engine->is_notable) {
        int at = serve_together(engine, from, chunk, &began);
        if (at == from) break;
        from = at;
    }
    return from;
}

int serve_one(Engine *engine, Request *r, const Table *table) {
    uint64_t began = ticks_now();
    engine->is_notable = 0;
    r->command = command_named(&r->argv[0]);
    r->start = r->end = 0;
    r->is_canonical = 0;
    if (!r->command->has_key || r->argc < 2) return 0;
    r->table = slots_table(engine->call.slots, r->argv[1].at, r->argv[1].size);
    r->hash = hash_of(r->argv[1].at, r->argv[1].size);
    if ((table && r->table != table) || !serve_request(engine, r, NULL)) return 0;
    engine->last = (Notable){ticks_now() - began, 0, 0};
    engine->is_notable = engine->last.ticks >= engine->notable.ticks;
    count_calls(engine, r->command, 1, engine->last.ticks);
    return 1;
}
