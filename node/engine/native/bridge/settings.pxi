# The settings by which native handlers go, too.

cdef tuple LIMITS = (
    "hash_max_listpack_entries", "hash_max_listpack_value", "set_max_intset_entries", "set_max_listpack_entries",
    "set_max_listpack_value", "zset_max_listpack_entries", "zset_max_listpack_value", "list_max_listpack_size",
    "stream_node_max_entries", "stream_node_max_bytes", "proto_max_bulk_len",
)


cdef int read_limits(Limits *limits, config) except -1:
    """The limits as a configuration says."""
    (
        limits.hash_entries, limits.hash_value, limits.set_intset, limits.set_entries, limits.set_value,
        limits.zset_entries, limits.zset_value, limits.list_size, limits.stream_entries, limits.stream_bytes, limits.bulk_max,
    ) = [getattr(config, name) for name in LIMITS]
    return 0


cdef class Settings:
    """The limits as the node's configuration says, read again whenever it changes."""

    cdef Limits limits
    cdef size_t query_max       # how long a request may become before it is whole
    cdef long gather_ns         # how long requests may gather (crowd.pxi)
    cdef object config

    def __cinit__(self, config):
        self.config = config
        for name in (*LIMITS, "client_query_buffer_limit", "client_gather_us"):
            config.on_change(name.replace("_", "-"), self)
        self(None)

    def __call__(self, value):
        read_limits(&self.limits, self.config)
        self.query_max = self.config.client_query_buffer_limit
        self.gather_ns = 1000 * self.config.client_gather_us
