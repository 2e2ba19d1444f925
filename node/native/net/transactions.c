/* Running the commands of a transaction. node/commands/transactions/commands.py defines the behaviour, net/execute.h
 * documents the public functions, and net/transactions.pxi keeps the state between requests.
 *
 * Whatever would make a transaction fail as a whole, such as a wrong arity or keys in different slots, is left to Python. */
#include "net/execute.h"

enum { FREE_REPLY_BYTES = 256 << 20 }; /* beyond it, node/engine/reply_budget.py decides which commands run */

int can_queue(const Engine *engine, const Request *r) {
    int traits = r->command->traits;
    if (!(traits & IS_QUEUEABLE) || (traits & HAS_UNKNOWN_KEYS && engine->call.slots->count > 1)) return 0;
    /* Before any of a transaction from the primary is applied, Python checks that this node's own replicas support its
     * commands, and that its databases exist. */
    if (!engine->link && (!(r->command->handler || traits & IS_DATA) || traits & NAMES_DATABASE)) return 0;
    if (!engine->link && r->command->replica_level && engine->must_check_replicas) return 0;
    if (!engine->link && r->command->replica_level >= LEVEL_HASHSLOT_ONLY) return 0;
    /* Even EVAL_RO is admitted as a write unless its script declares no-writes. */
    if (r->command->flags & CMD_SCRIPT && !engine->writes_allowed) return 0;
    return r->end - r->start < engine->log_threshold.request && is_admitted(engine, r);
}

int prepare_transaction(Engine *engine, const Request *requests, int count) {
    const Table *table = NULL;
    for (const Request *r = requests; r < requests + count; r++) {
        if (!can_queue(engine, r) || (table && r->table && r->table != table)) return 0;
        if (r->table) table = r->table;
    }
    return make_room(engine);
}

/* Return what the reply to an EXEC of `count` requests may reveal, like `get_transaction_label` in Python. */
static int get_transaction_label(const Request *requests, int count) {
    for (const Request *r = requests; r < requests + count; r++)
        if (r->command->reveals == REVEALS_WRITE || r->command->traits & MAY_REPLICATE) return REVEALS_WRITE;
    return REVEALS_READ;
}

/* Return the only slot that `count` requests read, or ANY_SLOT. All their keys are in one slot. */
static int find_transaction_slot(const Engine *engine, const Request *requests, int count) {
    int slot = ANY_SLOT;
    for (const Request *r = requests; r < requests + count; r++)
        if (r->command->reveals != REVEALS_NOTHING && (slot = find_read_slot(engine, r)) == ANY_SLOT) break;
    return slot;
}

int run_transaction(Engine *engine, Request *requests, int count, const char *chunk) {
    Call *call = &engine->call;
    const Table *tables = call->slots->tables;
    size_t reply_start = call->out->size;
    int status = DONE, may_block = call->may_block;
    if (!buffer_reserve(call->out, 24)) return DECLINED;
    if (engine->labels) engine->reveals = get_transaction_label(requests, count);
    engine->read_slot = ANY_SLOT; /* a watched key can be in any slot */
    if (engine->has_transaction && engine->hooks.end_transaction(engine)) return reply_null_array(call);
    if (engine->labels) engine->read_slot = find_transaction_slot(engine, requests, count);
    reply_array(call, count);
    size_t header_size = call->out->size - reply_start, stream_start = engine->propagated_bytes;
    ptrdiff_t slot = -1;
    call->may_block = 0;
    begin_atomic(engine);
    for (int i = 0; i < count && status != SUSPENDED; i++) {
        Request *r = &requests[i];
        size_t reply_size = call->out->size - reply_start;
        uint64_t start_ticks = engine->costs.ns ? ticks_now() : 0;
        status = reply_size > FREE_REPLY_BYTES || needs_slow_path(engine, r) ? DECLINED : execute_nested(engine, r, chunk);
        if (status == DECLINED) status = engine->hooks.run_queued_in_python(engine, r, reply_size);
        if (status == DECLINED) engine->has_lost_reply = engine->must_return = 1;
        if (engine->has_lost_reply) call->out->size = reply_start;
        if (engine->costs.ns && r->table && call->slots->tables == tables) {
            slot = r->table - tables;
            count_nested_slot_cost(engine, r, start_ticks, reply_start + reply_size);
        }
        if (status == SUSPENDED) engine->hooks.postpone_transaction(engine, reply_start, r + 1, count - i - 1);
        relocate_keys(engine, &tables, r + 1, count - i - 1);
    }
    end_atomic(engine);
    if (slot >= 0 && engine->costs.ns) { /* like `RequestMetering.record_transaction` */
        size_t replicated = (engine->propagated_bytes - stream_start) * engine->costs.replica_count;
        engine->costs.received[slot] += MULTI_AND_EXEC_BYTES;
        engine->costs.sent[slot] += strlen("+OK\r\n") + (size_t)count * strlen("+QUEUED\r\n") + header_size + replicated;
    }
    call->may_block = may_block;
    return status == SUSPENDED ? SUSPENDED : DONE;
}

int execute_whole_transaction(Engine *engine, int from, const char *chunk) {
    Call *call = &engine->call;
    Batch *batch = &engine->batch;
    Request *multi = &batch->requests[from], *exec = multi + 1, *end = batch->requests + batch->count;
    while (exec < end && exec->command->traits & IS_QUEUEABLE) exec++;
    int count = (int)(exec - multi) - 1;
    if (exec == end || !(exec->command->traits & IS_EXEC) || engine->timing_group == 1) return from;
    if (!is_admitted(engine, multi) || !is_admitted(engine, exec) || !prepare_transaction(engine, multi + 1, count))
        return from;
    if (!buffer_reserve(call->out, 32 + 9 * (size_t)count)) return from;
    uint64_t start_ticks = ticks_now();
    size_t reply_start = call->out->size;
    reply_ok(call);
    for (int i = 0; i < count; i++) reply_raw(call, "+QUEUED\r\n", 9);
    count_calls(engine, multi->command, 1, 0);
    label_output(engine, reply_start, REVEALS_NOTHING, ANY_SLOT);
    reply_start = call->out->size;
    run_transaction(engine, multi + 1, count, chunk);
    label_output(engine, reply_start, engine->reveals, engine->read_slot);
    engine->last_cost = (RequestCost){ticks_now() - start_ticks, 0, 0};
    engine->log_index = from + count + 1;
    count_calls(engine, exec->command, 1, engine->last_cost.ticks);
    if (engine->last_cost.ticks >= engine->log_threshold.ticks) engine->must_log = engine->must_return = 1;
    if (call->out->size > REPLY_BYTES_MAX) batch->count = from + count + 2;
    return from + count + 2;
}
