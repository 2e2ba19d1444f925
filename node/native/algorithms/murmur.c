/* Austin Appleby's MurmurHash2, in its 64-bit and 32-bit variants. */
#include "algorithms/murmur.h"

/* Return up to eight bytes as a little-endian integer. */
static uint64_t load_little_endian(const char *text, size_t size) {
    uint64_t word = 0;
    while (size--) word = word << 8 | (uint8_t)text[size];
    return word;
}

uint64_t murmur64(const char *text, size_t size, uint64_t seed) {
    const uint64_t multiplier = 0xc6a4a7935bd1e995ull;
    uint64_t hash = seed ^ size * multiplier;
    for (; size >= 8; size -= 8, text += 8) {
        uint64_t word = load_little_endian(text, 8) * multiplier;
        hash = (hash ^ (word ^ word >> 47) * multiplier) * multiplier;
    }
    if (size) hash = (hash ^ load_little_endian(text, size)) * multiplier;
    hash = (hash ^ hash >> 47) * multiplier;
    return hash ^ hash >> 47;
}

uint32_t murmur32(const char *text, size_t size, uint32_t seed) {
    const uint32_t multiplier = 0x5bd1e995;
    uint32_t hash = seed ^ (uint32_t)size;
    for (; size >= 4; size -= 4, text += 4) {
        uint32_t word = (uint32_t)load_little_endian(text, 4) * multiplier;
        hash = hash * multiplier ^ (word ^ word >> 24) * multiplier;
    }
    if (size) hash = (hash ^ (uint32_t)load_little_endian(text, size)) * multiplier;
    hash = (hash ^ hash >> 13) * multiplier;
    return hash ^ hash >> 15;
}
