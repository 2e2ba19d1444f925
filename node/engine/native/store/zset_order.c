/* The order of a big sorted set: order.h says what each of these does; the names are those of node/types/order.py. */
#include "bridge/pyarray.h"
#include "store/zset_order.h"

enum { SCORES, MEMBERS, LAST_SCORES, LAST_MEMBERS, TREE, SIZE };
static Class ORDER_CLASS = {"hashslot.node.types.sorted_index", "SortedIndex", {"_scores", "_members", "_last_scores", "_last_members", "_tree", "size"}, 0, {0}};
#define SPLIT_ABOVE 256
#define JOIN_BELOW 64

int order_known(PyObject *order) { return class_is(&ORDER_CLASS, order) && arrays_known(); }

static inline PyObject *part(PyObject *order, int slot) { return slot_get(order, &ORDER_CLASS, slot); }
static inline PyObject *block(PyObject *order, int slot, Py_ssize_t at) { return PyList_GET_ITEM(part(order, slot), at); }
static inline Py_ssize_t blocks(PyObject *order) { return PyList_GET_SIZE(part(order, SCORES)); }

/* Searching ---------------------------------------------------------------------------------------------------------- */

/* The first place whose score is not below this one. No step depends on a guess of the processor's, which would be wrong half of
 * the time. */
static Py_ssize_t find_score(PyObject *scores, double score) {
    const double *items = array_doubles(scores), *at = items;
    Py_ssize_t left = array_size(scores);
    if (!left) return 0;
    while (left > 1) {
        Py_ssize_t half = left / 2;
        at += at[half - 1] < score ? half : 0;
        left -= half;
    }
    return at - items + (*at < score);
}

/* Where those end that have the same score as the one at `place`: mostly it is alone. */
static Py_ssize_t find_end(PyObject *scores, Py_ssize_t place) {
    const double *items = array_doubles(scores);
    Py_ssize_t size = array_size(scores), step = 1, low = place + 1;
    while (low < size && items[low] == items[place]) {      /* Each time twice as far, then back by halves. */
        if (low + step < size && items[low + step] == items[place]) {
            low += step;
            step *= 2;
        } else if (step > 1) step /= 2;
        else low++;
    }
    return low;
}

static inline int is_below(PyObject *one, const Text *other) {
    size_t size = (size_t)PyBytes_GET_SIZE(one);
    int order = memcmp(PyBytes_AS_STRING(one), other->at, size < other->size ? size : other->size);
    return order ? order < 0 : size < other->size;
}

static Py_ssize_t find_member(PyObject *members, const Text *member, Py_ssize_t low, Py_ssize_t high) {
    enum { FEW = 4 };
    for (Py_ssize_t at = low; high - low <= FEW && at < high; at++) __builtin_prefetch(PyBytes_AS_STRING(PyList_GET_ITEM(members, at)));
    while (low < high) {
        Py_ssize_t middle = (low + high) / 2;
        if (is_below(PyList_GET_ITEM(members, middle), member)) low = middle + 1;
        else high = middle;
    }
    return low;
}

/* The block to which a member belongs; one behind the last when its score is above all. */
static Py_ssize_t find_block(PyObject *order, double score, const Text *member) {
    PyObject *lasts = part(order, LAST_SCORES);
    Py_ssize_t count = array_size(lasts), at = find_score(lasts, score);
    if (at == count || array_doubles(lasts)[at] != score) return at;
    at = find_member(part(order, LAST_MEMBERS), member, at, find_end(lasts, at));
    return at < count ? at : at - 1;
}

/* Ask for all memory of a block at once: a search would wait for one line after the other. */
static inline __attribute__((always_inline)) void ask_for_block(PyObject *order, Py_ssize_t at) {
    enum { IN_A_LINE = 8 };
    PyObject *scores = block(order, SCORES, at), **members = ((PyListObject *)block(order, MEMBERS, at))->ob_item;
    for (Py_ssize_t place = 0; place < array_size(scores); place += IN_A_LINE) {
        __builtin_prefetch(array_doubles(scores) + place);
        __builtin_prefetch(members + place);
    }
}

