/* The state of the fast path. net/requests.h parses requests into it, and net/execute.h executes them. */
#ifndef HASHSLOT_NET_ENGINE_H
#define HASHSLOT_NET_ENGINE_H
#include "net/acl.h"
#include "net/output_labels.h"
#include "net/tracking.h"

enum {
    BATCH_SIZE = 32, /* requests parsed at a time, unless that would split a transaction */
    BATCH_MAX = 256,
    BATCH_ARGS_MAX = 4096,
    REQUEST_ARGS_MAX = 16384,  /* for the first request of a replicated batch: twice what a script can unpack */
    MULTI_AND_EXEC_BYTES = 29, /* the size of those two requests */
    /* A client with more unsent bytes is not served further in this iteration: it may not be reading. */
    REPLY_BYTES_MAX = 1 << 20
};

/* The result of parsing: a complete request, the start of one, or input that only the Python parser handles. */
enum ParseStatus { COMPLETE, INCOMPLETE, IRREGULAR };

/* Parsed requests that are waiting to be executed. */
typedef struct {
    Request requests[BATCH_MAX];
    int count;
    enum ParseStatus status; /* why parsing stopped; meaningful only if `count` is 0 */
    size_t missing;          /* if INCOMPLETE: the bytes still missing from the current argument, or 0 if unknown */
    Slice arguments[REQUEST_ARGS_MAX];
    size_t unquoted_size;
    char unquoted[INLINE_REQUEST_MAX]; /* the quoted arguments of inline requests */
} Batch;

/* The duration in ticks and the request and reply sizes in bytes: of one request, or the thresholds for logging one. */
typedef struct {
    uint64_t ticks, request, reply;
} RequestCost;

/* The per-slot counters of CLUSTER SLOT-STATS, owned by Python (node/stats/slot_stats.py). `ns` is NULL if they are
 * disabled. `replica_count` is the number of replicas that receive each write. */
typedef struct {
    uint64_t *ns, *received, *sent;
    size_t replica_count;
} SlotCosts;

typedef struct Engine Engine;

/* What the dispatcher needs of the state that Python objects hold. net/dispatcher.pxi implements and documents these. */
typedef struct {
    int (*call_handler)(Engine *engine, const Request *request, const char *chunk); /* in net/adapter.pxi */
    void (*enter_python)(Engine *engine);
    void (*leave_python)(Engine *engine);
    int (*run_queued_in_python)(Engine *engine, const Request *request, size_t earlier_reply_size);
    void (*postpone_transaction)(Engine *engine, size_t reply_start, const Request *rest, int count);
    void (*end_atomic_in_python)(Engine *engine);
    void (*end_noops)(Engine *engine); /* in net/adapter.pxi */
    void (*log_nested_request)(Engine *engine, const Request *request, uint64_t ticks);
    void (*count_error)(Engine *engine, const Command *command, const char *text, size_t size);
    void (*notify_observers)(Engine *engine, const KeyEvent *event);
    void (*record_tracked_read)(Engine *engine, const Request *request);
    int (*queue_request)(Engine *engine, const Request *request);
    int (*redirect_request)(Engine *engine, const Request *request);
    int (*is_importing)(Engine *engine, const Request *request);
    void (*end_asking)(Engine *engine);
    int (*end_transaction)(Engine *engine);
} EngineHooks;

/* The state and counters of the fast path. One per node. */
struct Engine {
    Call call; /* first, so that a handler's `call` leads to the engine */
    EngineHooks hooks;
    void *dispatcher;          /* the Dispatcher of net/dispatcher.pxi */
    PyObject *is_slow_to_free; /* the function of node/keyspace/lazy_free.py */
    PyObject *refuse;          /* `Executor.refuse`, which the Dispatcher owns; NULL if commands are renamed or emulated */

    /* The node */
    const unsigned char *served;   /* one byte per slot: 1 if this node serves it without further checks */
    const unsigned char *readable; /* the same on a replica, for reads by READONLY clients */
    /* One byte per slot: 1 if it is being exported, so Python must see its requests; may be NULL. */
    const unsigned char *migrating;
    int reads_allowed, writes_allowed; /* whether read and write commands may take the fast path now */
    int may_expire;                    /* whether an expired key may be deleted on access */
    int records_access;                /* whether SlowPathFlags.RECORDING_ACCESS is set on the node */
    int must_check_replicas;         /* whether Python must see a command that enters the stream, if a replica may lack it */
    uint64_t time_valid_until_ticks; /* a client's request that begins later needs a new `call.now_ms` */
    int64_t fixed_time_ms;           /* the wall-clock time that a test has set; 0 uses the system's clock */
    int64_t time_offset_ms;          /* what a test has added to the system's clock */
    int64_t *atomic_time_us;         /* `Context.atomic_time_us` */

