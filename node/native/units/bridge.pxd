"""Declarations of bridge.pyx for the other units. The definitions document the functions."""

cimport cython

from c_engine cimport *
from c_counters cimport *
from c_requests cimport *

from .shared_fields cimport ContextFields

cdef extern from "generated/constants.h":
    enum: ENTRY_REQUEST, ENTRY_STREAM, ENTRY_AOF, ENTRY_REPLIES, ENTRY_ACKNOWLEDGEMENT, ENTRY_PRIMARY


# bridge/settings.pxi
@cython.final
cdef class NativeSettings:
    cdef Limits limits
    cdef size_t query_max  # client-query-buffer-limit: the maximum size of an incomplete request
    cdef long gather_ns  # how long to wait for more requests (net/read_batcher.pxi)
    cdef bint import_mode
    cdef object config


# bridge/counters.pxi
@cython.final
cdef class NativeCounters:
    cdef object node, stats
    cdef ContextFields context
    cdef object on_change  # called once, when the next change of the data is flushed; may be None
    cdef int64_t[16] pending
    cdef int64_t *entries  # `PythonEntries.counts`
    cdef object entries_view  # keeps them from being reallocated
    cdef double ns_per_tick  # the unit of `ticks_now`

    cdef int64_t ticks_to_ns(self, uint64_t ticks) noexcept
    cdef int flush_to_python(self, Engine *engine) except -1
    cdef int flush_changes(self, Engine *engine) except -1
    cdef int flush_command(self, Engine *engine, Command *command) except -1


cdef int load_limits(Limits *limits, config) except -1
cdef list request_to_list(const Request *request)
cdef list request_to_views(const Request *request)
cdef int list_to_request(args, Request *request, Slice *argv) except -1
cdef int load_command_metadata(commands) except -1
cdef int register_handler(const char *name, Handler handler) except -1
cpdef bytes encode_request(args)
cdef Py_ssize_t read_length(const char *text, Py_ssize_t size, Py_ssize_t *position, char kind) noexcept
