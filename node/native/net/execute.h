/* Executing parsed requests: admission checks, the handler call, propagation, keyspace events and statistics.
 * node/engine/executor.py defines the behaviour.
 *
 * Every command goes through execute_request, whether a client sent it, EXEC runs it, a script calls it, or a blocked client
 * retries it. */
#ifndef HASHSLOT_NET_EXECUTE_H
#define HASHSLOT_NET_EXECUTE_H
#include "net/engine.h"
#include "store/heap.h"

/* Batches (net/execute.c) ----------------------------------------------------------------------------------------------- */

/* Execute the batch, which was parsed from `chunk`, starting at index `from`. Return the index of the first request that
 * must go to Python, or the batch's `count`. Also returns early, with `must_return` set, after a request that needs more
 * work from the caller. */
int execute_batch(Engine *engine, int from, const char *chunk);

/* Record what the current client's output from offset `start` on reveals, and of which slot. */
static inline void label_output(Engine *engine, size_t start, int reveals, int slot) {
    if (engine->labels)
        add_output_label(engine->labels, start - engine->labels_start, engine->call.out->size - engine->labels_start,
                         reveals, slot);
}

/* Return the only slot that a request reads, or ANY_SLOT, like `Command.find_read_slot`. */
static inline int find_read_slot(const Engine *engine, const Request *r) {
    return r->table && r->command->traits & READS_ONE_SLOT ? (int)(r->table - engine->call.slots->tables) : ANY_SLOT;
}

/* Return whether the state of the node and the client lets a request be executed or queued without Python's checks. */
int is_admitted(const Engine *engine, const Request *request);

/* Return whether net/adapter.pxi may call the Python handler of an admitted request now. */
static inline int can_call_directly(const Engine *engine, const Request *r) {
    int traits = r->command->traits;
    if ((traits & WRITES_IN_PYTHON && !engine->writes_allowed) || (engine->migrating && !r->table)) return 0;
    if (traits & IS_DATA) return 1;
    if (!(traits & IS_CALLED_DIRECTLY) || !engine->link || engine->receives_pushes) return 0;
    return traits & IS_PLAIN || !engine->atomic_depth;
}

/* Return whether a request must go to the executor in Python without being tried here. */
static inline int needs_slow_path(const Engine *engine, const Request *request) {
    return !(request->command->handler || can_call_directly(engine, request)) || !is_admitted(engine, request);
}

/* Reply with an error if a request that was not executed names no command, has the wrong number of arguments, or must be
 * redirected (net/refusals.c). Return false, without any effect, if the executor must see it. */
bool refuse_directly(Engine *engine, const Request *request);

/* Execute a request that is part of another: a queued command or a script's. It must not need the slow path. Return
 * the handler's result. `chunk` holds the request's bytes if it is canonical. */
int execute_nested(Engine *engine, Request *request, const char *chunk);

/* Execute the request of a blocked client again. Return DONE, BLOCKED or DECLINED. */
int execute_retry(Engine *engine, Request *request);

/* Find the tables of `count` requests again if the database's tables are no longer *tables, and update that. */
void relocate_keys(const Engine *engine, const Table **tables, Request *requests, int count);

/* Add `calls` calls that took `ticks` in total to a command's statistics. */
void count_calls(Engine *engine, Command *command, int calls, uint64_t ticks);

/* Add a request of a transaction, or the retry of a blocked one, to the statistics of its slot, which must be on. It began
 * at `start_ticks`, and its reply at offset `reply_start`. */
void count_nested_slot_cost(Engine *engine, const Request *request, uint64_t start_ticks, size_t reply_start);

/* Effects (net/effects.c) ----------------------------------------------------------------------------------------------- */

/* Propagate a request as it was sent. `chunk` holds its bytes if it is canonical. */
void propagate_request(Engine *engine, const Request *request, const char *chunk);

/* Propagate `Context.effects`: a list of commands, each a tuple of bytes, bytearrays and integers of 64 bits. */
void propagate_effects(Engine *engine, PyObject *effects);

/* Update the access clocks of a request's keys, like `KeyAccessTracker.record_access`. */
void record_access(const SlotTables *slots, const Request *request);

/* Collect all propagated commands until the matching end_atomic, which wraps them in MULTI and EXEC if there are several. */
static inline void begin_atomic(Engine *engine) {
    if (!engine->atomic_depth++) *engine->atomic_time_us = 0;
}

void end_atomic(Engine *engine);

/* Report a change of a key to WATCH, blocked clients, keyspace notifications and tracking. */
void deliver_event(Engine *engine, const KeyEvent *event);

/* Delete `key`, which has expired, as active expiry does. Return false if Python must do that. */
int expire_key(Engine *engine, const Slice *key);

/* Evict keys until the heap is within its limit or the time budget is used up. Return false if Python must evict instead. */
int evict_keys(Engine *engine);

/* Evict before a request if necessary. Return false if Python must do that. While writes are not allowed, Python is in
 * charge of the limit, and reads do not evict. */
static inline int make_room(Engine *engine) {
    return heap_live <= engine->heap_max || !engine->writes_allowed || (!engine->is_tracked && evict_keys(engine));
}

/* Transactions (net/transactions.c) ------------------------------------------------------------------------------------- */

/* Return whether a request may be queued for EXEC natively. */
int can_queue(const Engine *engine, const Request *request);

/* Check that EXEC may run `count` queued requests natively, and evict if necessary. */
int prepare_transaction(Engine *engine, const Request *requests, int count);

/* Run EXEC, after prepare_transaction: end the client's transaction state, and execute the requests unless a watched key
 * has changed. Return DONE or SUSPENDED, or DECLINED if there is no memory to begin. */
int run_transaction(Engine *engine, Request *requests, int count, const char *chunk);

/* Execute the MULTI at index `from` of the batch, its commands and its EXEC in one step, which needs no queue. Return the
 * index after EXEC, or `from` if the batch does not hold a whole transaction that can run natively. */
int execute_whole_transaction(Engine *engine, int from, const char *chunk);

#endif
