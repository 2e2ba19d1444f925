# The stream of a primary that this node follows, applied natively.

cdef enum:
    APPLIED_MAX = 1 << 15       # so many bytes of the stream are applied at a time, or a request more: some tenths of a millisecond

cdef bytes EVERY_SLOT = b"\x01" * 16384


cdef class ReplicationApplier:
    """Runs a primary's requests as far as they are usual: nobody is answered, and whoever serves the slot, it is for us."""

    cdef NativeService service
    cdef int64_t harmless       # what may be unusual about a node that follows, and about the primary as its client
    cdef Buffer unheard         # replies that nobody gets

    def __init__(self, NativeService service):
        from hashslot.node.engine.client import SlowPathFlags as U
        self.service = service
        self.harmless = int(
            U.FROM_PRIMARY | U.REPLICA | U.STALE | U.PAUSED | U.TOO_FEW_REPLICAS | U.SAVE_FAILED | U.AOF_FAILED | U.RECORDING_ACCESS
            | U.LOADING
        )

    def __dealloc__(self):
        free(self.unheard.at)

    def __call__(self, client, bytes data, size_t start):
        """Run requests of `data` from `start` on. Returns where the first one begins that is for Python, or for later."""
        cdef NativeService service = self.service
        cdef Engine *engine = service.engine
        cdef const unsigned char *served = engine.served
        cdef size_t done
        cdef int64_t heap_max
        if (client.slow_path_flags | service.node.slow_path_flags) & ~self.harmless:
            return start
        service.look()
        service.writes = not service.observers or service.knows_awaited()
        service.enter(client.database)
        engine.call.now_ms = service.context.now_ms
        engine.call.resp, engine.call.out, engine.call.feeds = 2, &self.unheard, False
        engine.granted = NULL
        engine.served = <const unsigned char *>PyBytes_AS_STRING(EVERY_SLOT)
        heap_max, engine.heap_max = engine.heap_max, FOREVER       # What a primary says is done.
        done = self.run(engine, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data), start)
        engine.served, engine.heap_max = served, heap_max
        service.tell()
        return done

    cdef size_t run(self, Engine *engine, const char *chunk, size_t size, size_t start) noexcept:
        cdef size_t done = start
        cdef int count
        while done < size and done - start < APPLIED_MAX:
            read_requests(engine, chunk, size, done)
            count = serve_requests(engine, 0, chunk)
            self.unheard.size = 0
            if count:
                done = engine.batch.requests[count - 1].end
            if count < engine.batch.count or not count:
                break
        return done
