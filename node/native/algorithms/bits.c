/* Counting, skipping and combining bits. algorithms/bits.h documents the public functions. */
#include <string.h>
#include "algorithms/bits.h"

typedef uint64_t Word __attribute__((aligned(1), may_alias));
typedef uint64_t Vector __attribute__((vector_size(16), aligned(1), may_alias));

static inline __attribute__((always_inline)) int64_t count_inline(const char *ptr, size_t size) {
    int64_t count = 0;
#pragma GCC unroll 4
    for (; size >= 8; ptr += 8, size -= 8) count += __builtin_popcountll(*(const Word *)ptr);
    while (size) count += __builtin_popcount((uint8_t)ptr[--size]);
    return count;
}

#ifdef __x86_64__
/* The oldest x86-64 CPUs lack the POPCNT instruction, so compilers use it only on request. */
__attribute__((target("popcnt"))) static int64_t count_with_popcnt(const char *ptr, size_t size) {
    return count_inline(ptr, size);
}
#endif

int64_t bits_count(const char *ptr, size_t size) {
#ifdef __x86_64__
    if (__builtin_cpu_supports("popcnt")) return count_with_popcnt(ptr, size);
#endif
    return count_inline(ptr, size);
}

size_t bits_skip(const char *ptr, size_t size, char byte) {
    size_t done = 0;
    if (!size || *ptr != byte) return 0;
    /* Bytes that equal their successors are all the same. */
    for (size_t step = 4096; step; step /= 16)
        while (done + step < size && !memcmp(ptr + done, ptr + done + 1, step)) done += step;
    return done + 1;
}

#define COMBINE(assignment)                                                                                                 \
    _Pragma("GCC unroll 4") for (; done + sizeof(Vector) <= source_size; done += sizeof(Vector))                            \
        * (Vector *)(target + done) assignment *(const Vector *)(source + done);                                            \
    for (; done < source_size; done++) target[done] assignment source[done]

void bits_combine(char *target, size_t size, int operation, const char *source, size_t source_size) {
    size_t done = 0;
    switch (operation) {
    case BITS_AND:
        COMBINE(&=);
        memset(target + done, 0, size - done);
        break;
    case BITS_OR: COMBINE(|=); break;
    case BITS_XOR: COMBINE(^=); break;
    default: COMBINE(&= ~);
    }
}
