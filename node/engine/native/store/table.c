/* Tables, hashes and entries: table.h says what they are. */
#include <Python.h>
#include <stdlib.h>
#include "store/heap.h"
#include "store/table.h"

/* Entries ------------------------------------------------------------------------------------------------------------ */

Entry *entry_make(const char *key, size_t key_size, unsigned kind, size_t size, int64_t deadline) {
    unsigned big = key_size > 255 || size >= 1u << 24, due = deadline >= 0;
    Entry *e = heap_take(sizeof(Entry) + big * 16 + due * 8 + key_size + size);
    if (!e) return NULL;
    e->meta = kind | (due ? HAS_DEADLINE : 0) | (big ? IS_BIG : 0);
    e->lens = 0;
    if (big) {
        uint64_t sizes[2] = {key_size, size};
        memcpy(e + 1, sizes, 16);
    } else e->lens = (uint32_t)key_size | (uint32_t)size << 8;
    if (due) memcpy(entry_deadline_at(e), &deadline, 8);
    memcpy(entry_key(e), key, key_size);
    return e;
}

void entry_release(Entry *e) { heap_give(e, entry_bytes(e)); }

void entry_free(Entry *e) {
    if (entry_kind(e) == OBJECT) {
        PyObject *held;
        memcpy(&held, entry_value(e), sizeof held);
        Py_DECREF(held);
    }
    entry_release(e);
}

/* Hashing ------------------------------------------------------------------------------------------------------------ */

uint64_t hash_seed[2] = {0x9e3779b97f4a7c15ull, 0xe7037ed1a0b428dbull};

static inline uint64_t fold(uint64_t a, uint64_t b) {
    __uint128_t r = (__uint128_t)a * b;
    return (uint64_t)r ^ (uint64_t)(r >> 64);
}

/* Sixteen bytes a step, each folded with a wide multiplication. */
uint64_t hash_of(const char *p, size_t n) {
    uint64_t a, b, state = hash_seed[0] ^ n;
    if (n <= SHORT_MAX) {
        Short text = short_of(p, n);
        a = text.front;
        b = text.back;
    } else {
        size_t left = n;
        for (; left > 16; left -= 16, p += 16) state = fold(load8(p) ^ hash_seed[1], load8(p + 8) ^ state);
        a = load8(p + left - 16);
        b = load8(p + left - 8);
    }
    return fold(fold(a ^ hash_seed[1], b ^ state), hash_seed[0] ^ n);
}

/* CRC16 (XMODEM), eight bytes at a time: crc[k] is what a byte does to the sum when k more follow it. */
static uint16_t crc[8][256];

__attribute__((constructor)) static void fill_crc(void) {
    for (int i = 0; i < 256; i++) {
        uint16_t c = (uint16_t)(i << 8);
        for (int bit = 0; bit < 8; bit++) c = (uint16_t)(c & 0x8000 ? c << 1 ^ 0x1021 : c << 1);
        crc[0][i] = c;
    }
    for (int k = 1; k < 8; k++)
        for (int i = 0; i < 256; i++) crc[k][i] = (uint16_t)(crc[k - 1][i] << 8 ^ crc[0][crc[k - 1][i] >> 8]);
}

static uint16_t crc16(const char *text, size_t n) {
    const uint8_t *p = (const uint8_t *)text;
    uint16_t c = 0;
    for (; n >= 8; n -= 8, p += 8)
        c = crc[7][p[0] ^ c >> 8] ^ crc[6][p[1] ^ (c & 255)] ^ crc[5][p[2]] ^ crc[4][p[3]] ^ crc[3][p[4]] ^ crc[2][p[5]]
            ^ crc[1][p[6]] ^ crc[0][p[7]];
    for (; n; n--, p++) c = (uint16_t)(c << 8 ^ crc[0][(c >> 8 ^ *p) & 255]);
    return c;
}

const char *hash_tag(const char *key, size_t size, size_t *tag_size) {
    const char *open = memchr(key, '{', size);
    const char *close = open ? memchr(open + 1, '}', (size_t)(key + size - open - 1)) : NULL;
    *tag_size = close ? (size_t)(close - open - 1) : 0;
    return *tag_size ? open + 1 : NULL;
}

uint16_t slot_of(const char *key, size_t size) {
    size_t tag_size;
    const char *tag = hash_tag(key, size, &tag_size);
    return (tag ? crc16(tag, tag_size) : crc16(key, size)) & 16383;
}

