/* Converts between entries and RDB records without creating Python objects.
 *
 * node/persistence/encodings/ defines the format. Only strings and small collections are handled here; all other keys are
 * left to Python. */
#ifndef HASHSLOT_RDB_RDB_H
#define HASHSLOT_RDB_RDB_H
#include "commands/handler.h"

enum {
    RDB_STRING = 0,
    RDB_SET_TABLE = 2,
    RDB_INTSET = 11,
    RDB_HASH = 16,
    RDB_ZSET = 17,
    RDB_LIST = 18,
    RDB_STREAM = 19,
    RDB_SET = 20
};

enum { RDB_IDLE = 0xf8, RDB_FREQUENCY = 0xf9, RDB_EXPIRES = 0xfc, RDB_LZF = 0xc3 };

/* How values are written; see `SaveOptions`.
 *
 * compress_max: strings of up to this many bytes are compressed.
 * access_source: if not NULL, each key's idle time or frequency is written too, according to the clock and policy of
 *   these tables. */
typedef struct {
    size_t compress_max;
    int version;
    int64_t hash_entries, hash_value;
    const SlotTables *access_source;
} RdbOptions;

/* Append a key with its expiry time and value. Return 1 on success, 0 if Python must write it, or -1 if out of memory. */
int rdb_write_key(Buffer *out, const Entry *e, const RdbOptions *options);

/* The keys that were saved for a snapshot just before they changed, because it had not reached them yet. */
typedef struct EarlyWrites {
    Buffer out;
    RdbOptions options;
    int64_t key_count;
} EarlyWrites;

/* Make native handlers save keys for the snapshot with `snapshot_bit` before they change them. Return false if out of
 * memory. */
bool early_writes_enable(SlotTables *slots, uint64_t snapshot_bit, const RdbOptions *options);

/* Return the early writes of a snapshot, or NULL if Python saves its keys. */
EarlyWrites *early_writes_get(const SlotTables *slots, uint64_t snapshot_bit);

/* Free the early writes of a snapshot, if it has any. */
void early_writes_free(SlotTables *slots, uint64_t snapshot_bit);

/* Save a key that is about to change for every snapshot that has not visited it. Return 1 on success, -1 if Python can
 * save it (`Walker.before_change`), or 0 if Python must execute the whole command. */
int rdb_save_before_change(SlotTables *slots, uint64_t *bucket);

/* Load RDB records from `ptr` into their tables, and add their number to *key_count. Return the address of the first
 * record that is incomplete, unsupported, a duplicate or expired. If `now_ms` is -1, no key counts as expired. */
const char *rdb_load_keys(SlotTables *slots, const Limits *limits, const char *ptr, const char *end, int64_t now_ms,
                          int64_t *key_count);

/* The building blocks of the functions above. Writers return false if out of memory. Readers return false if the input ends
 * early or holds something else; `scratch` receives a string that has to be decoded. */
typedef struct {
    const uint8_t *pos, *end;
} RdbInput;

static inline int input_has(const RdbInput *in, size_t size) { return (size_t)(in->end - in->pos) >= size; }

bool rdb_write_length(Buffer *out, uint64_t length);
bool rdb_write_integer(Buffer *out, int64_t number);
bool rdb_write_string(Buffer *out, const char *text, size_t size, size_t compress_max);
int rdb_write_stream(Buffer *out, const char *packed, const RdbOptions *options); /* returns like rdb_write_key */

int rdb_read_length(RdbInput *in, uint64_t *length);
int rdb_read_integer(RdbInput *in, int64_t *number); /* reads an integer-encoded string */
int rdb_read_string(RdbInput *in, Slice *text, Buffer *scratch);
int rdb_read_stream(RdbInput *in, Buffer *packed);

#endif
