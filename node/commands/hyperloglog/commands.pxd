# Types for the compiled form of commands.py (see node/native/compiled_modules.py).

from hashslot.node.state.context cimport Context
from hashslot.node.types.string cimport is_string, to_buffer

cdef object before_overwrite, _add_all, _get_cached_count, _is_valid, _refresh_cached_count

cdef _check_hyperloglog(value)
cpdef lookup_for_write(Context ctx, bytes key)
cdef _count_and_cache(Context ctx, bytes key)
cdef tuple _merge_registers(Context ctx, list keys)
