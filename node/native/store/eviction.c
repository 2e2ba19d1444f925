/* Selection of keys to evict. store/eviction.h describes the method. */
#include <stdlib.h>
#include "store/eviction.h"

enum { POOL_SIZE = 16, SCAN_BUCKETS_MAX = 1 << 15 }; /* the second limits the search when few keys have an expiry time */

/* The state that is retained between calls. */
struct EvictionPool {
    int policy, count;
    uint32_t slot; /* where sampling resumes, together with `hash` */
    uint64_t hash;
    EvictionCandidate candidates[POOL_SIZE];
};

/* Return the score of a key under `policy`. Keys with higher scores are evicted first. */
static uint64_t eviction_score(const SlotTables *s, const Entry *e, int policy) {
    uint32_t clock = entry_clock(e);
    switch (policy & ~EVICT_VOLATILE) {
    case EVICT_LRU: return clock ? (s->clock - clock) & 0xffffff : 0xffffff;
    case EVICT_LFU: return 255 - decayed_frequency(s, clock);
    default: return UINT64_MAX - (uint64_t)entry_expiry(e);
    }
}

/* Return the bucket of a candidate, or NULL if its key has been deleted or accessed since it was sampled. */
static uint64_t *find_candidate(SlotTables *s, const EvictionCandidate *candidate, int policy) {
    uint64_t hash = candidate->hash;
    const Table *t = table_leaf(s->tables + candidate->slot, &hash);
    if (!t->size) return NULL;
    for (uint64_t *bucket = t->buckets + table_home(hash >> 48, t->size); *bucket && *bucket >> 48 <= hash >> 48; bucket++)
        if (bucket_entry(*bucket) == candidate->entry) {
            if (policy & EVICT_VOLATILE && !(*bucket & BUCKET_HAS_EXPIRY)) return NULL;
            return eviction_score(s, candidate->entry, policy) >= candidate->score ? bucket : NULL;
        }
    return NULL;
}

/* Add a candidate to the pool if there is space or it scores higher than the worst one. */
static void pool_add(struct EvictionPool *pool, EvictionCandidate candidate) {
    int worst = 0;
    for (int i = 0; i < pool->count; i++) {
        if (pool->candidates[i].entry == candidate.entry) {
            pool->candidates[i] = candidate;
            return;
        }
        if (pool->candidates[i].score < pool->candidates[worst].score) worst = i;
    }
    if (pool->count < POOL_SIZE) pool->candidates[pool->count++] = candidate;
    else if (pool->candidates[worst].score < candidate.score) pool->candidates[worst] = candidate;
}

/* Make sampling resume after the iterator's last bucket. Other keys with the same known hash bits are skipped in this
 * round. */
static void resume_after(struct EvictionPool *pool, const TableIterator *it) {
    uint64_t next = it->hash + (1ull << (48 - it->hash_bits_used));
    pool->slot = it->slot + (next < it->hash);
    pool->hash = next < it->hash ? 0 : next;
}

/* Return the bucket of the next evictable key, wrapping around at the end. Return NULL if none is found within the
 * budget. */
static uint64_t *sample_next_key(SlotTables *s, struct EvictionPool *pool, const unsigned char *served, TableIterator *it) {
    int64_t budget = SCAN_BUCKETS_MAX;
    for (int rounds = 0; rounds < 2 && budget > 0;) {
        *it = iterator_at(s, pool->slot, s->count, pool->hash);
        it->mask = it->match = pool->policy & EVICT_VOLATILE ? BUCKET_HAS_EXPIRY : 0;
        it->budget = budget;
        uint64_t *bucket = iterator_next(it);
        while (bucket && served && !served[it->slot]) {
            it->slot++;
            it->hash = 0;
            it->leaf = NULL;
            bucket = iterator_next(it);
        }
        budget = it->budget;
        if (bucket) {
            resume_after(pool, it);
            return bucket;
        }
        pool->slot = it->slot;
        pool->hash = it->hash;
        if (it->slot < it->end) break;
        pool->slot = 0;
        pool->hash = 0;
        rounds++;
    }
    return NULL;
}

uint64_t *choose_to_evict(SlotTables *s, int policy, int samples, const unsigned char *served, EvictionCandidate *chosen) {
    if (!s->eviction_pool && !(s->eviction_pool = calloc(1, sizeof *s->eviction_pool))) return NULL;
    struct EvictionPool *pool = s->eviction_pool;
    if (pool->policy != policy) {
        pool->policy = policy;
        pool->count = 0;
    }
    TableIterator it;
    uint64_t *bucket = NULL;
    if ((policy & ~EVICT_VOLATILE) == EVICT_RANDOM) {
        if ((bucket = sample_next_key(s, pool, served, &it)))
            *chosen = (EvictionCandidate){0, it.hash, bucket_entry(*bucket), it.slot};
        return bucket;
    }
    while (samples-- && (bucket = sample_next_key(s, pool, served, &it)))
        pool_add(pool, (EvictionCandidate){eviction_score(s, bucket_entry(*bucket), policy), it.hash, bucket_entry(*bucket),
                                           it.slot});
    while (pool->count) {
        int best = 0;
        for (int i = 1; i < pool->count; i++)
            if (pool->candidates[i].score > pool->candidates[best].score) best = i;
        *chosen = pool->candidates[best];
        if ((bucket = find_candidate(s, chosen, policy)) && (!served || served[chosen->slot])) return bucket;
        pool->candidates[best] = pool->candidates[--pool->count];
    }
    return NULL;
}