/* Tables ------------------------------------------------------------------------------------------------------------- */

uint64_t *table_find(Table *t, uint64_t hash, const char *key, size_t size) {
    t = table_leaf(t, &hash);
    if (!t->size) return NULL;
    uint64_t tag = hash >> 48, word;
    for (uint64_t *at = table_seek(t->words + table_home(tag, t->size), tag); (word = *at) && word >> 48 == tag; at++) {
        Entry *e = word_entry(word);
        if (entry_key_size(e) == size && are_same(entry_key(e), key, size)) return at;
    }
    return NULL;
}

static void free_words(const Table *t) { heap_give(t->words, t->size * sizeof *t->words); }

/* Give a table other room. Words keep their order, so each goes to its home or right behind the one before it. */
static int resize(Table *t, uint32_t size) {
    for (;; size += size / 16 + 2) {
        uint64_t *words = heap_take_zeros(size * sizeof *words);
        if (!words) return -1;
        uint32_t next = 0, i;
        for (i = 0; i < t->size; i++) {
            if (!t->words[i]) continue;
            uint32_t at = table_home(t->words[i] >> 48, size);
            if (at < next) at = next;
            if (at + 1 >= size) break;          /* they crowd at the end: more room */
            words[at] = t->words[i];
            next = at + 1;
        }
        if (i < t->size) { heap_give(words, size * sizeof *words); continue; }
        free_words(t);
        t->words = words;
        t->size = size;
        return 0;
    }
}

/* Room for so many keys, and a quarter more. */
static uint32_t room_for(uint32_t count) { return count + count / 4 + 3 + TABLE_TAIL; }

/* Put a word that bears its hash bits into a table that is no directory. */
static int insert(Table *t, uint64_t word) {
    uint32_t room = t->size ? t->size - TABLE_TAIL : 0;
    if ((t->count + 1) * 8 > room * 7 && resize(t, t->size ? t->size + t->size / 8 + 3 : room_for(1))) return -1;
    for (;;) {
        uint64_t tag = word >> 48, *at = t->words + table_home(tag, t->size), *end;
        while (*at && *at >> 48 <= tag) at++;
        for (end = at; *end; end++);
        if (end + 1 < t->words + t->size) {
            memmove(at + 1, at, (size_t)((char *)end - (char *)at));
            *at = word;
            t->count++;
            return 0;
        }
        if (resize(t, t->size + t->size / 8 + 3)) return -1;
    }
}

static uint64_t tagged(uint64_t word, uint64_t hash) { return (word & 0xffffffffffffull) | hash >> 48 << 48; }

static void free_tables(Table *parts) {
    for (int i = 0; i < 16; i++) free_words(parts + i);
    heap_give(parts, 16 * sizeof *parts);
}

/* Make a directory of a table that is full. `used`: how many bits of the hash led to it. */
static int split(Table *t, int used) {
    Table *parts = heap_take_zeros(16 * sizeof *parts);
    if (!parts) return -1;
    for (int i = 0; i < 16; i++)
        if (resize(parts + i, room_for(t->count / 16))) { free_tables(parts); return -1; }
    for (uint32_t i = 0; i < t->size; i++) {
        if (i + 16 < t->size) __builtin_prefetch(word_entry(t->words[i + 16]));
        if (!t->words[i]) continue;
        Entry *e = word_entry(t->words[i]);
        uint64_t hash = hash_of(entry_key(e), entry_key_size(e)) << used;
        if (insert(parts + (hash >> 60), tagged(t->words[i], hash << 4))) { free_tables(parts); return -1; }
    }
    free_words(t);
    t->words = (uint64_t *)parts;
    t->size = TABLE_DIRECTORY;
    return 0;
}

/* Make one table of a directory that has few keys left. The order of its words is that of their hashes already. Without
 * memory, or while a part is a directory itself, it stays as it is. */
static void join(Table *t) {
    Table *parts = (Table *)t->words, whole = {0};
    for (int i = 0; i < 16; i++) if (parts[i].size == TABLE_DIRECTORY) return;
    if (resize(&whole, room_for(t->count))) return;
    for (uint64_t part = 0; part < 16; part++)
        for (uint32_t i = 0; i < parts[part].size; i++) {
            uint64_t word = parts[part].words[i];
            if (word && insert(&whole, tagged(word, part << 60 | word >> 52 << 48))) { free_words(&whole); return; }
        }
    free_tables(parts);
    *t = whole;
}

