/* Loops over the bits of long strings. node/kernels/elements.py has the same in Python. */
#ifndef HASHSLOT_ALGORITHMS_BITS_H
#define HASHSLOT_ALGORITHMS_BITS_H
#include <stddef.h>
#include <stdint.h>

enum { BITS_AND, BITS_OR, BITS_XOR, BITS_AND_NOT };

/* Return the number of 1 bits in the `size` bytes at `ptr`. */
int64_t bits_count(const char *ptr, size_t size);

/* Return how many of the `size` bytes at `ptr` equal `byte` before the first that does not. */
size_t bits_skip(const char *ptr, size_t size, char byte);

/* Replace `target` with `target operation source`. `source` is not longer, and counts as padded with zero bytes. */
void bits_combine(char *target, size_t size, int operation, const char *source, size_t source_size);

#endif
