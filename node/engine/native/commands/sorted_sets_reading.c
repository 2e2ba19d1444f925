/* Sorted sets: scores, ranks, and ranges by rank. node/commands/sorted_sets.py and sorted_sets_ranges.py define the commands. */
#include "commands/sorted_sets.h"

/* A sorted set to be read: `big.object` is NULL for a small one. */
typedef struct { Small small; Big big; int64_t count; } Read;

static int read_set(const Entry *entry, Read *set) {
    set->big.object = NULL;
    if (small_read(entry, &ZSET_FORM, &set->small)) set->count = set->small.count;
    else if (big_read(entry, &set->big)) set->count = PyDict_GET_SIZE(set->big.scores);
    else return 0;
    return 1;
}

int zcard(Call *call, Request *r) {
    uint64_t *at;
    Read set;
    if (r->argc != 2 || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_number(call, 0);
    return read_set(word_entry(*at), &set) ? reply_number(call, set.count) : DECLINED;
}

/* A member's score and, if `rank` is given, its rank: 1, 0 when it is not there, -1 when Python has to look. */
static int look_up(const Read *set, const Text *member, double *score, int64_t *rank) {
    if (!set->big.object) {
        size_t scores = scores_size(&set->small);
        const char *name;
        int64_t found = find_name(set->small.text + scores, set->small.size - scores, member, &name);
        if (found < 0) return 0;
        *score = score_at(&set->small, found);
        if (rank) *rank = found;
        return 1;
    }
    PyObject *key = PyBytes_FromStringAndSize(member->at, (Py_ssize_t)member->size);
    int found = key ? big_score(&set->big, key, score) : -1;
    PyErr_Clear();
    Py_XDECREF(key);
    if (found <= 0 || !rank) return found;
    *rank = set->big.order ? order_rank(set->big.order, *score, member) : -1;
    return *rank < 0 ? -1 : 1;
}

int zscore(Call *call, Request *r) {
    uint64_t *at;
    Read set;
    double score;
    if (r->argc != 3 || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_nil(call);
    int found = read_set(word_entry(*at), &set) ? look_up(&set, r->argv + 2, &score, NULL) : -1;
    return found < 0 ? DECLINED : found ? reply_double(call, score) : reply_nil(call);
}

static int reply_rank(Call *call, Request *r, int from_end) {
    uint64_t *at;
    Read set;
    double score;
    int64_t rank;
    if (r->argc != 3 || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_nil(call);
    int found = read_set(word_entry(*at), &set) ? look_up(&set, r->argv + 2, &score, &rank) : -1;
    if (found <= 0) return found ? DECLINED : reply_nil(call);
    return reply_number(call, from_end ? set.count - 1 - rank : rank);
}

int zrank(Call *call, Request *r) { return reply_rank(call, r, 0); }
int zrevrank(Call *call, Request *r) { return reply_rank(call, r, 1); }

/* Ranges ------------------------------------------------------------------------------------------------------------- */

/* One member of a range, with its score or without. RESP3 has them in pairs. */
static inline int reply_member(Call *call, const Text *member, double score, int scored) {
    if (!scored) return reply_element(call, member->at, member->size);
    if (call->resp == 3 && !reply_line(call, "*2\r\n", 4)) return DECLINED;
    return reply_element(call, member->at, member->size) ? reply_double(call, score) : DECLINED;
}

static int reply_small(Call *call, const Small *set, int64_t rank, int64_t count, int step, int scored) {
    const char *end = set->text + set->size, *at = elements_skip(set->text + scores_size(set), rank);
    for (; count; count--, rank += step) {
        const char *next = element_end(at, end);
        Text member = {at + 1, (size_t)(next - at) - 1};
        if (!reply_member(call, &member, score_at(set, rank), scored)) return DECLINED;
        if (count > 1) at = step > 0 ? next : elements_back(at, 1);
    }
    return DONE;
}

static int reply_big(Call *call, const Big *set, int64_t rank, int64_t count, int step, int scored) {
    Place place;
    if (!set->order || !order_at(set->order, rank, &place)) return DECLINED;
    for (; count; count--) {
        Text member;
        double score;
        order_next(&place, step, &member, &score);
        if (!reply_member(call, &member, score, scored)) return DECLINED;
    }
    return DONE;
}

/* The options behind the bounds, as far as they go with ranks. */
static int read_options(const Request *r, int *reverse, int *scored) {
    for (int i = 4; i < r->argc; i++) {
        if (is_word(r->argv + i, "WITHSCORES")) *scored = 1;
        else if (!*reverse && is_word(r->argv + i, "REV")) *reverse = 1;
        else return 0;
    }
    return 1;
}

static int reply_range(Call *call, Request *r, int reverse) {
    uint64_t *at;
    int64_t first, last;
    int scored = 0;
    Read set;
    if (r->argc < 4 || !read_options(r, &reverse, &scored) || !read_number(r->argv[2].at, r->argv[2].size, &first)) return DECLINED;
    if (!read_number(r->argv[3].at, r->argv[3].size, &last) || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_array(call, 0);
    if (!read_set(word_entry(*at), &set)) return DECLINED;
    if (first < 0) first = first + set.count < 0 ? 0 : first + set.count;
    if (last < 0) last += set.count;
    if (last >= set.count) last = set.count - 1;
    if (first > last) return reply_array(call, 0);
    int64_t count = last + 1 - first, rank = reverse ? set.count - 1 - first : first;
    if (!reply_array(call, scored && call->resp != 3 ? 2 * count : count)) return DECLINED;
    if (set.big.object) return reply_big(call, &set.big, rank, count, reverse ? -1 : 1, scored);
    return reply_small(call, &set.small, rank, count, reverse ? -1 : 1, scored);
}

int zrange(Call *call, Request *r) { return reply_range(call, r, 0); }
int zrevrange(Call *call, Request *r) { return reply_range(call, r, 1); }
