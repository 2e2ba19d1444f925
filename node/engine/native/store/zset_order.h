/* Searches and modifies the ordered index of a large sorted set, which is a Python object (SortedIndex in
 * node/types/sorted_index.py).
 *
 * Each of its blocks is an array of scores and a parallel list of members. Splitting and merging blocks happens about
 * once in a hundred changes, and is left to the Python methods. */
#ifndef HASHSLOT_STORE_ZSET_ORDER_H
#define HASHSLOT_STORE_ZSET_ORDER_H
#include "bridge/pyclass.h"

/* Return whether `order` has the class and memory layout that these functions expect. */
int order_is_supported(PyObject *order);

/* Insert a member that is not present; the index takes its own reference. Return -1 if out of memory, after which the
 * index must be discarded. */
int order_add(PyObject *order, double score, PyObject *member);

/* Remove a member that has this score. Return -1 if it is missing or if out of memory, after which the index must be
 * discarded. */
int order_remove(PyObject *order, double score, const Slice *member);

/* Change a member's score from `old_score` to `score`. Fails like order_remove and order_add. */
int order_move(PyObject *order, double old_score, double score, const Slice *member);

/* Return the rank of a member that has this score, or -1 if it is missing or if out of memory. */
int64_t order_rank(PyObject *order, double score, const Slice *member);

/* A position in the index, for iterating from a rank. */
typedef struct {
    PyObject *order;
    Py_ssize_t block, index;
} OrderCursor;

/* Position *cursor at `rank`. Return false if out of memory. */
int order_seek(PyObject *order, int64_t rank, OrderCursor *cursor);

/* Return the member and score at the cursor, then advance it by `step`, which is 1 or -1. */
void order_next(OrderCursor *cursor, int step, Slice *member, double *score);

#endif
