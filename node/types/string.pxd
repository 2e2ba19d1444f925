# Types for the compiled form of string.py (see node/native/compiled_modules.py).

from hashslot.node.kernels.scalars cimport format_int, parse_int

cdef Py_ssize_t _INTEGER_DIGITS_MAX

cpdef compact(text)
cpdef bint is_string(value) noexcept
cpdef bytes to_bytes(value)
cpdef Py_ssize_t get_length(value) except -1
cpdef to_integer(value)
cpdef bytearray to_buffer(value)
