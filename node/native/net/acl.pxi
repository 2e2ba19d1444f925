# Converts a user's permissions to the C structure of net/acl.h.

@cython.final
cdef class FastPathAcl:
    """The permissions that the fast path can check.

    `needs` and `patterns` are the fields of `GrantSpec` in node/access/native_grants.py.
    """

    def __cinit__(self, dict needs, patterns):
        cdef PyObject *python
        cdef int i
        memset(self.rules.needs, CHECK_IN_PYTHON, COMMANDS_MAX)
        for i in range(command_count):
            python = command_table[i].python
            if python != NULL:
                self.rules.needs[i] = needs.get(<object>python, CHECK_IN_PYTHON)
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
