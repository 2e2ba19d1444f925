/* HyperLogLog insertion, counting and merging. The steps are the same as in node/types/hyperloglog.py, which explains them.
 */
#include <math.h>
#include <string.h>
#include "algorithms/murmur.h"
#include "algorithms/hyperloglog.h"

enum { DENSE = 0, SPARSE = 1, SPARSE_VALUE_MAX = 32, MERGES = 5, HASH_BITS = 50 };

#define SEED 0xadc83b19ull

int hll_is_valid(const uint8_t *hll, size_t size) {
    if (size < HLL_HEADER || memcmp(hll, "HYLL", 4)) return 0;
    return hll[HLL_ENCODING] == SPARSE || (hll[HLL_ENCODING] == DENSE && size == HLL_DENSE_SIZE);
}

/* Adding ---------------------------------------------------------------------------------------------------------------- */

/* Raise a register of a dense HyperLogLog to `value`. Return whether it changed. */
static int raise_dense(uint8_t *hll, unsigned index, unsigned value) {
    uint8_t *ptr = hll + HLL_HEADER + index * 6 / 8;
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
    memcpy(dense, hll, HLL_HEADER);
    dense[HLL_ENCODING] = DENSE;
    for (uint8_t *ptr = hll + HLL_HEADER, *end = hll + *size; ptr < end;) {
        Run run = decode_run(ptr, end);
        if (first + run.span > HLL_REGISTERS) return -1;
        for (unsigned i = 0; run.value && i < run.span; i++) raise_dense(dense, first + i, run.value);
        first += run.span;
        ptr += run.size;
    }
    if (first != HLL_REGISTERS) return -1;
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

/* Return the registers that one byte of the sparse encoding adds to its run. *is_second says whether the byte is the
 * second of an XZERO opcode, and is updated for the next byte. Opcodes come in no predictable order, so this avoids
 * branches. */
static inline unsigned count_covered(unsigned byte, unsigned *is_second) {
    static const uint8_t masks[] = {63, 63, 3, 3, 255, 255, 255, 255};
    unsigned kind = byte >> 6 | *is_second << 2, is_first_of_two = kind == 1;
    *is_second = is_first_of_two;
    return ((byte & masks[kind]) << 8 * is_first_of_two) + !is_first_of_two;
}

/* A position in a sparse HyperLogLog: the offset of an opcode, and the first register that it covers. */
typedef struct {
    size_t offset;
    unsigned first;
} RunPosition;

/* Advance *at by many opcodes at a time, but keep it before the opcode that covers register `index`. */
static void skip_runs(const uint8_t *hll, size_t size, RunPosition *at, unsigned index) {
    enum { STEP = 16 };

    for (RunPosition next = *at; next.offset + STEP < size;) {
        RunPosition start = next;
        unsigned is_second = 0;
#pragma GCC unroll 16
        for (int i = 0; i < STEP; i++) next.first += count_covered(hll[next.offset++], &is_second);
        if (is_second) next.first += count_covered(hll[next.offset++], &is_second);
        if (next.first > index) return;
        *at = start;
    }
}

/* Raise a register of a sparse HyperLogLog to `value`, converting it to dense if needed. Returns like hll_add.
 *
 * The search starts at *from, and leaves it at a position from which a later register can be searched. */
static int raise_sparse(uint8_t *hll, size_t *size, RunPosition *from, unsigned index, unsigned value, size_t sparse_max) {
    if (value > SPARSE_VALUE_MAX) return promote(hll, size, index, value);
    skip_runs(hll, *size, from, index);
    uint8_t *ptr = hll + from->offset, *previous = ptr, *end = hll + *size, parts[6], *to = parts;
    unsigned first = from->first;
    Run run = {0, 0, 0};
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
    hll[HLL_STALE] |= 0x80;
    return 1;
}

int hll_add(uint8_t *hll, size_t *size, const char *element, size_t length, size_t sparse_max) {
    uint64_t hash = murmur64(element, length, SEED);
    unsigned index = hash & (HLL_REGISTERS - 1), value = (unsigned)__builtin_ctzll(hash >> 14 | 1ull << HASH_BITS) + 1;
    if (hll[HLL_ENCODING] == DENSE) return raise_dense(hll, index, value);
    return raise_sparse(hll, size, &(RunPosition){HLL_HEADER, 0}, index, value, sparse_max);
}

/* Counting -------------------------------------------------------------------------------------------------------------- */

/* Return the term that corrects an estimate for the `fraction` of registers that are zero (Ertl's sigma). */
static double sigma(double fraction) {
    if (fraction == 1) return INFINITY;
    for (double weight = 1, total = fraction;; weight += weight) {
        double before = total;
        fraction *= fraction;
        total += fraction * weight;
        if (total == before) return total;
    }
}

/* Return the estimate for a HyperLogLog in which histogram[v] registers have the value v. Return -1 if a register is above
 * HASH_BITS, which adding elements causes once in 2^50, and leave the correction for that to Python. */
static int64_t estimate(const unsigned *histogram) {
    const double size = HLL_REGISTERS;
    double total = 0;
    for (int value = HASH_BITS + 1; value < 64; value++)
        if (histogram[value]) return -1;
    for (int value = HASH_BITS; value > 0; value--) total = (total + histogram[value]) * 0.5;
    total += size * sigma(histogram[0] / size);
    double count = 0.721347520444481703680 * size * size / total + 0.5;
    return count < 0x1p63 ? (int64_t)count : -1;
}

/* Return the four registers of a dense HyperLogLog that start at `ptr`, the first in the lowest six bits. */
static inline uint32_t load_four_registers(const uint8_t *ptr) { return ptr[0] | ptr[1] << 8 | (uint32_t)ptr[2] << 16; }

/* Return the estimate from four partial histograms. Neighbouring registers are counted in different ones, so that
 * increments of the same counter do not wait for each other. */
static int64_t estimate_from_parts(unsigned parts[4][64]) {
    for (int value = 0; value < 64; value++) parts[0][value] += parts[1][value] + parts[2][value] + parts[3][value];
    return estimate(parts[0]);
}

/* Implement hll_count for the sparse encoding. */
static int64_t count_sparse(const uint8_t *hll, size_t size) {
    unsigned histogram[64] = {0}, by_high_bits[64] = {0}, is_second = 0;
    uint64_t total = 0;
    for (size_t pos = HLL_HEADER; pos < size; pos++) {
        /* Runs of values land in the upper half, and all other bytes in the lower half, which is ignored. */
        unsigned *counter = &by_high_bits[hll[pos] >> 2 & (63 >> is_second)], span = count_covered(hll[pos], &is_second);
        *counter += span;
        total += span;
    }
    if (total != HLL_REGISTERS || is_second) return -1;
    histogram[0] = HLL_REGISTERS;
    for (int value = 1; value <= SPARSE_VALUE_MAX; value++) histogram[0] -= histogram[value] = by_high_bits[31 + value];
    return estimate(histogram);
}

int64_t hll_count(const uint8_t *hll, size_t size) {
    if (hll[HLL_ENCODING] == SPARSE) return count_sparse(hll, size);
    unsigned parts[4][64] = {{0}};
    for (size_t pos = HLL_HEADER; pos < HLL_DENSE_SIZE; pos += 3) {
        uint32_t four = load_four_registers(hll + pos);
#pragma GCC unroll 4
        for (int i = 0; i < 4; i++) parts[i][four >> 6 * i & 63]++;
    }
    return estimate_from_parts(parts);
}

int64_t hll_count_registers(const uint8_t *registers) {
    unsigned parts[4][64] = {{0}};
    for (int index = 0; index < HLL_REGISTERS; index += 4) {
#pragma GCC unroll 4
        for (int i = 0; i < 4; i++) parts[i][registers[index + i]]++;
    }
    return estimate_from_parts(parts);
}

/* Merging --------------------------------------------------------------------------------------------------------------- */

/* Implement hll_collect_registers for the dense encoding, with the eight bytes of an integer as eight registers. */
static void collect_dense(const uint8_t *hll, uint8_t *registers) {
    const uint64_t high_bits = 0x8080808080808080ull;
    for (const uint8_t *ptr = hll + HLL_HEADER; ptr < hll + HLL_DENSE_SIZE; ptr += 6, registers += 8) {
        uint64_t old, new = load_four_registers(ptr) | (uint64_t)load_four_registers(ptr + 3) << 32;
        new = (new & 0x00000fff00000fffull) | (new & 0x00fff00000fff000ull) << 4;
        new = (new & 0x003f003f003f003full) | (new & 0x0fc00fc00fc00fc0ull) << 2;
        memcpy(&old, registers, 8);
        uint64_t is_raised = (((new | high_bits) - old) & high_bits) >> 7;
        old ^= (old ^ new) & is_raised * 255;
        memcpy(registers, &old, 8);
    }
}

int hll_collect_registers(const uint8_t *hll, size_t size, uint8_t *registers) {
    if (hll[HLL_ENCODING] == DENSE) {
        collect_dense(hll, registers);
        return 1;
    }
    unsigned first = 0;
    for (const uint8_t *ptr = hll + HLL_HEADER, *end = hll + size; ptr < end;) {
        Run run = decode_run(ptr, end);
        if (first + run.span > HLL_REGISTERS || ptr + run.size > end) return 0;
        for (unsigned i = first; run.value && i < first + run.span; i++)
            if (registers[i] < run.value) registers[i] = (uint8_t)run.value;
        first += run.span;
        ptr += run.size;
    }
    return first == HLL_REGISTERS;
}

void hll_store_registers(uint8_t *hll, size_t *size, const uint8_t *registers, int make_dense, size_t sparse_max) {
    RunPosition from = {HLL_HEADER, 0};
    for (unsigned index = 0; !make_dense && hll[HLL_ENCODING] == SPARSE && index < HLL_REGISTERS; index++)
        if (registers[index]) raise_sparse(hll, size, &from, index, registers[index], sparse_max);
    if (!make_dense && hll[HLL_ENCODING] == SPARSE) return;
    hll[HLL_ENCODING] = DENSE;
    *size = HLL_DENSE_SIZE;
    for (uint8_t *ptr = hll + HLL_HEADER; ptr < hll + HLL_DENSE_SIZE; ptr += 3, registers += 4) {
        uint32_t four = registers[0] | registers[1] << 6 | registers[2] << 12 | (uint32_t)registers[3] << 18;
        memcpy(ptr, &four, 3); /* little-endian */
    }
}
