/* Calling a command's Python handler from the dispatcher, for a request that has no native handler or that it has declined.
 * node/engine/direct_calls.py says which handlers allow that, and `Executor.call` defines the behaviour. */
#ifndef HASHSLOT_NET_DIRECT_CALL_H
#define HASHSLOT_NET_DIRECT_CALL_H
#include "net/engine.h"

/* Return whether the Python handler of an admitted request may be called directly now. */
static inline int can_call_directly(const Engine *engine, const Request *r) {
    int traits = r->command->traits;
    if (!(traits & (IS_PLAIN_IN_PYTHON | IS_STATEFUL_IN_PYTHON)) || !engine->link) return 0;
    if (engine->receives_pushes || engine->migrating || (traits & WRITES_IN_PYTHON && !engine->writes_allowed)) return 0;
    if (traits & HAS_UNKNOWN_KEYS && engine->call.slots->count > 1) return 0;
    /* Python can only propagate within a transaction or script after enter_python. */
    int only_alone = IS_STATEFUL_IN_PYTHON | READS_STATISTICS | CHANGES_OWN_CLIENT | HAS_UNKNOWN_KEYS;
    return !engine->atomic_depth || !(engine->call.propagates || traits & only_alone);
}

/* Run a request for which can_call_directly holds, with all its effects, and append its reply or error.
 *
 * Return DONE, SUSPENDED if the reply is `engine->deferred`, or DECLINED if there was no memory to begin. */
int call_directly(Engine *engine, const Request *request);

/* Reply with an error if a request that was not executed names no command, has the wrong number of arguments, or must be
 * redirected. Return false, without any effect, if the executor must see it. */
bool refuse_directly(Engine *engine, const Request *request);

#endif
