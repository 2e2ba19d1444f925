/* How a small stream lies in its entry, one node without groups: this, the node's head, its body, and where each entry begins in
 * the body, 4 bytes each. node/types/stream_node.py says what these are. */
#ifndef HASHSLOT_STREAMS_H
#define HASHSLOT_STREAMS_H
#include <stdint.h>

#define PACKED_MAX 8192             /* bytes; the same in node/types/entries.py */

typedef struct {
    uint64_t node_first[2], last[2], first[2], deleted_max[2], added;       /* ids: sequence, ms */
    uint32_t count, deleted, start, entries, head, body;                    /* the last two: bytes */
} Packed;

enum { ENTRY_DELETED = 1, ENTRY_SAME_FIELDS = 2 };      /* flags of an entry */

#endif
