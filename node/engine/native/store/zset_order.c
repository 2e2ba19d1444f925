/* The ordered index of a large sorted set. store/zset_order.h documents the public functions; node/types/sorted_index.py
 * defines the structure. */
#include "bridge/pyarray.h"
#include "store/zset_order.h"

enum { SCORES, MEMBERS, LAST_SCORES, LAST_MEMBERS, TREE, SIZE };

static ClassLayout ORDER_CLASS = {"hashslot.node.types.sorted_index",
                                  "SortedIndex",
                                  {"_scores", "_members", "_last_scores", "_last_members", "_tree", "size"},
                                  0,
                                  {0}};
#define SPLIT_ABOVE 256
#define MERGE_BELOW 64

int order_is_supported(PyObject *order) { return is_instance_of(&ORDER_CLASS, order) && array_layout_matches(); }

/* Return an attribute of the index (a borrowed reference). */
static inline PyObject *order_attr(PyObject *order, int attr) { return attr_get(order, &ORDER_CLASS, attr); }

/* Return one block's scores (`attr` is SCORES) or members (MEMBERS). */
static inline PyObject *get_block(PyObject *order, int attr, Py_ssize_t block_index) {
    return PyList_GET_ITEM(order_attr(order, attr), block_index);
}

/* Return the number of blocks. */
static inline Py_ssize_t count_blocks(PyObject *order) { return PyList_GET_SIZE(order_attr(order, SCORES)); }

/* Searching ------------------------------------------------------------------------------------------------------------- */

/* Return the first index whose score is not less than `score`. The search is branchless, because its branches would be
 * mispredicted half of the time. */
static Py_ssize_t find_score(PyObject *scores, double score) {
    const double *items = array_doubles(scores), *ptr = items;
    Py_ssize_t remaining = array_size(scores);
    if (!remaining) return 0;
    while (remaining > 1) {
        Py_ssize_t half = remaining / 2;
        ptr += ptr[half - 1] < score ? half : 0;
        remaining -= half;
    }
    return ptr - items + (*ptr < score);
}

/* Return the index after the run of equal scores that starts at `index`. Most runs have length 1. */
static Py_ssize_t find_run_end(PyObject *scores, Py_ssize_t index) {
    const double *items = array_doubles(scores);
    Py_ssize_t size = array_size(scores), step = 1, low = index + 1;
    while (low < size && items[low] == items[index]) { /* galloping search: double the step, then halve it */
        if (low + step < size && items[low + step] == items[index]) {
            low += step;
            step *= 2;
        } else if (step > 1) step /= 2;
        else low++;
    }
    return low;
}

/* Return whether the bytes object `member` sorts before `other`. */
static inline int is_member_less(PyObject *member, const Slice *other) {
    size_t size = (size_t)PyBytes_GET_SIZE(member);
    int order = memcmp(PyBytes_AS_STRING(member), other->data, size < other->size ? size : other->size);
    return order ? order < 0 : size < other->size;
}

/* Return the first index from `low` up to `high` whose member is not less than `member`. */
static Py_ssize_t find_member(PyObject *members, const Slice *member, Py_ssize_t low, Py_ssize_t high) {
    enum { FEW = 4 };

    for (Py_ssize_t i = low; high - low <= FEW && i < high; i++)
        __builtin_prefetch(PyBytes_AS_STRING(PyList_GET_ITEM(members, i)));
    while (low < high) {
        Py_ssize_t middle = (low + high) / 2;
        if (is_member_less(PyList_GET_ITEM(members, middle), member)) low = middle + 1;
        else high = middle;
    }
    return low;
}

/* Return the index of the block that a member belongs in, or the number of blocks if its score is greater than all
 * others. */
static Py_ssize_t find_block(PyObject *order, double score, const Slice *member) {
    PyObject *lasts = order_attr(order, LAST_SCORES);
    Py_ssize_t count = array_size(lasts), block_index = find_score(lasts, score);
    if (block_index == count || array_doubles(lasts)[block_index] != score) return block_index;
    block_index = find_member(order_attr(order, LAST_MEMBERS), member, block_index, find_run_end(lasts, block_index));
    return block_index < count ? block_index : block_index - 1;
}

