# Types for the compiled form of random_members.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

cpdef Py_ssize_t draw_index(Py_ssize_t size, random) except -1
cpdef shuffle_front(list items, Py_ssize_t count, random)

cdef class RandomSampling:
    cdef public object _sampling_index

    cpdef on_added(self, name)
    cpdef on_removed(self, name)
    cpdef list _sample(self, entries, Py_ssize_t count, random)
    cpdef _pop_random(self, entries, random)
