/* The native way of a request in C: from a client's bytes to the reply in its buffer. No socket and no Python call is in here.
 *
 * Up to BATCH requests are read first, and the memory that they will look at is asked for; then they run. Whatever can not
 * run here ends the run: `serve_requests` says how far it came, and the caller takes that request to Python.
 */
#ifndef HASHSLOT_REQUESTS_H
#define HASHSLOT_REQUESTS_H
#include "net/tracking.h"
#include "commands/handler.h"
#include "net/acl.h"

enum {
    BATCH = 32, ARGUMENTS = 4096, AWAITED = 4,
    REPLIES_ENOUGH = 1 << 20    /* a client that has so many bytes to take is served no further in this turn: it may not read them */
};

/* What the native way knows of a command. Those without a handler share one that is called NOT_NATIVE. */
struct Command {
    const char *name;            /* in upper case */
    Handler handler;
    int writes, has_key;
    int has_field;               /* whether it may name a field or a member behind its key */
    int args_min, args_max;      /* with the name */
    int keys_end, keys_step;     /* its keys are the arguments from 1 on to this one (0 and below: from the end), so far apart */
    PyObject *python;            /* its node.engine.registry.Command, of which the command table holds a reference */
    PyObject *words;             /* [name], what a client's last request is said to be; owned */
    int64_t calls, ticks;        /* what Python has not been told yet */
    int is_quick;                /* it does little, however much there is */
    uint64_t *spans;             /* how many calls took how long: node/engine/spans.py; NULL until Python has made them */
    Command *next;               /* the next one that has something to tell */
};
extern Command NOT_NATIVE;

/* The number of the argument behind a request's last key. */
static inline int keys_end(const Request *r) { return r->command->keys_end + (r->command->keys_end > 0 ? 0 : r->argc); }

/* A command by its name as sent. Which spelling leads to which command is remembered in a small table, which a new spelling
 * may push out of its place. */
Command *command_named(const Text *name);
/* Other commands have native handlers than before (`python` is set for them): look all names up anew. */
void forget_spellings(void);
/* All commands that have a native handler; how many there are. Their facts are Python's to fill in: `python` is NULL before. */
int all_commands(Command **first);
/* All tables of native handlers, and NULL behind them. */
extern const Native *const GROUPS[];

/* What there is to read: a whole request, the beginning of one, or something that only Python's parser reads. */
enum Reading { WHOLE, UNFINISHED, ODD };

typedef struct {
    Request requests[BATCH];
    int count;
    enum Reading next;               /* what comes behind them; said only where `count` is 0 */
    size_t missing;                  /* where that is UNFINISHED: how much of the argument at hand is still to come, 0 if unknown */
    Text arguments[ARGUMENTS];
} Batch;

/* What a request took, or has to take to be logged: time in ticks, bytes. */
typedef struct { uint64_t ticks, request, reply; } Notable;

/* What each slot has cost, of which the numbers are Python's (node/stats/slot_stats.py). ns: NULL when nobody counts. copies: how
 * many replicas get what is written. */
typedef struct { uint64_t *ns, *received, *sent; size_t copies; } SlotCosts;

/* What serving needs and counts. One per node. */
typedef struct {
    Call call;
    const unsigned char *served;     /* one byte a slot: 1 where this node serves it with nothing more to ask */
    const unsigned char *readable;   /* the same of a replica, for those who read and have said READONLY */
    const unsigned char *watched;    /* one byte a slot: 1 where Python has to see what is asked, for the slot is on its way to another node; NULL: nowhere */
    int readonly;                    /* whether the client has */
    const Granted *granted;          /* what its user may do; NULL: everything */
    int reads, writes;               /* whether commands that read, and those that write, may run natively just now */
    PyObject *awaited[AWAITED];      /* dicts of keys, as (database, key), of whose changes somebody in Python wants to hear */
    int awaited_count;
    PyObject *database;              /* the number of the client's */
    int64_t hits, misses, changes;   /* what Python has not been told yet */
    int64_t evicted;
    int64_t heap_max;                /* what tables may take; when they take more, a write has to make room first */
    int evicts, samples;             /* the policy by which that may be done here (eviction.h), and `maxmemory-samples` */
    uint64_t evict_ticks;            /* how long one write may be busy with it */
    int64_t evict_reached;           /* what they took when one had done so: the next one keeps to that, and `Service.evict` goes on */
    int removes_lazily;              /* whether replicas are told UNLINK */
    Cached cached;                   /* of which keys clients that cache have to be told */
    double ns_per_tick;              /* how long the unit of `ticks_now` is */
    int counts_spans;                /* `latency-tracking` */
    Notable notable;                 /* from where on Python wants to hear of a request */
    int together;                    /* so many quick requests may share a reading of the clock: 1 when it is told of short times */
    int is_notable;                  /* it has to be told of a request that was just run, number `noted`: `last` says more */
    int noted;
    Notable last;
    SlotCosts costs;
    Command *touched;                /* the first command that has something to tell */
    Buffer stream;                   /* what replicas have not been told yet: requests on one database */
    Batch batch;
} Engine;

/* Read requests from `chunk`, of which `at` bytes are done, into the batch. */
void read_requests(Engine *engine, const char *chunk, size_t size, size_t at);
/* What a client has sent, and where the key of its first request is: `ask_for_first` finds that out. */
typedef struct { const char *chunk; ptrdiff_t size; const Slots *slots; const Table *table; uint64_t hash; } Sent;
/* Several clients have sent something: ask for the memory that their first requests will look at, as `read_requests` does for those
 * of one client. */
void ask_for_first(Engine *engine, Sent *sent, int count);
/* Run the batch's requests, which lie in `chunk`, from number `from` on. Returns the number of the first that has to go to
 * Python; `count` for none. Behind a notable one it returns as well, with `is_notable` set. */
int serve_requests(Engine *engine, int from, const char *chunk);
/* Run one request that lies in no chunk, as a script asks for it: only `argc` and `argv` are set. table: of the only slot that it
 * may touch, NULL for any. False when it is for Python: then nothing has happened. */
int serve_one(Engine *engine, Request *request, const Table *table);
/* Count calls that took so many ticks each in a command's `spans`. */
void count_spans(const Engine *engine, uint64_t *spans, uint64_t ticks, int calls);
/* Evict keys until tables take no more than they may, or that has taken long. False when it is for Python. */
int make_room(Engine *engine);
/* Whether a request is for Python in any case. */
int is_for_python(const Engine *engine, const Request *request);

/* Time in units of the processor's own counter, which is read three times as fast as a clock; nanoseconds elsewhere. */
uint64_t ticks_now(void);

#endif
