/* The hash table that holds the keys of one slot: an ordered array of 8-byte buckets, each pointing to a
 * single-allocation entry.
 *
 * A bucket holds 16 bits of the key's hash (the tag) and the entry's address. Entries are 16-byte aligned, so the low
 * four bits are free for what an iteration needs without touching the entry: whether the key has an expiry time, and
 * which snapshots have visited it. Buckets are sorted by tag, with gaps between them (ordered linear probing). As a
 * result:
 * - a lookup ends at the first greater tag;
 * - resizing copies buckets and touches no entry;
 * - hash order is stable across insertion, deletion and resizing. SCAN cursors and snapshot positions depend on this.
 *
 * A table that reaches TABLE_SPLIT keys becomes a directory of 16 subtables, selected by the top four bits of the hash,
 * which are then consumed. When few keys remain, it is merged into one table again. No operation takes long, however many
 * keys a slot has. */
#ifndef HASHSLOT_STORE_TABLE_H
#define HASHSLOT_STORE_TABLE_H

#include "store/bytes.h"

/* Entries --------------------------------------------------------------------------------------------------------------- */

/* The header of an entry.
 *
 * meta: the kind of value (4 bits), HAS_EXPIRY and HAS_WIDE_LENGTHS. The upper 24 bits are the LRU or LFU access clock.
 * lens: the key length (8 bits) and the value length (24 bits).
 *
 * The header is followed by both lengths as 8 bytes each (if HAS_WIDE_LENGTHS), the expiry time in Unix ms as 8 bytes (if
 * HAS_EXPIRY), the key and the value. */
typedef struct {
    uint32_t meta, lens;
} Entry;

enum Kind {
    STRING = 0,  /* a string, stored as its bytes */
    INTEGER = 1, /* a string that is the canonical decimal form of an int64, stored as that integer */
    OBJECT = 2,  /* an owned reference to a Python object: any value that is large, rare or being modified */
    HASH = 3,    /* this and the following kinds are small packed collections: see store/packed.h */
    SET = 4,
    INTSET = 5,
    LIST = 6,
    ZSET = 7,
    STREAM = 8,
    JSON = 9, /* a JSON document as compact text */
    KIND_MASK = 15,
    HAS_EXPIRY = 16,
    HAS_WIDE_LENGTHS = 32,
    CLOCK_SHIFT = 8,
};

/* A string of this size is stored as the bytes object (kind OBJECT) that a handler passes in, and is sent from there. */
enum { SHARED_STRING_MIN = 4096 };

/* Longer strings are stored as bytearrays (kind OBJECT). They can be modified in place and read in chunks, and no
 * operation on their key copies them. */
enum { INLINE_STRING_MAX = 1 << 19 };

/* Accessors for the parts of an entry. */
static inline unsigned entry_kind(const Entry *e) { return e->meta & KIND_MASK; }

static inline size_t entry_key_size(const Entry *e) { return e->meta & HAS_WIDE_LENGTHS ? load8(e + 1) : e->lens & 255; }

static inline size_t entry_value_size(const Entry *e) {
    return e->meta & HAS_WIDE_LENGTHS ? load8((const char *)(e + 1) + 8) : e->lens >> 8;
}

static inline char *entry_expiry_ptr(const Entry *e) { return (char *)(e + 1) + (e->meta & HAS_WIDE_LENGTHS ? 16 : 0); }

static inline char *entry_key(const Entry *e) { return entry_expiry_ptr(e) + (e->meta & HAS_EXPIRY ? 8 : 0); }

static inline char *entry_value(const Entry *e) { return entry_key(e) + entry_key_size(e); }

/* Return the size that was requested when the entry was allocated. */
static inline size_t entry_alloc_size(const Entry *e) {
    return (size_t)(entry_value(e) - (const char *)e) + entry_value_size(e);
}

/* Return the expiry time in Unix ms, or -1 if the key does not expire. */
static inline int64_t entry_expiry(const Entry *e) {
    return e->meta & HAS_EXPIRY ? (int64_t)load8(entry_expiry_ptr(e)) : -1;
}

/* Allocate an entry with space for a value of `size` bytes, which the caller fills in. Return NULL if out of memory. */
Entry *entry_new(const char *key, size_t key_size, unsigned kind, size_t size, int64_t expire_at);

