/* Executing requests, and the commands of scripts. net/execute.h and net/dispatch.h document the public functions. */
#include "bridge/counters.h"
#include "bridge/pyvalue.h"
#include "net/borrowed_values.h"
#include "net/dispatch.h"
#include "net/execute.h"
#include "net/inline_requests.h"

/* Statistics ------------------------------------------------------------------------------------------------------------ */

/* Add `calls` calls of `ticks` each to a command's latency histogram. */
static void record_latency(const Engine *engine, uint64_t *histogram, uint64_t ticks, int calls) {
    if (!histogram || !engine->tracks_latency) return;
    uint64_t ns = (uint64_t)((double)ticks * engine->ns_per_tick);
    if (ns >> HISTOGRAM_LONGEST_BITS) ns = (1ull << HISTOGRAM_LONGEST_BITS) - 1;
    int shift = 63 - HISTOGRAM_STEP_BITS - __builtin_clzll(ns | ((2u << HISTOGRAM_STEP_BITS) - 1));
    histogram[((uint64_t)shift << HISTOGRAM_STEP_BITS) + (ns >> shift)] += (uint64_t)calls;
}

void count_calls(Engine *engine, Command *command, int calls, uint64_t ticks) {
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
    int is_charged = r->table && !engine->is_cross_slot;
    engine->is_cross_slot = 0;
    if (!is_charged) return;
    size_t slot = (size_t)(r->table - engine->call.slots->tables);
    costs->ns[slot] += (uint64_t)((double)cost.ticks * engine->ns_per_tick);
    costs->received[slot] += cost.request;
    costs->sent[slot] += (engine->link ? cost.reply : 0) + propagated * costs->replica_count;
}

void count_nested_slot_cost(Engine *engine, const Request *r, uint64_t start_ticks, size_t reply_start) {
    char digits[20];
    size_t size = (size_t)format_int64(digits, r->argc) + 3, reply_end = engine->call.out->size;
    for (int i = 0; i < r->argc; i++) size += (size_t)format_int64(digits, (int64_t)r->argv[i].size) + r->argv[i].size + 5;
    size_t reply_size = reply_end > reply_start ? reply_end - reply_start : 0;
    count_slot_cost(engine, r, (RequestCost){ticks_now() - start_ticks, size, reply_size}, 0);
}

/* Count a request that the fast path has declined, for INFO slowpath. `reason` is one of the command's attributes. */
static __attribute__((noinline)) int decline(const Command *command, int reason) {
    if (!attr_add_int(command->python, &COMMAND_CLASS, reason, 1)) PyErr_Clear();
    return DECLINED;
}

/* One request ----------------------------------------------------------------------------------------------------------- */

static inline int check_admission(const Engine *engine, const Request *r) {
    const Command *command = r->command;
    int writes = command->flags & CMD_WRITE;
    if (!(writes ? engine->writes_allowed : engine->reads_allowed) || command->traits & engine->excluded_traits) return 0;
    if (r->argc < command->args_min || r->argc > command->args_max) return 0;
    if (engine->acl && !acl_allows(engine->acl, r)) return 0;
    if (!r->table) return !command->key_index || command->flags & CMD_SCRIPT;
    ptrdiff_t slot = r->table - engine->call.slots->tables;
    if (!engine->served[slot] && !engine->may_import && (!engine->readonly || writes || !engine->readable[slot])) return 0;
    if (engine->migrating && engine->migrating[slot]) return 0;
    return command->key_index > 0 || has_single_slot(engine->call.slots, r);
}

int is_admitted(const Engine *engine, const Request *r) { return check_admission(engine, r); }

/* Call the handler of a script command. */
static int run_script(Engine *engine, Request *r) {
    Call *call = &engine->call;
    int may_block = call->may_block;
    call->may_block = 0;
    begin_atomic(engine);
    int status = r->command->handler(call, r);
    end_atomic(engine);
    call->may_block = may_block;
    return status;
}

