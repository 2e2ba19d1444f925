/* The members of a large sorted set. store/zset_table.h documents the public functions. */
#include "store/zset_table.h"
#include "store/check.h"

#define GENERATION_RESET (1u << 23) /* half of the range of an access clock */

PyTypeObject *zset_table_type;
Py_ssize_t zset_table_offset;
static ptrdiff_t offset_from_members; /* from the SlotTables of a core.ZsetTable object to its ZsetTable */

static void on_entry_moved(SlotTables *members, const Entry *from, Entry *to) {
    tree_replace(&((ZsetTable *)(void *)((char *)members + offset_from_members))->tree, from, to);
}

void zset_table_init(ZsetTable *t, SlotTables *members, PyObject *owner, PyTypeObject *type) {
    t->members = members;
    members->on_entry_moved = on_entry_moved;
    zset_table_type = type;
    zset_table_offset = (char *)t - (char *)owner;
    offset_from_members = (char *)t - (char *)members;
}

Entry *zset_table_find(const ZsetTable *t, const Slice *member) {
    uint64_t *bucket = table_find(t->members->tables, hash_bytes(member->data, member->size), member->data, member->size);
    return bucket ? bucket_entry(*bucket) : NULL;
}

int64_t zset_table_count_below_member(const ZsetTable *t, const Slice *member, int or_equal) {
    TreeCursor first, cursor;
    int64_t low = 0, high = zset_table_count(t);
    if (!high) return 0;
    tree_seek(&t->tree, 0, &first);
    tree_seek(&t->tree, high - 1, &cursor);
    double score = entry_score(tree_entry(&first));
    if (score == entry_score(tree_entry(&cursor))) return tree_count_below(&t->tree, score, member, or_equal);
    while (low < high) {
        int64_t middle = (low + high) / 2;
        tree_seek(&t->tree, middle, &cursor);
        Slice other = entry_member(tree_entry(&cursor));
        if (compare_slices(&other, member) < or_equal) low = middle + 1;
        else high = middle;
    }
    return low;
}

/* Snapshots ------------------------------------------------------------------------------------------------------------- */

static inline size_t padded_size(const Entry *e) { return (entry_alloc_size(e) + 7) & ~(size_t)7; }

static inline Slice position_member(const ZsetSnapshot *s) {
    return (Slice){s->member.size ? s->member.data : "", s->member.size};
}

/* Return whether a snapshot has yet to return an entry. */
static int is_unread(const ZsetSnapshot *s, const Entry *e) {
    if (entry_clock(e) > s->generation) return 0;
    if (!s->has_position) return 1;
    Slice member = entry_member(e), position = position_member(s);
    double score = entry_score(e);
    int order = score == s->score ? compare_slices(&member, &position) : score < s->score ? -1 : 1;
    return s->step > 0 ? order > 0 : order < 0;
}

/* Free an entry that has left the table, after copying it for the snapshots that need it. */
static void release_entry(ZsetTable *t, Entry *e) {
    for (ZsetSnapshot *s = t->snapshots; s; s = s->next) {
        if (!is_unread(s, e)) continue;
        char *to = buffer_reserve(&s->saved, padded_size(e));
        if (to) {
            memcpy(to, e, entry_alloc_size(e));
            s->saved.size += padded_size(e);
        } else s->failed = 1;
    }
    entry_free_memory(e);
}

void zset_snapshot_begin(ZsetSnapshot *snapshot, ZsetTable *t, int step) {
    if (!t->snapshots && t->members->clock >= GENERATION_RESET) {
        TableIterator it = iterator_at(t->members, 0, 1, 0);
        for (uint64_t *bucket; (bucket = iterator_next(&it));) entry_set_clock(bucket_entry(*bucket), 0);
        t->members->clock = 0;
    }
    *snapshot = (ZsetSnapshot){.next = t->snapshots, .table = t, .generation = t->members->clock, .step = step};
    t->snapshots = snapshot;
}

/* Implement zset_snapshot_read once the tree has been read to its end. */
static int read_saved(ZsetSnapshot *s, const Entry **found, int count) {
    int size = 0;
    for (; size < count && s->saved_offset < s->saved.size; s->saved_offset += padded_size(found[size++]))
        found[size] = (const Entry *)(void *)(s->saved.data + s->saved_offset);
    return size ? size : ZSET_SNAPSHOT_END;
}