    /* The current client */
    void *link;          /* its NativeTransport; NULL while the primary's stream is applied */
    const AclRules *acl; /* the permissions of its user; NULL if unrestricted */
    int64_t database_index;
    int readonly;        /* whether it has sent READONLY */
    int is_asking;       /* whether its previous request was ASKING */
    int may_import;      /* whether the running request follows ASKING, and has a key in an importing slot */
    int excluded_traits; /* commands with any of these traits go to Python */
    int has_transaction; /* whether it is in MULTI or watches keys */
    int is_queueing;     /* whether it is in MULTI */
    int is_tracked;      /* whether CLIENT TRACKING is on */
    int receives_pushes; /* whether it is tracked or subscribed */
    Buffer *labels;      /* the labels of its output; NULL unless the shard is synchronous */
    size_t labels_start; /* the offset in `call.out` from which they count */
    int reveals;         /* what the reply to its latest request may reveal */
    int read_slot;       /* the only slot that this request reads, or ANY_SLOT */

    /* Why execute_batch returned early. All refer to the last request that it executed. */
    int must_return;    /* set with each of the following, if the client's state has changed, or if the time is stale */
    int must_log;       /* whether the request at `log_index`, which cost `last_cost`, must be reported */
    int is_blocked;     /* whether it returned BLOCKED */
    int has_ready_keys; /* whether blocked clients must be served */
    int has_lost_reply; /* whether there was no memory for the reply of a request that has run */
    PyObject *deferred; /* if it returned SUSPENDED: the Deferred for its reply; owned */
    int log_index;
    RequestCost last_cost;

    /* Propagation */
    Buffer stream;           /* commands not yet passed to the replication stream, all for one database */
    Buffer rewritten;        /* scratch space for encoding them */
    size_t propagated_bytes; /* the size of all that has been propagated, for measuring what a request adds */
    int has_propagated;      /* whether the current client has added to `stream` since this was last cleared */
    int is_in_script;        /* whether the running command comes from a script */
    int atomic_depth;        /* the number of transactions and scripts that are running */
    Buffer atomic;           /* their commands so far, which are added to `stream` together */
    int atomic_count;        /* the number of commands in `atomic` */
    int is_atomic_in_python; /* whether Python collects them instead, because it has run one of the commands */
    int has_noops;           /* whether `NoopLog` has requests of theirs, and waits for their end */

    /* Eviction */
    int64_t heap_max;          /* if the heap is larger than this, a write must evict first */
    int evict_policy, samples; /* the policy for native eviction (store/eviction.h), and maxmemory-samples */
    uint64_t evict_ticks;      /* how long one write may spend evicting */
    /* Heap size after the last eviction: later writes only hold that level, and `NativeEviction.evict` does the rest. */
    int64_t evict_reached;
    int lazy_eviction; /* whether evictions are propagated as UNLINK instead of DEL */

    /* Statistics */
    int64_t changes, evicted, expired; /* not flushed to Python yet */
    int64_t script_calls;              /* the same, for the commands with keys that scripts have run natively */
    Command *unflushed_commands;       /* head of the list of commands with unflushed counters */
    double ns_per_tick;                /* the unit of ticks_now */
    int tracks_latency;                /* the latency-tracking setting */
    RequestCost log_threshold;         /* requests that reach any of these are reported to Python */
    int timing_group; /* how many quick requests may share a clock reading; 1 if short durations are logged */
    SlotCosts costs;
    int is_cross_slot; /* whether the running script has used keys of several slots, so that none is charged */

    TrackingFilter tracking; /* keys that need invalidation messages */
    Batch batch;
};

/* Return the CPU's timestamp counter, which is three times faster to read than a clock. Where there is none, return
 * nanoseconds. */
static inline uint64_t ticks_now(void) {
#ifdef __x86_64__
    return __builtin_ia32_rdtsc();
#else
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
#endif
}

#endif
