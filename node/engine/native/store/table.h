/* The keys of one slot: an ordered hash table of 8-byte words, each of which leads to an entry of one allocation.
 *
 * A word is 16 bits of the key's hash, the entry's address (malloc gives addresses that end in four zero bits) and, in
 * those four bits, what a walk wants to know without looking at the entry: whether it has a deadline, and which snapshots
 * have dealt with it. Words stand in order of their hash bits, with gaps between them (linear probing, kept sorted). So a
 * search ends at the first greater word; growing copies words and touches no entry; and "in order of hash" is an order that
 * no insertion, deletion or change of size disturbs, which is what SCAN's cursor and a snapshot's position stand on.
 *
 * A table of TABLE_SPLIT keys becomes a directory of 16 tables, chosen by the top four bits of the hash, which are then used
 * up. When few keys are left it becomes one table again. So no step is long, however many keys a slot has.
 */
#ifndef HASHSLOT_TABLE_H
#define HASHSLOT_TABLE_H

#include "store/bytes.h"

/* Entries ------------------------------------------------------------------------------------------------------------ */

/* meta: the kind of value in 4 bits, HAS_DEADLINE, IS_BIG; the upper 24 bits are the clock of LRU or LFU.
 * lens: 8 bits of key length, 24 of value length. Behind it in memory: [both lengths in 8 bytes each if IS_BIG],
 * [the deadline, unix ms, in 8 bytes], the key, the value. */
typedef struct { uint32_t meta, lens; } Entry;

enum Kind {
    TEXT = 0,       /* a string: its bytes */
    NUMBER = 1,     /* a string that is the canonical decimal form of a signed 64-bit number: that number */
    OBJECT = 2,     /* a Python object, of which the entry holds a reference: whatever is big, rare or being changed */
    HASH = 3,       /* small collections, packed: packed.h says how */
    SET = 4,
    INTSET = 5,
    LIST = 6,
    ZSET = 7,
    STREAM = 8,
    KIND = 15,
    HAS_DEADLINE = 16,
    IS_BIG = 32,
    CLOCK_SHIFT = 8,
};

/* Longer strings are no TEXT but bytearrays (OBJECT): they can be changed in place and read in pieces, and nothing that happens to
 * their keys copies them. */
enum { TEXT_MAX = 1 << 19 };

static inline unsigned entry_kind(const Entry *e) { return e->meta & KIND; }
static inline size_t entry_key_size(const Entry *e) { return e->meta & IS_BIG ? load8(e + 1) : e->lens & 255; }
static inline size_t entry_size(const Entry *e) { return e->meta & IS_BIG ? load8((const char *)(e + 1) + 8) : e->lens >> 8; }
static inline char *entry_deadline_at(const Entry *e) { return (char *)(e + 1) + (e->meta & IS_BIG ? 16 : 0); }
static inline char *entry_key(const Entry *e) { return entry_deadline_at(e) + (e->meta & HAS_DEADLINE ? 8 : 0); }
static inline char *entry_value(const Entry *e) { return entry_key(e) + entry_key_size(e); }
/* The size of its allocation, as it was asked for. */
static inline size_t entry_bytes(const Entry *e) { return (size_t)(entry_value(e) - (const char *)e) + entry_size(e); }
/* Unix ms, -1 for a key that does not expire. */
static inline int64_t entry_deadline(const Entry *e) { return e->meta & HAS_DEADLINE ? (int64_t)load8(entry_deadline_at(e)) : -1; }

/* A new entry with room for a value of `size` bytes, which the caller fills. NULL without memory. */
Entry *entry_make(const char *key, size_t key_size, unsigned kind, size_t size, int64_t deadline);
/* Free an entry that no table has any more, and the reference to a Python object with it. */
void entry_free(Entry *e);
/* Free its memory alone: what it referred to belongs to another entry, or was never its own. */
void entry_release(Entry *e);

/* An entry's clock is what LRU or LFU goes by: 24 bits, the unix time in seconds when its key was last used, or that in minutes
 * (16 bits) and a frequency as in node/stats/access.py (8 bits). 0: not noted. */
static inline uint32_t entry_clock(const Entry *e) { return e->meta >> CLOCK_SHIFT; }
static inline void entry_set_clock(Entry *e, uint32_t clock) { e->meta = (e->meta & ((1u << CLOCK_SHIFT) - 1)) | clock << CLOCK_SHIFT; }

