# Requests, one at a time: for tests of handlers without a socket.

cdef const Native *native_of(bytes name):
    """The native handler of a command; NULL when it has none."""
    cdef const Native *const *group = GROUPS
    cdef const Native *at
    while group[0] != NULL:
        at = group[0]
        while at.name != NULL:
            if at.name == name.upper():
                return at
            at += 1
        group += 1
    return NULL


DEFAULT_LIMITS = {
    "hash_entries": 128, "hash_value": 64, "set_intset": 512, "set_entries": 128, "set_value": 64, "zset_entries": 128,
    "zset_value": 64, "list_size": -2, "stream_entries": 100, "stream_bytes": 4096, "bulk_max": 512 << 20,
}


def run_handler(Keyspace keyspace, list args, int64_t now_ms=0, int resp=2, dict limits=None):
    """What a native handler does with one request: its reply, how many changes it made, what it told replicas in other words, and
    its hits and misses. None when it declines. limits: those that differ from the defaults, by the names in `Limits`."""
    cdef const Native *native = native_of(args[0])
    cdef Call call
    cdef Request request
    cdef Text argv[64]
    cdef Buffer out
    cdef Limits set_to
    if native == NULL or len(args) > 64:
        return None
    memset(&out, 0, sizeof(out))
    memset(&call, 0, sizeof(call))
    memset(&request, 0, sizeof(request))
    call.slots, call.now_ms, call.resp, call.feeds, call.out = &keyspace.slots, now_ms, resp, 1, &out
    set_to = dict(DEFAULT_LIMITS, **(limits or {}))
    call.limits = &set_to
    for at in range(len(args)):
        argv[at].at, argv[at].size = PyBytes_AS_STRING(args[at]), PyBytes_GET_SIZE(args[at])
    request.argc, request.argv = len(args), argv
    if len(args) > 1:
        request.table = slots_table(&keyspace.slots, argv[1].at, argv[1].size)
        request.hash = hash_of(argv[1].at, argv[1].size)
    try:
        if native.handler(&call, &request) == DECLINED:
            return None
        told = call.told.at[:call.told.size] if call.told.size else b""
        return out.at[:out.size], call.changes, told, call.hits, call.misses
    finally:
        free(out.at)
        free(call.told.at)
