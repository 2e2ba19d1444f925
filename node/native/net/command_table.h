/* The table of all commands, with or without a native handler, and how to find the keys of a request. Python's
 * declarations (node/protocol/registry.py) are copied into it by bridge/commands.pxi. */
#ifndef HASHSLOT_NET_COMMAND_TABLE_H
#define HASHSLOT_NET_COMMAND_TABLE_H
#include "bridge/call.h"

enum { COMMANDS_MAX = 768, COMMAND_NAME_MAX = 40, KEY_SPECS_MAX = 2 };

/* The fields of `KeySpec` in node/protocol/registry.py. `count_at` is -1 and `keyword` is empty if unused. */
typedef struct {
    int begin, last, step, limit, count_at, first_at;
    char keyword[12];
} KeySpec;

/* A command's metadata and counters. */
struct Command {
    Handler handler;        /* its native handler; NULL if it has none */
    int flags;              /* those of its HandlerSpec; without a handler, CMD_WRITE if it may write */
    int args_min, args_max; /* including the command name */
    int key_index;          /* the position of its only key; 0 if it has no keys; -1 if the key specs must be applied */
    int is_quick;           /* its cost is small and independent of the size of the data */
    int traits;             /* see below */
    int reveals;            /* what its reply may reveal (net/output_labels.h) */
    int replica_level;      /* the `FeatureLevel` that a replica needs to apply it, or LEVEL_OF_PAYLOAD */
    int checked_args_min;   /* that of its Python Command */
    int stored_first, stored_last; /* the positions, in steps of two, of the strings that it stores; 0 if there are none */
    PyObject *python;              /* its Python Command, borrowed from the command table; NULL if renamed or disabled */
    PyObject *last_request;        /* the tuple (name,), recorded as a client's last request; owned */
    int64_t calls, ticks;          /* not flushed to Python yet */
    int64_t direct_calls;          /* those of `calls` in which its Python handler has left the fast path */
    uint64_t *histogram;           /* latency buckets (node/protocol/histogram.py); NULL until Python has created them */
    Command *next;                 /* the next command with unflushed counters */
    int spec_count;
    KeySpec specs[KEY_SPECS_MAX];
    char name[COMMAND_NAME_MAX]; /* in upper case, such as "GET" or "XGROUP|CREATE" */
};

/* What a command's declaration in Python implies for the dispatcher. */
enum {
    IS_CONTAINER = 1,     /* argv[1] names a subcommand */
    HAS_UNKNOWN_KEYS = 2, /* only Python can find all its keys */
    IS_NOSCRIPT = 4,
    IS_QUEUEABLE = 8,  /* inside MULTI it is queued, and a native EXEC can run it, in Python if necessary */
    IS_TRACKABLE = 16, /* CLIENT TRACKING records the keys that it reads */
    IS_BLOCKING = 32,
    IS_REFUSED_IN_PYTHON = 64,  /* refusing it has side effects, so that only the executor may do that */
    NEEDS_CONNECTION = 128,     /* its handler changes the client's state or runs a script */
    NOT_WHILE_SUBSCRIBED = 256, /* a subscribed RESP2 client may not send it, or gets a different reply */
    IS_MULTI = 512,
    IS_EXEC = 1024,
    ENDS_TRANSACTION = 2048, /* EXEC and DISCARD */
    MAY_REPLICATE = 4096,    /* it is no write, but may be propagated, so a read-only script may not call it */
    /* The kinds of `DirectCall` (node/engine/direct_calls.py). A command has at most one. */
    IS_DATA = 1 << 17,
    IS_PLAIN = 1 << 13,
    READS_STATISTICS = 1 << 24,
    CHANGES_OWN_CLIENT = 1 << 25,
    IS_STATEFUL = 1 << 14,
    IS_CALLED_DIRECTLY = IS_DATA | IS_PLAIN | READS_STATISTICS | CHANGES_OWN_CLIENT | IS_STATEFUL,
    WRITES_IN_PYTHON = 1 << 15, /* it is admitted as a write, even if its native handler only reads */
    COUNTS_AS_ACCESS = 1 << 16, /* it updates the LRU and LFU data of its keys */
    IMPLIES_ASKING = 1 << 20,
    NAMES_DATABASE = 1 << 21, /* it may have the number of a database among its arguments */
    READS_ONE_SLOT = 1 << 22,
};

/* The `replica_level` of RESTORE, whose payload decides. */
enum { LEVEL_OF_PAYLOAD = 100 };

/* Stands for a name that only Python can resolve or reject. */
extern Command UNKNOWN_COMMAND;

/* All commands. A command keeps its index for the life of the process. */
extern Command command_table[COMMANDS_MAX];
extern int command_count;

/* Return the command with the upper-case `name`, adding it if it is new. Return NULL if it does not fit. */
Command *declare_command(const char *name);

/* Return the command or subcommand that a request names, or &UNKNOWN_COMMAND. */
Command *lookup_command(const Slice *argv, int argc);

/* Clear the cache of lookup_command. Call this when the `python` field of any command changes. */
void clear_command_cache(void);

/* The positions of keys in a request: from `first` up to, but not including, `end`. */
typedef struct {
    int first, end, step;
} KeyRange;

/* Return the keys that the key spec number `spec` of a request's command finds. */
KeyRange find_key_range(const Request *r, int spec);

/* Run the statement that follows for the position `index` of each key of the request `r`. `break` does not end it. */
#define FOR_EACH_KEY(r, index)                                                                                              \
    for (int spec_ = 0; spec_ < (r)->command->spec_count; spec_++)                                                          \
        for (KeyRange range_ = find_key_range(r, spec_); range_.step; range_.step = 0)                                      \
            for (int index = range_.first; index < range_.end; index += range_.step)

/* Return the position of the first key of a request whose `key_index` is -1, or 0 if it has none. */
int find_first_key(const Request *r);

/* Set the `first_key`, `table` and `hash` of a request whose `command` is set. */
static inline void locate_first_key(const SlotTables *slots, Request *r) {
    int index = r->command->key_index;
    r->first_key = index = index < 0 ? find_first_key(r) : index < r->argc ? index : 0;
    r->table = index ? table_for_key(slots, r->argv[index].data, r->argv[index].size) : NULL;
    if (index) r->hash = hash_bytes(r->argv[index].data, r->argv[index].size);
}

/* Return whether all keys of a request, which must have one, are in the slot of the first. */
int has_single_slot(const SlotTables *slots, const Request *r);

#endif
