/* The MurmurHash2 variants that the probabilistic types use. node/types/probabilistic/murmur.py specifies them. */
#ifndef HASHSLOT_ALGORITHMS_MURMUR_H
#define HASHSLOT_ALGORITHMS_MURMUR_H
#include <stddef.h>
#include <stdint.h>

uint64_t murmur64(const char *text, size_t size, uint64_t seed);
uint32_t murmur32(const char *text, size_t size, uint32_t seed);

#endif
