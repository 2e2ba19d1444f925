# Types for the compiled form of deferred.py (see node/native/compiled_modules.py).

cdef class Deferred:
    cdef readonly object blocks_client, ready, value, is_withheld
    cdef public object reveals
    cdef object _listener, _hooks, _size
