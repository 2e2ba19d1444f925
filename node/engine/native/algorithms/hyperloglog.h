/* Adds elements to a HyperLogLog in Redis's string format. node/types/hyperloglog.py defines the format and the exact
 * result. */
#ifndef HASHSLOT_ALGORITHMS_HYPERLOGLOG_H
#define HASHSLOT_ALGORITHMS_HYPERLOGLOG_H
#include <stddef.h>
#include <stdint.h>

enum { HLL_DENSE_SIZE = 16 + 16384 * 6 / 8, HLL_GROWTH = 4 /* maximum growth of a sparse one per element */ };

/* Add an element to the valid HyperLogLog of *size bytes at `hll`. The buffer must have space for HLL_GROWTH more bytes,
 * and for HLL_DENSE_SIZE in total. A sparse one that would exceed `sparse_max` bytes becomes dense.
 *
 * Return 1 if a register changed, 0 if none did, or -1 if the HyperLogLog is corrupt. */
int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max);

#endif
