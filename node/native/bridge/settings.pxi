# Copies the settings that the fast path depends on into C.

cdef tuple LIMIT_SETTINGS = (
    "hash_max_listpack_entries", "hash_max_listpack_value", "set_max_intset_entries", "set_max_listpack_entries",
    "set_max_listpack_value", "zset_max_listpack_entries", "zset_max_listpack_value", "list_max_listpack_size",
    "proto_max_bulk_len", "lazyfree_lazy_expire",
)


cdef int load_limits(Limits *limits, config) except -1:
    """Fill `limits` from the configuration `config`."""
    (
        limits.hash_entries, limits.hash_value, limits.set_intset, limits.set_entries, limits.set_value,
        limits.zset_entries, limits.zset_value, limits.list_size, limits.bulk_max, limits.lazy_expire,
    ) = [getattr(config, name) for name in LIMIT_SETTINGS]
    return 0


@cython.final
cdef class NativeSettings:
    """The settings of the fast path, reloaded whenever one of them changes."""

    def __cinit__(self, config):
        self.config = config
        for name in (*LIMIT_SETTINGS, "client_query_buffer_limit", "client_gather_us", "import_mode"):
            config.on_change(name.replace("_", "-"), self)
        self(None)

    def __call__(self, value):
        """Reload all settings. This is the change listener; `value` is ignored."""
        load_limits(&self.limits, self.config)
        self.query_max = self.config.client_query_buffer_limit
        self.import_mode = self.config.import_mode
        self.gather_ns = 1000 * self.config.client_gather_us