int zset_snapshot_read(ZsetSnapshot *s, const Entry **found, int count) {
    const ZsetTree *tree = &s->table->tree;
    Slice member = position_member(s);
    int64_t total = zset_table_count(s->table), below = s->step > 0 ? 0 : total;
    if (s->failed) return ZSET_SNAPSHOT_FAILED;
    if (s->saved_offset) return read_saved(s, found, count);
    if (s->has_position) below = tree_count_below(tree, s->score, &member, s->step > 0);
    if (below == (s->step > 0 ? total : 0)) return read_saved(s, found, count);
    TreeCursor cursor;
    const Entry *e;
    int size = 0;
    tree_seek(tree, s->step > 0 ? below : below - 1, &cursor);
    do {
        e = tree_entry(&cursor);
        if (entry_clock(e) <= s->generation) found[size++] = e;
    } while (--count > 0 && tree_step(&cursor, s->step));
    s->has_position = 1;
    s->score = entry_score(e);
    s->member.size = 0;
    if (entry_key_size(e) && !buffer_append(&s->member, entry_key(e), entry_key_size(e))) s->failed = 1;
    return s->failed ? ZSET_SNAPSHOT_FAILED : size;
}

void zset_snapshot_end(ZsetSnapshot *snapshot) {
    ZsetSnapshot **link = &snapshot->table->snapshots;
    while (*link != snapshot) link = &(*link)->next;
    *link = snapshot->next;
    free(snapshot->member.data);
    free(snapshot->saved.data);
}

/* Changes --------------------------------------------------------------------------------------------------------------- */

#ifndef NDEBUG
/* Assert that the tree is valid and has the same entries as the hash table. */
static void check_zset(const ZsetTable *t) {
    int64_t count = tree_check(&t->tree);
    assert(count == zset_table_count(t));
    if (!count) return;
    TreeCursor cursor;
    tree_seek(&t->tree, 0, &cursor);
    do {
        Slice member = entry_member(tree_entry(&cursor));
        assert(zset_table_find(t, &member) == tree_entry(&cursor));
    } while (tree_step(&cursor, 1));
}
#endif

static void remove_from_tree(ZsetTable *t, const Entry *e) {
    TreeCursor cursor;
    tree_find(&t->tree, e, &cursor);
    tree_remove(&t->tree, &cursor, 1);
}

static void remove_from_members(ZsetTable *t, const Entry *e) {
    uint64_t hash = hash_bytes(entry_key(e), entry_key_size(e));
    table_remove(t->members, t->members->tables, hash,
                 table_find(t->members->tables, hash, entry_key(e), entry_key_size(e)));
}

Entry *zset_table_put(ZsetTable *t, const Slice *member, double score, size_t payload_size) {
    CHECK_STRUCTURE(check_zset(t), zset_table_count(t));
    SlotTables *members = t->members;
    Entry *e = entry_new(member->data, member->size, STRING, sizeof score + payload_size, -1);
    if (!e) return NULL;
    if (t->snapshots && t->snapshots->generation == members->clock) members->clock++;
    entry_set_clock(e, members->clock);
    memcpy(entry_value(e), &score, sizeof score);
    uint64_t hash = hash_bytes(member->data, member->size);
    uint64_t *bucket = table_find(members->tables, hash, member->data, member->size);
    Entry *before = bucket ? bucket_entry(*bucket) : NULL;
    if (tree_insert(&t->tree, e)) {
        if (before) {
            table_replace(members, bucket, e);
            remove_from_tree(t, before);
            release_entry(t, before);
        }
        if (before || table_insert(members, members->tables, hash, e)) return e;
        remove_from_tree(t, e);
    }
    entry_free_memory(e);
    return NULL;
}

void zset_table_remove(ZsetTable *t, Entry *e) {
    remove_from_members(t, e);
    remove_from_tree(t, e);
    release_entry(t, e);
    CHECK_STRUCTURE(check_zset(t), zset_table_count(t));
}

void zset_table_remove_ranks(ZsetTable *t, int64_t rank, int64_t count) {
    while (count) {
        TreeCursor cursor;
        tree_seek(&t->tree, rank, &cursor);
        void **entries = cursor.nodes[cursor.leaf]->items + cursor.index[cursor.leaf];
        int size = cursor.nodes[cursor.leaf]->count - cursor.index[cursor.leaf];
        if (size > count) size = (int)count;
        for (int i = 0; i < size; i++) __builtin_prefetch(entries[i]);
        /* Each member's bucket is a cache miss. Prefetching those of a whole leaf overlaps them. */
        for (int i = 0; size > 1 && i < size; i++)
            table_prefetch_bucket(t->members->tables, hash_bytes(entry_key(entries[i]), entry_key_size(entries[i])));
        for (int i = 0; i < size; i++) {
            remove_from_members(t, entries[i]);
            release_entry(t, entries[i]);
        }
        tree_remove(&t->tree, &cursor, size);
        count -= size;
    }
    CHECK_STRUCTURE(check_zset(t), zset_table_count(t));
}
