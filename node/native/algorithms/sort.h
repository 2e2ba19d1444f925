/* The stable sort of SORT, and of the commands that order members by score or names bytewise. */
#ifndef HASHSLOT_ALGORITHMS_SORT_H
#define HASHSLOT_ALGORITHMS_SORT_H
#include "bridge/call.h"

/* Items are ordered by `score`, which is not NaN, and then bytewise by `text`. `tag` is for the caller. */
typedef struct {
    double score;
    Slice text;
    uint64_t tag;
} SortItem;

/* Return scratch space for `count` items, which is valid until the next call, or NULL if out of memory. */
SortItem *reserve_sort_items(int64_t count);

/* Sort in ascending order if `step` is 1, or in descending order if it is -1. Equal items keep their order in both cases.
 * Items that are already sorted take linear time. Return false if out of memory. */
bool sort_items(SortItem *items, int64_t count, int step);

#endif
