/* Choosing keys that go when memory is full: eviction.h says how. */
#include <stdlib.h>
#include "store/eviction.h"

enum { REMEMBERED = 16, WORDS_MAX = 1 << 15 };     /* so many words are looked at, at most, where few keys have a deadline */

/* What is remembered from one choice to the next. */
struct Choice {
    int policy, count;
    uint32_t slot;          /* where to go on */
    uint64_t hash;
    Candidate best[REMEMBERED];
};

static uint64_t worth_of(const Slots *s, const Entry *e, int policy) {
    uint32_t clock = entry_clock(e);
    switch (policy & ~ONLY_DUE) {
    case LEAST_RECENT: return clock ? (s->clock - clock) & 0xffffff : 0xffffff;
    case LEAST_FREQUENT: return 255 - frequency_of(s, clock);
    default: return UINT64_MAX - (uint64_t)entry_deadline(e);
    }
}

/* Where the word of a candidate stands; NULL when its key has gone, or was used since. */
static uint64_t *find_again(Slots *s, const Candidate *one, int policy) {
    uint64_t hash = one->hash;
    const Table *t = table_leaf(s->tables + one->slot, &hash);
    if (!t->size) return NULL;
    for (uint64_t *at = t->words + table_home(hash >> 48, t->size); *at && *at >> 48 <= hash >> 48; at++)
        if (word_entry(*at) == one->entry) {
            if (policy & ONLY_DUE && !(*at & WORD_DUE)) return NULL;
            return worth_of(s, one->entry, policy) >= one->worth ? at : NULL;
        }
    return NULL;
}

/* Remember a candidate if it is better than one of those that are, or there is room. */
static void offer(struct Choice *choice, Candidate one) {
    int least = 0;
    for (int i = 0; i < choice->count; i++) {
        if (choice->best[i].entry == one.entry) { choice->best[i] = one; return; }
        if (choice->best[i].worth < choice->best[least].worth) least = i;
    }
    if (choice->count < REMEMBERED) choice->best[choice->count++] = one;
    else if (choice->best[least].worth < one.worth) choice->best[least] = one;
}

/* Go on behind the word that a reader gave last. Others of which as much of the hash is the same are left out this time. */
static void step_over(struct Choice *choice, const Reader *r) {
    uint64_t next = r->hash + (1ull << (48 - r->used));
    choice->slot = r->slot + (next < r->hash);
    choice->hash = next < r->hash ? 0 : next;
}

/* The next key that may go, in a round without end; NULL when none is found. */
static uint64_t *next_key(Slots *s, struct Choice *choice, const unsigned char *served, Reader *r) {
    int64_t left = WORDS_MAX;
    for (int rounds = 0; rounds < 2 && left > 0;) {
        *r = reader_from(s, choice->slot, s->count, choice->hash);
        r->asked = r->same = choice->policy & ONLY_DUE ? WORD_DUE : 0;
        r->left = left;
        uint64_t *at = reader_next(r);
        while (at && served && !served[r->slot]) {
            r->slot++;
            r->hash = 0;
            r->leaf = NULL;
            at = reader_next(r);
        }
        left = r->left;
        if (at) {
            step_over(choice, r);
            return at;
        }
        choice->slot = r->slot;
        choice->hash = r->hash;
        if (r->slot < r->end) break;
        choice->slot = 0;
        choice->hash = 0;
        rounds++;
    }
    return NULL;
}

uint64_t *choose_to_evict(Slots *s, int policy, int samples, const unsigned char *served, Candidate *chosen) {
    if (!s->choice && !(s->choice = calloc(1, sizeof *s->choice))) return NULL;
    struct Choice *choice = s->choice;
    if (choice->policy != policy) {
        choice->policy = policy;
        choice->count = 0;
    }
    Reader r;
    uint64_t *at = NULL;
    if ((policy & ~ONLY_DUE) == AT_RANDOM) {
        if ((at = next_key(s, choice, served, &r))) *chosen = (Candidate){0, r.hash, word_entry(*at), r.slot};
        return at;
    }
    while (samples-- && (at = next_key(s, choice, served, &r)))
        offer(choice, (Candidate){worth_of(s, word_entry(*at), policy), r.hash, word_entry(*at), r.slot});
    while (choice->count) {
        int best = 0;
        for (int i = 1; i < choice->count; i++) if (choice->best[i].worth > choice->best[best].worth) best = i;
        *chosen = choice->best[best];
        if ((at = find_again(s, chosen, policy)) && (!served || served[chosen->slot])) return at;
        choice->best[best] = choice->best[--choice->count];
    }
    return NULL;
}
