/* The inner loops of INFO, over all commands and over the buckets of their latency histograms. */
#ifndef HASHSLOT_BRIDGE_STATISTICS_H
#define HASHSLOT_BRIDGE_STATISTICS_H
#include "bridge/pyclass.h"

#define HISTOGRAM_BLOCK_BUCKETS 32

/* Return a new list of the Commands in the tuple `commands` that have been called or rejected, or NULL with an exception
 * set. The others are only read, because a change of their reference counts would unshare their pages after a fork. */
PyObject *select_used_commands(PyObject *commands);

/* Return the sum of `blocks` blocks of histogram buckets, and store in `before` the sum of all blocks before each. */
uint64_t sum_histogram_blocks(const uint64_t *counts, size_t blocks, uint64_t *before);

#endif
