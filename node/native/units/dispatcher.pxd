"""Declarations of dispatcher.pyx for the other units. The definitions document the functions."""

cimport cython

from c_engine cimport *
from c_counters cimport *
from c_requests cimport *

from .service cimport NativeService, NativeTransport
from .shared_fields cimport ConnectedReplicaFields, SynchronousFields, ContextFields, DatabaseFields, ReplicationFields

cdef enum:
    CACHED_EVENTS = 61


# net/dispatcher.pxi
@cython.final
cdef class Dispatcher:
    cdef NativeService service
    cdef Engine *engine
    cdef object node, observers, search, transactions
    cdef ContextFields context
    cdef HandlerAdapter adapter
    cdef dict watchers  # `TransactionManager.observed_keys`
    cdef object indexer, changed_keys  # the node's `Indexer` and its changed keys; None unless it observes keys
    cdef object indexed_prefixes  # a LiteralIndex
    cdef NativeBlocking blocking
    cdef NativeAcknowledgements acknowledgements
    cdef NativePubSub pubsub
    cdef NativeTracking tracking
    cdef NativeRedirects redirects
    cdef object scripting  # the ScriptFastPath, which owns what `Call.scripting` points to
    cdef object atomic  # the ExitStack that holds `Propagator.group_writes` open, or None
    cdef tuple python_objects  # owns the references that the engine borrows
    cdef bytes reply_so_far  # the start of the reply to a suspended EXEC
    cdef list postponed  # its remaining requests, as (Command, arguments)

    cdef bint can_notify_observers(self) except -1
    cdef int reload_indexer(self) except -1
    cdef int note_indexed_key(self, const Slice *key) except -1
    cdef inline bint relieve_indexer(self) except -1
    cdef int enter_python(self) except -1
    cdef int move_atomic_to_python(self) except -1
    cdef int leave_python(self) except -1
    cdef inline int check_ready_keys(self) except -1
    cdef int wait_for_handler(self, NativeTransport link, bint is_wait) except -1
    cdef int defer_reply(self, NativeTransport link) except -1
    cdef int finish_request(self, NativeTransport link, const Request *request) except -1


# net/redirects.pxi
@cython.final
cdef class NativeRedirects:
    cdef object core, config, cluster, stats, find_endpoint
    cdef dict endpoints  # (node ID, the client's IP, whether it uses TLS) -> b" host:port\r\n"
    cdef object step_count, endpoint_type, internal_networks  # what `endpoints` was filled for
    cdef object my_id, owners
    cdef dict migrating, importing
    cdef bint is_primary
    cdef frozenset shard_channel_commands
    cdef bytes cross_slot_reply
    cdef object last_command, last_code
    cdef Py_ssize_t uncounted  # the errors with `last_code` for `last_command` that INFO does not count yet

    cdef int refresh(self) except -1
    cdef bint is_importing(self, slot) except -1
    cdef bint reply(self, Engine *engine, const Request *r) except -1
    cdef int flush_to_python(self) except -1
    cdef int append_redirect(self, Engine *engine, bytes prefix, Py_ssize_t slot, node_id) except -1


# net/adapter.pxi
@cython.final
cdef class HandlerAdapter:
    cdef Dispatcher dispatcher
    cdef NativeService service
    cdef Engine *engine
    cdef ContextFields context
    cdef object executor, encode2, encode3, still_blocked, deferred_class, error_class
    cdef object encode_error, retry_with_trimmed_tokens, required_level, noops, propagator
    cdef dict known_errors  # the text of an error -> its encoded form and its code
    cdef dict event_names  # keeps each name alive, because its address identifies it
    cdef int traits  # those of the running request's command
    cdef int64_t flags_before  # the node's `SlowPathFlags` when the handler left the fast path

    cdef int run(self, const Request *r, const char *chunk, list args) except -1
    cdef bint must_decline(self, const Request *r, list args) except -1
    cdef bint may_replica_lack(self, const Command *command, args, bint is_in_transaction) except -1
    cdef inline object bind_context(self, const Request *r)
    cdef inline int finish(self, const Request *r, const char *chunk, list args, reply) except -1
    cdef int append_encoded(self, bytes data) except -1
    cdef inline int propagate(self, const Request *r, const char *chunk, list args) except -1
    cdef int record_noop(self, const Request *r, list args) except -1
    cdef int end_noops(self) except -1
    cdef inline bint needs_replica_check(self, const Request *r, list args) except -1
    cdef int deliver_events(self) except -1
    cdef int fail(self, const Request *r, const char *chunk, list args, error) except -1
    cdef int reply_with_error(self, const Request *r, str text) except -1
    cdef int return_from_python(self, const Request *r) except -1
    cdef int reload_own_client(self) except -1


