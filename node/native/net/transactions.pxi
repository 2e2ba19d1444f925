# Fast paths for MULTI, EXEC, DISCARD, WATCH and UNWATCH. node/clients/transactions.py keeps their state, and
# net/transactions.c runs the commands. Every case that ends in an error is left to Python.

cdef enum:
    DECODED_ARGS_MAX = 32  # a request with more arguments is queued without an object for each
    FIRST_ARGS = 4  # these still get one, because they decide which replicas support it


cdef int queue_request(Engine *engine, const Request *r) noexcept:
    """Queue a request for EXEC and reply QUEUED. Return false if out of memory."""
    if buffer_reserve(engine.call.out, 9) == NULL:
        return False
    transaction = (<object>engine.call.client).transaction
    if r.argc > DECODED_ARGS_MAX and r.is_canonical:
        queue_encoded(transaction, r)
    else:
        transaction.queue(<object>r.command.python, request_to_list(r))
    return reply_raw(&engine.call, b"+QUEUED\r\n", 9)


cdef int queue_encoded(transaction, const Request *r) except -1:
    """Queue the bytes of the canonical request `r`."""
    cdef const char *end = r.argv[r.argc - 1].data + r.argv[r.argc - 1].size + 2
    cdef size_t size = 0, length = r.end - r.start
    cdef int i
    for i in range(r.argc):
        size += r.argv[i].size
    first_args = [r.argv[i].data[: r.argv[i].size] for i in range(FIRST_ARGS)]
    transaction.queue_encoded(<object>r.command.python, first_args, (end - length)[:length], size)
    return 0


cdef void encoded_to_request(bytes data, Request *request, Slice *argv) noexcept:
    """Like `list_to_request`, for the bytes that `queue_encoded` has queued."""
    cdef const char *text = PyBytes_AS_STRING(data)
    cdef Py_ssize_t i, position = 0, size = PyBytes_GET_SIZE(data)
    memset(request, 0, sizeof(Request))
    request.argc, request.argv = read_length(text, size, &position, b"*"), argv
    for i in range(request.argc):
        argv[i].size = read_length(text, size, &position, b"$")
        argv[i].data = text + position
        position += argv[i].size + 2


cdef int end_transaction(Engine *engine) noexcept:
    """End the current client's transaction, and return whether a watched key has changed."""
    cdef Dispatcher self = <Dispatcher>engine.dispatcher
    cdef bint has_changed = self.transactions.has_watched_key_changed(<object>engine.call.client)
    self.transactions.end(<object>engine.call.client)
    if engine.link == NULL:
        self.service.load_primary_flags(<object>engine.call.client)
    else:
        self.service.reload_client(get_link(&engine.call))
    return has_changed


# Handlers ------------------------------------------------------------------------------------------------------------------

cdef int multi_command(Call *call, Request *r) noexcept:
    """Fast path for a MULTI that `execute_whole_transaction` has not run."""
    if (<Engine *>call).link == NULL or not reply_ok(call):
        return DECLINED
    get_dispatcher(call).transactions.begin(<object>call.client)
    get_dispatcher(call).service.reload_client(get_link(call))
    (<Engine *>call).must_return = True  # a second MULTI must not join this one's timing group
    return DONE


cdef int exec_command(Call *call, Request *r) noexcept:
    """Fast path for EXEC of queued requests. Declines if one of them, such as SELECT, is not queueable."""
    cdef Engine *engine = <Engine *>call
    if not engine.is_queueing or (<object>call.client).transaction.aborted:
        return DECLINED
    cdef list queued = (<object>call.client).transaction.requests
    cdef dict encoded = (<object>call.client).transaction.encoded
    cdef Py_ssize_t i, count = len(queued), arg_count = 0
    for _, args in queued:
        arg_count += len(args)
    if encoded:
        encoded = encoded.copy()  # `Transaction.queued` would free the bytes
        for data in encoded.values():
            arg_count += strtol(PyBytes_AS_STRING(data) + 1, NULL, 10)
    cdef Request *requests = <Request *>malloc(count * sizeof(Request) + arg_count * sizeof(Slice) + 1)
    if requests == NULL:
        return DECLINED
    cdef Slice *argv = <Slice *>(requests + count)
    for i in range(count):
        if encoded and i in encoded:
            encoded_to_request(encoded[i], &requests[i], argv)
        else:
            list_to_request(queued[i][1], &requests[i], argv)
        argv += requests[i].argc
        requests[i].command = lookup_command(requests[i].argv, requests[i].argc)
        locate_first_key(call.slots, &requests[i])
    cdef int status = DECLINED
    if prepare_transaction(engine, requests, count):
        status = run_transaction(engine, requests, count, NULL)
    free(requests)
    return status


cdef int discard_command(Call *call, Request *r) noexcept:
    """Fast path for DISCARD."""
    if not (<Engine *>call).is_queueing or not reply_ok(call):
        return DECLINED
    end_transaction(<Engine *>call)
    return DONE


cdef int watch_command(Call *call, Request *r) noexcept:
    """Fast path for WATCH."""
    if not reply_ok(call):
        return DECLINED
    get_dispatcher(call).transactions.watch(<object>call.client, [r.argv[i].data[: r.argv[i].size] for i in range(1, r.argc)])
    get_dispatcher(call).service.reload_client(get_link(call))
    return DONE


cdef int unwatch_command(Call *call, Request *r) noexcept:
    """Fast path for UNWATCH."""
    if (<Engine *>call).has_transaction:
        get_dispatcher(call).transactions.unwatch(<object>call.client)
        get_dispatcher(call).service.reload_observers()
    return reply_ok(call)


register_handler(b"MULTI", multi_command)
register_handler(b"EXEC", exec_command)
register_handler(b"DISCARD", discard_command)
register_handler(b"WATCH", watch_command)
register_handler(b"UNWATCH", unwatch_command)