/* The place within its block. */
static Py_ssize_t find_place(PyObject *order, Py_ssize_t at, double score, const Text *member) {
    PyObject *scores = block(order, SCORES, at);
    ask_for_block(order, at);
    Py_ssize_t size = array_size(scores), place = find_score(scores, score);
    if (place == size || array_doubles(scores)[place] != score) return place;
    return find_member(block(order, MEMBERS, at), member, place, find_end(scores, place));
}

/* Where a member is. False when it is not there with this score. */
static int find(PyObject *order, double score, const Text *member, Place *found) {
    found->order = order;
    found->block = find_block(order, score, member);
    if (found->block >= array_size(part(order, LAST_SCORES))) return 0;
    found->place = find_place(order, found->block, score, member);
    PyObject *members = block(order, MEMBERS, found->block);
    if (found->place == PyList_GET_SIZE(members)) return 0;
    Text there = text_of(PyList_GET_ITEM(members, found->place));
    return there.size == member->size && !memcmp(there.at, member->at, there.size);
}

/* Counting ----------------------------------------------------------------------------------------------------------- */

static int set_size(PyObject *order, int64_t change) {
    PyObject *size = PyLong_FromLongLong(slot_number(order, &ORDER_CLASS, SIZE) + change);
    if (size) slot_put(order, &ORDER_CLASS, SIZE, size);
    else PyErr_Clear();
    return size != NULL;
}

/* A block has one member more or less: its Fenwick tree, if there is one, is to say so. */
static void count(PyObject *order, Py_ssize_t at, int64_t change) {
    PyObject *tree = part(order, TREE);
    if (tree == Py_None) return;
    for (Py_ssize_t size = array_size(tree); at < size; at |= at + 1) array_integers(tree)[at] += change;
}

/* A method of Python's that has a block's place as its argument. */
static int call_for(PyObject *order, const char *method, Py_ssize_t at) {
    PyObject *place = PyLong_FromSsize_t(at);
    int done = place && call_method(order, method, place);
    PyErr_Clear();
    Py_XDECREF(place);
    return done;
}

/* The tree, made if need be; NULL without memory. */
static PyObject *built(PyObject *order) {
    if (part(order, TREE) != Py_None) return part(order, TREE);
    Py_ssize_t size = blocks(order);
    PyObject *tree = array_of_integers(size);
    if (!tree) return NULL;
    int64_t *sums = array_integers(tree);
    for (Py_ssize_t at = 0; at < size; at++) {
        sums[at] += array_size(block(order, SCORES, at));
        if ((at | (at + 1)) < size) sums[at | (at + 1)] += sums[at];
    }
    slot_put(order, &ORDER_CLASS, TREE, tree);
    return tree;
}

/* Changing ----------------------------------------------------------------------------------------------------------- */

/* The last of a block is another one now. */
static void set_last(PyObject *order, Py_ssize_t at) {
    PyObject *scores = block(order, SCORES, at), *members = block(order, MEMBERS, at);
    Py_ssize_t last = array_size(scores) - 1;
    array_doubles(part(order, LAST_SCORES))[at] = array_doubles(scores)[last];
    PyList_SetItem(part(order, LAST_MEMBERS), at, Py_NewRef(PyList_GET_ITEM(members, last)));
}

