/* The layout of a small stream (one node, no consumer groups) in its entry: a PackedStream, the node's head, the node's
 * body, and the 4-byte offset of each stream entry in the body. node/binary/stream_nodes.py defines head and body. */
#ifndef HASHSLOT_STORE_PACKED_STREAM_H
#define HASHSLOT_STORE_PACKED_STREAM_H
#include <stdint.h>

typedef struct {
    uint64_t node_first[2], last[2], first[2], deleted_max[2], added; /* IDs are {sequence, ms} */
    uint32_t count, deleted, start, entries, head, body;              /* `head` and `body` are sizes in bytes */
} PackedStream;

#endif
