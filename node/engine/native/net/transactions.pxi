# Fast paths for MULTI, EXEC, DISCARD, WATCH and UNWATCH. node/clients/transactions.py defines the state that they change,
# and net/transactions.c runs the commands. Every case that ends in an error is left to Python.


@cython.final
cdef class NativeTransactions:
    """The native counterpart of `TransactionManager`, which works on the same objects."""

    cdef Dispatcher dispatcher
    cdef object manager, transaction_class
    cdef dict watchers  # `TransactionManager.observed_keys`
    cdef object spare  # an empty Transaction for the next client that needs one, or None
    cdef set spare_set  # the same for the watchers of a key

    def __cinit__(self, Dispatcher dispatcher, node):
        from hashslot.node.engine.client import Transaction
        self.dispatcher, self.manager, self.transaction_class = dispatcher, node.watches, Transaction
        self.watchers = node.watches.observed_keys

    cdef object get_or_create(self, NativeTransport link):
        """Return the client's Transaction, giving it one if it has none."""
        transaction = link.client.transaction
        if transaction is None:
            transaction, self.spare = self.transaction_class() if self.spare is None else self.spare, None
            link.client.transaction = transaction
            link.has_transaction = self.dispatcher.engine.has_transaction = True
        return transaction

    cdef int watch(self, NativeTransport link, Request *r) except -1:
        """Watch the keys of a WATCH request."""
        cdef dict watched = self.get_or_create(link).watched
        cdef set clients
        cdef int i
        for i in range(1, r.argc):
            key = (self.dispatcher.service.database_index, r.argv[i].data[: r.argv[i].size])
            if key in watched:
                continue
            watched[key] = has_key_expired(&self.dispatcher.engine.call, self.dispatcher.engine.call.slots, &r.argv[i])
            clients = self.watchers.get(key)
            if clients is None:
                clients, self.spare_set = set() if self.spare_set is None else self.spare_set, None
                self.watchers[key] = clients
            clients.add(link.client)
        return self.dispatcher.set_observing(self.manager, True)

    cdef int unwatch(self, client, transaction) except -1:
        """Unwatch all keys of a client."""
        cdef dict watched = transaction.watched
        cdef set clients
        transaction.touched = False
        if not watched:
            return 0
        for key in watched:
            clients = self.watchers[key]
            clients.discard(client)
            if not clients:
                del self.watchers[key]
                self.spare_set = clients
        watched.clear()
        return 0 if self.watchers else self.dispatcher.set_observing(self.manager, False)

    cdef bint has_watched_key_changed(self, transaction) except -1:
        """Return whether a watched key has been modified or has expired since WATCH."""
        cdef Call *call = &self.dispatcher.engine.call
        cdef SlotTables *slots
        cdef Slice text
        cdef bytes key
        if transaction.touched:
            return True
        for (index, key), was_expired in (<dict>transaction.watched).items():
            text, slots = Slice(PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key)), call.slots
            if index is not self.dispatcher.service.database_index:
                slots = database_tables(self.dispatcher.node.databases[index])
            if not was_expired and has_key_expired(call, slots, &text):
                return True
        return False

    cdef int end(self, NativeTransport link) except -1:
        """End the client's transaction and unwatch its keys."""
        transaction = link.client.transaction
        self.unwatch(link.client, transaction)
        link.client.transaction, link.has_transaction = None, False
        self.spare = transaction
        if not link.flags & self.dispatcher.service.queueing_flag:
            self.dispatcher.engine.has_transaction = False
            return 0
        transaction.queued = transaction.selected = None
        transaction.queued_bytes, transaction.aborted = 0, False
        return self.dispatcher.service.set_client_flag(link, self.dispatcher.service.queueing_flag, False)

    cdef int on_key_changed(self, tuple key, const Slice *text) except -1:
        """Make the next EXEC fail for the clients that watch `key`, unless it had expired at WATCH and is now deleted."""
        cdef set clients = self.watchers.get(key)
        if clients is None:
            return 0
        for client in clients:
            transaction = client.transaction
            if transaction.watched[key] and find_bucket(self.dispatcher.engine.call.slots, text) == NULL:
                transaction.watched[key] = False
            else:
                transaction.touched = True
        return 0