/* Call the native handler of an admitted request, and return its result. */
static int call_native_handler(Engine *engine, Request *r, const char *chunk) {
    Call *call = &engine->call;
    size_t reply_start = call->out->size;
    int status = r->command->flags & CMD_SCRIPT ? run_script(engine, r) : r->command->handler(call, r);
    if (status == DECLINED) {
        call->out->size = reply_start;
        decline(r->command, COMMAND_DECLINED_FOR_REQUEST);
    } else {
        if (call->must_propagate && call->propagates) propagate_request(engine, r, chunk);
        if (call->failed)
            engine->hooks.count_error(engine, r->command, call->out->data + reply_start, call->out->size - reply_start);
    }
    call->must_propagate = call->failed = 0;
    return status;
}

/* Execute an admitted request that does not need the slow path, with all its effects. Return how it has ended. */
static inline int execute_request(Engine *engine, Request *r, const char *chunk) {
    if (r->command->handler) {
        int status = call_native_handler(engine, r, chunk);
        if (status != DECLINED || !can_call_directly(engine, r)) return status;
    }
    int status = engine->hooks.call_handler(engine, r, chunk);
    if (engine->is_tracked && status != DECLINED && r->command->traits & IS_TRACKABLE)
        engine->hooks.record_tracked_read(engine, r);
    return status;
}

int execute_nested(Engine *engine, Request *r, const char *chunk) {
    uint64_t start_ticks = ticks_now();
    int status = execute_request(engine, r, chunk);
    if (status == DECLINED || status == BLOCKED) return status;
    uint64_t ticks = ticks_now() - start_ticks;
    count_calls(engine, r->command, 1, ticks);
    if (ticks >= engine->log_threshold.ticks) engine->hooks.log_nested_request(engine, r, ticks);
    return status;
}

int execute_retry(Engine *engine, Request *r) {
    Call *call = &engine->call;
    r->command = lookup_command(r->argv, r->argc);
    locate_first_key(call->slots, r);
    if (needs_slow_path(engine, r)) return DECLINED;
    uint64_t start_ticks = engine->costs.ns ? ticks_now() : 0;
    size_t reply_start = call->out->size;
    call->may_block = call->is_retry = 1;
    begin_atomic(engine);
    int status = execute_nested(engine, r, NULL);
    if (engine->costs.ns && status == DONE) count_nested_slot_cost(engine, r, start_ticks, reply_start);
    end_atomic(engine);
    call->is_retry = 0;
    return status;
}

void relocate_keys(const Engine *engine, const Table **tables, Request *requests, int count) {
    if (engine->call.slots->tables == *tables) return;
    *tables = engine->call.slots->tables;
    for (int i = 0; i < count; i++) locate_first_key(engine->call.slots, &requests[i]);
}

/* Batches --------------------------------------------------------------------------------------------------------------- */

/* Reserve the memory for propagating a request as it is. Return false if out of memory. */
static inline bool reserve_propagation(Engine *engine, const Request *r) {
    size_t size = r->end - r->start + 64;
    if (r->is_inline) {
        size += (size_t)r->argc * strlen("$65536\r\n\r\n");
        if (!buffer_reserve(&engine->rewritten, size)) return false;
    }
    return buffer_reserve(&engine->stream, size) != NULL;
}

/* Execute a client's request, evicting first if needed. Return the handler's result. */
static inline int execute_top_level(Engine *engine, Request *r, const char *chunk) {
    if (!(r->command->handler || can_call_directly(engine, r)) || !check_admission(engine, r)) return DECLINED;
    if (!make_room(engine)) return decline(r->command, COMMAND_DECLINED_FOR_MEMORY);
    if (r->command->flags & CMD_WRITE) {
        /* If the memory for a large request is refused, Python can still report that. */
        if (engine->call.propagates && !reserve_propagation(engine, r))
            return decline(r->command, COMMAND_DECLINED_FOR_MEMORY);
    }
    return execute_request(engine, r, chunk);
}

/* Execute a few consecutive requests of the same quick command, starting at index `from`, and time them together. A large
 * request ends the group. Return the index of the next request.
 *
 * Reading the clock costs a thirtieth of a short request, so sharing a reading pays off. */
