# Runs a single fast-path handler without a connection, for tests.

cdef const HandlerSpec *find_handler(bytes name):
    """Return the handler of the command `name`, or NULL if it has none."""
    cdef const HandlerSpec *const *group = HANDLER_GROUPS
    cdef const HandlerSpec *ptr
    while group[0] != NULL:
        ptr = group[0]
        while ptr.name != NULL:
            if ptr.name == name.upper():
                return ptr
            ptr += 1
        group += 1
    return NULL


DEFAULT_LIMITS = {
    "hash_entries": 128, "hash_value": 64, "set_intset": 512, "set_entries": 128, "set_value": 64, "zset_entries": 128,
    "zset_value": 64, "list_size": -2, "stream_entries": 100, "stream_bytes": 4096, "bulk_max": 512 << 20,
}


def run_handler(Keyspace keyspace, list args, int64_t now_ms=0, int resp=2, dict limits=None):
    """Run the fast-path handler for one request. Return None if it declines or there is none.

    Otherwise return the reply, the number of changes, the rewritten commands for replicas, the hits and the misses.
    `limits` overrides entries of DEFAULT_LIMITS.
    """
    cdef const HandlerSpec *spec = find_handler(args[0])
    cdef Call call
    cdef Request request
    cdef Slice argv[64]
    cdef Buffer out
    cdef Limits call_limits
    if spec == NULL or len(args) > 64:
        return None
    memset(&out, 0, sizeof(out))
    memset(&call, 0, sizeof(call))
    memset(&request, 0, sizeof(request))
    call.slots, call.now_ms, call.resp, call.propagates, call.out = &keyspace.slots, now_ms, resp, 1, &out
    call_limits = dict(DEFAULT_LIMITS, **(limits or {}))
    call.limits = &call_limits
    for i in range(len(args)):
        argv[i].data, argv[i].size = PyBytes_AS_STRING(args[i]), PyBytes_GET_SIZE(args[i])
    request.argc, request.argv = len(args), argv
    if len(args) > 1:
        request.table = table_for_key(&keyspace.slots, argv[1].data, argv[1].size)
        request.hash = hash_bytes(argv[1].data, argv[1].size)
    try:
        if spec.handler(&call, &request) == DECLINED:
            return None
        rewritten = call.rewritten.data[:call.rewritten.size] if call.rewritten.size else b""
        return out.data[:out.size], call.changes, rewritten, call.hits, call.misses
    finally:
        free(out.data)
        free(call.rewritten.data)