cdef uint64_t *find_bucket(SlotTables *slots, const Slice *key) noexcept:
    """Return the bucket of `key`, even if it has expired, or NULL."""
    return table_find(table_for_key(slots, key.data, key.size), hash_bytes(key.data, key.size), key.data, key.size)


cdef bint has_key_expired(const Call *call, SlotTables *slots, const Slice *key) noexcept:
    """Return whether `key` is still stored although its expiry time has passed."""
    cdef uint64_t *bucket = find_bucket(slots, key) if slots.expiring_count else NULL
    return bucket != NULL and 0 <= entry_expiry(bucket_entry(bucket[0])) <= call.now_ms


cdef int queue_request(Engine *engine, const Request *r) noexcept:
    """Queue a request for EXEC and reply QUEUED. Return false if out of memory."""
    cdef size_t size = 0
    cdef int i
    if buffer_reserve(engine.call.out, 9) == NULL:
        return False
    transaction = (<object>engine.call.client).transaction
    for i in range(r.argc):
        size += r.argv[i].size
    queued_bytes = <size_t>transaction.queued_bytes + size
    (<list>transaction.queued).append((<object>r.command.python, request_to_list(r)))
    transaction.queued_bytes = queued_bytes
    return reply_raw(&engine.call, b"+QUEUED\r\n", 9)


cdef int end_transaction(Engine *engine) noexcept:
    """End the current client's transaction, and return whether a watched key has changed."""
    cdef NativeTransactions self = (<Dispatcher>engine.dispatcher).transactions
    cdef bint has_changed = self.has_watched_key_changed((<object>engine.call.client).transaction)
    self.end(get_link(&engine.call))
    return has_changed


# Handlers ------------------------------------------------------------------------------------------------------------------

cdef int multi_command(Call *call, Request *r) noexcept:
    """Fast path for a MULTI that `execute_whole_transaction` has not run."""
    if (<Engine *>call).link == NULL or not reply_ok(call):
        return DECLINED
    cdef Dispatcher dispatcher = get_dispatcher(call)
    dispatcher.transactions.get_or_create(get_link(call)).queued = []
    dispatcher.service.set_client_flag(get_link(call), dispatcher.service.queueing_flag, True)
    (<Engine *>call).must_return = True  # a second MULTI must not join this one's timing group
    return DONE


cdef int exec_command(Call *call, Request *r) noexcept:
    """Fast path for EXEC of queued requests. Declines if one of them, such as SELECT, is not queueable."""
    cdef Engine *engine = <Engine *>call
    if not engine.is_queueing or (<object>call.client).transaction.aborted:
        return DECLINED
    cdef list queued = (<object>call.client).transaction.queued
    cdef Py_ssize_t i, count = len(queued), arg_count = 0
    for _, args in queued:
        arg_count += len(args)
    cdef Request *requests = <Request *>malloc(count * sizeof(Request) + arg_count * sizeof(Slice) + 1)
    if requests == NULL:
        return DECLINED
    cdef Slice *argv = <Slice *>(requests + count)
    for i in range(count):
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
    get_dispatcher(call).transactions.end(get_link(call))
    return DONE


cdef int watch_command(Call *call, Request *r) noexcept:
    """Fast path for WATCH."""
    if not reply_ok(call):
        return DECLINED
    get_dispatcher(call).transactions.watch(get_link(call), r)
    return DONE


cdef int unwatch_command(Call *call, Request *r) noexcept:
    """Fast path for UNWATCH."""
    if (<Engine *>call).has_transaction:
        get_dispatcher(call).transactions.unwatch(<object>call.client, (<object>call.client).transaction)
    return reply_ok(call)


register_handler(b"MULTI", multi_command)
register_handler(b"EXEC", exec_command)
register_handler(b"DISCARD", discard_command)
register_handler(b"WATCH", watch_command)
register_handler(b"UNWATCH", unwatch_command)
