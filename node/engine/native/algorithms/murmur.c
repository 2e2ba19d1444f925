/* Hashes by Austin Appleby: digests.h. */
#include "algorithms/murmur.h"

/* So many bytes as a number, the first the lowest. */
static uint64_t word_at(const char *text, size_t size) {
    uint64_t word = 0;
    while (size--) word = word << 8 | (uint8_t)text[size];
    return word;
}

uint64_t murmur64(const char *text, size_t size, uint64_t seed) {
    const uint64_t multiplier = 0xc6a4a7935bd1e995ull;
    uint64_t number = seed ^ size * multiplier;
    for (; size >= 8; size -= 8, text += 8) {
        uint64_t word = word_at(text, 8) * multiplier;
        number = (number ^ (word ^ word >> 47) * multiplier) * multiplier;
    }
    if (size) number = (number ^ word_at(text, size)) * multiplier;
    number = (number ^ number >> 47) * multiplier;
    return number ^ number >> 47;
}

uint32_t murmur32(const char *text, size_t size, uint32_t seed) {
    const uint32_t multiplier = 0x5bd1e995;
    uint32_t number = seed ^ (uint32_t)size;
    for (; size >= 4; size -= 4, text += 4) {
        uint32_t word = (uint32_t)word_at(text, 4) * multiplier;
        number = number * multiplier ^ (word ^ word >> 24) * multiplier;
    }
    if (size) number = (number ^ (uint32_t)word_at(text, size)) * multiplier;
    number = (number ^ number >> 13) * multiplier;
    return number ^ number >> 15;
}
