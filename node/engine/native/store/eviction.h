/* Which keys go when memory is full: of some that are looked at, the one that was used longest ago, is used least, or expires
 * first. Keys are looked at in the order of their hashes, which nobody can foresee, each once a round; the worst ones met are
 * remembered, as in Redis. */
#ifndef HASHSLOT_EVICTION_H
#define HASHSLOT_EVICTION_H
#include "store/table.h"

/* The policies, as node/memory/choosing.py numbers them. ONLY_DUE is added for those that touch keys with a deadline alone. */
enum { NO_EVICTION, LEAST_RECENT, LEAST_FREQUENT, FIRST_TO_EXPIRE, AT_RANDOM, ONLY_DUE = 8 };

/* A key as it was when it was looked at. The greater `worth`, the sooner it goes. */
typedef struct { uint64_t worth, hash; Entry *entry; uint32_t slot; } Candidate;

/* Look at `samples` more keys. Returns where the word of the best one stands now and what it is, NULL when there is none.
 * served: one byte a slot, 0 where keys are not to be touched; NULL: all may be. */
uint64_t *choose_to_evict(Slots *s, int policy, int samples, const unsigned char *served, Candidate *chosen);

#endif