/* Return the bytes that an entry takes in the heap and in its table, without those of a Python object that it holds. */
size_t entry_memory_usage(const Entry *e);

/* Free an entry that is in no table, and release its reference to a Python object if it has one. */
void entry_free(Entry *e);

/* Free only the entry's memory. Use this if its Python reference has moved to another entry or was never owned. */
void entry_free_memory(Entry *e);

/* The 24-bit access clock of an entry; 0 means not recorded. Under LRU it is the Unix time of the last access in seconds.
 * Under LFU it is that time in minutes (16 bits) followed by a frequency counter (8 bits), as in
 * node/memory/key_access.py. */
static inline uint32_t entry_clock(const Entry *e) { return e->meta >> CLOCK_SHIFT; }

static inline void entry_set_clock(Entry *e, uint32_t clock) {
    e->meta = (e->meta & ((1u << CLOCK_SHIFT) - 1)) | clock << CLOCK_SHIFT;
}

/* Hashing --------------------------------------------------------------------------------------------------------------- */

extern uint64_t hash_seed[2]; /* randomized at import, so that clients cannot prepare colliding keys */

/* Return the seeded 64-bit hash that orders keys in a table. */
uint64_t hash_bytes(const char *text, size_t size);

/* Return the hash tag of a key (the part between braces) and set *tag_size. Return NULL if there is none. */
const char *find_hash_tag(const char *key, size_t size, size_t *tag_size);

/* Return the cluster slot of a key: CRC16 of the key or its hash tag, modulo 16384. */
uint16_t key_hash_slot(const char *key, size_t size);

/* Tables ---------------------------------------------------------------------------------------------------------------- */

#define TABLE_SPLIT 1024u
#define TABLE_MERGE 256u
#define TABLE_DIRECTORY 0xffffffffu
#define TABLE_TAIL 8u /* spare buckets after the last home position; the very last one is always empty */
#define BUCKET_ADDRESS 0x0000fffffffffff0ull
#define BUCKET_HAS_EXPIRY 1ull     /* the entry has an expiry time */
#define BUCKET_SNAPSHOT_BITS 14ull /* one bit for each of up to three concurrent snapshots */

/* If `size` is TABLE_DIRECTORY, `buckets` points to 16 subtables. */
typedef struct {
    uint64_t *buckets;
    uint32_t size, count;
} Table;

/* The tables of all slots of one database, or the single table of a large hash or set.
 *
 * visited_bits: for each snapshot bit, the value that means "already visited". Keys that are created during a snapshot
 *   start with that value. When the snapshot ends every bucket has it, so the next snapshot begins by inverting its
 *   meaning. */
typedef struct SlotTables {
    Table *tables;
    uint32_t count;                     /* number of slots: 16384, or 1 outside cluster mode */
    uint32_t clock : 24;                /* the access clock for a key that is accessed now; 0 if accesses are not tracked */
    bool registered : 1;                /* whether it is in the list of store/defrag.c; false once it is being freed */
    bool touch_on_write : 1;            /* under an LRM policy, only a modification counts as an access */
    bool touch_on_lookup : 1;           /* whether each lookup by Python is an access (node/memory/key_access.py) */
    uint64_t key_count, expiring_count; /* all keys, and keys with an expiry time */
    int64_t earliest_expiry;            /* no key expires before this, except those that active expiry has yet to visit */
    uint64_t snapshot_bits;             /* bits of the running snapshots, plus BUCKET_ADDRESS while one runs without a bit */
    uint64_t visited_bits;
    struct EarlyWrites *early_writes[3]; /* per snapshot bit: keys saved just before a change (rdb/rdb.h), or NULL */
    uint32_t lfu_factor;                 /* lfu-log-factor + 1 under an LFU policy, otherwise 0 */
    uint32_t lfu_decay;                  /* lfu-decay-time */
    uint32_t *group_counts; /* keys per group of 128 slots, to find the n-th key quickly; NULL if there is one slot */
    struct SlotTables *next, *prev;     /* links in the list of all instances (store/defrag.c) */
    struct EvictionPool *eviction_pool; /* state of store/eviction.c; NULL until the first eviction */
    size_t table_bytes;                 /* the sum of table_bytes() over all slots */
    /* If set, defragmentation calls this after it has copied an entry and before it frees the original. */
    void (*on_entry_moved)(struct SlotTables *s, const Entry *from, Entry *to);
} SlotTables;

