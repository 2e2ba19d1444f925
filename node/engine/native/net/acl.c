/* Whether a user may make a request: granted.h says what that is about. */
#include "net/acl.h"
#include "net/requests.h"

static int allows_key(const Granted *granted, const Text *key, int access) {
    for (const Pattern *one = granted->patterns; one < granted->patterns + granted->count; one++) {
        if ((one->access & access) != access || key->size < one->size) continue;
        if ((one->is_open || key->size == one->size) && !memcmp(key->at, one->text, one->size)) return 1;
    }
    return 0;
}

int is_granted(const Granted *granted, int number, const Request *r) {
    int access = granted->needs[number];
    if (access == ASK) return 0;
    if (access == NO_KEYS || granted->every_key) return 1;
    int end = keys_end(r);
    for (int i = 1; i < end; i += r->command->keys_step)
        if (!allows_key(granted, &r->argv[i], access)) return 0;
    return 1;
}
