# Copies the settings that the fast path depends on into C.

cdef tuple LIMIT_SETTINGS = (
    "hash_max_listpack_entries", "hash_max_listpack_value", "set_max_intset_entries", "set_max_listpack_entries",
    "set_max_listpack_value", "zset_max_listpack_entries", "zset_max_listpack_value", "list_max_listpack_size",
    "stream_node_max_entries", "stream_node_max_bytes", "proto_max_bulk_len", "hll_sparse_max_bytes",
    "lazyfree_lazy_user_del", "lazyfree_lazy_expire", "lazyfree_lazy_server_del",
    "rdbcompression", "stream_idmp_duration", "stream_idmp_maxsize",
)


cdef int load_limits(Limits *limits, config) except -1:
    """Fill `limits` from the configuration `config`."""
    (
        limits.hash_entries, limits.hash_value, limits.set_intset, limits.set_entries, limits.set_value,
        limits.zset_entries, limits.zset_value, limits.list_size, limits.stream_entries, limits.stream_bytes,
        limits.bulk_max, limits.hll_sparse_max, limits.lazy_user_del, limits.lazy_expire, limits.lazy_server_del,
        limits.rdb_compression, limits.idmp_duration, limits.idmp_maxsize,
    ) = [getattr(config, name) for name in LIMIT_SETTINGS]
    limits.has_filter_settings = config.has_filter_settings
    return 0


@cython.final
cdef class NativeSettings:
    """The settings of the fast path, reloaded whenever one of them changes."""

    def __cinit__(self, config):
        from hashslot.node.settings.modules import FILTER_SETTINGS

        self.config = config
        for setting in FILTER_SETTINGS:
            config.on_change(setting, self)
        for name in (*LIMIT_SETTINGS, "client_query_buffer_limit", "client_gather_us", "import_mode"):
            config.on_change(name.replace("_", "-"), self)
        self(None)

    def __call__(self, value):
        """Reload all settings. This is the change listener; `value` is ignored."""
        load_limits(&self.limits, self.config)
        self.query_max = self.config.client_query_buffer_limit
        self.import_mode = self.config.import_mode
        self.gather_ns = 1000 * self.config.client_gather_us
