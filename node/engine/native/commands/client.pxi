# Fast paths for the CLIENT subcommands that libraries send on every new connection. node/commands/connection/client.py
# defines them.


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


register_handler(b"CLIENT|SETINFO", client_setinfo_command)