# net/blocking.pxi
@cython.final
cdef class NativeBlocking:
    cdef Dispatcher dispatcher
    cdef object registry
    cdef dict waiters  # `BlockedClients.observed_keys`
    cdef object ready_keys, databases
    cdef set replaced_keys
    cdef object add_waiter, mark_ready, visit_ready_waiters, remove_client, visitor  # bound methods, to save their lookup
    cdef bint is_serving  # whether the changes being reported are those of woken clients

    cdef int block(self, NativeTransport link, const Command *command) except -1
    cdef int on_key_changed(self, tuple key, const char *event) except -1
    cdef int serve_ready_keys(self) except -1
    cdef int set_serving(self, bint is_serving) except -1
    cdef bint retry_natively(self, waiter, tuple key) except -1
    cdef bint can_wake(self, NativeTransport link, waiter) except -1
    cdef int unblock(self, NativeTransport link) except -1


# net/acknowledgements.pxi
@cython.final
cdef class NativeAcknowledgements:
    cdef NativeService service
    cdef ReplicationFields replication
    cdef object cluster, gate, waits, online_phase, record_ack
    cdef dict replicas  # `PrimarySide.replicas`
    cdef Command *replconf

    cdef int wait(self, NativeTransport link, int64_t required, int64_t timeout_ms) except -1
    cdef bint serve_ack(self, NativeTransport link, const Request *r) except -1
    cdef int enter_python(self) except -1
    cdef bint can_commit(self, ConnectedReplicaFields replica, link) except -1
    cdef int commit(self, ConnectedReplicaFields replica, link) except -1
    cdef bint needs_decision(self, ConnectedReplicaFields replica) except -1
    cdef int wake(self, waiter) except -1


# net/pubsub.pxi
@cython.final
cdef class NativePubSub:
    cdef Dispatcher dispatcher
    cdef object registry, notifier
    cdef object list_candidates  # the method of `PatternIndex`
    cdef dict kinds  # each SubscriptionKind, by its prefix
    cdef dict channels, patterns, shard_channels, event_classes
    cdef str module_class
    cdef const char *cached_events[CACHED_EVENTS]  # by a hash of their address
    cdef list cached_classes  # the class of each of those
    cdef list cluster_nodes  # None outside cluster mode
    cdef list outgoing  # the (channel, message) pairs that have yet to be sent to the other nodes
    cdef bint is_outgoing_sharded
    cdef NativeBus bus  # None if Python sends them
    cdef Buffer message  # the encoded message that is being delivered
    cdef Buffer channel  # the channel of the notification that is being published
    cdef object buffering_client  # the client whose own messages `end_buffering` will send, or None
    cdef list buffered  # those messages

    cdef inline bint has_subscribers(self) noexcept
    cdef int64_t publish(self, const Slice *channel, const Slice *text, bint sharded, int reveals) except -1
    cdef void forward(self, const Slice *channel, const Slice *text, bint sharded, bint is_atomic) noexcept
    cdef void flush_outgoing(self) noexcept
    cdef bint matches(self, bytes pattern, const Slice *channel) except -1
    cdef int encode(self, const char *head, const Slice *pattern, const Slice *channel, const Slice *text) except -1
    cdef int64_t send(self, dict subscribers, int reveals) except -1
    cdef int on_key_changed(self, const KeyEvent *event) except -1
    cdef str get_class(self, const char *event)
    cdef int publish_notification(self, const char *prefix, const Slice *subject, const Slice *text) except -1
    cdef int begin_buffering(self, NativeTransport link) except -1
    cdef int end_buffering(self, NativeTransport link, const Command *command) except -1
    cdef int change_subscriptions(self, NativeTransport link, const Request *r, change, size_t verb_size) except -1
    cdef int confirm(self, const Slice *command, const Slice *name, int64_t count) except -1


# net/bus_messages.pxi
@cython.final
cdef class NativeBus:
    cdef NativeService service
    cdef object cluster, broadcaster, outbox, find_transports
    cdef tuple kinds, empty_frames  # these two and `transports` are indexed by whether the messages are sharded
    cdef list transports
    cdef object step_count  # that of the cluster when `transports` were found

    cdef bint send(self, list messages, bint sharded) except -1
    cdef bytes encode(self, list messages, bint sharded)
    cdef Py_ssize_t deliver(self, const char *data, size_t size) except -1
    cdef inline int add_count(self, dict counters, bint sharded, size_t amount) except -1


# net/tracking.pxi
@cython.final
cdef class NativeTracking:
    cdef Dispatcher dispatcher
    cdef object registry, table, readers, config
    cdef dict clients
    cdef bint is_clustered

    cdef int record_read(self, client, const Request *r) except -1
    cdef int invalidate(self, const Slice *text) except -1
    cdef bint send_invalidation(self, reader, bytes key, writer) except -1
    cdef int end_request(self, NativeTransport link, const Command *command) except -1
