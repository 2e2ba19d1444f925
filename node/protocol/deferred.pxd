# Types for the compiled form of deferred.py (see node/native/compiled_modules.py).

cdef class Deferred:
    cdef readonly object blocks_client, ready, value
    cdef public object reveals
    cdef object _listener