/* Prefetch a whole block, because a binary search would wait for one cache line after another. */
static inline __attribute__((always_inline)) void prefetch_block(PyObject *order, Py_ssize_t block_index) {
    enum { PER_CACHE_LINE = 8 };

    PyObject *scores = get_block(order, SCORES, block_index),
             **members = ((PyListObject *)get_block(order, MEMBERS, block_index))->ob_item;
    for (Py_ssize_t index = 0; index < array_size(scores); index += PER_CACHE_LINE) {
        __builtin_prefetch(array_doubles(scores) + index);
        __builtin_prefetch(members + index);
    }
}

/* Return the index at which a member is, or would be inserted, within a block. */
static Py_ssize_t find_in_block(PyObject *order, Py_ssize_t block_index, double score, const Slice *member) {
    PyObject *scores = get_block(order, SCORES, block_index);
    prefetch_block(order, block_index);
    Py_ssize_t size = array_size(scores), index = find_score(scores, score);
    if (index == size || array_doubles(scores)[index] != score) return index;
    return find_member(get_block(order, MEMBERS, block_index), member, index, find_run_end(scores, index));
}

/* Store the position of a member in *found. Return false if it is not present with this score. */
static int locate_member(PyObject *order, double score, const Slice *member, OrderCursor *found) {
    found->order = order;
    found->block = find_block(order, score, member);
    if (found->block >= array_size(order_attr(order, LAST_SCORES))) return 0;
    found->index = find_in_block(order, found->block, score, member);
    PyObject *members = get_block(order, MEMBERS, found->block);
    if (found->index == PyList_GET_SIZE(members)) return 0;
    Slice stored = bytes_as_slice(PyList_GET_ITEM(members, found->index));
    return stored.size == member->size && !memcmp(stored.data, member->data, stored.size);
}

/* Counting -------------------------------------------------------------------------------------------------------------- */

/* Add `change` to the number of members. Return false if out of memory. */
static int adjust_size(PyObject *order, int64_t change) {
    PyObject *size = PyLong_FromLongLong(attr_get_int(order, &ORDER_CLASS, SIZE) + change);
    if (size) attr_set(order, &ORDER_CLASS, SIZE, size);
    else PyErr_Clear();
    return size != NULL;
}

/* Add `change` to a block's member count in the Fenwick tree, if the tree has been built. */
static void update_tree(PyObject *order, Py_ssize_t i, int64_t change) {
    PyObject *tree = order_attr(order, TREE);
    if (tree == Py_None) return;
    for (Py_ssize_t size = array_size(tree); i < size; i |= i + 1) array_integers(tree)[i] += change;
}

/* Call a Python method of the index with a block index as its argument. Return false if it fails. */
static int call_block_method(PyObject *order, const char *method, Py_ssize_t block_index) {
    PyObject *argument = PyLong_FromSsize_t(block_index);
    int done = argument && call_method(order, method, argument);
    PyErr_Clear();
    Py_XDECREF(argument);
    return done;
}

/* Return the Fenwick tree of block sizes, building it if needed. Return NULL if out of memory. */
static PyObject *get_or_build_tree(PyObject *order) {
    if (order_attr(order, TREE) != Py_None) return order_attr(order, TREE);
    Py_ssize_t size = count_blocks(order);
    PyObject *tree = array_new_int64(size);
    if (!tree) return NULL;
    int64_t *sums = array_integers(tree);
    for (Py_ssize_t i = 0; i < size; i++) {
        sums[i] += array_size(get_block(order, SCORES, i));
        if ((i | (i + 1)) < size) sums[i | (i + 1)] += sums[i];
    }
    attr_set(order, &ORDER_CLASS, TREE, tree);
    return tree;
}

/* Modifying ------------------------------------------------------------------------------------------------------------- */

/* Record the last score and member of a block after they have changed. */
static void update_last(PyObject *order, Py_ssize_t block_index) {
    PyObject *scores = get_block(order, SCORES, block_index), *members = get_block(order, MEMBERS, block_index);
    Py_ssize_t last = array_size(scores) - 1;
    array_doubles(order_attr(order, LAST_SCORES))[block_index] = array_doubles(scores)[last];
    PyList_SetItem(order_attr(order, LAST_MEMBERS), block_index, Py_NewRef(PyList_GET_ITEM(members, last)));
}

