# Converts a user's permissions to the C structure of net/acl.h.

@lru_cache(maxsize=64)
def tabulate_needs(frozenset needs, int count):
    """Return `AclRules.needs` for the first `count` commands, which keep their positions in the command table."""
    cdef bytearray table = bytearray([CHECK_IN_PYTHON & 255]) * COMMANDS_MAX
    cdef dict by_name = {name.upper().encode(): access for name, access in needs}
    cdef int i
    for i in range(count):
        table[i] = by_name.get(<bytes>command_table[i].name, CHECK_IN_PYTHON) & 255
    return bytes(table)


@cython.final
cdef class FastPathAcl:
    """The permissions that the fast path can check.

    `needs` and `patterns` are the fields of `GrantSpec` in node/access/native_grants.py.
    """

    def __cinit__(self, frozenset needs, patterns):
        cdef bytes table = tabulate_needs(needs, command_count)
        memcpy(self.rules.needs, PyBytes_AS_STRING(table), COMMANDS_MAX)
        self.rules.all_keys = patterns is None
        self.pattern_owner = patterns = patterns or []
        self.rules.patterns = <KeyPattern *>calloc(len(patterns) + 1, sizeof(KeyPattern))
        if self.rules.patterns == NULL:
            raise MemoryError
        for access, text, is_prefix in patterns:
            self.rules.patterns[self.rules.count] = KeyPattern(
                PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), access, is_prefix
            )
            self.rules.count += 1

    def __dealloc__(self):
        free(self.rules.patterns)