/* Hashing ------------------------------------------------------------------------------------------------------------ */

extern uint64_t hash_seed[2];   /* drawn at import, so that nobody can prepare keys that collide */
uint64_t hash_of(const char *text, size_t size);
const char *hash_tag(const char *key, size_t size, size_t *tag_size);   /* what stands in its braces; NULL for none */
uint16_t slot_of(const char *key, size_t size);   /* CRC16 of the key, or of its hash tag, mod 16384 */

/* Tables ------------------------------------------------------------------------------------------------------------- */

#define TABLE_SPLIT 1024u
#define TABLE_JOIN 256u
#define TABLE_DIRECTORY 0xffffffffu
#define TABLE_TAIL 8u                 /* places behind the last that a hash can ask for; the last one is always empty */
#define WORD_ADDRESS 0x0000fffffffffff0ull
#define WORD_DUE 1ull                 /* the entry has a deadline */
#define WORD_WALKS 14ull              /* one bit for each of three snapshots that may be under way */

typedef struct { uint64_t *words; uint32_t size, count; } Table;   /* size TABLE_DIRECTORY: words are 16 tables */

/* All slots of one database; or what is in one big hash or set, which is a slot of its own. walked: the state of each walk's
 * bit in a word that it has dealt with (what is made while a walk is on is born so; at its end all words have it, and the next
 * walk begins by turning the meaning round). */
typedef struct Slots {
    Table *tables;
    uint32_t count;       /* 16384, or 1 without a cluster */
    uint64_t keys, due;   /* how many there are, and how many have a deadline */
    uint64_t walks;       /* bits of the walks that are under way; WORD_ADDRESS too while one goes without a bit */
    uint64_t walked;
    struct Early *early[3];         /* by bit of a walk: where it has keys written that are about to change (rdb.h); or NULL */
    uint32_t clock;       /* what a key that is used now bears in its entry's clock; 0: nobody wants to know */
    uint32_t growth;      /* of the frequency under an LFU policy: lfu-log-factor + 1; 0 under others */
    uint32_t decay;       /* lfu-decay-time */
    int by_change;        /* under an LRM policy a key counts as used when it changes, not when it is found */
    uint32_t *groups;     /* how many keys are in each 128 slots: to find the n-th key without counting them all. NULL for one slot */
    struct Slots *next, *before;    /* moving.c has all of them in a list, ... */
    int entered;          /* ... unless they are being freed */
    struct Choice *choice;          /* which keys may go next when memory is full: eviction.c; NULL before that */
} Slots;

static inline Entry *word_entry(uint64_t word) { return (Entry *)(word & WORD_ADDRESS); }
static inline uint32_t table_home(uint64_t tag, uint32_t size) { return (uint32_t)((tag * (size - TABLE_TAIL)) >> 16); }
/* From the home of these hash bits on, the first word that is empty or has no smaller ones. The nearest words are counted, not
 * walked: the processor can not foresee where a walk ends. Behind a gap all words are greater. */
static inline uint64_t *table_seek(const uint64_t *home, uint64_t tag) {
    const uint64_t *at = home, least = tag << 48;
#pragma GCC unroll 8
    for (unsigned i = 0; i < TABLE_TAIL; i++) at += home[i] - 1 < least;
    while (*at - 1 < least) at++;
    return (uint64_t *)at;
}
/* The table that holds a hash, through its directories; `hash` loses the bits that were used up. */
static inline Table *table_leaf(Table *t, uint64_t *hash) {
    while (t->size == TABLE_DIRECTORY) { t = (Table *)t->words + (*hash >> 60); *hash <<= 4; }
    return t;
}
static inline Table *slots_table(const Slots *s, const char *key, size_t size) {
    return s->tables + (s->count > 1 ? slot_of(key, size) : 0);
}
/* Whether a snapshot that is under way has still to write this key: then Python changes it, which writes it out first. */
static inline int word_is_awaited(const Slots *s, uint64_t word) { return s->walks && ((word ^ s->walked) & s->walks) != 0; }

/* Looking for a key waits for memory three times, each time at an address that the one before has told: the slot's table, the
 * word in it, the entry. Whoever looks for several keys asks for all tables first, then for all words, then for all entries. */
