/* Defragmentation: compacts the entries that remain after many deletions, so that freed memory returns to the operating
 * system. An entry can be moved between event-loop iterations, because its bucket then holds the only pointer to it. */
#include "store/defrag_objects.h"
#include "store/heap.h"
#include "store/table.h"

static SlotTables *first;       /* head of the list of all registered tables */
static TableIterator progress;  /* position of the current pass; progress.slots is NULL between passes */
static const Entry *unfinished; /* the entry in whose object the last step ran out of budget, or NULL; never dereferenced */
static ObjectWalk walk;         /* the position in that object */
static int64_t remaining_waste; /* what the last pass found and could not recover; another pass would not either */

void defrag_register(SlotTables *s) {
    s->prev = NULL;
    s->next = first;
    if (first) first->prev = s;
    first = s;
    s->registered = 1;
}

void defrag_relink(const SlotTables *from, SlotTables *to) {
    if (!to->registered) return;
    if (to->prev) to->prev->next = to;
    else first = to;
    if (to->next) to->next->prev = to;
    if (progress.slots == from) progress.slots = to;
}

/* Continue the pass at the start of `s`, or end it if `s` is NULL. */
static void continue_pass_at(SlotTables *s) {
    unfinished = NULL;
    progress = s ? iterator_at(s, 0, s->count, 0) : (TableIterator){0};
    if (!s) remaining_waste = Py_MAX(0, remaining_waste - heap_end_defrag());
}

void defrag_unregister(SlotTables *s) {
    if (!s->registered) return;
    s->registered = 0;
    if (s->prev) s->prev->next = s->next;
    else first = s->next;
    if (s->next) s->next->prev = s->prev;
    if (progress.slots == s) continue_pass_at(s->next);
}

/* Move the bucket array of the leaf that the iterator has just opened, if it is being evacuated. Return the new address
 * of `bucket`. */
static uint64_t *move_buckets(TableIterator *it, uint64_t *bucket) {
    uint64_t *old_buckets = it->leaf->buckets;
    size_t size = it->leaf->size * sizeof *old_buckets;
    it->leaf->buckets = heap_move(old_buckets, size);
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

/* Move the Python object of an entry, continuing `walk` if `resumes`. Return false if the budget ran out. */
static bool move_entry_object(TableIterator *it, Entry *e, bool resumes) {
    PyObject *object;
    walk.budget = it->budget;
    memcpy(&object, entry_value(e), sizeof object);
    bool is_done = defrag_value(&walk, &object, resumes);
    memcpy(entry_value(e), &object, sizeof object);
    it->budget = walk.budget;
    unfinished = is_done ? NULL : e;
    return is_done;
}

/* Move the bucket arrays, entries and objects that are being evacuated, until the iterator ends or uses up its budget. */
static void move_entries(TableIterator *it) {
    const Table *leaf = NULL;
    uint64_t *bucket, first_hash = it->hash;
    while ((bucket = iterator_next(it))) {
        if (it->leaf != leaf) {
            bucket = move_buckets(it, bucket);
            leaf = it->leaf;
            if (unfinished) it->budget += leaf->size; /* an earlier step has paid for this leaf */
        }
        Entry *e = bucket_entry(*bucket);
        bool resumes = e == unfinished;
        if (unfinished && !resumes && it->hash == first_hash) continue; /* it has the same position, and is done */
        unfinished = NULL;
        /* A large block is not in a chunk: see store/heap.c. */
        if (((uintptr_t)e & 4095) == 16 && entry_alloc_size(e) > BLOCK_MAX) continue;
        if (heap_should_move(e, 0)) move_entry(it->slots, bucket);
        e = bucket_entry(*bucket);
        if (entry_kind(e) == OBJECT && !move_entry_object(it, e, resumes)) return;
    }
    unfinished = NULL;
}

/* Begin a pass if enough memory is free between blocks. Return whether it has begun. */
static bool begin_pass(void) {
    int64_t wasted = heap_count_gaps(), resident = heap_live % HEAP_EXHAUSTED + wasted;
    if (wasted < remaining_waste) remaining_waste = wasted;
    if (wasted - remaining_waste < Py_MAX(DEFRAG_MIN_BYTES, resident / DEFRAG_MIN_DIVISOR)) return false;
    remaining_waste = wasted;
    continue_pass_at(heap_begin_defrag() ? first : NULL);
    return progress.slots != NULL;
}

void defrag_request_pass(void) { remaining_waste = INT64_MIN / 2; }

int defrag_tables(int64_t max_buckets) {
    if (heap_release_evacuated()) return 1;
    if (!progress.slots && !begin_pass()) return heap_release_evacuated();
    for (int64_t budget = max_buckets; progress.slots && budget > 0;) {
        /* The tables may have changed since the last step. */
        progress = iterator_at(progress.slots, progress.slot, progress.end, progress.hash);
        progress.budget = budget;
        move_entries(&progress);
        budget = progress.budget;
        if (progress.slot >= progress.end) continue_pass_at(progress.slots->next);
    }
    return progress.slots || heap_release_evacuated();
}
