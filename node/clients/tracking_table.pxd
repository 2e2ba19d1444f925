# Types for the compiled form of tracking_table.py (see node/native/compiled_modules.py).

cdef class TrackingTable:
    cdef readonly object readers
    cdef readonly dict slots
    cdef readonly Py_ssize_t pair_count
    cdef bint _clustered
    cdef object _native
