/* HyperLogLog insertion. The steps are the same as in node/types/hyperloglog.py, which explains them. */
#include <string.h>
#include "algorithms/murmur.h"
#include "algorithms/hyperloglog.h"

enum { REGISTERS = 16384, HEADER = 16, ENCODING = 4, STALE = 15, DENSE = 0, SPARSE_VALUE_MAX = 32, MERGES = 5 };

#define SEED 0xadc83b19ull

/* Raise a register of a dense HyperLogLog to `value`. Return whether it changed. */
static int raise_dense(uint8_t *hll, unsigned index, unsigned value) {
    uint8_t *ptr = hll + HEADER + index * 6 / 8;
    unsigned shift = index * 6 & 7, pair = ptr[0] | (shift > 2 ? ptr[1] << 8 : 0);
    if ((pair >> shift & 63) >= value) return 0;
    pair = (pair & ~(63u << shift)) | value << shift;
    ptr[0] = (uint8_t)pair;
    if (shift > 2) ptr[1] = (uint8_t)(pair >> 8);
    return 1;
}

/* One opcode of the sparse encoding: the number of registers that it covers, their value, and its own size in bytes. */
typedef struct {
    unsigned span, value, size;
} Run;

/* Decode the opcode at `ptr`. */
static Run decode_run(const uint8_t *ptr, const uint8_t *end) {
    if (*ptr >= 0x80) return (Run){(*ptr & 3) + 1, (*ptr >> 2 & 31) + 1, 1};
    if (*ptr < 0x40) return (Run){*ptr + 1, 0, 1};
    return (Run){((*ptr & 0x3fu) << 8 | (ptr + 1 < end ? ptr[1] : 0)) + 1, 0, 2};
}

/* Write a ZERO or XZERO opcode. Return the address after it. */
static uint8_t *write_zeros(uint8_t *to, unsigned span) {
    if (span > 64) *to++ = (uint8_t)(0x40 | (span - 1) >> 8);
    *to++ = (uint8_t)(span - 1);
    return to;
}

/* Write the opcode for `span` registers with `value`. Return the address after it. */
static uint8_t *write_run(uint8_t *to, unsigned span, unsigned value) {
    if (!value) return write_zeros(to, span);
    *to++ = (uint8_t)(0x80 | (value - 1) << 2 | (span - 1));
    return to;
}

/* Convert a sparse HyperLogLog to dense and raise one register. Returns like hll_add. */
static int promote(uint8_t *hll, size_t *size, unsigned index, unsigned value) {
    uint8_t dense[HLL_DENSE_SIZE] = {0};
    unsigned first = 0;
    memcpy(dense, hll, HEADER);
    dense[ENCODING] = DENSE;
    for (uint8_t *ptr = hll + HEADER, *end = hll + *size; ptr < end;) {
        Run run = decode_run(ptr, end);
        if (first + run.span > REGISTERS) return -1;
        for (unsigned i = 0; run.value && i < run.span; i++) raise_dense(dense, first + i, run.value);
        first += run.span;
        ptr += run.size;
    }
    if (first != REGISTERS) return -1;
    memcpy(hll, dense, sizeof dense);
    *size = sizeof dense;
    return raise_dense(hll, index, value);
}

/* Merge adjacent runs of the same value within a few opcodes from `ptr`. */
static void merge_runs(uint8_t *ptr, uint8_t *hll, size_t *size) {
    for (int steps = MERGES; steps && ptr < hll + *size; steps--) {
        if (*ptr < 0x80) {
            ptr += *ptr >= 0x40 ? 2 : 1;
            continue;
        }
        if (ptr + 1 < hll + *size && ptr[1] >= 0x80 && ptr[0] >> 2 == ptr[1] >> 2 && (ptr[0] & 3) + (ptr[1] & 3) + 2 <= 4) {
            ptr[1] = (uint8_t)((ptr[0] & 0xfc) | ((ptr[0] & 3) + (ptr[1] & 3) + 1));
            memmove(ptr, ptr + 1, (size_t)(hll + *size - ptr - 1));
            --*size;
        } else ptr++;
    }
}

/* Raise a register of a sparse HyperLogLog to `value`, converting it to dense if needed. Returns like hll_add. */
static int raise_sparse(uint8_t *hll, size_t *size, unsigned index, unsigned value, size_t sparse_max) {
    uint8_t *ptr = hll + HEADER, *previous = ptr, *end = hll + *size, parts[6], *to = parts;
    unsigned first = 0;
    Run run = {0, 0, 0};
    if (value > SPARSE_VALUE_MAX) return promote(hll, size, index, value);
    for (;; previous = ptr, ptr += run.size, first += run.span) {
        if (ptr >= end) return -1;
        run = decode_run(ptr, end);
        if (index < first + run.span) break;
    }
    if (run.value >= value) return 0;
    if (index != first) to = write_run(to, index - first, run.value);
    to = write_run(to, 1, value);
    if (index != first + run.span - 1) to = write_run(to, first + run.span - 1 - index, run.value);
    size_t new_size = (size_t)(to - parts), old_size = ptr + run.size > end ? (size_t)(end - ptr) : run.size;
    if (new_size > run.size && *size + new_size - run.size > sparse_max) return promote(hll, size, index, value);
    memmove(ptr + new_size, ptr + old_size, (size_t)(end - ptr) - old_size);
    memcpy(ptr, parts, new_size);
    *size += new_size - old_size;
    merge_runs(previous, hll, size);
    hll[STALE] |= 0x80;
    return 1;
}

int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max) {
    uint64_t hash = murmur64(element, length, SEED);
    unsigned index = hash & (REGISTERS - 1), value = (unsigned)__builtin_ctzll(hash >> 14 | 1ull << 50) + 1;
    return hll[ENCODING] == DENSE ? raise_dense(hll, index, value) : raise_sparse(hll, size, index, value, sparse_max);
}
