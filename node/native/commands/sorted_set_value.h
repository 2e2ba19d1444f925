/* Sorted sets as handlers see them, in either of their forms. node/types/zset.py defines the value.
 *
 * A small sorted set is one packed string (store/packed.h): its scores, of 8 or 4 bytes each, then its members in the same
 * order, delimited by zero bytes. The string is in the key's entry or, after a Python handler has used it, in a ZSet
 * object. A large one is a ZSet object with a table (store/zset_table.h). */
#ifndef HASHSLOT_COMMANDS_SORTED_SET_VALUE_H
#define HASHSLOT_COMMANDS_SORTED_SET_VALUE_H
#include "algorithms/sort.h"
#include "commands/doubles.h"
#include "store/packed_sequence.h"
#include "store/zset_table.h"

/* An open sorted set. A missing key is an empty packed set whose `bucket` is NULL. */
typedef struct {
    const Slice *key;
    uint64_t hash, *bucket;
    int64_t count;
    int is_listpack;    /* `ZSet.is_compact` */
    int needs_encoding; /* loaded from a file: Python must choose its encoding before it is modified */
    ZsetTable *table;   /* NULL if the set is packed */
    PyObject *object;   /* the ZSet that owns `table` */
    const char *scores; /* the rest describes a packed set */
    int has_float_scores;
    Slice members;
} Zset;

/* Open the sorted set at argv[index]. Return false if the handler must decline. */
int zset_open(Call *call, Request *r, int index, int writes, Zset *set);

/* Return a new ZSet that takes the reference to `table`, a NativeScoreTable, or NULL if out of memory. */
PyObject *new_zset_object(PyObject *table, int is_skiplist);

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Return whether `member` exists. If so, set *score and, unless `rank` is NULL, *rank. */
int zset_find(const Zset *set, const Slice *member, double *score, int64_t *rank);

/* Return the number of members whose score is below `score`, or also equal to it if `or_equal`. */
int64_t zset_count_below(const Zset *set, double score, int or_equal);

static inline double packed_score(const Zset *set, int64_t rank) {
    double score;
    float float_score;
    if (set->has_float_scores) {
        memcpy(&float_score, set->scores + 4 * rank, 4);
        return (double)float_score;
    }
    memcpy(&score, set->scores + 8 * rank, 8);
    return score;
}

/* Reads members from a rank on. It must not be advanced beyond either end of the set. */
typedef struct {
    const Zset *set;
    int step; /* 1 or -1 */
    int64_t rank;
    const char *ptr; /* in a packed set: the zero byte between the members that have been read and the others */
    TreeCursor cursor;
} ZsetIterator;

/* Position *it at `rank`, which must exist unless the set is packed and empty. */
void zset_seek(const Zset *set, int64_t rank, int step, ZsetIterator *it);

/* Set *member to the next member and return its score. */
static inline double zset_next(ZsetIterator *it, Slice *member) {
    const Zset *set = it->set;
    if (set->table) {
        const Entry *e = tree_entry(&it->cursor);
        tree_step(&it->cursor, it->step);
        *member = entry_member(e);
        return entry_score(e);
    }
    const char *from = it->ptr, *to = from;
    if (it->step > 0) it->ptr = to = element_end(from, set->members.data + set->members.size);
    else it->ptr = from = elements_back(to, 1);
    *member = (Slice){from + 1, (size_t)(to - from) - 1};
    it->rank += it->step;
    return packed_score(set, it->rank - it->step);
}

/* How members appear in a reply. */
enum MemberFormat {
    MEMBERS_ONLY,
    FLAT_SCORES,  /* each member is followed by its score */
    PAIRED_SCORES /* each member and its score form an array */
};

/* Return the format of WITHSCORES if `with_scores`, which depends on the protocol version. */
static inline enum MemberFormat member_format(const Call *call, int with_scores) {
    return !with_scores ? MEMBERS_ONLY : call->resp == 3 ? PAIRED_SCORES : FLAT_SCORES;
}

/* Write the header of an array of `count` members. */
static inline int reply_members_header(Call *call, int64_t count, enum MemberFormat format) {
    return reply_array(call, format == FLAT_SCORES ? 2 * count : count);
}

/* Write one member. */
static inline int reply_member(Call *call, Slice member, double score, enum MemberFormat format) {
    if (format == PAIRED_SCORES && !reply_raw(call, "*2\r\n", 4)) return DECLINED;
    return reply_element(call, member.data, member.size) && (format == MEMBERS_ONLY || reply_double(call, score));
}

/* Write `count` members without a header, starting at `rank` and moving by `step`. */
int reply_members(Call *call, const Zset *set, int64_t rank, int64_t count, int step, enum MemberFormat format);

/* Writing --------------------------------------------------------------------------------------------------------------- */

typedef struct {
    double score;
    const Slice *member;
} ScoredMember;

/* The options of ZADD. */
typedef struct {
    int nx, xx, gt, lt, ch, incr;
} ZaddOptions;

/* Parse the options of ZADD from argv[2] on, and return the index after them. Return 0 if they conflict. */
int parse_zadd_options(const Request *r, ZaddOptions *options);

/* Return scratch space for `count` members, or NULL if out of memory. */
ScoredMember *reserve_scored_members(int count);

/* Execute ZADD on the request's key, including its reply and keyspace event. Declines if an increment gives NaN. */
int zset_add(Call *call, Request *r, const ZaddOptions *options, const ScoredMember *members, int count);

/* Execute ZREM on an open set, including its reply and keyspace events. */
int zset_remove_members(Call *call, Request *r, Zset *set, const Slice *members, int count);

/* Remove `count` members from `rank` on, report `event`, and delete the key if no member remains. Write the reply first:
 * nothing may fail afterwards. Return DONE, or DECLINED if out of memory (nothing is changed). */
int zset_remove_ranks(Call *call, Request *r, Zset *set, int64_t rank, int64_t count, const char *event);

/* Replace the key at argv[1] with a sorted set of `count` distinct members in ascending order, like `store_result`. Report
 * `event`, and reply with the count. The members may be parts of the old value. */
int zset_store(Call *call, Request *r, const SortItem *members, int64_t count, const char *event);

#endif
