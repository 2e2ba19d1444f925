/* The contract of a fast-path command handler, and the helpers that all handlers use.
 *
 * A handler receives a parsed request. It either completes the request, or declines without changing anything. A declined
 * request is executed by the command's Python handler, which defines the command. A handler here therefore covers only
 * the common case.
 *
 * Every handler declines in these cases, which the comments on the handlers do not repeat:
 * - the reply would be an error (wrong number of arguments, wrong type, invalid number, keys in different slots);
 * - a key has expired but has not been deleted yet;
 * - a key that is to be modified must first be saved for a snapshot by Python;
 * - memory cannot be allocated.
 *
 *      int get_command(Call *call, Request *request) {
 *          uint64_t *bucket;
 *          if (!find_for_read(call, request, &bucket)) return DECLINED;
 *          if (!bucket) return reply_nil(call);
 *          ...
 *          return DONE;
 *      } */
#ifndef HASHSLOT_COMMANDS_HANDLER_H
#define HASHSLOT_COMMANDS_HANDLER_H

#include <Python.h>
#include "store/table.h"

enum { DECLINED = 0, DONE = 1 };

/* A borrowed range of bytes. */
typedef struct {
    const char *data;
    size_t size;
} Slice;

/* A growable byte buffer, such as a client's replies or the replication stream. */
typedef struct {
    char *data;
    size_t size, capacity;
} Buffer;

/* The slow part of buffer_reserve: reallocate the buffer. */
char *buffer_grow(Buffer *buffer, size_t size);

/* Ensure space for `size` more bytes and return where they go, or NULL if out of memory. The caller adds the number of
 * bytes that it wrote to `buffer->size`. */
static inline char *buffer_reserve(Buffer *buffer, size_t size) {
    return buffer->capacity - buffer->size >= size ? buffer->data + buffer->size : buffer_grow(buffer, size);
}

/* Append `size` bytes. Return 0, or -1 if out of memory. */
int buffer_append(Buffer *buffer, const char *text, size_t size);

/* The size limits of small collections, and proto-max-bulk-len. bridge/settings.pxi maps them to their settings. */
typedef struct {
    int64_t hash_entries, hash_value, set_intset, set_entries, set_value, zset_entries, zset_value, list_size;
    int64_t stream_entries, stream_bytes, bulk_max;
} Limits;

typedef struct Command Command;

/* A parsed request. */
typedef struct {
    int argc;
    Slice *argv; /* argv[0] is the command name as sent */
    size_t end;  /* offset of the next request in the input chunk */
    Command *command;
    Table *table;     /* the table of the first key's slot */
    uint64_t hash;    /* the hash of the first key */
    size_t start;     /* offset of this request in the input chunk */
    int is_canonical; /* whether its bytes can be propagated to replicas as they are */
} Request;

/* The node and client state that a handler needs. The handler sets the fields from `hits` on. Apart from `unsaved_key`,
 * they take effect only if it returns DONE; if it declines, whatever it wrote to `out` and `rewritten` is discarded. */
typedef struct {
    SlotTables *slots; /* the client's database */
    const Limits *limits;
    int64_t now_ms;                      /* Unix time of this event-loop iteration */
    int resp;                            /* protocol version: 2 or 3 */
    int propagates;                      /* whether writes must be propagated to replicas or the AOF */
    Buffer *out;                         /* the client's replies */
    PyObject *channels, *patterns;       /* subscriptions: the dicts of node/clients/pubsub.py */
    PyObject *broadcast, *cluster_nodes; /* in cluster mode: Node.broadcast_message, and the list of all nodes */

    int64_t hits, misses; /* keyspace hits and misses of a read */
    int64_t changes;      /* number of changes; the request is not propagated if it is 0 */
    Slice unsaved_key;    /* if `data` is set: a key that Python must save for a snapshot before the handler can run */
    PyObject *chunk;      /* the bytearray that holds the request if it has a long argument, otherwise NULL */
    Slice adopted;        /* if `data` is set: `chunk` has become a value, and is trimmed to this part after the request */
    Buffer rewritten;     /* commands to propagate instead of the request; if empty, the request itself is propagated */
    /* Number of commands in `rewritten`; several are wrapped in MULTI and EXEC. If it is 1 and `rewritten` is empty, the
     * request is propagated although it changed nothing. */
    int rewritten_count;
} Call;

