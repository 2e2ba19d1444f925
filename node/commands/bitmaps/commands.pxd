# Types for the compiled form of commands.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport parse_integer
from hashslot.node.kernels.elements cimport count_bits, read_bits, skip_byte, write_bits
from hashslot.node.kernels.scalars cimport to_upper
from hashslot.node.state.context cimport Context
from hashslot.node.types.string cimport is_string, to_buffer

cdef object BAD_OFFSET, _BAD_BIT, before_overwrite

cpdef lookup_bitmap(Context ctx, bytes key)
cpdef tuple get_or_create_bitmap(Context ctx, bytes key, int64_t size)
cpdef int64_t parse_bit_offset(Context ctx, bytes text, int bits=*) except -1
cdef (int64_t, int64_t) _resolve_range(int64_t start, int64_t stop, int64_t size, bint in_bits) noexcept
cdef bint _is_bit_unit(list args, Py_ssize_t index) except -1
cdef int64_t _count_set_bits(text, int64_t first, int64_t end) except -1
cdef int64_t _find_first_bit(text, int64_t bit, int64_t first, int64_t end) except -2
