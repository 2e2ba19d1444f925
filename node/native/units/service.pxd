"""Declarations of service.pyx for the other units. The definitions document the functions."""

cimport cython

from c_engine cimport *
from c_counters cimport *
from c_requests cimport *

from .bridge cimport NativeCounters, NativeSettings
from .dispatcher cimport Dispatcher
from .shared_fields cimport *


cdef enum:
    HIGH_WATER = 1 << 16
    SPARE_BUFFERS_MAX = 64  # reply buffers retained for reuse

cdef int64_t NO_LIMIT
cdef const char *GETACK


# net/acl.pxi
@cython.final
cdef class FastPathAcl:
    cdef AclRules rules
    cdef object pattern_owner  # keeps the bytes of the patterns alive


# net/aof.pxi
@cython.final
cdef class DirectAof:
    cdef NativeService service
    cdef ReplicationFields replication
    cdef AofWriterFields writer
    cdef object gate

    cdef bint is_ready(self) except -1
    cdef bint append(self, const char *data, size_t size) except -1
    cdef bint write(self, IncrementFileFields file, const char *data, size_t size) except -1
    cdef bint enter_python(self, function, tuple arguments) except -1


# net/stream_probe.pxi
@cython.final
cdef class StreamProbe:
    cdef NativeService service
    cdef object writes  # a `DelegatedWrites`, or None
    cdef object on_late, timer
    cdef int64_t due_ms  # when the postponed GETACK is due, or 0
    cdef int64_t covered_until_ms  # writes before this time need not be reported to `writes`
    cdef bint is_polled  # the poller watches `due_ms`, so that no timer of the event loop is needed

    cdef bint is_in_time(self, int64_t now_ms) except -1
    cpdef int update_timer(self) except -1
    cdef int set_polled(self, bint is_polled) except -1
    cdef int limit_wait_ms(self, int timeout_ms) except -2


# net/replication.pxi
@cython.final
cdef class ReplicationFeed:
    cdef NativeService service
    cdef DirectAof aof
    cdef StreamProbe probe
    cdef ReplicationFields replication
    cdef PrimarySideFields primary_side
    cdef HeldRepliesFields held_replies
    cdef dict replicas  # `PrimarySide.replicas`
    cdef object notices  # the node's `CommitNotices`
    cdef int database_index  # that of the pending commands
    cdef list writers  # the links that wrote them
    cdef bint propagates  # whether writes are propagated, as of the last refresh
    cdef bint is_synchronous  # whether the shard is, as of the last refresh
    cdef bint has_unsent  # whether part of the stream is unsent, so that replies must be sent after it
    cdef bint needs_python  # `send_directly` has passed the stream on, but `NodeServer.send_stream` must follow

    cdef int refresh(self) except -1
    cdef bint must_check_replicas(self) except -1
    cdef bint is_flushed(self) except -1
    cdef bint has_unsent_in_python(self) except -1
    cdef int record_writer(self, Engine *engine, NativeTransport link) except -1
    cdef object get_write_offset(self, Engine *engine, NativeTransport link)
    cdef int flush_to_python(self, Engine *engine) except -1
    cdef int update_write_offsets(self, int64_t start_offset) except -1
    cdef bint can_send_directly(self, bint requests_acks) except -1
    cdef bint may_request_acks(self) except -1
    cdef bint send_directly(self, bint is_probe=*) except -1
    cdef bint deliver(self, Buffer *data, size_t size) except -1
    cdef int send_prompt_notices(self) except -1


