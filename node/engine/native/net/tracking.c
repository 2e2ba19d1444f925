/* What clients cache: cached.h says what each of these does. */
#include "net/tracking.h"

enum { COUNTS = 1 << 20, MANY = 255 };       /* a place that has counted so many is never sure to be empty again */

static uint8_t *count_of(const Cached *cached, uint64_t hash) { return cached->counts + (hash & (COUNTS - 1)); }

int cached_count(Cached *cached, const char *key, size_t size, int by) {
    if (!cached->counts && !(cached->counts = calloc(COUNTS, 1))) return -1;
    uint8_t *count = count_of(cached, hash_of(key, size));
    if (*count != MANY) *count = (uint8_t)(*count + by);
    cached->keys += by;
    cached->any = cached->keys || cached->prefixes.size;
    return 0;
}

void cached_forget(Cached *cached) {
    free(cached->counts);
    cached->counts = NULL;
    cached->keys = 0;
    cached->any = cached->prefixes.size > 0;
}

static int has_prefix(const Buffer *prefixes, const char *key, size_t size) {
    uint32_t length;
    for (const char *at = prefixes->at, *end = at + prefixes->size; at < end; at += sizeof length + length) {
        memcpy(&length, at, sizeof length);
        if (length <= size && !memcmp(at + sizeof length, key, length)) return 1;
    }
    return 0;
}

int cached_cares(const Cached *cached, uint64_t hash, const char *key, size_t size) {
    return (cached->counts && *count_of(cached, hash)) || (cached->prefixes.size && has_prefix(&cached->prefixes, key, size));
}

int cached_add(Buffer *buffer, const char *text, size_t size) {
    uint32_t length = (uint32_t)size;
    return buffer_add(buffer, (const char *)&length, sizeof length) || buffer_add(buffer, text, size) ? -1 : 0;
}
