# Types for the compiled form of transactions.py (see node/native/compiled_modules.py).

cimport cython

@cython.final
cdef class TransactionManager:
    cdef readonly dict observed_keys
    cdef object _context, _databases, _observers, _spare

    @cython.locals(own_keys=dict, clients=set)
    cpdef watch(self, client, keys)
    @cython.locals(own_keys=dict, clients=set)
    cpdef unwatch(self, client)
    @cython.locals(own_keys=dict)
    cpdef has_watched_key_changed(self, client)
    cdef _get_or_create(self, client)
    cdef bint _has_expired(self, index, key) except -1
