/* The fast path of a request in C: from a client's bytes to the reply in its buffer. Sockets and the slow path are
 * handled in Cython (net/service.pxi).
 *
 * Up to BATCH_MAX requests are parsed first, and the memory that they will touch is prefetched. Then they are executed. A
 * request that cannot run here ends the run: execute_batch returns its index, and the caller passes it to Python. */
#ifndef HASHSLOT_NET_REQUESTS_H
#define HASHSLOT_NET_REQUESTS_H
#include "net/tracking.h"
#include "commands/handler.h"
#include "net/acl.h"
#include "net/command_table.h"

enum {
    BATCH_MAX = 32,
    BATCH_ARGS_MAX = 4096,
    OBSERVERS_MAX = 4,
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
    Slice arguments[BATCH_ARGS_MAX];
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

/* The state and counters of the fast path. One per node. */
typedef struct {
    Call call;
    PyObject *channels, *patterns;       /* subscriptions: the dicts of node/clients/pubsub.py */
    PyObject *broadcast, *cluster_nodes; /* in cluster mode: Node.broadcast_message, and the list of all nodes */
    const unsigned char *served;         /* one byte per slot: 1 if this node serves it without further checks */
    const unsigned char *readable;       /* the same on a replica, for reads by READONLY clients */
    /* One byte per slot: 1 if it is being exported, so Python must see its requests; may be NULL. */
    const unsigned char *migrating;
    int readonly;                           /* whether the current client has sent READONLY */
    const AclRules *acl;                    /* the permissions of the client's user; NULL if unrestricted */
    int reads_allowed, writes_allowed;      /* whether read and write commands may take the fast path now */
    PyObject *observed_keys[OBSERVERS_MAX]; /* dicts keyed by (database, key): keys whose changes Python observes */
    int observer_count;
    PyObject *database;            /* the index of the client's database */
    int64_t hits, misses, changes; /* not flushed to Python yet */
    int64_t evicted;
    int64_t heap_max;          /* if the heap is larger than this, a write must evict first */
    int evict_policy, samples; /* the policy for native eviction (store/eviction.h), and maxmemory-samples */
    uint64_t evict_ticks;      /* how long one write may spend evicting */
    /* Heap size after the last eviction: later writes only hold that level, and `NativeEviction.evict` does the rest. */
    int64_t evict_reached;
    int lazy_eviction;         /* whether evictions are propagated as UNLINK instead of DEL */
    TrackingFilter tracking;   /* keys that need invalidation messages */
    double ns_per_tick;        /* the unit of ticks_now */
    int tracks_latency;        /* the latency-tracking setting */
    RequestCost log_threshold; /* requests that reach any of these are reported to Python */
    int timing_group;          /* how many quick requests may share a clock reading; 1 if short durations are logged */
    int must_log;              /* whether the request at `log_index`, which cost `last_cost`, must be reported */
    int log_index;
    RequestCost last_cost;
    SlotCosts costs;
    Command *unflushed_commands; /* head of the list of commands with unflushed counters */
    Buffer stream;               /* commands not yet passed to the replication stream, all for one database */
    Batch batch;
} Engine;

/* Parse requests from `chunk`, starting at `offset`, into the engine's batch, and prefetch their keys. */
void parse_batch(Engine *engine, const char *chunk, size_t size, size_t offset);

/* Bytes received from one client. prefetch_first_requests fills in the table and hash of the first request's key. */
typedef struct {
    const char *chunk;
    ptrdiff_t size;
    const SlotTables *slots;
    const Table *table;
    uint64_t hash;
} ReceivedChunk;

/* Prefetch the key of the first request of each of `count` clients, as parse_batch does for one client's pipeline. */
void prefetch_first_requests(Engine *engine, ReceivedChunk *chunks, int count);

/* Execute the batch, which was parsed from `chunk`, starting at index `from`. Return the index of the first request that
 * must go to Python, or the batch's `count`. Also returns early, with `must_log` set, after a request that must be
 * logged. */
int execute_batch(Engine *engine, int from, const char *chunk);

/* Execute one command called by a script. Only `argc` and `argv` of the request must be set. `table` is the only slot
 * that it may access, or NULL for any. Return false if it must go to Python (nothing is changed). */
int execute_script_call(Engine *engine, Request *request, const Table *table);

/* Add `calls` calls of `ticks` each to a command's latency histogram. */
void record_latency(const Engine *engine, uint64_t *histogram, uint64_t ticks, int calls);

/* Evict keys until the heap is within its limit or the time budget is used up. Return false if Python must evict instead. */
int evict_keys(Engine *engine);

/* Return whether a request must go to Python without trying its native handler. */
int needs_slow_path(const Engine *engine, const Request *request);

/* Return the CPU's timestamp counter, which is three times faster to read than a clock. Where there is none, return
 * nanoseconds. */
uint64_t ticks_now(void);

#endif
