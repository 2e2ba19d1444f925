/* Keys as they stand in an RDB, written from entries and read into them without a Python object in between.
 *
 * node/persistence/encodings/ defines the bytes. What is usual is done here, strings and small collections; for all else both
 * functions leave the key to Python. */
#ifndef HASHSLOT_RDB_H
#define HASHSLOT_RDB_H
#include "commands/handler.h"

enum { RDB_STRING = 0, RDB_SET_TABLE = 2, RDB_INTSET = 11, RDB_HASH = 16, RDB_ZSET = 17, RDB_LIST = 18, RDB_STREAM = 19, RDB_SET = 20 };
enum { RDB_IDLE = 0xf8, RDB_FREQUENCY = 0xf9, RDB_EXPIRES = 0xfc, RDB_LZF = 0xc3 };

/* How values are written: `SaveOptions`. compress: strings of up to so many bytes. noted: whose keys these are if it is written too when they were used, or how often, as
 * far as the policy goes by that; NULL: it is not. */
typedef struct { size_t compress; int version; int64_t hash_entries, hash_value; const Slots *noted; } RdbForm;

/* Add a key with its deadline and its value. 1 when that is done, 0 when Python has to do it, -1 without memory. */
int rdb_write(Buffer *out, const Entry *e, const RdbForm *form);

/* What a walk has of keys that changed before it came to them, as they were. */
typedef struct Early { Buffer out; RdbForm form; int64_t keys; } Early;
int rdb_keep_early(Slots *slots, uint64_t walk, const RdbForm *form);       /* 0, or -1 without memory. walk: its bit */
Early *rdb_early(const Slots *slots, uint64_t walk);                        /* NULL when Python writes them */
void rdb_drop_early(Slots *slots, uint64_t walk);
/* A key is about to change: write it for all walks that await it. 1 when that is done, -1 when Python can do it (`before_change`),
 * 0 when the command itself is for Python. */
int rdb_write_early(Slots *slots, uint64_t *at);

/* Put keys into their tables from `at` on, for as long as each is whole, usual, new and not past its deadline. Where it stopped.
 * now_ms: -1 lets no key be past its deadline. keys: how many there were is added to it. */
const char *rdb_read(Slots *slots, const Limits *limits, const char *at, const char *end, int64_t now_ms, int64_t *keys);

/* For the two above: strings in any form, and streams. Writing gives -1 without memory, reading 0 when the bytes end or say
 * something else. `made` holds a string that is not there as it is. */
typedef struct { const uint8_t *at, *end; } Input;
static inline int input_has(const Input *in, size_t size) { return (size_t)(in->end - in->at) >= size; }

int rdb_add_length(Buffer *out, uint64_t length);
int rdb_add_number(Buffer *out, int64_t number);
int rdb_add_string(Buffer *out, const char *text, size_t size, size_t compress);    /* compress: as in an RdbForm */
int rdb_write_stream(Buffer *out, const char *packed, const RdbForm *form);     /* results as of rdb_write */

int rdb_read_length(Input *in, uint64_t *length);
int rdb_read_number(Input *in, int64_t *number);                                /* a string that stands as a number */
int rdb_read_string(Input *in, Text *text, Buffer *made);
int rdb_read_stream(Input *in, Buffer *packed);

#endif
