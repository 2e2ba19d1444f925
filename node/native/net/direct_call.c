/* Calling Python handlers from the dispatcher. net/direct_call.h documents the public functions. */
#include "net/direct_call.h"
#include "bridge/pyclass.h"
#include "bridge/python_reply.h"
#include "bridge/pyvalue.h"
#include "net/borrowed_values.h"

enum { REFUSAL_MAX = 1024 }; /* more than any refusal takes, so that one that has been counted can be sent */

static inline void set_context(const Engine *engine, int attr, PyObject *value) {
    attr_set(engine->python.context, &CONTEXT_CLASS, attr, Py_NewRef(value));
}

/* Point the `Context` at the client and the request's slot, like `Executor.bind_context`. Return false on failure. */
static bool bind_context(const Engine *engine, const Request *r) {
    PyObject *database = attr_get(engine->call.client, &CLIENT_CLASS, CLIENT_DATABASE);
    PyObject *slot = PyLong_FromSsize_t(r->table ? r->table - engine->call.slots->tables : 0);
    PyObject *keys = slot ? PyObject_GetItem(attr_get(database, &DATABASE_CLASS, DATABASE_SLOTS), slot) : NULL;
    if (!keys) {
        Py_XDECREF(slot);
        return false;
    }
    attr_set(engine->python.context, &CONTEXT_CLASS, CONTEXT_SLOT, slot);
    attr_set(engine->python.context, &CONTEXT_CLASS, CONTEXT_KEYS, keys);
    set_context(engine, CONTEXT_CLIENT, engine->call.client);
    set_context(engine, CONTEXT_DATABASE, database);
    set_context(engine, CONTEXT_EXPIRES, attr_get(database, &DATABASE_CLASS, DATABASE_EXPIRES));
    return true;
}

/* Update the access clocks of a request's keys, like `KeyAccessTracker.record_access`. */
static void record_access(const SlotTables *slots, const Request *r) {
    if (!slots->clock || slots->touch_on_write) return;
    FOR_EACH_KEY (r, i) {
        uint64_t *bucket = table_find(r->table, key_hash_at(r, i), r->argv[i].data, r->argv[i].size);
        if (bucket) entry_set_clock(bucket_entry(*bucket), next_access_clock(slots, entry_clock(bucket_entry(*bucket))));
    }
}

/* Count the changes that the handler has made, and propagate them. Return false, with an exception set, on failure. */
static bool finish_write(Engine *engine, PyObject *args) {
    PyObject *context = engine->python.context;
    int64_t changes = attr_get_int(context, &CONTEXT_CLASS, CONTEXT_DIRTY);
    if (!changes && attr_get(context, &CONTEXT_CLASS, CONTEXT_EFFECTS) == Py_None) return true;
    engine->changes += changes;
    attr_set(context, &CONTEXT_CLASS, CONTEXT_DIRTY, PyLong_FromLong(0)); /* small integers are never allocated */
    if (!engine->call.propagates) {
        attr_set_none(context, &CONTEXT_CLASS, CONTEXT_EFFECTS);
        return true;
    }
    set_context(engine, CONTEXT_MAY_BLOCK, Py_False); /* the dispatcher serves the blocked clients */
    PyObject *size = PyObject_CallOneArg(engine->python.finish_write, args);
    if (size) engine->propagated_bytes += PyLong_AsSize_t(size);
    Py_XDECREF(size);
    return size != NULL;
}

/* Append the handler's `reply`. It may have changed how its client's replies are encoded. */
static bool append_reply(Engine *engine, const Request *r, PyObject *reply) {
    Call *call = &engine->call;
    if (r->command->traits & (IS_STATEFUL_IN_PYTHON | CHANGES_OWN_CLIENT)) {
        PyObject *encode = attr_get(call->client, &CLIENT_CLASS, CLIENT_ENCODE);
        if (encode != engine->python.encoders[0] && encode != engine->python.encoders[1])
            return reply_encoded_object(call, PyObject_CallOneArg(encode, reply));
        call->resp = encode == engine->python.encoders[0] ? 2 : 3;
    }
    return reply_python_value(call, reply, engine->python.encoders[call->resp == 3]);
}

/* Turn the exception that is set into the request's error reply. */
static void append_error(Engine *engine, const Request *r, PyObject *args) {
    PyObject *type, *error, *traceback;
    PyErr_Fetch(&type, &error, &traceback);
    PyErr_NormalizeException(&type, &error, &traceback);
    if (traceback) PyException_SetTraceback(error, traceback);
    PyObject *arguments[] = {engine->call.client, r->command->python, args, error};
    if (!reply_encoded_object(&engine->call, PyObject_Vectorcall(engine->python.encode_failure, arguments, 4, NULL))) {
        PyErr_Clear();
        engine->has_lost_reply = engine->must_return = 1;
    }
    Py_XDECREF(type);
    Py_XDECREF(error);
    Py_XDECREF(traceback);
}

