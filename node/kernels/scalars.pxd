# The kernels of scalars.py, for compiled modules.

from libc.stdint cimport int64_t

cpdef parse_int(bytes text)
cpdef int64_t parse_int_or(bytes text, int64_t default) except? -1
cpdef bytes format_int(int64_t number)
cpdef add_int64(int64_t left, int64_t right)
cpdef parse_double(bytes text)
cpdef bytes format_double(double value)
cpdef bytes add_decimals(bytes left, bytes right)
cpdef bytes to_upper(bytes text)
cpdef list filter_by_glob(list names, bytes pattern)
