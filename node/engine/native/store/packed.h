/* Small collections as they lie in an entry: the same bytes as the `store` or `packed` of their Python classes
 * (node/types/), so that what Python takes out or puts in is copied and nothing else.
 *
 * HASH    Hash.store:  C1 field C0 value C1 field C0 value C1. An empty one is never stored. The bytes C0, C1 and FF, which
 *                      UTF-8 never has, are written FF 01, FF 02 and FF 03 within texts.
 * SET     Set.store:   00 member 00 member 00. No member has a zero byte.
 * INTSET  one byte, the array's type code ('h', 'i', 'q'), then its numbers, ascending, in the machine's byte order.
 * LIST    count (4 bytes), size as a listpack (4 bytes), then List.packed: 00 element 00 element 00.
 * ZSET    count (4 bytes), then ZSet.packed: `count` doubles in order, then 00 member 00 member 00 in the same order. Where
 *         all scores are the same as floats of four bytes, they are written as these, and the count's highest bit is set.
 * STREAM  what streams.c calls Packed, then the node's head, its body, and where each entry begins in it (4 bytes each).
 *
 * Only what has settled is packed: a hash, set or sorted set as loaded from a file stays a Python object until its form is
 * known, one with fields that expire as long as it has them.
 */
#ifndef HASHSLOT_PACKED_H
#define HASHSLOT_PACKED_H
#include "commands/handler.h"

/* Searching ---------------------------------------------------------------------------------------------------------- */

/* Where `text` stands with the byte `first` before it and `last` behind it: the place of `first`, NULL when it does not.
 * Sixteen places a step. */
const char *find_marked(const char *at, size_t size, char first, const Text *text, char last);
size_t count_byte(const char *at, size_t size, char byte);

/* Changing ----------------------------------------------------------------------------------------------------------- */

/* A packed collection that is being changed is written here first, in room that stays from one request to the next. The
 * result then goes to an entry, or is forgotten when the handler declines. */
extern Buffer draft;
int draft_begin(const char *from, size_t size);                         /* 0, or -1 without memory */
/* Put `text` in place of `size` bytes at `place`. */
int draft_splice(size_t place, size_t size, const char *text, size_t text_size);
/* Give the request's key this value. at: what find_key said. DONE, or DECLINED without memory. */
int draft_store(Call *call, const Request *r, uint64_t *at, unsigned kind);

#endif