/* The table below a directory that holds a hash, which loses the bits that led there. */
static inline Table *below(Table *t, uint64_t *hash) {
    t = (Table *)t->words + (*hash >> 60);
    *hash <<= 4;
    return t;
}

int table_put(Slots *s, Table *t, uint64_t hash, Entry *e) {
    uint64_t due = e->meta & HAS_DEADLINE ? WORD_DUE : 0, left = hash;
    Table *leaf = table_leaf(t, &left);
    if (leaf->count >= TABLE_SPLIT) {
        int used = 0;
        uint64_t rest = hash;
        for (Table *at = t; at != leaf; at = below(at, &rest)) used += 4;
        if (used < 48) {      /* 16 bits have to be left: what still stands together then stays together */
            if (split(leaf, used)) return -1;
            leaf = below(leaf, &left);
        }
    }
    if (!entry_clock(e)) entry_set_clock(e, s->clock);
    if (insert(leaf, tagged((uint64_t)e | due | (s->walked & WORD_WALKS), left))) return -1;
    s->keys++;
    s->due += due;
    if (s->groups) s->groups[(t - s->tables) >> 7]++;
    for (; t != leaf; t = below(t, &hash)) t->count++;
    return 0;
}

uint32_t frequency_of(const Slots *s, uint32_t clock) {
    if (!clock) return 5;
    uint32_t frequency = clock & 255, minutes = ((s->clock >> 8) - (clock >> 8)) & 0xffff;
    if (!s->decay) return frequency;
    return frequency - (minutes / s->decay < frequency ? minutes / s->decay : frequency);
}

uint32_t slots_used(const Slots *s, uint32_t clock) {
    static uint32_t random = 2463534242u;
    if (!s->growth) return s->clock;
    uint32_t frequency = frequency_of(s, clock);
    random ^= random << 13;
    random ^= random >> 17;
    random ^= random << 5;
    uint64_t odds = (frequency > 5 ? frequency - 5 : 0) * (s->growth - 1ull) + 1;
    if (frequency < 255 && random % odds == 0) frequency++;
    return (s->clock >> 8) << 8 | frequency;
}

void table_replace(Slots *s, uint64_t *at, Entry *e) {
    uint64_t due = e->meta & HAS_DEADLINE ? WORD_DUE : 0;
    s->due += due - (*at & WORD_DUE);
    *at = (*at & ~(WORD_ADDRESS | WORD_DUE)) | (uint64_t)e | due;
}

void table_take(Slots *s, Table *t, uint64_t hash, uint64_t *at) {
    Table *few = NULL;
    s->keys--;
    s->due -= *at & WORD_DUE;
    if (s->groups) s->groups[(t - s->tables) >> 7]--;
    for (; t->size == TABLE_DIRECTORY; t = below(t, &hash))
        if (--t->count < TABLE_JOIN) few = t;
    t->count--;
    /* Those behind it that are not at home move up. */
    for (; at[1] && t->words + table_home(at[1] >> 48, t->size) <= at; at++) at[0] = at[1];
    *at = 0;
    if (!t->count) {
        free_words(t);
        t->words = NULL;
        t->size = 0;
    } else if (!(t->count & (t->count - 1)) && t->count * 2 + 2 * TABLE_TAIL < t->size) {
        /* Not at every count: keys that go in order of their hashes leave a crowd at the end, which no smaller size may hold. */
        resize(t, room_for(t->count));
    }
    if (few) join(few);
}

size_t table_bytes(const Table *t) {
    if (t->size != TABLE_DIRECTORY) return t->size * sizeof *t->words;
    size_t bytes = 16 * sizeof *t;
    for (int i = 0; i < 16; i++) bytes += table_bytes((const Table *)t->words + i);
    return bytes;
}

static void table_free(Table *t) {
    if (t->size != TABLE_DIRECTORY) { free_words(t); return; }
    for (int i = 0; i < 16; i++) table_free((Table *)t->words + i);
    heap_give(t->words, 16 * sizeof *t);
}

