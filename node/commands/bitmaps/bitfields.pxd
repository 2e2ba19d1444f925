# Types for the compiled form of bitfields.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport parse_integer
from hashslot.node.commands.bitmaps.commands cimport get_or_create_bitmap, lookup_bitmap, parse_bit_offset
from hashslot.node.kernels.elements cimport read_bits, write_bits
from hashslot.node.kernels.scalars cimport to_upper
from hashslot.node.state.context cimport Context

cdef list _parse_operations(Context ctx, list args)
cdef _read_field(text, field_type, offset)
cdef _compute_new_value(operation, before)
cdef tuple _apply_write(buffer, operation)
cdef _read_fields(Context ctx, bytes key, list operations)
