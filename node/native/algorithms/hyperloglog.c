/* HyperLogLog insertion, counting and merging. The steps are the same as in node/types/probabilistic/hyperloglog.py, which
 * explains them.
 */
#include <math.h>
#include <string.h>
#if defined(__x86_64__) && defined(__linux__)
#include <immintrin.h>
#endif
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

/* Decoding opcodes one by one mispredicts a branch for every few of them, so long stretches are read a block at a time. */
enum { BLOCK = 16 };

typedef uint8_t ByteVector __attribute__((vector_size(BLOCK)));
typedef uint16_t PairVector __attribute__((vector_size(BLOCK)));
typedef uint64_t HalfVector __attribute__((vector_size(BLOCK)));

static inline ByteVector load_block(const uint8_t *ptr) {
    ByteVector bytes;
    memcpy(&bytes, ptr, BLOCK);
    return bytes;
}

static inline PairVector add_pairs(ByteVector bytes) { return ((PairVector)bytes & 255) + ((PairVector)bytes >> 8); }

static inline int looks_like_xzero(uint8_t byte) { return byte >> 6 == 1; }

/* Return how many registers the block at `ptr` covers, and set *values to its VAL opcodes, with 0 for all other bytes. Of an
 * XZERO opcode, the first byte counts for the multiple of 256 and the second for the rest.
 *
 * The second byte of an XZERO can look like a first, but the two bytes before a byte tell which it is, as long as no three
 * in a row look like one. Return -1 if they do, which updating registers never causes. */
static inline int decode_block(const uint8_t *ptr, ByteVector *values) {
    ByteVector bytes = load_block(ptr), here = (ByteVector)((bytes & 0xc0) == 0x40);
    ByteVector previous = (ByteVector)((load_block(ptr - 1) & 0xc0) == 0x40);
    ByteVector earlier = (ByteVector)((load_block(ptr - 2) & 0xc0) == 0x40);
    HalfVector ambiguous = (HalfVector)(here & previous & earlier);
    if (ambiguous[0] | ambiguous[1]) return -1;
    ByteVector is_first = here & ~previous, is_second = previous & ~earlier;
    ByteVector is_value = (ByteVector)((bytes & 0x80) == 0x80) & ~is_second;
    *values = bytes & is_value;
    ByteVector low = bytes & ~is_first & ~(is_value & 0xfc);
    HalfVector sums = (HalfVector)(add_pairs(low) + add_pairs(~is_first & 1) + (add_pairs(bytes & is_first & 63) << 8));
    uint64_t sum = sums[0] + sums[1];
    sum = (sum & 0x0000ffff0000ffffull) + (sum >> 16 & 0x0000ffff0000ffffull);
    return (int)(uint32_t)(sum + (sum >> 32));
}

/* A position in a sparse HyperLogLog: the offset of an opcode, and the first register that it covers. */
typedef struct {
    size_t offset;
    unsigned first;
} RunPosition;

