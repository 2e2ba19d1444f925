# Runs a single fast-path handler without a connection, for tests.

cdef extern from "net/contract.h":
    int call_handler_alone(Call *call, Request *request)

DEFAULT_LIMITS = {
    "hash_entries": 128, "hash_value": 64, "set_intset": 512, "set_entries": 128, "set_value": 64, "zset_entries": 128,
    "zset_value": 64, "list_size": -2, "stream_entries": 100, "stream_bytes": 4096, "bulk_max": 512 << 20,
    "hll_sparse_max": 3000, "lazy_user_del": 0, "lazy_expire": 0, "lazy_server_del": 0,
    "rdb_compression": 1, "idmp_duration": 100, "idmp_maxsize": 100, "has_filter_settings": 0,
}


def run_handler(Keyspace keyspace, list args, int64_t now_ms=0, int resp=2, dict limits=None):
    """Run the fast-path handler for one request, as inside MULTI. Return None if it declines or there is none.

    Otherwise return the reply, the number of changes, the commands for replicas, the hits, the misses and the keyspace
    events as (name, key). The commands are b"" if the request itself is propagated or nothing changed, and None if
    nothing is propagated despite changes. `limits` overrides entries of DEFAULT_LIMITS.
    """
    cdef Engine *engine = <Engine *>calloc(1, sizeof(Engine))
    cdef Call *call = &engine.call
    cdef Request *request = &engine.batch.requests[0]
    cdef Buffer out = Buffer(NULL, 0, 0, False)
    cdef Limits call_limits = dict(DEFAULT_LIMITS, **(limits or {}))
    if engine == NULL:
        raise MemoryError
    try:
        if loaded_commands is None:
            from hashslot.node.assembly.node import COMMANDS
            load_command_metadata(COMMANDS)
        call.slots, call.now_ms, call.resp, call.out, call.limits = &keyspace.slots, now_ms, resp, &out, &call_limits
        call.propagates = call.is_observed = True
        list_to_request(args[:BATCH_ARGS_MAX], request, engine.batch.arguments)
        request.command = lookup_command(request.argv, request.argc)
        locate_first_key(call.slots, request)
        if not can_run_alone(call, request) or call_handler_alone(call, request) == DECLINED:
            return None
        return describe_call(call)
    finally:
        free(out.data)
        free_call_buffers(call)
        free(engine)


cdef bint can_run_alone(Call *call, Request *request) noexcept:
    """Return whether a request has a handler that needs no client, and passes the dispatcher's checks of its arguments."""
    cdef Command *command = request.command
    if command.handler == NULL or command.traits & IS_NOSCRIPT or not command.args_min <= request.argc <= command.args_max:
        return False
    return not command.key_index or (request.table != NULL and has_single_slot(call.slots, request))


cdef tuple describe_call(Call *call):
    """Return the result of `run_handler` for a call that has completed."""
    cdef KeyEvent *events = <KeyEvent *>call.events.data
    cdef size_t i
    rewritten = call.rewritten.data[:call.rewritten.size] if call.rewritten.size else None if call.skips_propagation else b""
    reported = [
        (events[i].name.decode(), events[i].key.data[:events[i].key.size])
        for i in range(call.events.size // sizeof(KeyEvent)) if events[i].name != NULL
    ]
    return call.out.data[:call.out.size], call.changes, rewritten, call.hits, call.misses, reported
