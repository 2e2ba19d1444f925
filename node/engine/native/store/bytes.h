/* Comparing and copying a few bytes. Most keys, names and values are so short that a call of the C library costs more than the
 * work: they are taken as two numbers, one from each end, which overlap in the middle. */
#ifndef HASHSLOT_BYTES_H
#define HASHSLOT_BYTES_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

static inline uint64_t load8(const void *at) { uint64_t v; memcpy(&v, at, 8); return v; }
static inline uint64_t load4(const void *at) { uint32_t v; memcpy(&v, at, 4); return v; }

/* A text of up to SHORT_MAX bytes. Two of one size are the same when their numbers are. */
enum { SHORT_MAX = 16 };
typedef struct { uint64_t front, back; } Short;

static inline Short short_of(const char *text, size_t size) {
    const uint8_t *at = (const uint8_t *)text;
    if (size >= 8) return (Short){load8(at), load8(at + size - 8)};
    if (size >= 4) return (Short){load4(at), load4(at + size - 4)};
    return (Short){size ? (uint64_t)(at[0] << 16 | at[size >> 1] << 8 | at[size - 1]) : 0, 0};
}

static inline int are_same(const char *one, const char *other, size_t size) {
    if (size > SHORT_MAX) return !memcmp(one, other, size);
    Short a = short_of(one, size), b = short_of(other, size);
    return a.front == b.front && a.back == b.back;
}

static inline void copy_bytes(char *to, const char *from, size_t size) {
    if (size > SHORT_MAX) memcpy(to, from, size);
    else if (size >= 8) { memcpy(to, from, 8); memcpy(to + size - 8, from + size - 8, 8); }
    else if (size >= 4) { memcpy(to, from, 4); memcpy(to + size - 4, from + size - 4, 4); }
    else if (size) { to[0] = from[0]; to[size >> 1] = from[size >> 1]; to[size - 1] = from[size - 1]; }
}

#endif
