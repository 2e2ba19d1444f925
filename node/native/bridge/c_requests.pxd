"""Cython declarations for the headers of net/, which document them."""

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from c_engine cimport Buffer, Call, Command, KeyEvent, Request, Slice, SlotTables, Table

cdef extern from "net/tracking.h":
    ctypedef struct TrackingFilter:
        bint active
        int64_t key_count
        void *prefix_counts
        Buffer prefix_lengths
        Buffer changed
    bint tracking_count_key(TrackingFilter *filter, const char *key, size_t size, int delta)
    bint tracking_count_prefix(TrackingFilter *filter, const char *prefix, size_t size, int delta)
    void tracking_clear_keys(TrackingFilter *filter)

cdef extern from "net/command_table.h":
    int COMMANDS_MAX, KEY_SPECS_MAX
    int IS_CONTAINER, HAS_UNKNOWN_KEYS, IS_NOSCRIPT, IS_QUEUEABLE, IS_TRACKABLE, IS_BLOCKING, IS_REFUSED_IN_PYTHON
    int NEEDS_CONNECTION, NOT_WHILE_SUBSCRIBED, IS_MULTI, IS_EXEC, ENDS_TRANSACTION, MAY_REPLICATE
    int IMPLIES_ASKING, NAMES_DATABASE, READS_ONE_SLOT, WRITES_IN_PYTHON, COUNTS_AS_ACCESS
    int IS_DATA, IS_PLAIN, READS_STATISTICS, CHANGES_OWN_CLIENT, IS_STATEFUL, IS_CALLED_DIRECTLY
    int LEVEL_NEWER_COMMANDS, LEVEL_HASHSLOT_ONLY, LEVEL_OF_PAYLOAD
    ctypedef struct KeyRange:
        int first, end, step
    KeyRange find_key_range(const Request *request, int spec)
    Command *command_table
    int command_count
    Command *declare_command(const char *name)
    Command *lookup_command(const Slice *argv, int argc)
    void clear_command_cache()
    void locate_first_key(const SlotTables *slots, Request *request)
    bint has_single_slot(const SlotTables *slots, const Request *request)

cdef extern from "net/acl.h":
    int CHECK_IN_PYTHON, NO_KEYS
    ctypedef struct KeyPattern:
        const char *text
        size_t size
        int access
        bint is_prefix
    ctypedef struct AclRules:
        signed char *needs
        bint all_keys
        int count
        KeyPattern *patterns

cdef extern from "algorithms/glob.h":
    bint glob_match(const char *pattern, size_t pattern_size, const char *text, size_t text_size)

cdef extern from "net/output_labels.h":
    int REVEALS_NOTHING, REVEALS_READ, REVEALS_WRITE, ANY_SLOT
    ctypedef struct OutputLabel:
        size_t start, end
        int reveals, slot
    void add_output_label(Buffer *labels, size_t start, size_t end, int reveals, int slot)

cdef extern from "net/engine.h":
    int REPLY_BYTES_MAX, BATCH_ARGS_MAX
    enum ParseStatus:
        COMPLETE, INCOMPLETE, IRREGULAR
    ctypedef struct Batch:
        Request *requests
        Slice *arguments
        int count
        ParseStatus status
        size_t missing
    ctypedef struct RequestCost:
        uint64_t ticks, request, reply
    ctypedef struct SlotCosts:
        uint64_t *ns
        uint64_t *received
        uint64_t *sent
        size_t replica_count
    ctypedef struct Engine
    ctypedef struct EngineHooks:
        int (*call_handler)(Engine *, const Request *, const char *) noexcept
        void (*enter_python)(Engine *) noexcept
        void (*leave_python)(Engine *) noexcept
        int (*run_queued_in_python)(Engine *, const Request *, size_t) noexcept
        void (*postpone_transaction)(Engine *, size_t, const Request *, int) noexcept
        void (*end_atomic_in_python)(Engine *) noexcept
        void (*end_noops)(Engine *) noexcept
        void (*log_nested_request)(Engine *, const Request *, uint64_t) noexcept
        void (*count_error)(Engine *, const Command *, const char *, size_t) noexcept
        void (*notify_observers)(Engine *, const KeyEvent *) noexcept
        void (*record_tracked_read)(Engine *, const Request *) noexcept
        int (*queue_request)(Engine *, const Request *) noexcept
        int (*redirect_request)(Engine *, const Request *) noexcept
        int (*is_importing)(Engine *, const Request *) noexcept
        void (*end_asking)(Engine *) noexcept
        int (*end_transaction)(Engine *) noexcept
    ctypedef struct Engine:
        Call call
        EngineHooks hooks
        void *dispatcher
        PyObject *is_slow_to_free
        PyObject *refuse
        const unsigned char *served
        const unsigned char *readable
        const unsigned char *migrating
        bint reads_allowed, writes_allowed, may_expire, records_access, must_check_replicas, is_cross_slot
        uint64_t time_valid_until_ticks
        int64_t fixed_time_ms, time_offset_ms
        int64_t *atomic_time_us
        bint is_in_script
        void *link
        const AclRules *acl
        int64_t database_index
        int excluded_traits, reveals
        Buffer *labels
        size_t labels_start
        bint readonly, is_asking, has_transaction, is_queueing, is_tracked, receives_pushes
        bint must_return, must_log, is_blocked, has_ready_keys, has_lost_reply
        PyObject *deferred
        int log_index
        RequestCost last_cost
        Buffer stream, atomic, rewritten
        size_t propagated_bytes
        bint has_propagated, is_atomic_in_python, has_noops
        int atomic_depth, atomic_count
        int64_t heap_max, evict_reached
        int evict_policy, samples
        uint64_t evict_ticks
        bint lazy_eviction
        int64_t changes, evicted, expired, script_calls
        Command *unflushed_commands
        double ns_per_tick
        bint tracks_latency
        RequestCost log_threshold
        int timing_group
        SlotCosts costs
        TrackingFilter tracking
        Batch batch
    uint64_t ticks_now()

cdef extern from "net/requests.h":
    void parse_batch(Engine *engine, const char *chunk, size_t size, size_t offset)
    ctypedef struct RequestProgress:
        size_t size
        int64_t argc
    void parse_long_request(Engine *engine, const char *chunk, size_t size, size_t offset, RequestProgress *progress)
    ctypedef struct ReceivedChunk:
        const char *chunk
        ssize_t size
        const SlotTables *slots
    void prefetch_first_requests(Engine *engine, ReceivedChunk *chunks, int count)

cdef extern from "net/execute.h":
    int execute_batch(Engine *engine, int first, const char *chunk)
    void label_output(Engine *engine, size_t start, int reveals, int slot)
    int execute_retry(Engine *engine, Request *request)
    bint needs_slow_path(const Engine *engine, const Request *request)
    bint is_admitted(const Engine *engine, const Request *request)
    void count_calls(Engine *engine, Command *command, int calls, uint64_t ticks)
    void propagate_request(Engine *engine, const Request *request, const char *chunk)
    void propagate_effects(Engine *engine, list effects)
    void deliver_event(Engine *engine, const KeyEvent *event)
    void record_access(const SlotTables *slots, const Request *request)
    bint expire_key(Engine *engine, const Slice *key)
    bint evict_keys(Engine *engine)
    bint prepare_transaction(Engine *engine, const Request *requests, int count)
    int run_transaction(Engine *engine, Request *requests, int count, const char *chunk)
