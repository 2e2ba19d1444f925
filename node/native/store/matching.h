/* Selecting keys by a glob pattern. */
#ifndef HASHSLOT_STORE_MATCHING_H
#define HASHSLOT_STORE_MATCHING_H
#include "bridge/call.h"

/* Return a new list of the keys in the slots from `slot` up to `end` that match `pattern` and have not expired by
 * `cutoff_ms`. Return NULL, with MemoryError set, if out of memory. */
PyObject *match_keys(SlotTables *slots, uint32_t slot, uint32_t end, Slice pattern, int64_t cutoff_ms);

#endif