/* Record that a key of `s` expires at `expire_at`. */
static inline void slots_note_expiry(SlotTables *s, int64_t expire_at) {
    if (expire_at < s->earliest_expiry) s->earliest_expiry = expire_at;
}

/* Overwrite the expiry time of an entry of `s`, which must have one. */
static inline void entry_overwrite_expiry(SlotTables *s, Entry *e, int64_t expire_at) {
    memcpy(entry_expiry_ptr(e), &expire_at, sizeof expire_at);
    slots_note_expiry(s, expire_at);
}

/* Return the entry that a bucket points to. */
static inline Entry *bucket_entry(uint64_t bucket) { return (Entry *)(bucket & BUCKET_ADDRESS); }

/* Return the home position of `tag` in a table of `size` buckets: where probing starts. */
static inline uint32_t table_home(uint64_t tag, uint32_t size) { return (uint32_t)((tag * (size - TABLE_TAIL)) >> 16); }

/* Return the first bucket at or after `home` that is empty or whose tag is not less than `tag`.
 *
 * The nearest buckets are counted without branching, because the CPU cannot predict where a probe loop ends. This is
 * correct because all buckets after a gap have greater tags. */
static inline uint64_t *table_seek(const uint64_t *home, uint64_t tag) {
    const uint64_t *bucket = home, lower_bound = tag << 48;
#pragma GCC unroll 8
    for (unsigned i = 0; i < TABLE_TAIL; i++) bucket += home[i] - 1 < lower_bound;
    while (*bucket - 1 < lower_bound) bucket++;
    return (uint64_t *)bucket;
}

/* Descend through directories to the leaf table for *hash, shifting the consumed bits out of *hash. */
static inline Table *table_leaf(Table *t, uint64_t *hash) {
    while (t->size == TABLE_DIRECTORY) {
        t = (Table *)t->buckets + (*hash >> 60);
        *hash <<= 4;
    }
    return t;
}

/* Return the table of the slot that `key` belongs to. */
static inline Table *table_for_key(const SlotTables *s, const char *key, size_t size) {
    return s->tables + (s->count > 1 ? key_hash_slot(key, size) : 0);
}

/* Return whether a running snapshot has yet to save this key, which must then happen before the key changes. */
static inline int is_snapshot_pending(const SlotTables *s, uint64_t bucket) {
    return s->snapshot_bits && ((bucket ^ s->visited_bits) & s->snapshot_bits) != 0;
}

/* Return the home bucket of `hash` and set *tag. Return NULL if the leaf table is empty.
 *
 * A lookup makes three dependent memory accesses: the slot's table, the bucket and the entry. To overlap them for several
 * keys, prefetch all tables, then all buckets, then all entries. */
static inline const uint64_t *table_home_bucket(const Table *t, uint64_t hash, uint64_t *tag) {
    const Table *leaf = table_leaf((Table *)t, &hash);
    *tag = hash >> 48;
    return leaf->size ? leaf->buckets + table_home(*tag, leaf->size) : NULL;
}

/* Prefetch the buckets that a lookup of `hash` will probe. */
static inline void table_prefetch_bucket(const Table *t, uint64_t hash) {
    uint64_t tag;
    const uint64_t *bucket = table_home_bucket(t, hash, &tag);
    if (!bucket) return;
    __builtin_prefetch(bucket);
    __builtin_prefetch(bucket + TABLE_TAIL - 1);
}

/* Prefetch the entry that a lookup of `hash` will most likely find. */
static inline void table_prefetch_entry(const Table *t, uint64_t hash) {
    uint64_t tag;
    const uint64_t *bucket = table_home_bucket(t, hash, &tag);
    if (!bucket) return;
    bucket = table_seek(bucket, tag);
    if (*bucket >> 48 == tag) __builtin_prefetch(bucket_entry(*bucket));
}

/* Return the bucket of `key`, or NULL if the key does not exist. The pointer is valid until the table changes. */
uint64_t *table_find(Table *t, uint64_t hash, const char *key, size_t size);