typedef int (*Handler)(Call *call, Request *request);

/* Binds an upper-case command name to its handler. `writes` says whether the command may modify data. */
typedef struct {
    const char *name;
    Handler handler;
    int writes;
} HandlerSpec;

/* Each ends with {0}. */
extern const HandlerSpec STRING_HANDLERS[], KEY_HANDLERS[], HASH_HANDLERS[], LIST_HANDLERS[], SET_HANDLERS[],
    SORTED_SET_HANDLERS[], STREAM_HANDLERS[], PUBSUB_HANDLERS[];

/* Keys ------------------------------------------------------------------------------------------------------------------ */

/* Look up a key and set *bucket to its bucket, or to NULL if it does not exist. Updates the access clock, and counts a
 * hit or miss unless `writes` is set.
 *
 * Return false if the handler must decline: the key has expired, or `writes` is set and a snapshot needs the key saved by
 * Python first. */
int find_key(Call *call, Table *table, uint64_t hash, const Slice *key, int writes, uint64_t **bucket);

/* Like find_key for a read, but without updating the access clock. For metadata commands such as TTL and TYPE. */
int peek_key(Call *call, Table *table, uint64_t hash, const Slice *key, uint64_t **bucket);

/* Shorthands that look up the request's first key. */
static inline int find_for_peek(Call *call, Request *r, uint64_t **bucket) {
    return peek_key(call, r->table, r->hash, &r->argv[1], bucket);
}

static inline int find_for_read(Call *call, Request *r, uint64_t **bucket) {
    return find_key(call, r->table, r->hash, &r->argv[1], 0, bucket);
}

static inline int find_for_write(Call *call, Request *r, uint64_t **bucket) {
    return find_key(call, r->table, r->hash, &r->argv[1], 1, bucket);
}

/* Return whether all keys of a request, which are every `step`-th argument, are in one slot. If not, Python reports the
 * error. */
int keys_share_slot(const Call *call, const Request *r, int step);

/* Give a key a value of `size` bytes and return where the caller must write it. Return NULL if out of memory (nothing is
 * changed).
 *
 * bucket: the result of find_key.
 * expire_at: Unix ms, or -1 for no expiry.
 * old_entry: if given, receives the previous entry, which the caller frees with entry_free after reading it. Otherwise
 *   the previous entry is freed here.
 *
 * Do not use this to replace a value that is slow to free: see is_quick_to_free. */
char *store_value(Call *call, Table *table, uint64_t hash, const Slice *key, uint64_t *bucket, unsigned kind, size_t size,
                  int64_t expire_at, Entry **old_entry);

/* Delete a key and free its value, which must be quick to free. */
void remove_key(Call *call, Table *table, uint64_t hash, uint64_t *bucket);

/* Replies: each returns DONE, or DECLINED if out of memory -------------------------------------------------------------- */

int reply_raw(Call *call, const char *line, size_t size); /* bytes that are already RESP, such as "+OK\r\n" */
int reply_integer(Call *call, int64_t number);
int reply_bulk(Call *call, const char *text, size_t size);
int reply_nil(Call *call);                  /* for a missing value */
int reply_array(Call *call, int64_t count); /* the header only; the elements follow */
int reply_map(Call *call, int64_t pairs);   /* %N in RESP3, an array of 2N in RESP2 */
int reply_set(Call *call, int64_t count);   /* ~N in RESP3, an array in RESP2 */

/* Arguments ------------------------------------------------------------------------------------------------------------- */

/* Write an integer in decimal and return its length, which is at most 20. */
int format_int64(char *to, int64_t number);

/* Parse an int64. Return false unless `text` is its canonical decimal form. */
int parse_int64(const char *text, size_t size, int64_t *number);

/* Return whether an argument equals the upper-case `keyword`, ignoring case. */
int is_keyword(const Slice *arg, const char *keyword);

/* Start a command of `count` arguments that is propagated instead of the request. Return -1 if out of memory. */
int propagate_begin(Call *call, int count);

/* Append one argument to the command started by propagate_begin. Return -1 if out of memory. */
int propagate_arg(Call *call, const char *text, size_t size);

#endif
