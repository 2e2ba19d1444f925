# Types for the compiled form of random_members.py (see node/native/compiled_modules.py).

cdef class RandomSampling:
    cdef public object _sampling_index

    cpdef on_added(self, name)
    cpdef on_removed(self, name)