static int execute_timing_group(Engine *engine, int from, const char *chunk, uint64_t *start_ticks) {
    Batch *batch = &engine->batch;
    Command *command = batch->requests[from].command;
    int index = from,
        last = from + (command->is_quick && !engine->costs.ns && !engine->is_asking ? engine->timing_group : 1);
    size_t largest = 0, stream_start = engine->propagated_bytes;
    do {
        Request *r = &batch->requests[index];
        size_t reply_start = engine->call.out->size;
        engine->read_slot = find_read_slot(engine, r);
        int status = execute_top_level(engine, r, chunk);
        if (status == DECLINED) break;
        label_output(engine, reply_start, engine->reveals, engine->read_slot);
        if (status == BLOCKED) { /* it counts as a call when it completes */
            engine->is_blocked = engine->must_return = 1;
            if (engine->costs.ns) engine->last_cost.ticks = ticks_now() - *start_ticks;
            break;
        }
        RequestCost cost = {0, compute_request_size(r), engine->call.out->size - reply_start};
        int is_large = cost.request >= engine->log_threshold.request || cost.reply >= engine->log_threshold.reply;
        if (is_large || cost.request + cost.reply > largest) { /* in a group, the largest request is the one logged */
            largest = cost.request + cost.reply;
            engine->last_cost = cost;
            engine->log_index = index;
            if (is_large) engine->must_log = engine->must_return = 1;
        }
        if (engine->call.out->size > REPLY_BYTES_MAX) batch->count = index + 1;
        index++;
    } while (index < batch->count && index < last && batch->requests[index].command == command && !engine->must_return);
    if (index == from) return index + engine->is_blocked;
    uint64_t end_ticks = ticks_now();
    engine->last_cost.ticks = end_ticks - *start_ticks;
    if (engine->last_cost.ticks >= engine->log_threshold.ticks) engine->must_log = engine->must_return = 1;
    count_calls(engine, command, index - from, engine->last_cost.ticks);
    if (engine->costs.ns)
        count_slot_cost(engine, &batch->requests[from], engine->last_cost, engine->propagated_bytes - stream_start);
    *start_ticks = end_ticks;
    return index + engine->is_blocked;
}

/* Return whether the request after ASKING may be tried natively: it has one key, and neither blocks nor runs others. */
static int can_follow_asking(const Engine *engine, const Request *r) {
    const Command *command = r->command;
    if (engine->is_queueing || !r->table || command->flags & CMD_SCRIPT) return 0;
    if ((command->traits & (IS_QUEUEABLE | IS_BLOCKING | MAY_REPLICATE | HAS_UNKNOWN_KEYS)) != IS_QUEUEABLE) return 0;
    return command->key_index > 0 || r->argc == 2;
}

/* Execute or queue the request at index `from`, perhaps with some that follow. Return the index of the next request. */
static inline int execute_step(Engine *engine, int from, const char *chunk, uint64_t *start_ticks) {
    const Request *r = &engine->batch.requests[from];
    size_t reply_start = engine->call.out->size;
    if (borrowed.count && !may_keep_gaps(r->command)) fill_gaps(0);
    int is_asking = engine->is_asking;
    if (is_asking) {
        if (!can_follow_asking(engine, r)) return from;
        engine->may_import = engine->hooks.is_importing(engine, r);
    }
    if (engine->is_queueing && !(r->command->traits & ENDS_TRANSACTION)) {
        int is_queued = can_queue(engine, r) && make_room(engine) && engine->hooks.queue_request(engine, r);
        label_output(engine, reply_start, engine->reveals = REVEALS_NOTHING, ANY_SLOT);
        return from + is_queued;
    }
    if (r->command->traits & IS_MULTI) {
        int index = execute_whole_transaction(engine, from, chunk);
        *start_ticks = ticks_now();
        if (index > from) return index;
    }
    engine->reveals = r->command->reveals;
    if (r->command->traits & IMPLIES_ASKING && r->table && !engine->served[r->table - engine->call.slots->tables])
        engine->may_import = engine->hooks.is_importing(engine, r);
    int index = execute_timing_group(engine, from, chunk, start_ticks);
    engine->may_import = 0;
    if (is_asking) {
        if (index > from) engine->hooks.end_asking(engine);
        return index;
    }
    if (index > from || !refuse_directly(engine, r)) return index;
    *start_ticks = ticks_now();
    return from + 1;
}

