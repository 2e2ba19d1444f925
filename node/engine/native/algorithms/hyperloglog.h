/* Adding to HyperLogLogs, in the form in which clients can read them: node/types/hyperloglog.py says what it is and defines what
 * has to come out, to the byte. */
#ifndef HASHSLOT_HYPERLOGLOG_H
#define HASHSLOT_HYPERLOGLOG_H
#include <stddef.h>
#include <stdint.h>

enum { HLL_DENSE_SIZE = 16 + 16384 * 6 / 8, HLL_GROWTH = 4 /* of a sparse one, by one element */ };

/* Show an element to the valid HyperLogLog of `*size` bytes at `hll`, which has room for HLL_GROWTH more, and for HLL_DENSE_SIZE.
 * sparse_max: from how many bytes on it becomes dense. 1 when a register changed, 0 when none did, -1 when it is corrupted. */
int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max);

#endif
