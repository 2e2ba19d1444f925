/* Defragmentation: compacts the entries that remain after many deletions, so that freed memory returns to the operating
 * system. An entry can be moved between event-loop iterations, because its bucket then holds the only pointer to it. */
#include "store/heap.h"
#include "store/table.h"

static SlotTables *first;      /* head of the list of all registered tables */
static TableIterator progress; /* position of the current pass; progress.slots is NULL between passes */

void defrag_register(SlotTables *s) {
    s->prev = NULL;
    s->next = first;
    if (first) first->prev = s;
    first = s;
    s->registered = 1;
}

/* Continue the pass at the start of `s`, or end it if `s` is NULL. */
static void continue_pass_at(SlotTables *s) { progress = s ? iterator_at(s, 0, s->count, 0) : (TableIterator){0}; }

void defrag_unregister(SlotTables *s) {
    if (!s->registered) return;
    s->registered = 0;
    if (s->prev) s->prev->next = s->next;
    else first = s->next;
    if (s->next) s->next->prev = s->prev;
    if (progress.slots == s) {
        continue_pass_at(s->next);
        if (!progress.slots) heap_end_defrag();
    }
}

/* Move a block to a new allocation and return its address. Return the old address if out of memory. */
static void *move_block(void *from, size_t size) {
    void *to = heap_alloc(size);
    if (!to) return from;
    memcpy(to, from, size);
    heap_free(from, size);
    return to;
}

/* Move the bucket array of the leaf that the iterator has just opened, if it is being evacuated. Return the new address
 * of `bucket`. */
static uint64_t *move_buckets(TableIterator *it, uint64_t *bucket) {
    uint64_t *old_buckets = it->leaf->buckets;
    size_t size = it->leaf->size * sizeof *old_buckets;
    if (!heap_should_move(old_buckets, size)) return bucket;
    it->leaf->buckets = move_block(old_buckets, size);
    it->next_bucket = it->leaf->buckets + (it->next_bucket - old_buckets);
    return it->leaf->buckets + (bucket - old_buckets);
}

/* Move the entry of `bucket` to a new allocation. Does nothing if out of memory. */
static void move_entry(SlotTables *s, uint64_t *bucket) {
    Entry *from = bucket_entry(*bucket);
    size_t size = entry_alloc_size(from);
    Entry *to = heap_alloc(size);
    if (!to) return;
    memcpy(to, from, size);
    if (s->on_entry_moved) s->on_entry_moved(s, from, to);
    *bucket = (*bucket & ~BUCKET_ADDRESS) | (uint64_t)(uintptr_t)to;
    heap_free(from, size);
}

/* Move the bucket arrays and entries that are being evacuated, until the iterator ends or uses up its budget. */
static void move_entries(TableIterator *it) {
    const Table *leaf = NULL;
    uint64_t *bucket;
    while ((bucket = iterator_next(it))) {
        if (it->leaf != leaf) {
            bucket = move_buckets(it, bucket);
            leaf = it->leaf;
        }
        Entry *e = bucket_entry(*bucket);
        /* A large block is not in a chunk: see store/heap.c. */
        if (((uintptr_t)e & 4095) == 16 && entry_alloc_size(e) > BLOCK_MAX) continue;
        if (heap_should_move(e, 0)) move_entry(it->slots, bucket);
    }
}

/* Return the bytes that are free between the blocks that are not Python's. */
static int64_t count_wasted_bytes(void) { return heap_resident - (heap_live - heap_python_live); }

int defrag_tables(int64_t max_buckets) {
    static int64_t remaining_waste; /* in chunks that the last pass could not empty; another pass would not either */
    if (heap_release_evacuated()) return 1;
    if (!progress.slots) {
        int64_t wasted = count_wasted_bytes();
        if (wasted < remaining_waste) remaining_waste = wasted;
        wasted -= remaining_waste;
        if (wasted < DEFRAG_MIN_BYTES || wasted < heap_resident / DEFRAG_MIN_DIVISOR || !heap_begin_defrag()) return 0;
        continue_pass_at(first);
    }
    if (progress.slots) {
        /* The tables may have changed since the last step. */
        progress = iterator_at(progress.slots, progress.slot, progress.end, progress.hash);
        progress.budget = max_buckets;
        move_entries(&progress);
        if (progress.slot >= progress.end) continue_pass_at(progress.slots->next);
    }
    if (progress.slots) return 1;
    remaining_waste = heap_end_defrag();
    return heap_release_evacuated();
}
