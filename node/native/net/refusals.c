/* Refusing a request without the executor. net/execute.h documents the public function. */
#include "bridge/python_reply.h"
#include "bridge/pyvalue.h"
#include "net/borrowed_values.h"
#include "net/execute.h"

enum { REFUSAL_MAX = 1024 }; /* more than any refusal takes, so that one that has been counted can be sent */

bool refuse_directly(Engine *engine, const Request *r) {
    const Command *command = r->command;
    if (!engine->refuse || !engine->link || !engine->reads_allowed || command->traits & IS_REFUSED_IN_PYTHON) return false;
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
    PyObject *reply = arguments[1] ? PyObject_Vectorcall(engine->refuse, arguments, 2, NULL) : NULL;
    Py_XDECREF(arguments[1]);
    if (!reply_encoded_object(&engine->call, reply)) PyErr_Clear();
    return engine->call.out->size > reply_start;
}
