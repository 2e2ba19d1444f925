/* Read commands --------------------------------------------------------------------------------------------------------- */
#include "commands/sorted_sets.h"

/* A sorted set opened for reading. `large.object` is NULL for a packed one. */
typedef struct { PackedSeq small; LargeZset large; int64_t count; } ZsetView;

/* Fill *set from an entry. Return false if the handler must decline. */
static int open_zset(const Entry *entry, ZsetView *set) {
    set->large.object = NULL;
    if (packed_seq_open(entry, &ZSET_LAYOUT, &set->small)) set->count = set->small.count;
    else if (open_large(entry, &set->large)) set->count = PyDict_GET_SIZE(set->large.scores);
    else return 0;
    return 1;
}

/* Fast path for ZCARD. */
int zcard_command(Call *call, Request *r) {
    uint64_t *bucket;
    ZsetView set;
    if (r->argc != 2 || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_integer(call, 0);
    return open_zset(bucket_entry(*bucket), &set) ? reply_integer(call, set.count) : DECLINED;
}

/* Get a member's score and, unless `rank` is NULL, its rank. Return 1 if found, 0 if not, or -1 if the handler must
 * decline. */
static int find_member(const ZsetView *set, const Slice *member, double *score, int64_t *rank) {
    if (!set->large.object) {
        size_t scores = scores_size(&set->small);
        const char *name;
        int64_t found = find_packed_member(set->small.text + scores, set->small.size - scores, member, &name);
        if (found < 0) return 0;
        *score = score_at(&set->small, found);
        if (rank) *rank = found;
        return 1;
    }
    PyObject *key = PyBytes_FromStringAndSize(member->data, (Py_ssize_t)member->size);
    int found = key ? get_large_score(&set->large, key, score) : -1;
    PyErr_Clear();
    Py_XDECREF(key);
    if (found <= 0 || !rank) return found;
    *rank = set->large.order ? order_rank(set->large.order, *score, member) : -1;
    return *rank < 0 ? -1 : 1;
}

/* Fast path for ZSCORE. */
int zscore_command(Call *call, Request *r) {
    uint64_t *bucket;
    ZsetView set;
    double score;
    if (r->argc != 3 || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_nil(call);
    int found = open_zset(bucket_entry(*bucket), &set) ? find_member(&set, r->argv + 2, &score, NULL) : -1;
    return found < 0 ? DECLINED : found ? reply_double(call, score) : reply_nil(call);
}

/* Fast path for ZRANK and ZREVRANK without WITHSCORE. Declines for a large set whose ordered index has not been built. */
static int zrank_generic(Call *call, Request *r, int from_end) {
    uint64_t *bucket;
    ZsetView set;
    double score;
    int64_t rank;
    if (r->argc != 3 || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_nil(call);
    int found = open_zset(bucket_entry(*bucket), &set) ? find_member(&set, r->argv + 2, &score, &rank) : -1;
    if (found <= 0) return found ? DECLINED : reply_nil(call);
    return reply_integer(call, from_end ? set.count - 1 - rank : rank);
}

int zrank_command(Call *call, Request *r) { return zrank_generic(call, r, 0); }
int zrevrank_command(Call *call, Request *r) { return zrank_generic(call, r, 1); }

/* Ranges ---------------------------------------------------------------------------------------------------------------- */

/* Reply with one member of a range, and its score if `with_scores`. RESP3 nests the two in a pair. */
static inline int reply_member(Call *call, const Slice *member, double score, int with_scores) {
    if (!with_scores) return reply_element(call, member->data, member->size);
    if (call->resp == 3 && !reply_raw(call, "*2\r\n", 4)) return DECLINED;
    return reply_element(call, member->data, member->size) ? reply_double(call, score) : DECLINED;
}

/* Reply with `count` members of a packed set, starting at `rank` and moving by `step`. */
static int reply_packed_range(Call *call, const PackedSeq *set, int64_t rank, int64_t count, int step, int with_scores) {
    const char *end = set->text + set->size, *ptr = elements_skip(set->text + scores_size(set), rank);
    for (; count; count--, rank += step) {
        const char *next = element_end(ptr, end);
        Slice member = {ptr + 1, (size_t)(next - ptr) - 1};
        if (!reply_member(call, &member, score_at(set, rank), with_scores)) return DECLINED;
        if (count > 1) ptr = step > 0 ? next : elements_back(ptr, 1);
    }
    return DONE;
}

/* Reply with `count` members of a large set, starting at `rank` and moving by `step`. Declines without an ordered index. */
static int reply_large_range(Call *call, const LargeZset *set, int64_t rank, int64_t count, int step, int with_scores) {
    OrderCursor cursor;
    if (!set->order || !order_seek(set->order, rank, &cursor)) return DECLINED;
    for (; count; count--) {
        Slice member;
        double score;
        order_next(&cursor, step, &member, &score);
        if (!reply_member(call, &member, score, with_scores)) return DECLINED;
    }
    return DONE;
}

/* Parse WITHSCORES and REV. Return false for any other option. */
static int parse_range_options(const Request *r, int *reverse, int *with_scores) {
    for (int i = 4; i < r->argc; i++) {
        if (is_keyword(r->argv + i, "WITHSCORES")) *with_scores = 1;
        else if (!*reverse && is_keyword(r->argv + i, "REV")) *reverse = 1;
        else return 0;
    }
    return 1;
}

/* Fast path for ZRANGE and ZREVRANGE by rank. Declines for BYSCORE, BYLEX and LIMIT, and for a large set whose ordered
 * index has not been built. */
static int zrange_generic(Call *call, Request *r, int reverse) {
    uint64_t *bucket;
    int64_t first, last;
    int with_scores = 0;
    ZsetView set;
    if (r->argc < 4 || !parse_range_options(r, &reverse, &with_scores) || !parse_int64(r->argv[2].data, r->argv[2].size, &first)) return DECLINED;
    if (!parse_int64(r->argv[3].data, r->argv[3].size, &last) || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_array(call, 0);
    if (!open_zset(bucket_entry(*bucket), &set)) return DECLINED;
    if (first < 0) first = first + set.count < 0 ? 0 : first + set.count;
    if (last < 0) last += set.count;
    if (last >= set.count) last = set.count - 1;
    if (first > last) return reply_array(call, 0);
    int64_t count = last + 1 - first, rank = reverse ? set.count - 1 - first : first;
    if (!reply_array(call, with_scores && call->resp != 3 ? 2 * count : count)) return DECLINED;
    if (set.large.object) return reply_large_range(call, &set.large, rank, count, reverse ? -1 : 1, with_scores);
    return reply_packed_range(call, &set.small, rank, count, reverse ? -1 : 1, with_scores);
}

int zrange_command(Call *call, Request *r) { return zrange_generic(call, r, 0); }
int zrevrange_command(Call *call, Request *r) { return zrange_generic(call, r, 1); }
