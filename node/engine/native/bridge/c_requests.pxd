"""Cython declarations for net/requests.h, net/tracking.h and net/acl.h, which document them."""

from cpython.ref cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from c_engine cimport Buffer, Call, Command, Request, Slice, SlotTables, Table

cdef extern from "net/tracking.h":
    ctypedef struct TrackingFilter:
        bint active
        int64_t key_count
        Buffer prefixes
        Buffer changed
    int tracking_count_key(TrackingFilter *filter, const char *key, size_t size, int delta)
    void tracking_clear_keys(TrackingFilter *filter)
    int tracking_append(Buffer *buffer, const char *text, size_t size)

cdef extern from "net/command_table.h":
    int COMMANDS_MAX, KEY_SPECS_MAX
    int IS_CONTAINER, HAS_UNKNOWN_KEYS, IS_WRITE, IS_NOSCRIPT, IS_QUEUEABLE, IS_TRACKABLE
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

cdef extern from "net/requests.h":
    int OBSERVERS_MAX, REPLY_BYTES_MAX, BATCH_ARGS_MAX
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
    ctypedef struct Engine:
        Call call
        PyObject *channels
        PyObject *patterns
        PyObject *broadcast
        PyObject *cluster_nodes
        const unsigned char *served
        const unsigned char *readable
        const unsigned char *migrating
        bint readonly, reads_allowed, writes_allowed
        const AclRules *acl
        PyObject **observed_keys
        int observer_count
        PyObject *database
        int64_t hits, misses, changes
        int64_t evicted, heap_max
        int evict_policy, samples
        uint64_t evict_ticks
        int64_t evict_reached
        bint lazy_eviction
        TrackingFilter tracking
        double ns_per_tick
        bint tracks_latency, must_log
        int timing_group, log_index
        RequestCost log_threshold, last_cost
        SlotCosts costs
        Command *unflushed_commands
        Buffer stream
        Batch batch
    void parse_batch(Engine *engine, const char *chunk, size_t size, size_t offset)
    ctypedef struct ReceivedChunk:
        const char *chunk
        ssize_t size
        const SlotTables *slots
    void prefetch_first_requests(Engine *engine, ReceivedChunk *chunks, int count)
    int execute_batch(Engine *engine, int first, const char *chunk)
    bint execute_script_call(Engine *engine, Request *request, const Table *table)
    void record_latency(const Engine *engine, uint64_t *histogram, uint64_t ticks, int calls)
    bint evict_keys(Engine *engine)
    bint needs_slow_path(const Engine *engine, const Request *request)
    uint64_t ticks_now()
