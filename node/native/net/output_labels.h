/* What the parts of a client's output reveal, in a synchronous shard. node/protocol/output_labels.py defines it. */
#ifndef HASHSLOT_NET_OUTPUT_LABELS_H
#define HASHSLOT_NET_OUTPUT_LABELS_H
#include "bridge/call.h"

/* A part of the output that has not passed the queue of held replies, by its offsets in that output. */
typedef struct {
    size_t start, end;
    int reveals;
    int slot; /* the only slot that a read has seen, or ANY_SLOT */
} OutputLabel;

/* Add a label to `labels`, an array in the order of the output. Output without a label reveals a write, so writes cost
 * nothing here, and a failed allocation errs on the safe side. */
static inline void add_output_label(Buffer *labels, size_t start, size_t end, int reveals, int slot) {
    if (reveals == REVEALS_WRITE || start >= end) return;
    OutputLabel *last = labels->size ? (OutputLabel *)(void *)(labels->data + labels->size) - 1 : NULL;
    if (last && last->end == start && last->reveals == reveals && last->slot == slot) last->end = end;
    else buffer_append(labels, (const char *)&(OutputLabel){start, end, reveals, slot}, sizeof(OutputLabel));
}

#endif
