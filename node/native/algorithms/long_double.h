/* The arithmetic of INCRBYFLOAT and HINCRBYFLOAT: x86 long doubles, computed with integers so that every CPU gives the
 * same digits. node/text/numbers.py defines the results. */
#ifndef HASHSLOT_ALGORITHMS_LONG_DOUBLE_H
#define HASHSLOT_ALGORITHMS_LONG_DOUBLE_H
#include <stddef.h>

enum { LONG_DOUBLE_TEXT_MAX = 40 };

/* Add two decimal numbers, write the sum to `to`, and return its length.
 *
 * Return 0 unless both are valid, have at most 38 digits and 27 decimal places and lie within 18 orders of magnitude of
 * each other, and the sum is below 2^64. */
size_t add_long_doubles(const char *left, size_t left_size, const char *right, size_t right_size, char *to);

#endif
