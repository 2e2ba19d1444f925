# Types for the compiled form of context.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

cimport hashslot.node.native.units.shared_fields as shared_fields

cdef int64_t KEEP_EXPIRY, MISSING_KEY, NO_EXPIRY

@cython.final
cdef class Context(shared_fields.ContextFields):
    cdef public object config, failure, fast_path, observers, random, stats
    cdef public bint notifies_fields, notifies_misses, notifies_stores
    cdef object _node, _server_client

    cpdef leave_fast_path(self)
    @cython.locals(expiry_ms=int64_t)
    cdef inline bint _find(self, bytes key, bint is_access, bint writes) except -1
    cdef inline bint _find_for_read(self, bytes key, bint is_access) except -1
    cpdef read(self, bytes key)
    cpdef read_class(self, bytes key)
    cpdef bint contains(self, bytes key) except -1
    cpdef peek(self, bytes key)
    cpdef bint prepare_write(self, bytes key) except -1
    cpdef write(self, bytes key)
    cpdef read_as(self, bytes key, kind)
    cpdef write_as(self, bytes key, kind)
    cpdef get_expiry_ms(self, bytes key)
    cpdef bint is_already_expired(self, int64_t expiry_ms) except -1
    cdef bint _expire_if_needed(self, bytes key, int64_t expiry_ms, bint writes) except -1
    @cython.locals(old_expiry_ms=int64_t)
    cpdef set(self, bytes key, value, int64_t expiry_ms=*)
    cpdef put(self, bytes key, value, bint replaces=*)
    cdef inline _replace_found(self, bytes key, value, int64_t expiry_ms)
    cdef inline _free(self, value)
    cpdef bint delete(self, bytes key) except -1
    cpdef discard(self, bytes key)
    cpdef take(self, bytes key)
    cpdef set_expiry(self, bytes key, int64_t expiry_ms)
    cpdef remove_expiry(self, bytes key)
    cdef inline _seek_for_change(self, bytes key)
    cdef inline _save_for_snapshots(self, bytes key)
    cpdef modified(self, event, bytes key)
    cpdef hand_out(self)
    cpdef record_deletion(self)
    cpdef notify(self, event, bytes key)
    cpdef notify_fields(self, event, key, fields)
