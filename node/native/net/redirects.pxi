# The fast path for ASKING and the usual MOVED, ASK and CROSSSLOT replies. cluster/routing.py defines them, and decides all
# other cases: a cluster that is down, several keys in an open slot, shard channels, and reads from a replica.


@cython.final
cdef class NativeRedirects:
    """Replies from a table of endpoints, which Python fills on demand and which is valid until the cluster's next step."""

    def __cinit__(self, node):
        from hashslot.cluster.routing import CROSS_SLOT
        from hashslot.node.state.redirection import find_endpoint
        self.core, self.config, self.cluster, self.stats = node.core, node.config, node.cluster, node.stats
        self.find_endpoint, self.endpoints, self.cross_slot_reply = find_endpoint, {}, f"-{CROSS_SLOT}\r\n".encode()
        self.shard_channel_commands = frozenset(map(node.commands.find, (b"spublish", b"ssubscribe", b"sunsubscribe")))

    cdef int refresh(self) except -1:
        """Empty the table if the cluster or a setting may have changed."""
        config, step_count = self.config, self.cluster.step_count
        endpoint_type, networks = config.cluster_preferred_endpoint_type, config.cluster_internal_networks
        if step_count is not self.step_count or endpoint_type is not self.endpoint_type or networks is not self.internal_networks:
            slotmap = self.cluster.slotmap
            self.endpoints.clear()
            self.my_id, self.owners = self.cluster.myself.id, slotmap.owners_by_slot
            self.migrating, self.importing = slotmap.migrating, slotmap.importing
            self.is_primary = self.cluster.myself.is_primary
            self.step_count, self.endpoint_type, self.internal_networks = step_count, endpoint_type, networks
        return 0

    cdef bint is_importing(self, slot) except -1:
        """Return whether this node serves a single key of `slot` after ASKING, because it is importing that slot."""
        self.refresh()
        if slot not in self.importing or slot in self.migrating:
            return False
        return self.is_primary and self.owners[slot] is not None and self.cluster.ok

    cdef bint reply(self, Engine *engine, const Request *r) except -1:
        """Append and count the error for a request that this node does not simply serve. Return False if Python decides."""
        cdef Py_ssize_t slot = r.table - engine.call.slots.tables
        cdef size_t reply_start = engine.call.out.size
        command = <object>r.command.python
        if not has_fixed_key_positions(r.command) or command in self.shard_channel_commands:
            return False
        self.refresh()
        owner = self.owners[slot]
        if owner is None or not self.cluster.ok or (self.importing and slot in self.importing):
            return False
        if r.command.key_index < 0 and not has_single_slot(engine.call.slots, r):
            reply_raw(&engine.call, self.cross_slot_reply, len(self.cross_slot_reply))
            code = "CROSSSLOT"
        elif self.migrating and slot in self.migrating:
            if owner != self.my_id or r.command.key_index < 0:
                return False
            if table_find(r.table, r.hash, r.argv[r.first_key].data, r.argv[r.first_key].size) != NULL:
                return False
            self.append_redirect(engine, b"-ASK ", slot, self.migrating[slot])
            code = "ASK"
        elif owner == self.my_id or (engine.readonly and engine.readable[slot]):
            return False
        else:
            self.append_redirect(engine, b"-MOVED ", slot, owner)
            code = "MOVED"
        label_output(engine, reply_start, REVEALS_READ if code == "ASK" else REVEALS_NOTHING, slot if code == "ASK" else ANY_SLOT)
        if command is self.last_command and code is self.last_code:
            self.uncounted += 1
        else:
            self.flush_to_python()
            self.last_command, self.last_code = command, code
            command.rejected += 1
            self.stats.record_error(code)
        return True

    cdef int flush_to_python(self) except -1:
        """End the latest run of equal errors, and count all but its first, which is counted already."""
        if self.uncounted:
            self.last_command.rejected += self.uncounted
            self.stats.record_error(self.last_code, self.uncounted)
            self.uncounted = 0
        self.last_code = None
        return 0

    cdef int append_redirect(self, Engine *engine, bytes prefix, Py_ssize_t slot, node_id) except -1:
        """Append the redirect for `slot` to the node `node_id`."""
        cdef char[20] digits
        client = <object>engine.call.client
        key = node_id, client.ip, client.tls
        cdef bytes endpoint = self.endpoints.get(key)
        if endpoint is None:
            endpoint = self.endpoints[key] = f" {self.find_endpoint(self.core, client, node_id)}\r\n".encode()
        if buffer_reserve(engine.call.out, len(prefix) + sizeof(digits) + len(endpoint)) == NULL:
            raise MemoryError
        reply_raw(&engine.call, prefix, len(prefix))
        reply_raw(&engine.call, digits, format_int64(digits, slot))
        reply_raw(&engine.call, endpoint, len(endpoint))
        return 0


cdef bint has_fixed_key_positions(const Command *command) noexcept:
    """Return whether the keys of `command` depend on no count or keyword, which a request could get wrong."""
    cdef int i
    for i in range(command.spec_count):
        if command.specs[i].count_at >= 0 or command.specs[i].keyword[0]:
            return False
    return not command.traits & HAS_UNKNOWN_KEYS


cdef int redirect_request(Engine *engine, const Request *request) noexcept:
    """Implement `EngineHooks.redirect_request` with `NativeRedirects.reply`. The caller has reserved space for the reply."""
    return (<Dispatcher>engine.dispatcher).redirects.reply(engine, request)


cdef int is_importing(Engine *engine, const Request *request) noexcept:
    """Implement `EngineHooks.is_importing` with `NativeRedirects.is_importing`."""
    return (<Dispatcher>engine.dispatcher).redirects.is_importing(request.table - engine.call.slots.tables)


cdef int set_asking(Call *call, bint enabled) except -1:
    """Set or clear the ASKING flag of the current client, which must have a connection."""
    cdef NativeTransport link = get_link(call)
    cdef NativeService service = get_dispatcher(call).service
    cdef int64_t flags = attr_get_int(link.client, &CLIENT_CLASS, CLIENT_SLOW_PATH_FLAGS) & ~service.asking_flag
    link.flags = flags | service.asking_flag if enabled else flags
    service.load_client_flags(link.flags)
    attr_set_int(link.client, &CLIENT_CLASS, CLIENT_SLOW_PATH_FLAGS, link.flags)
    return 0


cdef void end_asking(Engine *engine) noexcept:
    """End the effect of the current client's ASKING, because the request after it has run."""
    set_asking(&engine.call, False)


cdef int asking_command(Call *call, Request *r) noexcept:
    """Fast path for ASKING."""
    cdef Engine *engine = <Engine *>call
    if engine.link == NULL or engine.atomic_depth or call.slots.count == 1 or not reply_ok(call):
        return DECLINED
    set_asking(call, True)
    return DONE


register_handler(b"ASKING", asking_command)
