/* A parsed request, the state in which it runs, and the functions that write its reply.
 *
 * Commands have their handler in Python, and net/adapter.pxi calls it. Only the commands that drive the dispatcher, such as
 * MULTI, SUBSCRIBE and EVAL, also have a native handler. It either completes the request, or declines without changing
 * anything, and the Python handler then runs. It declines whenever the reply would be an error, or memory is short.
 *
 * All C code reports results in one way. A function that can only succeed or fail returns true or false, and DONE and
 * DECLINED equal those. A function that has a count or a third outcome to report returns a negative number if it fails. */
#ifndef HASHSLOT_BRIDGE_CALL_H
#define HASHSLOT_BRIDGE_CALL_H

#include <Python.h>
#include "generated/constants.h"
#include "store/table.h"

/* How a request ends. SUSPENDED means that its reply is a `Deferred`. */
enum { DECLINED = 0, DONE = 1, BLOCKED = 2, SUSPENDED = 3 };

/* A borrowed range of bytes. */
typedef struct {
    const char *data;
    size_t size;
} Slice;

/* A growable byte buffer, such as a client's replies or the replication stream. */
typedef struct {
    char *data;
    size_t size, capacity;
    int is_scratch;
} Buffer;

/* The initializer of every static buffer. Its contents are not needed between requests, and no handler frees it. */
#define SCRATCH_BUFFER {.is_scratch = 1}

/* Free a buffer, and leave it empty, if it is too large to keep for reuse. */
void buffer_release_if_large(Buffer *buffer);

/* Call buffer_release_if_large for every scratch buffer. No request may be running. */
void release_scratch_buffers(void);

/* The slow part of buffer_reserve: reallocate the buffer. */
char *buffer_grow(Buffer *buffer, size_t size);

/* Ensure space for `size` more bytes and return where they go, or NULL if out of memory. The caller adds the number of
 * bytes that it wrote to `buffer->size`. */
static inline char *buffer_reserve(Buffer *buffer, size_t size) {
    return buffer->capacity - buffer->size >= size ? buffer->data + buffer->size : buffer_grow(buffer, size);
}

/* Append `size` bytes. Return false if out of memory. */
bool buffer_append(Buffer *buffer, const char *text, size_t size);

/* The settings that C code depends on, most of them size limits. bridge/settings.pxi maps them to their names. */
typedef struct {
    int64_t hash_entries, hash_value, set_intset, set_entries, set_value, zset_entries, zset_value, list_size;
    int64_t bulk_max, lazy_expire;
} Limits;

typedef struct Command Command;

/* A parsed request. */
typedef struct {
    int argc;
    Slice *argv; /* argv[0] is the command name as sent */
    size_t end;  /* offset of the next request in the input chunk */
    Command *command;
    int first_key;    /* the index in `argv` of the first key, or 0 if there is none */
    Table *table;     /* the table of the first key's slot, or NULL if there is no key */
    uint64_t hash;    /* the hash of the first key */
    size_t start;     /* offset of this request in the input chunk */
    int is_canonical; /* whether its bytes can be propagated to replicas as they are */
    int is_inline;    /* whether it came as a line of text; set only in a batch */
} Request;

/* The state of the node and the client in which a request runs. */
typedef struct {
    SlotTables *slots; /* the client's database */
    const Limits *limits;
    int64_t now_ms;   /* Unix time, at most a millisecond old when the request began */
    int resp;         /* protocol version: 2 or 3 */
    int propagates;   /* whether writes must be propagated to replicas or the AOF */
    int may_block;    /* false inside MULTI and scripts */
    int is_retry;     /* whether this is the retry of a blocked client's request */
    int is_observed;  /* whether anything needs to know of changes to keys */
    Buffer *out;      /* the client's replies */
    PyObject *client; /* the Client whose request this is */
    void *scripting;  /* the state of the script engine */
    PyObject *chunk;  /* the bytearray that holds the request if it has a long argument, otherwise NULL */

    /* A native handler sets these. */
    int must_propagate; /* whether the request is propagated */
    int failed;         /* see reply_error */
} Call;

typedef int (*Handler)(Call *call, Request *request);

/* The flags of a command. */
enum {
    CMD_WRITE = 1,     /* may modify data */
    CMD_HAS_FIELD = 2, /* argv[2] is a field or member, which is prefetched if the key holds a field table */
    CMD_SCRIPT = 4,    /* runs other commands with dispatch_script_call (net/dispatch.h) */
};

/* Binds an upper-case command name, such as "MULTI" or "CLIENT|CACHING", to a native handler. The arity and the key
 * positions come from the command's declaration in Python. */
typedef struct {
    const char *name;
    Handler handler;
    int flags;
} HandlerSpec;

/* Add a table of handlers, which ends with {0}, to the engine. */
void register_handlers(const HandlerSpec *table);

/* Register a table when the module is loaded. Write this after the table, without a semicolon. */
#define REGISTER_HANDLERS(table)                                                                                            \
    __attribute__((constructor)) static void register_##table(void) { register_handlers(table); }

/* Return the hash of the key at argv[index]. */
static inline uint64_t key_hash_at(const Request *r, int index) {
    return index == r->first_key ? r->hash : hash_bytes(r->argv[index].data, r->argv[index].size);
}

/* A change of a key, and the name of its keyspace event. That string must live as long as the process. */
typedef struct {
    Slice key;
    const char *name;
} KeyEvent;

/* Replies: each returns DONE, or DECLINED if out of memory -------------------------------------------------------------- */

int reply_raw(Call *call, const char *line, size_t size); /* bytes that are already RESP, such as "+OK\r\n" */
int reply_ok(Call *call);
int reply_integer(Call *call, int64_t number);
int reply_bulk(Call *call, const char *text, size_t size);
int reply_nil(Call *call); /* for a missing value */
int reply_null_array(Call *call);
int reply_array(Call *call, int64_t count); /* the header only; the elements follow */
int reply_map(Call *call, int64_t pairs);   /* %N in RESP3, an array of 2N in RESP2 */
int reply_set(Call *call, int64_t count);   /* ~N in RESP3, an array in RESP2 */
/* reply_double is in algorithms/doubles.h. */

static inline int reply_slice(Call *call, const Slice *text) { return reply_bulk(call, text->data, text->size); }

/* Reply with an error, such as "ERR no such key", and count it in INFO. `text` must not contain CR or LF. */
int reply_error(Call *call, const char *text, size_t size);

/* Append a RESP type byte, a number and CRLF, or a bulk string, to any buffer. Return false if out of memory. */
bool append_header(Buffer *out, char type, int64_t number);
bool append_bulk(Buffer *out, const char *text, size_t size);

/* Arguments ------------------------------------------------------------------------------------------------------------- */

/* Write an integer in decimal and return its length, which is at most 20. */
int format_int64(char *to, int64_t number);

/* Parse an int64. Return false unless `text` is its canonical decimal form. */
int parse_int64(const char *text, size_t size, int64_t *number);

/* Parse argv[index] as an int64. Return false if it is missing or not canonical. */
static inline int parse_int_arg(const Request *r, int index, int64_t *number) {
    return index < r->argc && parse_int64(r->argv[index].data, r->argv[index].size, number);
}

/* Return whether an argument equals the upper-case `keyword`, ignoring case. */
int is_keyword(const Slice *arg, const char *keyword);

#endif
