/* ACL checks on the fast path. net/acl.h documents the public function. */
#include "net/acl.h"

/* Return whether a pattern allows `access` on `key`. */
static int allows_key(const AclRules *acl, const Slice *key, int access) {
    for (const KeyPattern *pattern = acl->patterns; pattern < acl->patterns + acl->count; pattern++) {
        if ((pattern->access & access) != access || key->size < pattern->size) continue;
        if ((pattern->is_prefix || key->size == pattern->size) && !memcmp(key->data, pattern->text, pattern->size)) return 1;
    }
    return 0;
}

int acl_allows(const AclRules *acl, const Request *r) {
    int access = acl->needs[r->command - command_table];
    if (access == CHECK_IN_PYTHON) return 0;
    if (access == NO_KEYS || acl->all_keys) return 1;
    if (!r->first_key)
        return r->command->flags & CMD_SCRIPT && r->argc > 2 && r->argv[2].size == 1 && r->argv[2].data[0] == '0';
    FOR_EACH_KEY (r, i)
        if (!allows_key(acl, &r->argv[i], access)) return 0;
    return 1;
}
