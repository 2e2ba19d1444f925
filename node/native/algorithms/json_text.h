/* Converts JSON to the compact text in which documents are stored, without building its values.
 *
 * The result is exactly what `serialize(parse(text))` of node/types/documents/json.py gives. Anything rare is left to those
 * two: exponents, integers of over 18 digits, escaped control characters without a short form, and objects with very many,
 * escaped or repeated names. */
#ifndef HASHSLOT_ALGORITHMS_JSON_TEXT_H
#define HASHSLOT_ALGORITHMS_JSON_TEXT_H
#include "bridge/call.h"

/* Set *compact to the compact form of `text`, which is never longer. It points to `text` itself if that is compact already,
 * and otherwise to a buffer that the next call reuses. Return false if `text` is invalid or must be left to Python. */
int json_compact(const Slice *text, Slice *compact);

enum { JSON_FLOAT_TEXT_MAX = 32 };

/* Write a float as it is stored, and return its length. Return 0 if it may need an exponent, or if out of memory. */
int json_format_float(char *to, double number);

#endif
