"""The native form of scalars.py. The C functions cover the usual inputs, and leave the others to `text/numbers.py`."""

from c_engine cimport format_int64, parse_int64

from hashslot.node.text import numbers
from hashslot.node.text.glob import compile_glob

cdef extern from "algorithms/doubles.h":
    enum: DOUBLE_TEXT_MAX
    bint c_parse_double "parse_double"(const char *text, size_t size, double *number)
    bint init_double_formatting()
    int c_format_double "format_double"(char *to, double number)

cdef extern from "algorithms/long_double.h":
    enum: LONG_DOUBLE_TEXT_MAX
    size_t add_long_doubles(const char *left, size_t left_size, const char *right, size_t right_size, char *to)

cdef extern from "algorithms/glob.h":
    bint glob_match(const char *pattern, size_t pattern_size, const char *text, size_t text_size)

cdef extern from "generated/constants.h":
    int NATIVE_PATTERN_MAX

cdef extern from *:
    bint add_overflows "__builtin_add_overflow"(int64_t left, int64_t right, int64_t *total)


cpdef parse_int(bytes text):
    cdef int64_t number
    return number if parse_int64(text, len(text), &number) else None


cpdef int64_t parse_int_or(bytes text, int64_t default) except? -1:
    cdef int64_t number
    return number if parse_int64(text, len(text), &number) else default


cpdef bytes format_int(int64_t number):
    cdef char[20] digits
    return digits[: format_int64(digits, number)]


cpdef add_int64(int64_t left, int64_t right):
    cdef int64_t total
    return None if add_overflows(left, right, &total) else total


cpdef parse_double(bytes text):
    cdef double number
    return number if c_parse_double(text, len(text), &number) else numbers.parse_double(text)


cpdef bytes format_double(double value):
    cdef char[DOUBLE_TEXT_MAX] text
    cdef int size = c_format_double(text, value) if value == value and init_double_formatting() else 0
    return text[:size] if size else numbers.format_double(value)


cpdef bytes add_decimals(bytes left, bytes right):
    cdef char[LONG_DOUBLE_TEXT_MAX] text
    cdef size_t size = add_long_doubles(left, len(left), right, len(right), text)
    return text[:size] if size else numbers.add_decimals(left, right)


cpdef bytes to_upper(bytes text):
    cdef unsigned char byte
    for byte in text:
        if b"a" <= byte <= b"z":
            return text.upper()
    return text


cpdef list filter_by_glob(list names, bytes pattern):
    cdef bytes name
    if len(pattern) > NATIVE_PATTERN_MAX:
        return list(filter(compile_glob(pattern), names))
    return [name for name in names if glob_match(pattern, len(pattern), name, len(name))]
