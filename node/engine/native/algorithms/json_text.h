/* Converts JSON to the compact text in which documents are stored, without building its values.
 *
 * The result is exactly what `serialize(parse(text))` of node/types/json.py gives. Anything rare is left to those two:
 * exponents, integers of over 18 digits, escaped control characters without a short form, and objects with very many,
 * escaped or repeated names. */
#ifndef HASHSLOT_ALGORITHMS_JSON_TEXT_H
#define HASHSLOT_ALGORITHMS_JSON_TEXT_H
#include "commands/handler.h"

/* Set *compact to the compact form of `text`, which is never longer. It points to `text` itself if that is compact already,
 * and otherwise to a buffer that the next call reuses. Return false if `text` is invalid or must be left to Python. */
int json_compact(const Slice *text, Slice *compact);

#endif