/* Advance *at by whole blocks, but keep it a few opcodes before the one that covers register `index`. */
static void skip_runs(const uint8_t *hll, size_t size, RunPosition *at, unsigned index) {
    ByteVector values;
    RunPosition next = *at;
    if (looks_like_xzero(hll[HLL_HEADER - 1])) return;
    for (; next.offset + BLOCK <= size; next.offset += BLOCK) {
        int covered = decode_block(hll + next.offset, &values);
        if (covered < 0 || next.first + (unsigned)covered > index) break;
        *at = next;
        next.first += (unsigned)covered;
    }
    if (looks_like_xzero(hll[at->offset - 1]) && !looks_like_xzero(hll[at->offset - 2])) at->first += hll[at->offset++] + 1u;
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

/* Return the estimate for `zeros` registers of 0, where `total` is the sum of 2^-value over all others. */
static int64_t estimate(double total, unsigned zeros) {
    const double size = HLL_REGISTERS;
    total += size * sigma(zeros / size);
    double count = 0.721347520444481703680 * size * size / total + 0.5;
    return count < 0x1p63 ? (int64_t)count : -1;
}

/* Return the four registers of a dense HyperLogLog that start at `ptr`, the first in the lowest six bits. */
static inline uint32_t load_four_registers(const uint8_t *ptr) { return ptr[0] | ptr[1] << 8 | (uint32_t)ptr[2] << 16; }

/* Return the estimate from four partial histograms of the registers' values. Neighbouring registers are counted in
 * different ones, so that increments of the same counter do not wait for each other.
 *
 * A value above HASH_BITS arises once in 2^50 elements and needs a correction, which is left to Python. */
static int64_t estimate_from_parts(unsigned parts[4][64]) {
    double total = 0;
    for (int value = 63; value > 0; value--) {
        unsigned count = parts[0][value] + parts[1][value] + parts[2][value] + parts[3][value];
        if (count && value > HASH_BITS) return -1;
        total = (total + count) * 0.5;
    }
    return estimate(total, parts[0][0] + parts[1][0] + parts[2][0] + parts[3][0]);
}

/* For each VAL opcode: its number of registers from bit SPAN_SHIFT on, and their sum of 2^(32 - value) below. */
enum { SPAN_SHIFT = 48 };

static uint64_t opcode_weights[256];

__attribute__((constructor)) static void init_opcode_weights(void) {
    for (uint8_t opcode = 0x80; opcode; opcode++) {
        Run run = decode_run(&opcode, &opcode + 1);
        opcode_weights[opcode] = (uint64_t)run.span << SPAN_SHIFT | (uint64_t)run.span << (SPARSE_VALUE_MAX - run.value);
    }
}

/* Implement hll_count for the sparse encoding. Its sum of powers is exact in a double, so the order does not matter. */
static int64_t count_sparse(const uint8_t *hll, size_t size) {
    uint8_t padded[2 + BLOCK] = {0}, opcodes[BLOCK];
    size_t tail = (size - HLL_HEADER) % BLOCK, end = size - tail;
    int64_t total = (int64_t)tail - BLOCK; /* each byte of padding covers one register */
    uint64_t weights = 0;
    if (looks_like_xzero(hll[HLL_HEADER - 1]) || (looks_like_xzero(hll[size - 1]) && !looks_like_xzero(hll[size - 2])))
        return -1;
    memcpy(padded, hll + end - 2, 2 + tail);
    for (size_t pos = HLL_HEADER; pos <= end; pos += BLOCK) {
        ByteVector values;
        int covered = decode_block(pos < end ? hll + pos : padded + 2, &values);
        if (covered < 0) return -1;
        total += covered;
        memcpy(opcodes, &values, BLOCK);
#pragma GCC unroll 16
        for (int i = 0; i < BLOCK; i++) weights += opcode_weights[opcodes[i]];
    }
    if (total != HLL_REGISTERS) return -1;
    return estimate((double)(weights & ((1ull << SPAN_SHIFT) - 1)) * 0x1p-32,
                    HLL_REGISTERS - (unsigned)(weights >> SPAN_SHIFT));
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

#if defined(__x86_64__) && defined(__linux__)
/* These two handle 32 registers at a time. They leave out the last 32, for which they would touch bytes beyond the value,
 * and return the number that they have handled. */
enum { AVX2_REGISTERS = HLL_REGISTERS - 32 };

__attribute__((target("avx2"))) static int collect_with_avx2(const uint8_t *packed, uint8_t *registers) {
    const __m256i spread = _mm256_setr_epi8(4, 5, 6, -1, 7, 8, 9, -1, 10, 11, 12, -1, 13, 14, 15, -1, 0, 1, 2, -1, 3, 4, 5,
                                            -1, 6, 7, 8, -1, 9, 10, 11, -1);
    for (int index = 0; index < AVX2_REGISTERS; index += 32, packed += 24) {
        __m256i *to = (__m256i *)(registers + index);
        __m256i values = _mm256_shuffle_epi8(_mm256_loadu_si256((const __m256i *)(packed - 4)), spread);
        values = _mm256_blend_epi16(values, _mm256_slli_epi32(values, 4), 0xaa);
        values = (values & _mm256_set1_epi16(0x3f)) | (_mm256_slli_epi16(values, 2) & _mm256_set1_epi16(0x3f00));
        _mm256_storeu_si256(to, _mm256_max_epu8(values, _mm256_loadu_si256(to)));
    }
    return AVX2_REGISTERS;
}

__attribute__((target("avx2"))) static int pack_with_avx2(uint8_t *packed, const uint8_t *registers) {
    const __m256i gather =
        _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14, -1, -1, -1, -1));
    for (int index = 0; index < AVX2_REGISTERS; index += 32, packed += 24) {
        __m256i pairs =
            _mm256_maddubs_epi16(_mm256_loadu_si256((const __m256i *)(registers + index)), _mm256_set1_epi16(64 << 8 | 1));
        __m256i bytes = _mm256_shuffle_epi8(_mm256_madd_epi16(pairs, _mm256_set1_epi32(4096 << 16 | 1)), gather);
        _mm_storeu_si128((__m128i *)packed, _mm256_castsi256_si128(bytes));
        _mm_storeu_si128((__m128i *)(packed + 12), _mm256_extracti128_si256(bytes, 1));
    }
    return AVX2_REGISTERS;
}

#define WITH_AVX2(call) (__builtin_cpu_supports("avx2") ? (call) : 0)
#else
#define WITH_AVX2(call) 0
#endif

/* Implement hll_collect_registers for the dense encoding, with the eight bytes of an integer as eight registers. */
static void collect_dense(const uint8_t *hll, uint8_t *registers) {
    const uint64_t high_bits = 0x8080808080808080ull;
    int done = WITH_AVX2(collect_with_avx2(hll + HLL_HEADER, registers));
    registers += done;
    for (const uint8_t *ptr = hll + HLL_HEADER + done * 6 / 8; ptr < hll + HLL_DENSE_SIZE; ptr += 6, registers += 8) {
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
    for (unsigned index = 0; !make_dense && hll[HLL_ENCODING] == SPARSE && index < HLL_REGISTERS; index += BLOCK) {
        HalfVector block = (HalfVector)load_block(registers + index);
        if (!(block[0] | block[1])) continue;
        for (unsigned i = index; i < index + BLOCK && hll[HLL_ENCODING] == SPARSE; i++)
            if (registers[i]) raise_sparse(hll, size, &from, i, registers[i], sparse_max);
    }
    if (!make_dense && hll[HLL_ENCODING] == SPARSE) return;
    hll[HLL_ENCODING] = DENSE;
    *size = HLL_DENSE_SIZE;
    int done = WITH_AVX2(pack_with_avx2(hll + HLL_HEADER, registers));
    registers += done;
    for (uint8_t *ptr = hll + HLL_HEADER + done * 6 / 8; ptr < hll + HLL_DENSE_SIZE; ptr += 3, registers += 4) {
        uint32_t four = registers[0] | registers[1] << 6 | registers[2] << 12 | (uint32_t)registers[3] << 18;
        memcpy(ptr, &four, 3); /* little-endian */
    }
}
