# Types for the compiled form of expiry.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport parse_integer
from hashslot.node.kernels.scalars cimport to_upper
from hashslot.node.state.context cimport Context

cdef int64_t LLONG_MAX

cdef _set_key_expiry(Context ctx, list args, str name, int64_t unit_ms, bint relative)
cdef set _parse_conditions(list args)
cdef bint _meets_conditions(set conditions, current_ms, new_ms) except -1
cdef _get_expiry_ms(Context ctx, bytes key)
cdef _get_ttl_ms(Context ctx, bytes key)
cdef _round_to_seconds(ms)
