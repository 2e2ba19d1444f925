/* The filter for client-side caching. net/tracking.h documents the public functions. */
#include "net/tracking.h"

enum { COUNTERS = 1 << 20, SATURATED = 255 }; /* a saturated counter is never decremented */

/* Return the counter for a key's hash. */
static uint8_t *counter_for(uint8_t *counts, uint64_t hash) { return counts + (hash & (COUNTERS - 1)); }

/* Add `delta` to the counter for `text`, first allocating *counts if it is NULL. Return false if out of memory. */
static bool count_text(uint8_t **counts, const char *text, size_t size, int delta) {
    if (!*counts && !(*counts = calloc(COUNTERS, 1))) return false;
    uint8_t *count = counter_for(*counts, hash_bytes(text, size));
    if (*count != SATURATED) *count = (uint8_t)(*count + delta);
    return true;
}

bool tracking_count_key(TrackingFilter *filter, const char *key, size_t size, int delta) {
    if (!count_text(&filter->counts, key, size, delta)) return false;
    filter->key_count += delta;
    filter->active = filter->key_count || filter->prefix_lengths.size;
    return true;
}

bool tracking_count_prefix(TrackingFilter *filter, const char *prefix, size_t size, int delta) {
    filter->active = filter->key_count || filter->prefix_lengths.size;
    return count_text(&filter->prefix_counts, prefix, size, delta);
}

void tracking_clear_keys(TrackingFilter *filter) {
    free(filter->counts);
    filter->counts = NULL;
    filter->key_count = 0;
    filter->active = filter->prefix_lengths.size > 0;
}

/* Return whether `key` may start with one of the prefixes. */
static int may_have_prefix(const TrackingFilter *filter, const char *key, size_t size) {
    size_t length;
    for (size_t pos = 0; pos < filter->prefix_lengths.size; pos += sizeof length) {
        memcpy(&length, filter->prefix_lengths.data + pos, sizeof length);
        if (length <= size && *counter_for(filter->prefix_counts, hash_bytes(key, length))) return 1;
    }
    return 0;
}

int tracking_may_match(const TrackingFilter *filter, uint64_t hash, const char *key, size_t size) {
    return (filter->counts && *counter_for(filter->counts, hash))
           || (filter->prefix_counts && may_have_prefix(filter, key, size));
}

bool tracking_append(Buffer *buffer, const char *text, size_t size) {
    uint32_t length = (uint32_t)size;
    return buffer_append(buffer, (const char *)&length, sizeof length) && buffer_append(buffer, text, size);
}