/* Call the handler on the bound context, and finish the request. Return DONE or SUSPENDED. */
static int run_handler(Engine *engine, const Request *r, PyObject *args) {
    Call *call = &engine->call;
    PyObject *arguments[] = {engine->python.context, args};
    PyObject *reply = PyObject_Vectorcall(attr_get(r->command->python, &COMMAND_CLASS, COMMAND_HANDLER), arguments, 2, NULL);
    bool has_succeeded = reply && finish_write(engine, args);
    if (has_succeeded && !engine->atomic_depth && (PyObject *)Py_TYPE(reply) == engine->python.deferred_class) {
        engine->deferred = reply;
        engine->must_return = 1;
        return SUSPENDED;
    }
    size_t reply_start = call->out->size;
    if (!has_succeeded || !append_reply(engine, r, reply)) {
        call->out->size = reply_start;
        append_error(engine, r, args);
    }
    Py_XDECREF(reply);
    return DONE;
}

/* Like run_handler, for a command of a transaction or script: it cannot block, and sees the script's protocol version. */
static int run_nested_handler(Engine *engine, const Request *r, PyObject *args) {
    PyObject *client = engine->call.client, *resp = Py_NewRef(attr_get(client, &CLIENT_CLASS, CLIENT_RESP));
    attr_set(client, &CLIENT_CLASS, CLIENT_RESP, PyLong_FromLong(engine->call.resp));
    set_context(engine, CONTEXT_MAY_BLOCK, Py_False);
    int status = run_handler(engine, r, args);
    attr_set(client, &CLIENT_CLASS, CLIENT_RESP, resp);
    return status;
}

int call_directly(Engine *engine, const Request *r) {
    Call *call = &engine->call;
    int is_stateful = r->command->traits & IS_STATEFUL_IN_PYTHON;
    copy_borrowed_values();
    int reads_statistics = r->command->traits & (IS_STATEFUL_IN_PYTHON | READS_STATISTICS);
    if (reads_statistics || engine->stream.size || engine->tracking.changed.size)
        engine->hooks.before_direct_call(engine, reads_statistics);
    PyObject *args = slices_to_list(r->argv, r->argc);
    if (!args || !bind_context(engine, r)) {
        Py_XDECREF(args);
        PyErr_Clear();
        return DECLINED;
    }
    if (engine->records_access && r->table && r->command->traits & COUNTS_AS_ACCESS) record_access(call->slots, r);
    int64_t flags = attr_get_int(engine->python.flags, &NODE_FLAGS_CLASS, NODE_FLAGS_MASK);
    int status = engine->atomic_depth ? run_nested_handler(engine, r, args) : run_handler(engine, r, args);
    set_context(engine, CONTEXT_MAY_BLOCK, Py_True);
    Py_DECREF(args);
    r->command->direct_calls++;
    if (r->command->traits & CHANGES_OWN_CLIENT) engine->hooks.reload_own_client(engine);
    is_stateful |= flags != attr_get_int(engine->python.flags, &NODE_FLAGS_CLASS, NODE_FLAGS_MASK);
    if (is_stateful || call->propagates || call->is_observed) engine->hooks.after_direct_call(engine, is_stateful);
    return status;
}

bool refuse_directly(Engine *engine, const Request *r) {
    const Command *command = r->command;
    if (!engine->python.refuse || !engine->link || !engine->reads_allowed || command->traits & IS_REFUSED_IN_PYTHON)
        return false;
    if (engine->receives_pushes || engine->acl || engine->migrating) return false;
    if (r->end - r->start >= engine->log_threshold.request || !buffer_reserve(engine->call.out, REFUSAL_MAX)) return false;
    int is_served =
        !r->table || (engine->served[r->table - engine->call.slots->tables] && has_single_slot(engine->call.slots, r));
    int is_valid = command != &UNKNOWN_COMMAND && r->argc >= command->args_min && r->argc <= command->args_max;
    if (is_valid && is_served) return false;
    copy_borrowed_values();
    size_t reply_start = engine->call.out->size;
    if (is_valid && engine->hooks.redirect_request(engine, r)) return true;
    engine->call.out->size = reply_start;
    if (engine->labels) return false; /* only the executor labels the other refusals */
    PyObject *arguments[] = {engine->call.client, slices_to_list(r->argv, r->argc)};
    PyObject *reply = arguments[1] ? PyObject_Vectorcall(engine->python.refuse, arguments, 2, NULL) : NULL;
    Py_XDECREF(arguments[1]);
    if (!reply_encoded_object(&engine->call, reply)) PyErr_Clear();
    return engine->call.out->size > reply_start;
}