/* Insert an entry whose key does not exist yet into `t`, the table of its slot. Return false if out of memory. */
bool table_insert(SlotTables *s, Table *t, uint64_t hash, Entry *e);

/* Prepare the single table of `s`, if it is new, for `count` keys. Without enough memory, it is prepared in part.
 *
 * A table that grows is slowest for keys that come in hash order, as those of another table do: they all collide. */
void table_reserve(SlotTables *s, uint64_t count);

/* Point `bucket` to `e`, another entry for the same key. The caller frees the old entry. */
void table_replace(SlotTables *s, uint64_t *bucket, Entry *e);

/* Remove `bucket` from `t`, the table of its slot. The caller frees the entry. */
void table_remove(SlotTables *s, Table *t, uint64_t hash, uint64_t *bucket);

/* Return the new access clock for a key that is accessed now and whose clock was `clock`. */
uint32_t next_access_clock(const SlotTables *s, uint32_t clock);

/* Return the LFU frequency counter in `clock`, after applying lfu-decay-time. */
uint32_t decayed_frequency(const SlotTables *s, uint32_t clock);

/* Return the bytes used by a table's buckets, not counting the entries. */
size_t table_bytes(const Table *t);

/* Initialize `count` empty slots. Return false if out of memory. */
bool slots_init(SlotTables *s, uint32_t count);

/* Exclude tables that are about to be freed from defragmentation, so that their entries are not moved. */
void defrag_unregister(SlotTables *s);

/* Free all tables. Their entries must have been freed already. */
void slots_free(SlotTables *s);

/* Return the n-th entry of a table in hash order, counting from 0. The table must have more than `n` keys. */
Entry *table_nth(const Table *t, uint64_t n);

/* Return the n-th entry over all slots. There must be more than `n` keys. */
Entry *slots_nth(const SlotTables *s, uint64_t n);

/* Iterates slot by slot, and in hash order within a slot. Only `slot` and `hash` stay valid when a table changes. A new
 * iterator can resume from those two at any later time, and returns every key that existed throughout at least once. */
typedef struct {
    SlotTables *slots;
    uint32_t slot, end;   /* current slot and exclusive end; equal when the iteration is complete */
    uint64_t hash;        /* the known hash bits of the last bucket returned, or the position at which to resume */
    uint64_t mask, match; /* only buckets with (bucket & mask) == match are returned */
    int64_t budget;       /* roughly how many more buckets may be examined */
    int frees_tables;     /* whether to free each leaf table after passing it; only for tables that are being dropped */
    Table *leaf;          /* the current leaf table; NULL between leaves */
    uint64_t *next_bucket;
    int hash_bits_used; /* hash bits consumed by the directories above `leaf` */
} TableIterator;

/* A SCAN cursor is the bits of a hash above CURSOR_SHIFT, followed by the slot. */
enum { CURSOR_SHIFT = 25, CURSOR_SLOT_BITS = 14 };

/* Return an iterator over the slots from `slot` up to `end` that starts at `hash` in the first slot. */
TableIterator iterator_at(SlotTables *s, uint32_t slot, uint32_t end, uint64_t hash);

/* Return the next matching bucket, or NULL at the end or when `budget` is used up. */
uint64_t *iterator_next(TableIterator *it);

/* Defragmentation ------------------------------------------------------------------------------------------------------- */

#define DEFRAG_MIN_BYTES (1 << 20) /* do not defragment while fewer bytes than this are wasted */
#define DEFRAG_MIN_DIVISOR 20      /* or while the waste is less than the resident bytes divided by this */

/* Run one step of defragmentation, examining about `max_buckets` buckets. Return whether there is more to do.
 *
 * If much memory is free between entries, this moves entries and their Python objects out of the emptiest chunks
 * (store/heap.h). Call it only between event-loop iterations. */
int defrag_tables(int64_t max_buckets);

/* Make the next pass begin however little memory is wasted. */
void defrag_request_pass(void);

/* Include these tables in defragmentation. */
void defrag_register(SlotTables *s);

/* Update defragmentation after the structure `to` has been moved from the address `from`. */
void defrag_relink(const SlotTables *from, SlotTables *to);

#endif
