# The fast path for applying a primary's replication stream on a replica.

cdef enum:
    APPLY_BYTES_MAX = 1 << 15  # bytes applied per call, plus at most one batch: a few tenths of a millisecond

cdef bytes EVERY_SLOT = b"\x01" * 16384


cdef class ReplicationApplier:
    """Applies the primary's commands that have a fast path. Replies are discarded, and slot ownership is not checked."""

    cdef NativeService service
    cdef int64_t ignored_flags  # slow-path flags that are expected on a replica and on its primary's client
    cdef Buffer discarded_replies

    def __init__(self, NativeService service):
        from hashslot.node.state.client import SlowPathFlags as U
        self.service = service
        self.ignored_flags = int(
            U.FROM_PRIMARY | U.REPLICA | U.STALE | U.PAUSED | U.TOO_FEW_REPLICAS | U.SAVE_FAILED | U.AOF_FAILED
            | U.RECORDING_ACCESS
            | U.LOADING
        )

    def __dealloc__(self):
        free(self.discarded_replies.data)

    def __call__(self, client, bytes data, size_t start):
        """Apply the commands in `data` from offset `start`.

        Return the offset of the first that needs Python or a later call.
        """
        cdef NativeService service = self.service
        cdef Engine *engine = service.engine
        cdef const unsigned char *served = engine.served
        cdef size_t offset
        cdef int64_t heap_max
        cdef int64_t flags = client.slow_path_flags | service.node.flags.mask
        if flags & service.measured_flag and service.node.slot_stats.counters is not None:
            flags &= ~service.measured_flag
        if flags & ~self.ignored_flags:
            return start
        service.select_primary(client, &self.discarded_replies)
        engine.served = <const unsigned char *>PyBytes_AS_STRING(EVERY_SLOT)
        heap_max, engine.heap_max = engine.heap_max, NO_LIMIT  # a replica never refuses or evicts for its primary's writes
        offset = self.apply_batches(engine, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data), start)
        engine.served, engine.heap_max = served, heap_max
        buffer_release_if_large(&self.discarded_replies)
        service.flush_to_python()
        if engine.has_ready_keys:
            engine.has_ready_keys = False
            service.node.blocking.serve_ready_keys()
        return offset

    cdef size_t apply_batches(self, Engine *engine, const char *chunk, size_t size, size_t start) noexcept:
        """Parse and execute batches from offset `start` until one is declined or the budget is used up.

        Return the new offset.
        """
        cdef size_t offset = start
        cdef int count
        while offset < size and offset - start < APPLY_BYTES_MAX:
            parse_batch(engine, chunk, size, offset)
            count = execute_batch(engine, 0, chunk)
            self.discarded_replies.size = 0
            if count:
                offset = engine.batch.requests[count - 1].end
            if count < engine.batch.count or not count or engine.has_ready_keys or self.service.dispatcher.relieve_indexer():
                break
        return offset
