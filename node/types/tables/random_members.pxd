# Types for the compiled form of random_members.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.kernels.buffers cimport ElementBuffer, create_buffer

cpdef Py_ssize_t draw_index(Py_ssize_t size, random) except -1
cpdef bint is_small_sample(int64_t count, int64_t size) noexcept
cpdef ElementBuffer sample_elements(ElementBuffer source, int64_t count, random)

@cython.final
cdef class IndexDrawer:
    cdef int64_t _size, _step
    cdef set _drawn
    cdef object _random, _shifts

    cpdef Py_ssize_t draw(self) except -1
    cdef Py_ssize_t _shuffle_next(self, shifts) except -1

cdef class RandomSampling:
    cdef public object _sampling_index

    cpdef on_added(self, name)
    cpdef on_removed(self, name)
    cpdef list _sample(self, entries, Py_ssize_t count, random)
    cpdef _pop_random(self, entries, random)