# net/service.pxi
@cython.final
cdef class NativeService:
    cdef Engine *engine
    cdef NativeCounters counters
    cdef ReplicationFeed feed
    cdef NativeSettings settings
    cdef Dispatcher dispatcher
    cdef ContextFields context
    cdef NodeFlagsFields flags
    cdef ExpiryFields expiry
    cdef LeaseGuardFields guard  # None outside cluster mode
    cdef object node, observers, recent_requests, loop, send_stream
    cdef object noops
    cdef list queued_noops  # `NoopLog.queued`
    cdef dict changed_clients  # `ClientCensus.changed`
    cdef object output_types  # those of node/protocol/output_labels.py
    cdef object database  # the database that `engine` points to; None if it must be selected again
    cdef object database_index  # the index of `database`, as a Python int
    cdef object served, readable, migrating  # memoryviews that keep the per-slot tables from being reallocated
    cdef public size_t client_bytes_max  # maxmemory-clients, which Python enforces on a longer request
    cdef public int64_t check_after_bytes  # bytes that clients may send and receive before memory usage is checked again
    cdef public int64_t fixed_guard_ns  # the time of the guard's clock, set by a test; 0 uses the system clock
    cdef public int64_t epoch_ns  # the offset from the guard's clock to `NodeIO.monotonic_ms`
    cdef public int64_t time_slice_factor  # multiplies each client's time slice: 1, except in tests (0 gives the minimum)
    cdef public int64_t counters_lag_ms  # how long statistics may stay unflushed between iterations
    cdef int64_t counters_flushed_ms
    cdef int clock  # ID of the system clock that the guard uses
    cdef bint fast_path_allowed  # whether the node's state allows the fast path at all
    cdef int64_t readonly_flag, asking_flag, queueing_flag, subscribed_flag, tracked_flag  # members of SlowPathFlags
    cdef int64_t ignored_flags  # SlowPathFlags.RECORDING_ACCESS: the fast path records key accesses itself
    cdef bint writes_allowed  # whether write commands may take the fast path
    cdef int64_t read_only_flags  # SlowPathFlags.REPLICA and OUT_OF_MEMORY: reads still take the fast path
    cdef int64_t out_of_memory_flag  # SlowPathFlags.OUT_OF_MEMORY
    cdef int64_t measured_flag  # SlowPathFlags.MEASURED
    cdef int64_t exporting_flag  # SlowPathFlags.EXPORTING
    cdef object slot_counters  # the CLUSTER SLOT-STATS arrays that the engine adds to
    cdef uint64_t *slot_ns  # the first of them
    cdef int64_t only_database  # the only database with keys, where native eviction is allowed; -1 if there are several
    cdef int evict_policy
    cdef bint is_primary_selected  # the engine is still as `select_primary` has left it, so clients need a refresh
    cdef bint is_batch_in_use  # a client's requests are running, so code that they call must not parse others
    cdef bint is_recording  # whether requests are added to `recent_requests`
    cdef bint in_iteration, send_scheduled
    cdef bint needs_event_loop  # whether Python code has run or been scheduled in this iteration
    cdef bint out_of_time  # whether `serve` stopped because the client used up its time slice
    cdef int64_t lease_end_ns  # copied from the guard
    cdef uint64_t lease_end_ticks  # `lease_end_ns` in ticks
    cdef uint64_t start_ticks  # when this iteration began
    cdef uint64_t slice_ticks  # how long one client may be served in an iteration
    cdef list pending_links  # links with output to send at the end of the iteration
    cdef list spare_links  # the next `pending_links`; None while it is in use
    cdef bint has_outgoing_messages  # whether `NativePubSub.flush_outgoing` has work
    cdef ReplySender sender
    cdef Buffer[SPARE_BUFFERS_MAX] spare_buffers
    cdef int spare_count
    cdef size_t spare_bytes
    cdef size_t new_output_bytes  # the size of the native replies since `begin_iteration`
    cdef int adapter_count  # the number of clients whose sockets the event loop owns

    cdef int begin_iteration(self, int clients) except -1
    cdef inline int renew_stale_time(self, uint64_t now) except -1
    cdef int read_clock(self, uint64_t now, bint must_refresh) except -1
    cdef int send_early(self, int clients) except -1
    cdef int refresh(self) except -1
    cdef int refresh_lease(self) except -1
    cdef bint attach_slot_stats(self) except -1
    cdef inline int64_t read_guard_clock(self) noexcept
    cdef int64_t read_monotonic_ms(self) except -1
    cdef int update_lease(self, int64_t until_ns) except -1
    cdef int write_noops(self) except -1
    cdef int flush_to_python(self, bint with_counters=*) except -1
    cdef bint must_flush_counters(self) noexcept
    cdef bint end_iteration(self, bint may_continue=*) except -1
    cdef bint can_defer_flush(self) except -1
    cdef int send_pending_links(self) except -1
    cdef int send_all(self, bint stream_sent=*) except -1
    cdef int schedule_send(self, NativeTransport link) except -1
    cdef int log_request(self, NativeTransport link, const Request *r, RequestCost cost) except -1
    cdef int check_heap_limit(self) except -1
    cdef int flush_invalidations(self) except -1
    cdef int prioritize_invalidations(self, Py_ssize_t earlier_count) except -1
    cdef int select_database(self, database) except -1
    cdef int select_client(self, NativeTransport link) except -1
    cdef int select_primary(self, client, Buffer *replies) except -1
    cdef int load_primary_flags(self, client) except -1
    cdef inline void load_client_flags(self, int64_t flags) noexcept
    cdef int reload_client(self, NativeTransport link) except -1
    cdef inline int reload_observers(self) except -1
    cdef inline void provide_output_buffer(self, NativeTransport link) noexcept
    cdef inline void release_empty_output(self, NativeTransport link) noexcept
    cdef bint push(self, NativeTransport link, const char *data, size_t size, int reveals) except -1
    cdef void recycle_buffer(self, Buffer *buffer) noexcept
    cdef size_t serve(self, NativeTransport link, const char *chunk, size_t size) except? 0
    cdef size_t finish_inline_request(self, NativeTransport link, const char *chunk, size_t size) except? 0
    cdef size_t serve_batch(self, NativeTransport link, const char *chunk) except 0
    cdef int execute_requests(self, NativeTransport link, int first, const char *chunk) except -1
    cdef inline int record_writes(self) except -1
    cdef int record_replies(self, NativeTransport link, size_t reply_start) except -1
    cdef int pass_requests_to_python(self, NativeTransport link, int index) except -1
    cdef size_t pass_bytes_to_python(self, NativeTransport link, const char *data, size_t size) except 0


