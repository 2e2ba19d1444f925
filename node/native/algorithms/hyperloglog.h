/* HyperLogLogs in Redis's string format. node/types/probabilistic/hyperloglog.py defines it and the exact results. */
#ifndef HASHSLOT_ALGORITHMS_HYPERLOGLOG_H
#define HASHSLOT_ALGORITHMS_HYPERLOGLOG_H
#include <stddef.h>
#include <stdint.h>

enum {
    HLL_REGISTERS = 16384,
    HLL_HEADER = 16,
    HLL_ENCODING = 4, /* offset of the encoding: 0 for dense, 1 for sparse */
    HLL_CACHE = 8,    /* offset of the cached cardinality: 8 bytes, little-endian */
    HLL_STALE = 15,   /* offset of the byte whose highest bit marks that cache as invalid */
    HLL_DENSE_SIZE = HLL_HEADER + HLL_REGISTERS * 6 / 8,
    HLL_GROWTH = 4 /* maximum growth of a sparse one per element */
};

/* Return whether a string has a valid header and, if it is dense, the right length. */
int hll_is_valid(const uint8_t *hll, size_t size);

/* Add an element to the valid HyperLogLog of *size bytes at `hll`. The buffer must have space for HLL_GROWTH more bytes,
 * and for HLL_DENSE_SIZE in total. A sparse one that would exceed `sparse_max` bytes becomes dense.
 *
 * Return 1 if a register changed, 0 if none did, or -1 if the HyperLogLog is corrupt. */
int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max);

/* Return the estimated cardinality of a valid HyperLogLog, or -1 if it is corrupt or so unusual that Python must count it.
 */
int64_t hll_count(const uint8_t *hll, size_t size);

/* Raise each of `registers`, which take one byte each, to its value in a valid HyperLogLog. Return false if that is
 * corrupt. */
int hll_collect_registers(const uint8_t *hll, size_t size, uint8_t *registers);

/* Like hll_count, for the result of hll_collect_registers. */
int64_t hll_count_registers(const uint8_t *registers);

/* Store `registers` in a HyperLogLog that has been collected into them. It becomes dense if `make_dense` is set or if it
 * would exceed `sparse_max` bytes. The buffer needs as much space as for adding HLL_REGISTERS elements. */
void hll_store_registers(uint8_t *hll, size_t *size, const uint8_t *registers, int make_dense, size_t sparse_max);

#endif