/* These two leave the size to their callers. */
static int put_in(PyObject *order, double score, PyObject *object) {
    Text member = text_of(object);
    Py_ssize_t at = find_block(order, score, &member), count_of_blocks = array_size(part(order, LAST_SCORES)), place;
    if (!count_of_blocks) return -1;
    if (at == count_of_blocks) place = array_size(block(order, SCORES, --at));
    else place = find_place(order, at, score, &member);
    PyObject *scores = block(order, SCORES, at), *members = block(order, MEMBERS, at);
    double *room = array_open(scores, place, sizeof score);
    if (!room) return -1;
    if (list_push(members, place, Py_NewRef(object))) {
        PyErr_Clear();
        Py_DECREF(object);
        return -1;
    }
    *room = score;
    int done = 1;
    Py_ssize_t size = array_size(scores);
    if (place == size - 1) set_last(order, at);
    if (size > SPLIT_ABOVE) done = call_for(order, "_split", at);
    else count(order, at, 1);
    return done ? 0 : -1;
}

static PyObject *take_out(PyObject *order, double score, const Text *member) {
    Place found;
    if (!find(order, score, member, &found)) return NULL;
    PyObject *scores = block(order, SCORES, found.block);
    array_close(scores, found.place, sizeof score);
    PyObject *taken = list_take(block(order, MEMBERS, found.block), found.place);
    Py_ssize_t size = array_size(scores);
    int done = 1;
    if (size < JOIN_BELOW && blocks(order) > 1) done = call_for(order, "_join", found.block);
    else {
        count(order, found.block, -1);
        if (found.place == size && size) set_last(order, found.block);
    }
    if (!done) Py_CLEAR(taken);
    return taken;
}

int order_add(PyObject *order, double score, PyObject *member) { return put_in(order, score, member) || !set_size(order, 1) ? -1 : 0; }

int order_remove(PyObject *order, double score, const Text *member) {
    PyObject *taken = take_out(order, score, member);
    Py_XDECREF(taken);
    return taken && set_size(order, -1) ? 0 : -1;
}

int order_move(PyObject *order, double before, double score, const Text *member) {
    PyObject *taken = take_out(order, before, member);      /* the dict's own object, and both go on sharing it */
    int failed = taken ? put_in(order, score, taken) : -1;
    Py_XDECREF(taken);
    return failed;
}

/* Ranks -------------------------------------------------------------------------------------------------------------- */

int64_t order_rank(PyObject *order, double score, const Text *member) {
    Place found;
    if (!find(order, score, member, &found)) return -1;
    int64_t before = found.place;
    if (!found.block) return before;
    PyObject *tree = built(order);
    if (!tree) return -1;
    for (Py_ssize_t at = found.block; at; at &= at - 1) before += array_integers(tree)[at - 1];
    return before;
}

int order_at(PyObject *order, int64_t rank, Place *place) {
    Py_ssize_t last = blocks(order) - 1, from_end = slot_number(order, &ORDER_CLASS, SIZE) - rank;
    *place = (Place){order, 0, rank};
    if (rank < array_size(block(order, SCORES, 0))) return 1;
    Py_ssize_t in_last = array_size(block(order, SCORES, last));
    if (from_end <= in_last) {
        *place = (Place){order, last, in_last - from_end};
        return 1;
    }
    PyObject *tree = built(order);
    if (!tree) return 0;
    Py_ssize_t size = array_size(tree), step = 1;
    while (step * 2 <= size) step *= 2;
    for (; step; step /= 2) {
        if (place->block + step > size) continue;
        int64_t before = array_integers(tree)[place->block + step - 1];
        if (before > place->place) continue;
        place->block += step;
        place->place -= before;
    }
    return 1;
}

void order_next(Place *place, int step, Text *member, double *score) {
    PyObject *scores = block(place->order, SCORES, place->block);
    *member = text_of(PyList_GET_ITEM(block(place->order, MEMBERS, place->block), place->place));
    *score = array_doubles(scores)[place->place];
    place->place += step;
    if (place->place >= 0 && place->place < array_size(scores)) return;
    place->block += step;
    if (place->block < 0 || place->block >= blocks(place->order)) return;
    place->place = step > 0 ? 0 : array_size(block(place->order, SCORES, place->block)) - 1;
}
