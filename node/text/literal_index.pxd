# Types for the compiled form of literal_index.py (see node/native/compiled_modules.py).

cimport cython

cdef class LiteralIndex:
    cdef readonly dict items, lengths

    @cython.locals(length=Py_ssize_t)
    cpdef list list_prefixes(self, bytes text)
    @cython.locals(length=Py_ssize_t)
    cpdef list list_suffixes(self, bytes text)
    @cython.locals(length=Py_ssize_t, start=Py_ssize_t)
    cpdef list list_substrings(self, bytes text)

cdef class PatternIndex:
    cdef LiteralIndex _prefixes, _suffixes, _substrings
    cdef dict _places
    cdef object _added_count
