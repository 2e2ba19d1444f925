/* The part of a restricted user's ACL that the fast path can check: common commands on keys that match simple patterns
 * (see node/access/native_grants.py). Any other request goes to Python, which allows or rejects it. */
#ifndef HASHSLOT_NET_ACL_H
#define HASHSLOT_NET_ACL_H
#include "net/command_table.h"

enum { CHECK_IN_PYTHON = -2, NO_KEYS = -1 }; /* special values in `needs` */

/* Allows the `access` bits on the key `text`, or on all keys that start with it if `is_prefix`. */
typedef struct {
    const char *text;
    size_t size;
    int access, is_prefix;
} KeyPattern;

typedef struct {
    signed char needs[COMMANDS_MAX]; /* per command: the `access` bits that it needs on its keys */
    int all_keys;                    /* whether all keys are allowed */
    int count;
    KeyPattern *patterns;
} AclRules;

/* Return whether the rules certainly allow a request. */
int acl_allows(const AclRules *acl, const Request *request);

#endif
