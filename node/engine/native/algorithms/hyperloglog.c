/* HyperLogLogs: hyperloglog.h. The same steps as in node/types/hyperloglog.py, where they are explained. */
#include <string.h>
#include "algorithms/murmur.h"
#include "algorithms/hyperloglog.h"

enum { REGISTERS = 16384, HEADER = 16, ENCODING = 4, STALE = 15, DENSE = 0, SPARSE_VALUE_MAX = 32, MERGES = 5 };
#define SEED 0xadc83b19ull

static int raise_dense(uint8_t *hll, unsigned index, unsigned number) {
    uint8_t *at = hll + HEADER + index * 6 / 8;
    unsigned shift = index * 6 & 7, pair = at[0] | (shift > 2 ? at[1] << 8 : 0);
    if ((pair >> shift & 63) >= number) return 0;
    pair = (pair & ~(63u << shift)) | number << shift;
    at[0] = (uint8_t)pair;
    if (shift > 2) at[1] = (uint8_t)(pair >> 8);
    return 1;
}

/* One opcode of a sparse one: how many registers it covers, their number, and its own size. */
typedef struct { unsigned span, number, size; } Run;

static Run run_at(const uint8_t *at, const uint8_t *end) {
    if (*at >= 0x80) return (Run){(*at & 3) + 1, (*at >> 2 & 31) + 1, 1};
    if (*at < 0x40) return (Run){*at + 1, 0, 1};
    return (Run){((*at & 0x3fu) << 8 | (at + 1 < end ? at[1] : 0)) + 1, 0, 2};
}

static uint8_t *put_zeros(uint8_t *to, unsigned span) {
    if (span > 64) *to++ = (uint8_t)(0x40 | (span - 1) >> 8);
    *to++ = (uint8_t)(span - 1);
    return to;
}

static uint8_t *put_run(uint8_t *to, unsigned span, unsigned number) {
    if (!number) return put_zeros(to, span);
    *to++ = (uint8_t)(0x80 | (number - 1) << 2 | (span - 1));
    return to;
}

/* Make a sparse one dense, and raise a register of it. */
static int promote(uint8_t *hll, size_t *size, unsigned index, unsigned number) {
    uint8_t dense[HLL_DENSE_SIZE] = {0};
    unsigned first = 0;
    memcpy(dense, hll, HEADER);
    dense[ENCODING] = DENSE;
    for (uint8_t *at = hll + HEADER, *end = hll + *size; at < end;) {
        Run run = run_at(at, end);
        if (first + run.span > REGISTERS) return -1;
        for (unsigned i = 0; run.number && i < run.span; i++) raise_dense(dense, first + i, run.number);
        first += run.span;
        at += run.size;
    }
    if (first != REGISTERS) return -1;
    memcpy(hll, dense, sizeof dense);
    *size = sizeof dense;
    return raise_dense(hll, index, number);
}

/* Join neighbouring runs of the same number, in a few opcodes from `at` on. */
static void merge(uint8_t *at, uint8_t *hll, size_t *size) {
    for (int steps = MERGES; steps && at < hll + *size; steps--) {
        if (*at < 0x80) { at += *at >= 0x40 ? 2 : 1; continue; }
        if (at + 1 < hll + *size && at[1] >= 0x80 && at[0] >> 2 == at[1] >> 2 && (at[0] & 3) + (at[1] & 3) + 2 <= 4) {
            at[1] = (uint8_t)((at[0] & 0xfc) | ((at[0] & 3) + (at[1] & 3) + 1));
            memmove(at, at + 1, (size_t)(hll + *size - at - 1));
            --*size;
        } else at++;
    }
}

static int raise_sparse(uint8_t *hll, size_t *size, unsigned index, unsigned number, size_t sparse_max) {
    uint8_t *at = hll + HEADER, *before = at, *end = hll + *size, parts[6], *to = parts;
    unsigned first = 0;
    Run run = {0, 0, 0};
    if (number > SPARSE_VALUE_MAX) return promote(hll, size, index, number);
    for (;; before = at, at += run.size, first += run.span) {
        if (at >= end) return -1;
        run = run_at(at, end);
        if (index < first + run.span) break;
    }
    if (run.number >= number) return 0;
    if (index != first) to = put_run(to, index - first, run.number);
    to = put_run(to, 1, number);
    if (index != first + run.span - 1) to = put_run(to, first + run.span - 1 - index, run.number);
    size_t made = (size_t)(to - parts), held = at + run.size > end ? (size_t)(end - at) : run.size;
    if (made > run.size && *size + made - run.size > sparse_max) return promote(hll, size, index, number);
    memmove(at + made, at + held, (size_t)(end - at) - held);
    memcpy(at, parts, made);
    *size += made - held;
    merge(before, hll, size);
    hll[STALE] |= 0x80;
    return 1;
}

int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max) {
    uint64_t hash = murmur64(element, length, SEED);
    unsigned index = hash & (REGISTERS - 1), number = (unsigned)__builtin_ctzll(hash >> 14 | 1ull << 50) + 1;
    return hll[ENCODING] == DENSE ? raise_dense(hll, index, number) : raise_sparse(hll, size, index, number, sparse_max);
}
