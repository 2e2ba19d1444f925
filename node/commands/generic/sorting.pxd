# Types for the compiled form of sorting.py (see node/native/compiled_modules.py).

cimport cython
from libc.stdint cimport int64_t

from hashslot.node.commands.arguments cimport OptionReader
from hashslot.node.kernels.buffers cimport ElementBuffer, create_buffer
from hashslot.node.state.context cimport Context
from hashslot.node.types.hash cimport Hash
from hashslot.node.types.string cimport is_string, to_bytes

cdef int64_t _RESULT_BYTES

@cython.final
cdef class _SortOptions:
    cdef bint alpha, descending, skip_sort
    cdef bytes by, store
    cdef int64_t count, start
    cdef list gets

    cdef _set_by_pattern(self, Context ctx, bytes pattern, list args)
    cdef (int64_t, int64_t) apply_limit(self, int64_t size)

@cython.final
cdef class _Pattern:
    cdef bytes _field, _prefix, _suffix
    cdef bint _is_element
    cdef object _repeats

    cdef bytes find(self, Context ctx, bytes element)

cdef ElementBuffer _read_stored_range(value, int64_t start, int64_t stop, bint reverse)
cdef ElementBuffer _slice_elements(ElementBuffer elements, int64_t start, int64_t stop)
@cython.locals(pattern=_Pattern)
cdef _weigh_elements(Context ctx, ElementBuffer elements, bytes by)
cdef ElementBuffer _select_elements(Context ctx, value, _SortOptions options)
@cython.locals(pattern=_Pattern)
cdef ElementBuffer _get_values(Context ctx, ElementBuffer elements, list gets)
cdef ElementBuffer _run_sort(Context ctx, bytes key, _SortOptions options)
cdef _build_reply(ElementBuffer results)
