/* Assertions that a handler keeps the contract of commands/handler.h. They run only without NDEBUG: in the sanitizer build.
 */
#ifndef HASHSLOT_NET_CONTRACT_H
#define HASHSLOT_NET_CONTRACT_H
#include "net/engine.h"

/* The state of a request's keys: a hash, and how many of their values are Python objects. */
typedef struct {
    uint64_t hash;
    int objects;
} Fingerprint;

/* Return the state of the keys that the first 64 arguments of a request name, and of the number of keys in their slot.
 *
 * It covers expiry times, the last 4 KB of a value that is stored in its entry, and the named fields of a large hash or set.
 * Of a Python object it covers the public attributes, but of the containers among them only the length.
 * It also asserts the structure of the lists and packed collections among those keys. */
Fingerprint fingerprint_keys(const Request *request);

/* Abort if the handler of `request`, which has just returned `status`, has broken its contract. `before` is the result of
 * fingerprint_keys from before the call. A handler that has moved a small value from an object back into its entry, as
 * open_set does, is not checked for changes. */
void check_contract(const Call *call, const Request *request, int status, Fingerprint before);

/* Call the handler of `request` without an engine, as the tests of single handlers do, and check its contract. */
static inline int call_handler_alone(Call *call, Request *request) {
#ifndef NDEBUG
    Fingerprint before = fingerprint_keys(request);
#endif
    int status = request->command->handler(call, request);
#ifndef NDEBUG
    check_contract(call, request, status, before);
#endif
    return status;
}

#endif
