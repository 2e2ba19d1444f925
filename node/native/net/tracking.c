/* The filter for client-side caching. net/tracking.h documents the public functions. */
#include "net/tracking.h"

enum { COUNTERS = 1 << 20, SATURATED = 255 }; /* a saturated counter is never decremented */

/* Return the counter for a key's hash. */
static uint8_t *counter_for(const TrackingFilter *filter, uint64_t hash) { return filter->counts + (hash & (COUNTERS - 1)); }

bool tracking_count_key(TrackingFilter *filter, const char *key, size_t size, int delta) {
    if (!filter->counts && !(filter->counts = calloc(COUNTERS, 1))) return false;
    uint8_t *count = counter_for(filter, hash_bytes(key, size));
    if (*count != SATURATED) *count = (uint8_t)(*count + delta);
    filter->key_count += delta;
    filter->active = filter->key_count || filter->prefixes.size;
    return true;
}

void tracking_clear_keys(TrackingFilter *filter) {
    free(filter->counts);
    filter->counts = NULL;
    filter->key_count = 0;
    filter->active = filter->prefixes.size > 0;
}

/* Return whether `key` starts with one of the prefixes. */
static int has_prefix(const Buffer *prefixes, const char *key, size_t size) {
    uint32_t length;
    for (const char *ptr = prefixes->data, *end = ptr + prefixes->size; ptr < end; ptr += sizeof length + length) {
        memcpy(&length, ptr, sizeof length);
        if (length <= size && !memcmp(ptr + sizeof length, key, length)) return 1;
    }
    return 0;
}

int tracking_may_match(const TrackingFilter *filter, uint64_t hash, const char *key, size_t size) {
    return (filter->counts && *counter_for(filter, hash))
           || (filter->prefixes.size && has_prefix(&filter->prefixes, key, size));
}

bool tracking_append(Buffer *buffer, const char *text, size_t size) {
    uint32_t length = (uint32_t)size;
    return buffer_append(buffer, (const char *)&length, sizeof length) && buffer_append(buffer, text, size);
}