/* Insert a member without updating the size. Return 0, or -1 on failure. */
static int insert_member(PyObject *order, double score, PyObject *object) {
    Slice member = bytes_as_slice(object);
    Py_ssize_t block_index = find_block(order, score, &member), total_blocks = array_size(order_attr(order, LAST_SCORES)),
               index;
    if (!total_blocks) return -1;
    if (block_index == total_blocks) index = array_size(get_block(order, SCORES, --block_index));
    else index = find_in_block(order, block_index, score, &member);
    PyObject *scores = get_block(order, SCORES, block_index), *members = get_block(order, MEMBERS, block_index);
    double *new_score = array_insert(scores, index, sizeof score);
    if (!new_score) return -1;
    if (list_insert(members, index, Py_NewRef(object))) {
        PyErr_Clear();
        Py_DECREF(object);
        return -1;
    }
    *new_score = score;
    int done = 1;
    Py_ssize_t size = array_size(scores);
    if (index == size - 1) update_last(order, block_index);
    if (size > SPLIT_ABOVE) done = call_block_method(order, "_split", block_index);
    else update_tree(order, block_index, 1);
    return done ? 0 : -1;
}

/* Remove a member without updating the size. Return its bytes object (a new reference), or NULL on failure. */
static PyObject *extract_member(PyObject *order, double score, const Slice *member) {
    OrderCursor found;
    if (!locate_member(order, score, member, &found)) return NULL;
    PyObject *scores = get_block(order, SCORES, found.block);
    array_delete(scores, found.index, sizeof score);
    PyObject *removed = list_pop(get_block(order, MEMBERS, found.block), found.index);
    Py_ssize_t size = array_size(scores);
    int done = 1;
    if (size < MERGE_BELOW && count_blocks(order) > 1) done = call_block_method(order, "_join", found.block);
    else {
        update_tree(order, found.block, -1);
        if (found.index == size && size) update_last(order, found.block);
    }
    if (!done) Py_CLEAR(removed);
    return removed;
}

int order_add(PyObject *order, double score, PyObject *member) {
    return insert_member(order, score, member) || !adjust_size(order, 1) ? -1 : 0;
}

int order_remove(PyObject *order, double score, const Slice *member) {
    PyObject *removed = extract_member(order, score, member);
    Py_XDECREF(removed);
    return removed && adjust_size(order, -1) ? 0 : -1;
}

int order_move(PyObject *order, double old_score, double score, const Slice *member) {
    PyObject *removed = extract_member(order, old_score, member); /* reuse the object that the dict shares */
    int failed = removed ? insert_member(order, score, removed) : -1;
    Py_XDECREF(removed);
    return failed;
}

/* Ranks ----------------------------------------------------------------------------------------------------------------- */

int64_t order_rank(PyObject *order, double score, const Slice *member) {
    OrderCursor found;
    if (!locate_member(order, score, member, &found)) return -1;
    int64_t before = found.index;
    if (!found.block) return before;
    PyObject *tree = get_or_build_tree(order);
    if (!tree) return -1;
    for (Py_ssize_t block_index = found.block; block_index; block_index &= block_index - 1)
        before += array_integers(tree)[block_index - 1];
    return before;
}

int order_seek(PyObject *order, int64_t rank, OrderCursor *cursor) {
    Py_ssize_t last = count_blocks(order) - 1, from_end = attr_get_int(order, &ORDER_CLASS, SIZE) - rank;
    *cursor = (OrderCursor){order, 0, rank};
    if (rank < array_size(get_block(order, SCORES, 0))) return 1;
    Py_ssize_t in_last = array_size(get_block(order, SCORES, last));
    if (from_end <= in_last) {
        *cursor = (OrderCursor){order, last, in_last - from_end};
        return 1;
    }
    PyObject *tree = get_or_build_tree(order);
    if (!tree) return 0;
    Py_ssize_t size = array_size(tree), step = 1;
    while (step * 2 <= size) step *= 2;
    for (; step; step /= 2) {
        if (cursor->block + step > size) continue;
        int64_t before = array_integers(tree)[cursor->block + step - 1];
        if (before > cursor->index) continue;
        cursor->block += step;
        cursor->index -= before;
    }
    return 1;
}

void order_next(OrderCursor *cursor, int step, Slice *member, double *score) {
    PyObject *scores = get_block(cursor->order, SCORES, cursor->block);
    *member = bytes_as_slice(PyList_GET_ITEM(get_block(cursor->order, MEMBERS, cursor->block), cursor->index));
    *score = array_doubles(scores)[cursor->index];
    cursor->index += step;
    if (cursor->index >= 0 && cursor->index < array_size(scores)) return;
    cursor->block += step;
    if (cursor->block < 0 || cursor->block >= count_blocks(cursor->order)) return;
    cursor->index = step > 0 ? 0 : array_size(get_block(cursor->order, SCORES, cursor->block)) - 1;
}
