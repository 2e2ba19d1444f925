/* Moving what is left of many keys together, so that the memory of the others goes back to the system. An entry has one address
 * that leads to it, the word in its table, and nobody keeps it from one turn to the next: between turns it can be moved. */
#include "store/heap.h"
#include "store/table.h"

static Slots *first;        /* all there are */
static Reader at;           /* how far a pass has come; at.slots NULL while there is none */

void slots_enter(Slots *s) {
    s->before = NULL;
    s->next = first;
    if (first) first->before = s;
    first = s;
    s->entered = 1;
}

static void go_on_with(Slots *s) { at = s ? reader_from(s, 0, s->count, 0) : (Reader){0}; }

void slots_leave(Slots *s) {
    if (!s->entered) return;
    s->entered = 0;
    if (s->before) s->before->next = s->next;
    else first = s->next;
    if (s->next) s->next->before = s->before;
    if (at.slots == s) {
        go_on_with(s->next);
        if (!at.slots) heap_stay();
    }
}

static void *moved(void *from, size_t size) {
    void *to = heap_take(size);
    if (!to) return from;
    memcpy(to, from, size);
    heap_give(from, size);
    return to;
}

/* Move the words of the leaf that a reader has just opened, and itself with them. Returns where `word` is then. */
static uint64_t *move_words(Reader *r, uint64_t *word) {
    uint64_t *before = r->leaf->words;
    size_t size = r->leaf->size * sizeof *before;
    if (!heap_is_leaving(before, size)) return word;
    r->leaf->words = moved(before, size);
    r->at = r->leaf->words + (r->at - before);
    return r->leaf->words + (word - before);
}

static void move_some(Reader *r) {
    const Table *leaf = NULL;
    uint64_t *word;
    while ((word = reader_next(r))) {
        if (r->leaf != leaf) {
            word = move_words(r, word);
            leaf = r->leaf;
        }
        Entry *e = word_entry(*word);
        if (((uintptr_t)e & 4095) == 16 && entry_bytes(e) > BLOCK_MAX) continue;      /* It is in no chunk, perhaps: heap.c. */
        if (heap_is_leaving(e, 0)) *word = (*word & ~WORD_ADDRESS) | (uint64_t)(uintptr_t)moved(e, entry_bytes(e));
    }
}

int slots_gather(int64_t words) {
    if (!at.slots) {
        int64_t idle = heap_held - heap_live;
        if (idle < LOOSE_LEAST || idle < heap_live / LOOSE_SHARE || !heap_choose()) return 0;
        go_on_with(first);
    }
    if (at.slots) {
        at = reader_from(at.slots, at.slot, at.end, at.hash);     /* Tables have changed since the last time. */
        at.left = words;
        move_some(&at);
        if (at.slot >= at.end) go_on_with(at.slots->next);
    }
    if (!at.slots) heap_stay();
    return at.slots != NULL;
}
