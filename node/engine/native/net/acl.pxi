# What a user may do for sure, as C asks for it.

cdef class Grant:
    """Made of a `Quick` of node/access/quick.py: `needs` and `patterns` are its fields."""

    cdef Granted plain
    cdef object texts           # of the patterns

    def __cinit__(self, dict needs, patterns):
        cdef Command *command
        cdef int at
        for at in range(all_commands(&command)):
            known = command.python != NULL
            self.plain.needs[at] = needs.get(<object>command.python, ASK) if known else ASK
            command += 1
        self.plain.every_key = patterns is None
        self.texts = patterns = patterns or []
        self.plain.patterns = <Pattern *>calloc(len(patterns) + 1, sizeof(Pattern))
        if self.plain.patterns == NULL:
            raise MemoryError
        for access, text, is_open in patterns:
            self.plain.patterns[self.plain.count] = Pattern(PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text), access, is_open)
            self.plain.count += 1

    def __dealloc__(self):
        free(self.plain.patterns)
