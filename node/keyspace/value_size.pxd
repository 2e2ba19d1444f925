# Types for the compiled form of value_size.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

cdef frozenset _FLAT_TYPES, _FREE_TYPES
cdef object getrefcount, getsizeof

cpdef int64_t round_to_block(int64_t size) noexcept
cdef int64_t _estimate(value, int64_t samples, int64_t budget, set visited) except -1
@cython.locals(index=Py_ssize_t)
cdef int64_t _estimate_attributes(value, int64_t samples, int64_t budget, set visited) except -1
@cython.locals(index=Py_ssize_t)
cdef list _sample(container, int64_t count)
cdef bint _is_among(wanted, list objects) except -1
