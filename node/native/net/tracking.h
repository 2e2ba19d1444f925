/* Client-side caching: a filter for the keys whose changes need invalidation messages, and a list of those that have
 * changed.
 *
 * Only Python knows which client has read which key (node/clients/tracking.py). A counting filter here, indexed by some
 * bits of the key's hash, says whether any client may have read a key. A write to any other key costs one lookup. */
#ifndef HASHSLOT_NET_TRACKING_H
#define HASHSLOT_NET_TRACKING_H
#include "bridge/call.h"

typedef struct {
    int active;             /* whether any key or prefix is tracked */
    uint8_t *counts;        /* tracked keys per hash value; NULL until the first one */
    int64_t key_count;      /* total number of tracked keys */
    uint8_t *prefix_counts; /* the same for BCAST prefixes: every change to a matching key is reported */
    Buffer prefix_lengths;  /* their distinct lengths, each a size_t */
    Buffer changed;         /* changed keys that Python has not been notified of yet, each preceded by its 4-byte length */
} TrackingFilter;

/* Add a tracked key (`delta` is 1) or remove one (-1). Return false if out of memory. */
bool tracking_count_key(TrackingFilter *filter, const char *key, size_t size, int delta);

/* Likewise for a prefix. `prefix_lengths` must be up to date. */
bool tracking_count_prefix(TrackingFilter *filter, const char *prefix, size_t size, int delta);

/* Remove all tracked keys. The prefixes stay. */
void tracking_clear_keys(TrackingFilter *filter);

/* Return whether a change of this key may need an invalidation message. False positives are possible. */
int tracking_may_match(const TrackingFilter *filter, uint64_t hash, const char *key, size_t size);

/* Append a length-prefixed string to `changed`. Return false if out of memory. */
bool tracking_append(Buffer *buffer, const char *text, size_t size);

#endif
