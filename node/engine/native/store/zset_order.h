/* The order of a big sorted set: an object of node/types/order.py, searched and changed in C.
 *
 * Its blocks are two containers side by side, an array of scores and a list of members. What happens once in a hundred changes,
 * splitting a block and joining two, Python's methods do. */
#ifndef HASHSLOT_ORDER_H
#define HASHSLOT_ORDER_H
#include "bridge/pyclass.h"

/* Whether this is an order as C knows it. */
int order_known(PyObject *order);
/* Put in a member that is not there, an object of which the order takes a reference of its own. -1 without memory: then the order
 * is not to be used any more. */
int order_add(PyObject *order, double score, PyObject *member);
/* Take out a member that is there with this score. -1 when it is not there, or without memory: the same holds. */
int order_remove(PyObject *order, double score, const Text *member);
/* Both in one, for a member that gets another score. */
int order_move(PyObject *order, double before, double score, const Text *member);
/* How many members stand before one that is there with this score; -1 when it is not there. */
int64_t order_rank(PyObject *order, double score, const Text *member);

/* One member after the other, from a rank on. */
typedef struct { PyObject *order; Py_ssize_t block, place; } Place;
int order_at(PyObject *order, int64_t rank, Place *place);      /* false when only Python can find it */
void order_next(Place *place, int step, Text *member, double *score);      /* the one here; then go on by `step`, 1 or -1 */

#endif
