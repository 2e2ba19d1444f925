/* The hashes under the probabilistic types: node/types/digests.py says which they are. */
#ifndef HASHSLOT_DIGESTS_H
#define HASHSLOT_DIGESTS_H
#include <stddef.h>
#include <stdint.h>

uint64_t murmur64(const char *text, size_t size, uint64_t seed);
uint32_t murmur32(const char *text, size_t size, uint32_t seed);

#endif
