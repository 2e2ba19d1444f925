# Fast paths for the commands that libraries send on every new connection. node/commands/connection/ and
# node/commands/cluster/commands.py define them.


cdef object to_client_name(const Slice *text):
    """Return `text` as bytes, or None if it has spaces or unprintable bytes."""
    cdef size_t i
    for i in range(text.size):
        if not 33 <= text.data[i] <= 126:
            return None
    return text.data[: text.size]


cdef int client_setinfo_command(Call *call, Request *r) noexcept:
    """Fast path for CLIENT SETINFO."""
    cdef bint is_name = is_keyword(&r.argv[2], b"LIB-NAME")
    value = to_client_name(&r.argv[3])
    if value is None or not (is_name or is_keyword(&r.argv[2], b"LIB-VER")) or not reply_ok(call):
        return DECLINED
    setattr(<object>call.client, "lib_name" if is_name else "lib_version", value)
    return DONE


cdef int client_setname_command(Call *call, Request *r) noexcept:
    """Fast path for CLIENT SETNAME."""
    name = to_client_name(&r.argv[2])
    if name is None or not reply_ok(call):
        return DECLINED
    (<object>call.client).name = name
    return DONE


cdef int client_maint_notifications_command(Call *call, Request *r) noexcept:
    """Fast path for CLIENT MAINT_NOTIFICATIONS ON MOVING-ENDPOINT-TYPE. Python registers the client."""
    if r.argc != 5 or call.resp != 3:
        return DECLINED
    if not is_keyword(&r.argv[2], b"ON") or not is_keyword(&r.argv[3], b"MOVING-ENDPOINT-TYPE"):
        return DECLINED
    cdef Dispatcher dispatcher = get_dispatcher(call)
    endpoint_type = r.argv[4].data[: r.argv[4].size].decode("latin-1")
    if endpoint_type not in dispatcher.endpoint_types or not reply_ok(call):
        return DECLINED
    dispatcher.node.maint_notifications.enable(<object>call.client, endpoint_type)
    return DONE


cdef int hello_command(Call *call, Request *r) noexcept:
    """Fast path for HELLO with only a protocol version. Apart from the client's ID, its reply is cached."""
    cdef Engine *engine = <Engine *>call
    if r.argc != 2 or r.argv[1].size != 1 or r.argv[1].data[0] not in b"23" or engine.receives_pushes:
        return DECLINED
    cdef Dispatcher dispatcher = get_dispatcher(call)
    client = <object>call.client
    call.resp = get_link(call).resp = r.argv[1].data[0] - c"0"
    client.set_protocol(call.resp)
    variant, id_field = (call.resp, dispatcher.node.flags.mask), b"$2\r\nid\r\n:%d" % client.id
    if variant not in dispatcher.hello_replies:
        from hashslot.node.commands.connection.commands import describe_server
        dispatcher.hello_replies[variant] = client.encode_reply(describe_server(dispatcher.node, client)).split(id_field)
    cdef bytes reply = id_field.join(dispatcher.hello_replies[variant])
    return reply_raw(call, reply, len(reply))


cdef int select_command(Call *call, Request *r) noexcept:
    """Fast path for SELECT. In a transaction, a script or a primary's stream, it declines unless nothing changes."""
    cdef Engine *engine = <Engine *>call
    cdef int64_t index
    if not parse_int_arg(r, 1, &index):
        return DECLINED
    if index == engine.database_index:
        return reply_ok(call)
    if engine.link == NULL or engine.atomic_depth:
        return DECLINED
    cdef Dispatcher dispatcher = get_dispatcher(call)
    databases = dispatcher.node.databases
    if not 0 <= index < len(databases) or not reply_ok(call):
        return DECLINED
    cdef NativeTransport link = get_link(call)
    dispatcher.service.record_writes()  # they belong to the previous database
    link.client.database = link.database = databases[index]
    engine.must_return = True  # the service selects the client again
    return DONE


cdef int set_client_flag(Call *call, int64_t flag, bint enabled) except -1:
    """Set or clear one of the SlowPathFlags of the current client, which must have a connection."""
    cdef NativeTransport link = get_link(call)
    cdef int64_t flags = attr_get_int(link.client, &CLIENT_CLASS, CLIENT_SLOW_PATH_FLAGS) & ~flag
    link.flags = flags | flag if enabled else flags
    get_dispatcher(call).service.load_client_flags(link.flags)
    attr_set_int(link.client, &CLIENT_CLASS, CLIENT_SLOW_PATH_FLAGS, link.flags)
    return 0


cdef int switch_routing(Call *call, int64_t flag, bint enabled) noexcept:
    """Set or clear the READONLY or ASKING `flag` of the client of a cluster node, and reply."""
    cdef Engine *engine = <Engine *>call
    if engine.link == NULL or engine.atomic_depth or call.slots.count == 1 or not reply_ok(call):
        return DECLINED
    set_client_flag(call, flag, enabled)
    return DONE


cdef int readonly_command(Call *call, Request *r) noexcept:
    """Fast path for READONLY."""
    return switch_routing(call, get_dispatcher(call).service.readonly_flag, True)


cdef int readwrite_command(Call *call, Request *r) noexcept:
    """Fast path for READWRITE."""
    return switch_routing(call, get_dispatcher(call).service.readonly_flag, False)


register_handler(b"READONLY", readonly_command)
register_handler(b"READWRITE", readwrite_command)
register_handler(b"SELECT", select_command)
register_handler(b"HELLO", hello_command)
register_handler(b"CLIENT|MAINT_NOTIFICATIONS", client_maint_notifications_command)
register_handler(b"CLIENT|SETINFO", client_setinfo_command)
register_handler(b"CLIENT|SETNAME", client_setname_command)
