/* Helpers for packed collections. store/packed.h documents the public functions. */
#include "store/packed.h"

/* Sixteen bytes that are compared in one SIMD instruction where the CPU has one. Equal bytes give FF. */
typedef char ByteVector __attribute__((vector_size(16)));

/* Load 16 unaligned bytes. */
static inline ByteVector load_vector(const char *ptr) {
    ByteVector v;
    memcpy(&v, ptr, 16);
    return v;
}

/* Return the first of the 16 positions flagged in `matches` at which `text` follows, or NULL. */
static const char *first_match(ByteVector matches, const char *ptr, const Slice *text) {
    uint64_t halves[2];
    memcpy(halves, &matches, 16);
    for (int half = 0; half < 2; half++)
        for (uint64_t ones = halves[half] & 0x0101010101010101ull; ones; ones &= ones - 1) {
            const char *found = ptr + 8 * half + __builtin_ctzll(ones) / 8;
            if (!memcmp(found + 1, text->data, text->size)) return found;
        }
    return NULL;
}

const char *find_delimited(const char *ptr, size_t size, char first, const Slice *text, char last) {
    if (size < text->size + 2) return NULL;
    size_t positions = size - text->size - 1, i = 0;
    const char *tails = ptr + text->size, *ends = tails + 1;
    char tail = text->size ? text->data[text->size - 1] : first; /* strings of one length usually differ in the last byte */
    if (positions < 16) {
        for (; i < positions; i++)
            if (ptr[i] == first && ends[i] == last && !memcmp(ptr + i + 1, text->data, text->size)) return ptr + i;
        return NULL;
    }
    for (;;) {
        ByteVector matches = (ByteVector)((load_vector(ptr + i) == first) & (load_vector(tails + i) == tail)
                                          & (load_vector(ends + i) == last));
        uint64_t halves[2];
        memcpy(halves, &matches, 16);
        if (halves[0] | halves[1]) {
            const char *found = first_match(matches, ptr + i, text);
            if (found) return found;
        }
        if (i + 16 == positions) return NULL;
        i = i + 32 <= positions ? i + 16 : positions - 16; /* the last step overlaps the previous one */
    }
}

size_t count_byte(const char *ptr, size_t size, char byte) {
    size_t count = 0;
    while (size >= 16) {
        ByteVector counts = {0}; /* one counter per lane; it would overflow after 255 rows */
        for (int row = 0; row < 255 && size >= 16; row++, ptr += 16, size -= 16)
            counts -= (ByteVector)(load_vector(ptr) == byte);
        for (int column = 0; column < 16; column++) count += (uint8_t)counts[column];
    }
    for (; size; size--) count += *ptr++ == byte;
    return count;
}
