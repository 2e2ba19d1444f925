/* What a request is while the native way serves it, and how a command's handler looks.
 *
 * A handler gets a parsed request and either does all of it, or declines and has changed nothing: then the command's
 * Python handler, which defines the command, serves it. So a handler here is written for the usual case alone, and whatever
 * makes it hesitate (an option it does not know, a wrong type, an error to tell) is a reason to decline.
 *
 *     int get_text(Call *call, Request *request) {
 *         uint64_t *at;
 *         if (!find_to_read(call, request, &at)) return DECLINED;
 *         if (!at) return reply_nil(call);
 *         ...
 *         return DONE;
 *     }
 */
#ifndef HASHSLOT_ENGINE_H
#define HASHSLOT_ENGINE_H

#include <Python.h>
#include "store/table.h"

enum { DECLINED = 0, DONE = 1 };

typedef struct { const char *at; size_t size; } Text;

/* Bytes that grow: replies, and what the replication stream is told. */
typedef struct { char *at; size_t size, room; } Buffer;
char *buffer_grow(Buffer *buffer, size_t size);
/* Room for `size` more bytes; NULL without memory. The caller adds to `buffer->size` what it has written. */
static inline char *buffer_room(Buffer *buffer, size_t size) {
    return buffer->room - buffer->size >= size ? buffer->at + buffer->size : buffer_grow(buffer, size);
}
int buffer_add(Buffer *buffer, const char *text, size_t size);      /* 0, or -1 without memory */

/* The settings of the same names. */
typedef struct {
    int64_t hash_entries, hash_value, set_intset, set_entries, set_value, zset_entries, zset_value, list_size;
    int64_t stream_entries, stream_bytes, bulk_max;
} Limits;

typedef struct Command Command;

typedef struct {
    int argc;
    Text *argv;           /* [0]: the command's name as sent */
    size_t end;           /* where the next request begins in the chunk */
    Command *command;
    Table *table;         /* of the slot of the request's first key */
    uint64_t hash;        /* of that key */
    size_t start;         /* where it begins in the chunk */
    int is_canonical;     /* whether its bytes are those in which replicas would be told it */
} Request;

/* Everything about the node and the client that a handler may need. The fields of the last part are the handler's to set, and
 * count only when it returns DONE; what it wrote into `out` and `told` before it declined is taken back. */
typedef struct {
    Slots *slots;         /* the client's database */
    const Limits *limits;
    int64_t now_ms;       /* unix time of the loop turn */
    int resp;             /* 2 or 3 */
    int feeds;            /* whether replicas want to hear of changes */
    Buffer *out;          /* the client's replies */
    PyObject *channels, *patterns;   /* who listens, as node/clients/pubsub.py has it */
    PyObject *spread, *members;   /* in a cluster: Node.spread, and a list of all nodes */

    int64_t hits, misses; /* keys that a reading command found, or did not */
    int64_t changes;      /* how many changes were made; none: nothing goes to replicas */
    Text unwritten;       /* with `at` set: the key that a snapshot has to have before the handler can go on, which Python writes */
    PyObject *chunk;      /* the bytearray in which the request has come, if an argument is long; else NULL */
    Text adopted;         /* with `at` set: that has become the value of a key, of which only this part is left after the request */
    Buffer told;          /* requests for the replicas in place of the one that came; empty: that one as it came */
    int told_count;       /* how many: several take effect together. 1 with `told` empty: the one that came, though it changes nothing */
} Call;

typedef int (*Handler)(Call *call, Request *request);

/* Which handler a command has, by its name in upper case; NULL where there is none. `writes`: whether it may change data. */
typedef struct { const char *name; Handler handler; int writes; } Native;
extern const Native STRINGS[], KEYS[], HASHES[], LISTS[], SETS[], SORTED_SETS[], STREAMS[], PUBSUB[];      /* each ends with {0} */

/* Keys --------------------------------------------------------------------------------------------------------------- */

/* Find a key. False when only Python may deal with it: its time has come, or (to write) a snapshot still awaits it.
 * *at: where its word stands, NULL when there is no such key; word_entry(**at) is the entry. Reading counts a hit or a miss. */
int find_key(Call *call, Table *table, uint64_t hash, const Text *key, int writes, uint64_t **at);
/* The same to read what is told about a key (TTL, TYPE), which does not count as using it. */
int peek_key(Call *call, Table *table, uint64_t hash, const Text *key, uint64_t **at);
static inline int find_to_peek(Call *call, Request *r, uint64_t **at) { return peek_key(call, r->table, r->hash, &r->argv[1], at); }
static inline int find_to_read(Call *call, Request *r, uint64_t **at) { return find_key(call, r->table, r->hash, &r->argv[1], 0, at); }
static inline int find_to_write(Call *call, Request *r, uint64_t **at) { return find_key(call, r->table, r->hash, &r->argv[1], 1, at); }
/* Whether a request's keys, which are every `step`-th argument, are all in one slot; else it is an error, which Python tells. */
int are_in_one_slot(const Call *call, const Request *r, int step);

/* Give a key a value of `size` bytes, which the caller fills at once; NULL without memory, and nothing has changed.
 * at: what find_key said. deadline: unix ms, -1 for none. `before`, if given, gets the old entry, which the caller then has to
 * entry_free when it has read it; without it the old entry is freed here. A value that takes long to free (an OBJECT) is
 * for Python to replace. */
char *store_value(Call *call, Table *table, uint64_t hash, const Text *key, uint64_t *at, unsigned kind, size_t size,
                  int64_t deadline, Entry **before);
/* Remove a key; the same about its value. */
void remove_key(Call *call, Table *table, uint64_t hash, uint64_t *at);

/* Replies: each returns DONE, or DECLINED without memory ---------------------------------------------------------------- */

int reply_line(Call *call, const char *line, size_t size);         /* bytes as they are, "+OK\r\n" */
int reply_number(Call *call, int64_t number);
int reply_text(Call *call, const char *text, size_t size);
int reply_nil(Call *call);                                           /* for a missing value */
int reply_array(Call *call, int64_t count);                          /* its elements follow */
int reply_map(Call *call, int64_t pairs);                            /* %N for RESP3, an array of 2N for RESP2 */
int reply_set(Call *call, int64_t count);                            /* ~N for RESP3, an array for RESP2 */

/* Numbers -------------------------------------------------------------------------------------------------------------- */

int write_number(char *to, int64_t number);                          /* decimal digits; how many bytes, 20 at the most */
int read_number(const char *text, size_t size, int64_t *number);     /* whether it is the canonical form of a signed 64-bit one */

/* Whether an argument is this word (upper case letters) in any case. */
int is_word(const Text *text, const char *word);

/* Tell replicas a request in other words: told_begin(call, 3), then three times told_text. -1 without memory. */
int told_begin(Call *call, int count);
int told_text(Call *call, const char *text, size_t size);

#endif
