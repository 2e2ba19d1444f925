# Types for the compiled form of counters.py (see node/native/compiled_modules.py).

from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport parse_integer
from hashslot.node.kernels.scalars cimport add_decimals, add_int64
from hashslot.node.state.context cimport Context
from hashslot.node.types.string cimport is_string, to_bytes, to_integer

cdef _increment(Context ctx, bytes key, int64_t amount)
