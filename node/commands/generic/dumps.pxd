# Types for the compiled form of dumps.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport OptionReader, parse_integer
from hashslot.node.persistence.payload cimport is_portable, restore_natively
from hashslot.node.state.context cimport Context

cdef object OK
cdef int64_t NO_EXPIRY

@cython.final
@cython.freelist(2)
cdef class _RestoreOptions:
    cdef bint is_absolute, replaces
    cdef object frequency, idle_s

@cython.locals(options=_RestoreOptions, is_absolute=bint, replaced=bint)
cdef _restore_key(Context ctx, list args, bint is_emulated)
cdef _decode_payload(Context ctx, bytes payload)
cdef _propagate_restore(Context ctx, list args, value, int64_t expiry_ms, bint absolute)
