# Types for the compiled form of observers.py (see node/native/compiled_modules.py).

cdef class KeyspaceObservers(list):
    pass
