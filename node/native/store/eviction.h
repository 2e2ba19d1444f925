/* Chooses the keys to evict at maxmemory: of a sample, the one that is least recently used, least frequently used or
 * expires first. Keys are sampled in hash order, which clients cannot predict, each once per round. As in Redis, a pool
 * retains the best candidates between calls. */
#ifndef HASHSLOT_STORE_EVICTION_H
#define HASHSLOT_STORE_EVICTION_H
#include "generated/constants.h"
#include "store/table.h"

/* A key as it was when it was sampled. The higher its `score`, the sooner it is evicted. */
typedef struct {
    uint64_t score, hash;
    Entry *entry;
    uint32_t slot;
} EvictionCandidate;

/* Sample `samples` more keys, store the best candidate in *chosen and return its bucket. Return NULL if there is none.
 *
 * served: one byte per slot, 0 for slots whose keys must not be evicted. NULL allows all slots. */
uint64_t *choose_to_evict(SlotTables *s, int policy, int samples, const unsigned char *served, EvictionCandidate *chosen);

#endif