int execute_batch(Engine *engine, int from, const char *chunk) {
    Batch *batch = &engine->batch;
    const Table *tables = engine->call.slots->tables;
    uint64_t start_ticks = ticks_now();
    engine->must_log = engine->is_blocked = engine->has_lost_reply = 0;
    engine->must_return = engine->receives_pushes; /* its push messages follow each reply */
    engine->call.may_block = engine->link != NULL;
    while (from < batch->count) {
        int index = execute_step(engine, from, chunk, &start_ticks);
        if (index == from) break;
        from = index;
        if (engine->call.slots->tables != tables)
            relocate_keys(engine, &tables, batch->requests + from, batch->count - from);
        if (start_ticks >= engine->time_valid_until_ticks && engine->link) engine->must_return = 1;
        if (engine->must_return) break;
    }
    return from;
}

/* Scripts --------------------------------------------------------------------------------------------------------------- */

PyObject *enter_python(Call *call) {
    Engine *engine = (Engine *)call;
    engine->hooks.enter_python(engine);
    return call->client;
}

void leave_python(Call *call) {
    Engine *engine = (Engine *)call;
    engine->hooks.leave_python(engine);
}

int suspend_script(Call *call, PyObject *deferred) {
    Engine *engine = (Engine *)call;
    engine->deferred = deferred;
    engine->must_return = 1;
    leave_python(call);
    return SUSPENDED;
}

/* Return whether a script's command may be tried natively. */
static int may_call_natively(const Engine *engine, const ScriptState *script, const Request *r) {
    if (r->command->traits & IS_NOSCRIPT) return 0;
    if (script->read_only && (r->command->flags & CMD_WRITE || r->command->traits & WRITES_IN_PYTHON)) return 0;
    return (!r->table || r->table - engine->call.slots->tables == script->slot) && !needs_slow_path(engine, r);
}

/* Run a script's command with its `python_call`, and append the reply to `out`. Return false on failure. */
static bool call_in_python(Call *call, const ScriptState *script, int argc, const Slice *argv, Buffer *out) {
    PyObject *args = slices_to_list(argv, argc), *reply = NULL;
    if (args) {
        enter_python(call);
        reply = PyObject_CallOneArg(script->python_call, args);
        if (!reply) PyErr_WriteUnraisable(script->python_call);
        leave_python(call);
    }
    PyErr_Clear();
    int failed =
        !reply || !PyBytes_Check(reply) || !buffer_append(out, PyBytes_AS_STRING(reply), (size_t)PyBytes_GET_SIZE(reply));
    Py_XDECREF(args);
    Py_XDECREF(reply);
    return !failed;
}

bool dispatch_script_call(Call *call, ScriptState *script, int argc, Slice *argv, Buffer *out) {
    Engine *engine = (Engine *)call;
    Request r = {.argc = argc, .argv = argv, .command = argc ? lookup_command(argv, argc) : &UNKNOWN_COMMAND};
    locate_first_key(call->slots, &r);
    if (may_call_natively(engine, script, &r)) {
        Buffer *client_out = call->out;
        int client_resp = call->resp;
        call->out = out;
        call->resp = script->resp;
        int64_t direct_calls = r.command->direct_calls;
        engine->is_in_script = 1;
        int status = execute_nested(engine, &r, NULL);
        engine->is_in_script = 0;
        script->has_called_python |= r.command->direct_calls != direct_calls;
        call->out = client_out;
        call->resp = client_resp;
        if (status != DECLINED) {
            script->has_written |= r.command->reveals == REVEALS_WRITE;
            engine->script_calls += r.command->key_index != 0;
            return true;
        }
    }
    return call_in_python(call, script, argc, argv, out);
}
