# Types for the compiled form of transactions.py (see node/native/compiled_modules.py).

cdef class TransactionManager:
    cdef readonly dict observed_keys
    cdef object _context, _databases, _observers, _spare

    cpdef unwatch(self, client)
    cdef _get_or_create(self, client)
    cdef bint _has_expired(self, index, key) except -1
