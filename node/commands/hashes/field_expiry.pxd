# Types for the compiled form of field_expiry.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport OptionReader, parse_integer
from hashslot.node.commands.hashes.lookup cimport is_hidden, lookup_hash_for_write, read_hash
from hashslot.node.kernels.scalars cimport parse_int, parse_int_or, to_upper
from hashslot.node.state.context cimport Context
from hashslot.node.types.hash cimport Hash, create_hash

cdef int64_t INT_MAX, _EXPIRY_MAX_MS

@cython.final
cdef class _FieldExpiryOptions:
    cdef bytes condition, expiry_option, key_condition
    cdef object expires_at_ms
    cdef list fields

cdef list _parse_fields(list args, Py_ssize_t index, bad_count)
cdef tuple _parse_condition_and_fields(list args)
cdef list _read_field_list(OptionReader options, int64_t width, bad_count)
cdef int64_t _parse_expiry_ms(bytes text, int64_t unit_ms, int64_t base_ms, command) except -1
cdef _expire_fields(Context ctx, bytes key, Hash hash_value, list fields, int64_t expires_at_ms)
cdef _persist_fields(Context ctx, bytes key, Hash hash_value, list fields)
cdef _delete_fields(Context ctx, bytes key, Hash hash_value, list fields)
cdef _record_skipped(Context ctx, list request, list fields, list changed)
cdef _execute_expire(Context ctx, list args, command, int64_t unit_ms, bint relative)
cdef _report_ttls(Context ctx, list args, int64_t unit_ms, int64_t base_ms)
cdef list _remove_repeats(list fields)
cdef list _read_fields_once(Hash hash_value, list fields)