int slots_make(Slots *s, uint32_t count) {
    s->tables = PyObject_Calloc(count, sizeof *s->tables);
    s->groups = count > 1 ? PyObject_Calloc((count + 127) / 128, sizeof *s->groups) : NULL;
    s->count = count;
    slots_enter(s);
    return s->tables && (s->groups || count == 1) ? 0 : -1;
}

void slots_free(Slots *s) {
    slots_leave(s);
    for (uint32_t slot = 0; s->tables && slot < s->count; slot++) if (s->tables[slot].words) table_free(s->tables + slot);
    PyObject_Free(s->tables);
    PyObject_Free(s->groups);
    free(s->choice);
    s->choice = NULL;
    s->tables = NULL;
    s->groups = NULL;
}

Entry *table_nth(const Table *t, uint64_t n) {
    while (t->size == TABLE_DIRECTORY)
        for (t = (const Table *)t->words; n >= t->count; t++) n -= t->count;
    const uint64_t *at = t->words;
    while (!*at || n--) at++;
    return word_entry(*at);
}

Entry *slots_nth(const Slots *s, uint64_t n) {
    uint32_t group = 0;
    while (s->groups && n >= s->groups[group]) n -= s->groups[group++];
    const Table *t = s->tables + group * 128;
    while (n >= t->count) n -= t++->count;
    return table_nth(t, n);
}

uint64_t random_below(uint64_t count) {
    static uint64_t state;
    if (!state) state = hash_seed[0];   /* which nobody outside can know */
    uint64_t mixed = state += 0x9e3779b97f4a7c15ull;
    mixed = (mixed ^ mixed >> 30) * 0xbf58476d1ce4e5b9ull;
    mixed = (mixed ^ mixed >> 27) * 0x94d049bb133111ebull;
    return (uint64_t)((__uint128_t)(mixed ^ mixed >> 31) * count >> 64);
}

Entry *table_random(const Table *t) {
    while (t->size == TABLE_DIRECTORY) {
        uint64_t n = random_below(t->count);
        for (t = (const Table *)t->words; n >= t->count; t++) n -= t->count;
    }
    for (;;) {      /* a table is never less than half full, so two tries do on average */
        uint64_t word = t->words[random_below(t->size)];
        if (word) return word_entry(word);
    }
}

/* Reading in order --------------------------------------------------------------------------------------------------- */

Reader reader_from(Slots *s, uint32_t slot, uint32_t end, uint64_t hash) {
    return (Reader){.slots = s, .slot = slot, .end = end, .hash = hash, .left = INT64_MAX};
}

/* Begin with the leaf that holds `hash`. False when there is none left, or `left` is used up. */
static int open_leaf(Reader *r) {
    while (r->slot < r->end && !r->slots->tables[r->slot].count && r->left > 0) {
        r->slot++;
        r->hash = 0;
        r->left--;
    }
    if (r->slot == r->end || r->left <= 0) return 0;
    Table *leaf = r->slots->tables + r->slot;
    uint64_t hash = r->hash;
    for (r->used = 0; leaf->size == TABLE_DIRECTORY; r->used += 4) leaf = below(leaf, &hash);
    r->leaf = leaf;
    r->at = leaf->words;
    r->left -= leaf->size;
    if (leaf->size) {
        r->at += table_home(hash >> 48, leaf->size);
        while (*r->at && *r->at >> 48 < hash >> 48) r->at++;
    }
    return 1;
}

/* Stand at the beginning of the leaf that follows. */
static void leave_leaf(Reader *r) {
    if (r->takes) {
        free_words(r->leaf);
        r->leaf->words = NULL;
        r->leaf->size = 0;
    }
    r->leaf = NULL;
    uint64_t next = r->used ? ((r->hash >> (64 - r->used)) + 1) << (64 - r->used) : 0;
    if (!next) r->slot++;
    r->hash = next;
}

uint64_t *reader_next(Reader *r) {
    while (r->leaf || open_leaf(r)) {
        uint64_t *at = r->at, *end = r->leaf->words + r->leaf->size;
        while (at < end && (!*at || (*at & r->asked) != r->same)) at++;
        if (at < end) {
            r->at = at + 1;
            if (at + 8 < end) __builtin_prefetch(word_entry(at[8]));
            uint64_t above = r->used ? r->hash >> (64 - r->used) << (64 - r->used) : 0;
            r->hash = above | *at >> 48 << (48 - r->used);
            return at;
        }
        leave_leaf(r);
    }
    return NULL;
}
