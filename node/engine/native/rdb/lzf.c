/* LZF: lzf.h says what these do.
 *
 * Packed bytes are runs of literals (a byte from 0 to 31, one less than their number, before them) and references: three bits of
 * length, thirteen of distance, and a byte more of length where seven says so. What a match is looked up by, which places are
 * noted, and when there is no room decides over the bytes; all three are as in the servers. */
#include <stdint.h>
#include <string.h>
#include "rdb/lzf.h"

enum { PLACES = 1 << 16, FARTHEST = 1 << 13, LONGEST = 264, RUN_MAX = 32 };

/* Where each hash of three bytes was seen last, counted on from text to text: what lies before `begun` belongs to another one. */
static uint32_t places[PLACES], begun = 1;

static inline uint32_t hash_at(const uint8_t *p) {
    uint32_t three = (uint32_t)p[0] << 16 | (uint32_t)p[1] << 8 | p[2];
    return ((three >> 8) - three * 5) & (PLACES - 1);
}

size_t lzf_compress(const char *text, size_t size, char *packed, size_t room) {
    if (!size || !room || size > 1u << 30) return 0;
    if (size > UINT32_MAX - begun) {
        memset(places, 0, sizeof places);
        begun = 1;
    }
    const uint8_t *from = (const uint8_t *)text, *p = from, *end = from + size;
    uint8_t *to = (uint8_t *)packed, *last = to + room, *run = to++;      /* a run's number stands before it */
    uint32_t base = begun;
    begun += (uint32_t)size;
    while (end - p > 2) {
        uint32_t *place = &places[hash_at(p)], here = base + (uint32_t)(p - from), before = *place;
        *place = here;
        const uint8_t *match = p - (here - before);
        if (before > base && here - before <= FARTHEST && !memcmp(match, p, 3)) {
            if (to - (to == run + 1) + 4 >= last) return 0;
            size_t length = 3, most = (size_t)(end - p) - 2, distance = here - before - 1;
            if (most > LONGEST) most = LONGEST;
            if (most > 16 && most < 19) most = 19;          /* they look at sixteen more at once */
            while (length < most && match[length] == p[length]) length++;
            if (to == run + 1) to--;
            else *run = (uint8_t)(to - run - 2);
            if (length < 9) *to++ = (uint8_t)(distance >> 8 | (length - 2) << 5);
            else {
                *to++ = (uint8_t)(distance >> 8 | 7 << 5);
                *to++ = (uint8_t)(length - 9);
            }
            *to++ = (uint8_t)distance;
            run = to++;
            p += length;
            if (end - p <= 2) break;
            for (const uint8_t *passed = p - 2; passed < p; passed++) places[hash_at(passed)] = base + (uint32_t)(passed - from);
        } else {
            if (to >= last) return 0;
            *to++ = *p++;
            if (to - run - 1 == RUN_MAX) {
                *run = RUN_MAX - 1;
                run = to++;
            }
        }
    }
    if (to + 3 > last) return 0;
    while (p < end) {
        *to++ = *p++;
        if (to - run - 1 == RUN_MAX) {
            *run = RUN_MAX - 1;
            run = to++;
        }
    }
    if (to == run + 1) to--;
    else *run = (uint8_t)(to - run - 2);
    return (size_t)(to - (uint8_t *)packed);
}

int lzf_expand(const char *packed, size_t packed_size, char *to, size_t size) {
    const uint8_t *p = (const uint8_t *)packed, *end = p + packed_size;
    char *from = to, *last = to + size;
    while (p < end) {
        size_t control = *p++, length = control + 1;
        if (control < RUN_MAX) {
            if (length > (size_t)(end - p) || length > (size_t)(last - to)) return 0;
            memcpy(to, p, length);
            p += length;
            to += length;
            continue;
        }
        length = control >> 5;
        if (length == 7 && p < end) length += *p++;
        if (p == end) return 0;
        size_t distance = ((control & 31) << 8 | *p++) + 1;
        length += 2;
        if (distance > (size_t)(to - from) || length > (size_t)(last - to)) return 0;
        if (distance >= length) {
            memcpy(to, to - distance, length);
            to += length;
        } else for (; length; length--, to++) *to = to[-(ptrdiff_t)distance];
    }
    return to == last;
}