# net/held_replies.pxi
@cython.final
cdef class ReplySender:
    cdef NativeService service
    cdef ReplicationFields replication
    cdef HeldRepliesFields queue
    cdef ReplyTrackerFields tracker
    cdef object uncommitted, proceed_verdict, wait_verdict, policy_reason
    cdef object begin_commit, advance_commits  # methods of the queue's `CommitTimer`
    cdef list limits  # those of the tracker

    cdef int send_or_hold(self, list links) except -1
    cdef int sort_and_hold(self, list links, int64_t now_ns) except -1
    cdef int decide(self, list links, offset, bint carries_removed_data, int64_t now_ns) except -1
    cdef bint commit(self, int64_t offset) except -1
    cdef int send(self, NativeTransport link) except -1
    cdef int release(self, NativeTransport link, bint kept) except -1


# net/link.pxi
cdef class NativeTransport:
    cdef NativeService service
    cdef readonly object connection  # executes slow-path requests; None once another protocol has taken over
    cdef object protocol  # receives the asyncio protocol callbacks
    cdef ClientFields client  # the node's Client object
    cdef object database  # this and `resp` are copied from the client after each slow-path request
    cdef int resp
    cdef int64_t flags  # the client's SlowPathFlags
    cdef bint has_transaction  # whether the client is in MULTI or watches keys
    cdef object blocked_on  # the Deferred of a request that was blocked natively, until anything else happens to the client
    cdef FastPathAcl acl  # the user's permissions; None if unrestricted
    cdef Command *last_command  # the command recorded as the client's last; NULL if Python recorded it
    cdef size_t stream_end  # where this client's writes end in the pending replication stream; 0 if there are none
    cdef bint fast_path_allowed  # whether the client's state allows the fast path and no reply is pending in Python
    cdef bint closing, ended, reading
    cdef bint is_queued  # whether it is in the service's `pending_links`
    cdef bint has_new_replies  # whether it has replies that have yet to pass the guard
    cdef bint needs_confirmation  # whether those replies depend on writes that had not been sent to replicas
    cdef bint writing_paused  # whether `pause_writing` has been called on the protocol
    cdef bint is_held  # its output up to `held_end` waits in the queue of held replies, and its input waits too
    cdef bint unbuffered  # writes are sent at once instead of at the end of the iteration
    cdef size_t sent, released_end, held_end  # invariant: `sent` <= `released_end`, the end of what may be sent
    cdef size_t high_water
    cdef int64_t total_received, total_sent, total_requests  # bytes, bytes and fast-path requests
    cdef Buffer out
    cdef Buffer labels  # an array of OutputLabel for the output after `released_end`
    cdef Buffer input  # received bytes that have not been executed yet
    cdef object long_input  # the bytearray behind `input` while a long argument arrives; it may become the value
    cdef bint has_long_input
    cdef RequestProgress progress  # of the incomplete request with which the input begins
    cdef size_t missing  # the minimum number of bytes that must arrive before parsing can continue

    cdef char *reserve_input(self, size_t size) except NULL
    cdef void clear_input(self) noexcept
    cdef int on_connection_lost(self, error) except -1
    cdef int refresh_client(self, bint fast_path_allowed) except -1
    cdef int serve(self, const char *data, size_t size) except -1
    cdef size_t serve_login(self, const char *data, size_t size) except? 0
    cdef int serve_buffered(self, size_t arrived) except -1
    cdef int note_input(self) except -1
    cdef int serve_later(self) except -1
    cdef int serve_after_wake(self) except -1
    cdef bint can_take_stream(self) noexcept
    cdef bint take_stream(self, const char *data, size_t size, bint checks_transmission) except -1
    cdef inline int record_command(self, Command *command) except -1
    cdef int block(self, deferred) except -1
    cdef int unblock(self) except -1
    cdef int resume_after_hold(self) except -1
    cdef int append_output(self, data) except -1
    cdef inline void label_output(self, size_t start, int reveals) noexcept
    cdef inline bint take_removal_mark(self) except -1
    cdef inline bint may_reveal_data(self) noexcept
    cdef bint may_reveal_uncommitted(self, uncommitted) except -1
    cdef list copy_output(self, size_t start, size_t end)
    cdef int send_output(self) except -1
    cdef int write_now(self, data) except -1
    cdef int flush(self) except -1
    cdef int disconnect(self, error) except -1
    cdef int handle_internal_error(self) except -1
    cdef int on_sent(self, size_t size) except -1
    cdef int check_water_marks(self) except -1


cdef int append_to_backlog(BacklogFields backlog, const char *data, int64_t size) except -1
cdef SlotTables *database_tables(database) except NULL
