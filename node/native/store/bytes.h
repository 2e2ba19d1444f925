/* Inline comparison and copying of short byte strings. Most keys, names and values are so short that calling memcmp or
 * memcpy costs more than the work itself, so they are handled as two integers, loaded from each end, that overlap in the
 * middle. */
#ifndef HASHSLOT_STORE_BYTES_H
#define HASHSLOT_STORE_BYTES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* Unaligned loads of 8 and 4 bytes. */
static inline uint64_t load8(const void *ptr) {
    uint64_t v;
    memcpy(&v, ptr, 8);
    return v;
}

static inline uint64_t load4(const void *ptr) {
    uint32_t v;
    memcpy(&v, ptr, 4);
    return v;
}

/* A string of up to SHORT_MAX bytes. Two strings of the same length are equal if both of their integers are equal. */
enum { SHORT_MAX = 16 };

typedef struct {
    uint64_t front, back;
} ShortString;

/* Load a string of at most SHORT_MAX bytes. */
static inline ShortString load_short_string(const char *text, size_t size) {
    const uint8_t *ptr = (const uint8_t *)text;
    if (size >= 8) return (ShortString){load8(ptr), load8(ptr + size - 8)};
    if (size >= 4) return (ShortString){load4(ptr), load4(ptr + size - 4)};
    return (ShortString){size ? (uint64_t)(ptr[0] << 16 | ptr[size >> 1] << 8 | ptr[size - 1]) : 0, 0};
}

/* Return whether two strings of `size` bytes are equal. */
static inline int bytes_equal(const char *first, const char *second, size_t size) {
    if (size > SHORT_MAX) return !memcmp(first, second, size);
    ShortString a = load_short_string(first, size), b = load_short_string(second, size);
    return a.front == b.front && a.back == b.back;
}

/* Copy `size` bytes like memcpy, without a library call for short strings. */
static inline void copy_bytes(char *to, const char *from, size_t size) {
    if (size > SHORT_MAX) memcpy(to, from, size);
    else if (size >= 8) {
        memcpy(to, from, 8);
        memcpy(to + size - 8, from + size - 8, 8);
    } else if (size >= 4) {
        memcpy(to, from, 4);
        memcpy(to + size - 4, from + size - 4, 4);
    } else if (size) {
        to[0] = from[0];
        to[size >> 1] = from[size >> 1];
        to[size - 1] = from[size - 1];
    }
}

#endif