static inline const uint64_t *table_first_word(const Table *t, uint64_t hash, uint64_t *tag) {
    const Table *leaf = table_leaf((Table *)t, &hash);
    *tag = hash >> 48;
    return leaf->size ? leaf->words + table_home(*tag, leaf->size) : NULL;
}
static inline void table_ask_for_word(const Table *t, uint64_t hash) {
    uint64_t tag;
    const uint64_t *word = table_first_word(t, hash, &tag);
    if (!word) return;
    __builtin_prefetch(word);
    __builtin_prefetch(word + TABLE_TAIL - 1);
}
static inline void table_ask_for_entry(const Table *t, uint64_t hash) {
    uint64_t tag;
    const uint64_t *word = table_first_word(t, hash, &tag);
    if (!word) return;
    word = table_seek(word, tag);
    if (*word >> 48 == tag) __builtin_prefetch(word_entry(*word));
}

/* Where the word of a key stands; NULL when the key is not there. Good until the table changes. */
uint64_t *table_find(Table *t, uint64_t hash, const char *key, size_t size);
/* Add an entry whose key is not there. `t` is the table of its slot. -1 without memory. */
int table_put(Slots *s, Table *t, uint64_t hash, Entry *e);
/* Put another entry of the same key in place of the one at `at`, which is the caller's to free. */
void table_replace(Slots *s, uint64_t *at, Entry *e);
/* Take a word out of the table `t` of its slot. The entry is the caller's to free. */
void table_take(Slots *s, Table *t, uint64_t hash, uint64_t *at);
/* The clock of a key that is used now, if it was `clock` before. */
uint32_t slots_used(const Slots *s, uint32_t clock);
/* The frequency that a clock tells under an LFU policy, after its decay. */
uint32_t frequency_of(const Slots *s, uint32_t clock);
/* The bytes that the words of a table take. */
size_t table_bytes(const Table *t);
/* Make so many empty slots; -1 without memory. */
int slots_make(Slots *s, uint32_t count);
/* Nobody uses these any more: they are about to be freed, and their entries stay where they are. */
void slots_leave(Slots *s);
/* Free all tables, whose entries have gone already. */
void slots_free(Slots *s);
/* The n-th key of a table in order, 0 for the first; there must be more than n. And that of all slots. */
Entry *table_nth(const Table *t, uint64_t n);
Entry *slots_nth(const Slots *s, uint64_t n);
/* A random number from 0 up to, but not including, `count`. */
uint64_t random_below(uint64_t count);
/* A random key of a table that has one, each equally likely. */
Entry *table_random(const Table *t);

/* Reading in order: slot after slot, within a slot by hash. What a Reader holds beside `slot` and `hash` is good until a table
 * changes; from these two another one can go on at any later time: what was there all along is then met at least once. */
typedef struct {
    Slots *slots;
    uint32_t slot, end;   /* where it stands, and the slot before which it ends; equal when all was read */
    uint64_t hash;        /* of the word that it gave last, as far as its table knows it; or where it has to go on */
    uint64_t asked, same; /* it gives words whose bits `asked` are as in `same` */
    int64_t left;         /* how many words it may look at, about */
    int takes;            /* whether tables are freed behind it: when nobody looks into them any more */
    Table *leaf;          /* what it is reading, NULL in between */
    uint64_t *at;
    int used;             /* bits of the hash that led to the leaf */
} Reader;

/* A reader of the slots from `slot` up to `end`, which begins at `hash`. */
Reader reader_from(Slots *s, uint32_t slot, uint32_t end, uint64_t hash);
/* The next word; NULL at the end, or when `left` is used up. */
uint64_t *reader_next(Reader *r);

/* Gathering ---------------------------------------------------------------------------------------------------------- */

#define LOOSE_LEAST (1 << 22)         /* so much free memory between the blocks is nobody's concern, */
#define LOOSE_SHARE 20                /* nor is this part of what is used */

/* Where much memory lies free between entries, move them out of the emptiest chunks (heap.h), and go on with that at the next
 * call, which looks at about so many words. Returns whether there is more to do. To be called between turns. */
int slots_gather(int64_t words);
void slots_enter(Slots *s);

#endif
