/* Glob patterns, as in SCAN MATCH and PSUBSCRIBE. node/text/glob.py defines the rules. */
#ifndef HASHSLOT_ALGORITHMS_GLOB_H
#define HASHSLOT_ALGORITHMS_GLOB_H
#include <stddef.h>

/* Return whether all of `text` matches `pattern`. The empty text matches only the empty pattern, not even `*`. In the
 * worst case this takes time proportional to the product of the two sizes. */
int glob_match(const char *pattern, size_t pattern_size, const char *text, size_t text_size);

#endif
