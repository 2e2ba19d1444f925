/* What clients cache: of which keys a change has to be told to them, and which were changed (node/clients/tracking.py).
 *
 * Which client has read which key is Python's to know. Here a small table says of any key whether somebody may have: it counts
 * the keys that were read by some bits of their hashes. So a write to any other key costs one look into it.
 */
#ifndef HASHSLOT_CACHED_H
#define HASHSLOT_CACHED_H
#include "commands/handler.h"

typedef struct {
    int any;                 /* whether anything has to be told at all */
    uint8_t *counts;         /* by the hash of a key; NULL until one was read */
    int64_t keys;            /* how many were counted */
    Buffer prefixes;         /* with one of these a key begins whose changes are told, whoever has read it */
    Buffer changed;          /* keys that were changed and not told yet */
} Cached;                    /* both are texts, each behind its size in 4 bytes */

/* One key more that clients have read (by: 1), or one less (-1). -1 without memory. */
int cached_count(Cached *cached, const char *key, size_t size, int by);
/* Nobody has read anything. */
void cached_forget(Cached *cached);
/* Whether a change of this key may have to be told. */
int cached_cares(const Cached *cached, uint64_t hash, const char *key, size_t size);
/* Add a text to one of the buffers. -1 without memory. */
int cached_add(Buffer *buffer, const char *text, size_t size);

#endif
