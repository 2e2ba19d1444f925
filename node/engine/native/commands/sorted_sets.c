/* Fast paths for sorted set commands. node/commands/sorted_sets/commands.py and node/commands/sorted_sets/ranges.py
 * define the commands, and node/types/zset.py the value. commands/handler.h lists the cases in which every handler
 * declines.
 *
 * A small sorted set is one packed string (store/packed_sequence.h): its scores, of 8 or 4 bytes each, then its members
 * in the same order, delimited by zero bytes. A large one is a Python object with a dict from members to scores. It also
 * has an ordered index (store/zset_order.h) once it has grown or ranks have been requested. */
#include "commands/doubles.h"
#include "store/zset_order.h"
#include "store/packed_sequence.h"

enum { PACKED, COUNT, SCORES, ORDER, SKIPLIST };

static ClassLayout ZSET_CLASS = {
    "hashslot.node.types.zset", "ZSet", {"_packed", "_count", "_scores", "_index", "skiplist"}, 0, {0}};
static const SeqLayout ZSET_LAYOUT = {ZSET, &ZSET_CLASS, PACKED, COUNT, SKIPLIST, -1};

#define PACKED_MEMBERS_MAX 256 /* these three must match node/types/zset.py */
#define PACKED_BYTES_MAX (16 * 1024)
#define ORDERED_ABOVE 1024

/* A large sorted set. `scores` is its dict. `order` is its ordered index, or NULL if that has not been built. */
typedef struct {
    PyObject *object, *scores, *order;
    int skiplist;
} LargeZset;

/* Return the bytes that the scores of a packed set take. */
static inline size_t scores_size(const PackedSeq *set) { return (size_t)set->count * (set->has_float_scores ? 4 : 8); }

/* Return the score at `rank` in a packed set. */
static inline double score_at(const PackedSeq *set, int64_t rank) {
    double score;
    float float_score;
    if (set->has_float_scores) {
        memcpy(&float_score, set->text + 4 * rank, 4);
        return (double)float_score;
    }
    memcpy(&score, set->text + 8 * rank, 8);
    return score;
}

/* The options of ZADD. `first_score` is the index of the first score argument. */
typedef struct {
    int nx, xx, gt, lt, ch, incr, first_score;
} ZaddOptions;

/* Parse NX, XX, GT, LT and CH. Return false if they conflict or are not followed by score-member pairs. */
static int parse_zadd_options(const Request *r, ZaddOptions *options) {
    int pos = 2;
    for (; pos < r->argc; pos++) {
        const Slice *option = r->argv + pos;
        if (option->size != 2) break;
        if (is_keyword(option, "NX")) options->nx = 1;
        else if (is_keyword(option, "XX")) options->xx = 1;
        else if (is_keyword(option, "GT")) options->gt = 1;
        else if (is_keyword(option, "LT")) options->lt = 1;
        else if (is_keyword(option, "CH")) options->ch = 1;
        else break;
    }
    options->first_score = pos;
    if (pos >= r->argc || (r->argc - pos) % 2 || options->gt + options->lt + options->nx > 1) return 0;
    return !(options->nx && options->xx);
}

/* The result of a request so far. `last_score` is the resulting score of the last member. */
typedef struct {
    int64_t added, updated;
    double last_score;
} ZaddResult;

/* Apply the options to one member and store its new score in result->last_score. `old_score` is valid if `exists`. Return
 * 1 to set the score, 0 if nothing changes, or -1 if the score is NaN. */
static int compute_score(const ZaddOptions *options, int exists, double old_score, double score, ZaddResult *result) {
    result->last_score = score;
    if (!exists) return !options->xx;
    if (options->nx) return 0;
    if (options->incr) result->last_score = score += old_score;
    if (score != score) return -1;
    return score != old_score && !(options->lt && score > old_score) && !(options->gt && score < old_score);
}

/* Packed sets ----------------------------------------------------------------------------------------------------------- */

/* The packed set that is being modified, split into scores and members. One instance suffices: handlers run one at a
 * time. */
static struct {
    int64_t count;
    size_t size;
    double scores[PACKED_MEMBERS_MAX + 1];
    char names[PACKED_BYTES_MAX + 64];
} work;

/* Copy a packed set into `work`. Return false if it is too large or its encoding has not been chosen yet. */
static int work_begin(const PackedSeq *set) {
    size_t scores = scores_size(set);
    if (set->needs_encoding || set->count > PACKED_MEMBERS_MAX || set->size - scores > sizeof work.names) return 0;
    work.count = set->count;
    work.size = set->size - scores;
    for (int64_t i = 0; i < work.count; i++) work.scores[i] = score_at(set, i);
    memcpy(work.names, set->text + scores, work.size);
    return 1;
}

/* Store `work` as the value of the request's key, or delete the key if it is empty. `bucket` is NULL for a new key. */
static int work_store(Call *call, Request *r, uint64_t *bucket, PackedSeq *set) {
    if (!work.count) {
        remove_key(call, r->table, r->hash, bucket);
        return DONE;
    }
    int64_t fit = 0;
    while (!set->object && fit < work.count && (double)(float)work.scores[fit] == work.scores[fit]) fit++;
    int use_floats = fit == work.count;
    size_t scores = (size_t)work.count * (use_floats ? 4 : 8);
    char *to =
        packed_seq_begin_write(call, r, bucket, set, scores + work.size, work.count | (use_floats ? FLOAT_SCORES : 0), 0);
    if (!to) return DECLINED;
    if (!use_floats) memcpy(to, work.scores, scores);
    for (int64_t i = 0; use_floats && i < work.count; i++) memcpy(to + 4 * i, &(float){(float)work.scores[i]}, 4);
    memcpy(to + scores, work.names, work.size);
    packed_seq_end_write(set);
    return DONE;
}

/* Return the rank of `member` in the packed members `names` and set *ptr to the zero byte before it. Return -1 if it is
 * missing. */
static int64_t find_packed_member(const char *names, size_t size, const Slice *member, const char **ptr) {
    *ptr = find_delimited(names, size, 0, member, 0);
    if (!*ptr || memchr(member->data, 0, member->size)) return -1; /* a zero byte could match across two members */
    return (int64_t)count_byte(names, (size_t)(*ptr - names), 0);
}

/* Remove the member at `rank` from `work`. `name` points to the zero byte before its `size` bytes. */
static void work_remove(int64_t rank, const char *name, size_t size) {
    char *ptr = work.names + (name - work.names);
    memmove(ptr, ptr + size + 1, (size_t)(work.names + work.size - ptr) - size - 1);
    work.size -= size + 1;
    work.count--;
    memmove(work.scores + rank, work.scores + rank + 1, (size_t)(work.count - rank) * 8);
}

/* Insert a member that is not present into `work`. */
static void work_add(double score, const Slice *member) {
    int64_t index = 0, high = work.count;
    while (index < high) {
        int64_t middle = (index + high) / 2;
        if (work.scores[middle] < score) index = middle + 1;
        else high = middle;
    }
    const char *end = work.names + work.size, *name = index < work.count ? elements_skip(work.names, index) : end - 1;
    for (; index < work.count && work.scores[index] == score; index++) { /* equal scores are ordered by member */
        const char *next = element_end(name, end);
        size_t size = (size_t)(next - name) - 1;
        int order = memcmp(name + 1, member->data, size < member->size ? size : member->size);
        if (order ? order > 0 : size > member->size) break;
        name = next;
    }
    char *ptr = work.names + (name - work.names);
    memmove(ptr + member->size + 1, ptr, (size_t)(end - ptr));
    memcpy(ptr + 1, member->data, member->size);
    work.size += member->size + 1;
    memmove(work.scores + index + 1, work.scores + index, (size_t)(work.count - index) * 8);
    work.scores[index] = score == 0 ? 0 : score; /* a listpack stores zero as an integer, so -0 is lost */
    work.count++;
}

/* Set a member's score in `work` as the options say. Return false if the set would outgrow the packed form, or on an
 * error. */
static int add_to_packed(const Call *call, const ZaddOptions *options, double score, const Slice *member,
                         ZaddResult *result) {
    const char *ptr;
    int64_t rank = find_packed_member(work.names, work.size, member, &ptr);
    int changes = compute_score(options, rank >= 0, rank < 0 ? 0 : work.scores[rank], score, result);
    if (changes <= 0) return !changes;
    if (rank < 0 && (work.count >= call->limits->zset_entries || (int64_t)member->size > call->limits->zset_value)) return 0;
    if (work.count >= PACKED_MEMBERS_MAX || (size_t)work.count * 8 + work.size + member->size >= PACKED_BYTES_MAX) return 0;
    if (memchr(member->data, 0, member->size)) return 0;
    if (rank >= 0) work_remove(rank, ptr, member->size);
    work_add(result->last_score, member);
    result->added += rank < 0;
    result->updated += rank >= 0;
    return 1;
}

/* Large sets ------------------------------------------------------------------------------------------------------------ */

/* Fill *set from an entry. Return false if the value is not a large sorted set, or is in a state that only Python
 * handles. */
static int open_large(const Entry *entry, LargeZset *set) {
    PyObject *object = set->object = entry_instance(entry, &ZSET_CLASS);
    if (!object || attr_get(object, &ZSET_CLASS, PACKED) != Py_None) return 0;
    set->scores = attr_get(object, &ZSET_CLASS, SCORES);
    set->order = attr_get(object, &ZSET_CLASS, ORDER);
    set->skiplist = attr_get(object, &ZSET_CLASS, SKIPLIST) == Py_True;
    if (set->order == Py_None) set->order = NULL;
    return !set->order || order_is_supported(set->order);
}

/* Like get_large_score, but also set *score_object to the float object in the dict (a borrowed reference). */
static int get_score_object(const LargeZset *set, PyObject *member, double *score, PyObject **score_object) {
    PyObject *found = *score_object = PyDict_GetItemWithError(set->scores, member);
    if (!found) {
        if (!PyErr_Occurred()) return 0;
        PyErr_Clear();
        return -1;
    }
    if (!PyFloat_CheckExact(found)) return -1;
    *score = PyFloat_AS_DOUBLE(found);
    return 1;
}

/* Look up a member's score in a large set. Return 1 if found, 0 if not, or -1 if the handler must decline. */
static int get_large_score(const LargeZset *set, PyObject *member, double *score) {
    PyObject *score_object;
    return get_score_object(set, member, score, &score_object);
}

/* Discard an ordered index that is inconsistent after an allocation failure. It is rebuilt from the scores when next
 * needed. */
static void drop_order(LargeZset *set) {
    set->order = NULL;
    attr_set_none(set->object, &ZSET_CLASS, ORDER);
}

/* Store a score in the dict. If nothing else refers to the existing float, overwrite it in place to save a second lookup.
 * Return false if out of memory. */
static int store_in_dict(LargeZset *set, PyObject *member, PyObject *score_object, double score) {
    if (score_object && Py_REFCNT(score_object) == 1) {
        ((PyFloatObject *)score_object)->ob_fval = score;
        return 1;
    }
    PyObject *value = PyFloat_FromDouble(score);
    int done = value && !PyDict_SetItem(set->scores, member, value);
    Py_XDECREF(value);
    return done;
}

/* Set a member's score in the dict and the ordered index. `score_object` is NULL for a new member. Return false if out of
 * memory. */
static int set_large_score(LargeZset *set, PyObject *member, PyObject *score_object, double old_score, double score) {
    Slice text = bytes_as_slice(member);
    int done = store_in_dict(set, member, score_object, score);
    if (!done) PyErr_Clear();
    else if (set->order
             && (score_object ? order_move(set->order, old_score, score, &text) : order_add(set->order, score, member)))
        drop_order(set);
    return done;
}

/* Set a member's score in a large set as the options say. Return false if the handler must decline. */
static int add_to_large(const Call *call, LargeZset *set, const ZaddOptions *options, double score, const Slice *text,
                        ZaddResult *result) {
    double old_score = 0;
    PyObject *score_object = NULL, *member = PyBytes_FromStringAndSize(text->data, (Py_ssize_t)text->size);
    int exists = member ? get_score_object(set, member, &old_score, &score_object) : -1,
        changes = exists < 0 ? -1 : compute_score(options, exists, old_score, score, result);
    if (!exists && changes > 0 && !set->skiplist) /* the reported encoding is still listpack: respect its limits */
        if (PyDict_GET_SIZE(set->scores) >= call->limits->zset_entries || (int64_t)text->size > call->limits->zset_value)
            changes = -1;
    if (changes > 0) {
        score = set->skiplist || result->last_score != 0 ? result->last_score : 0;
        if (!set_large_score(set, member, score_object, old_score, score)) changes = -1;
        result->added += !exists;
        result->updated += exists;
    }
    PyErr_Clear();
    Py_XDECREF(member);
    return changes >= 0;
}

/* Return whether a large set keeps its form when `members` members are added, so that the request cannot be declined
 * halfway. */
static int keeps_form(const LargeZset *set, int64_t members) {
    if (attr_get(set->object, &ZSET_CLASS, SKIPLIST) == Py_None || (!set->skiplist && members > 1)) return 0;
    return set->order || PyDict_GET_SIZE(set->scores) + members <= ORDERED_ABOVE;
}

/* Write commands -------------------------------------------------------------------------------------------------------- */

/* Apply all score-member pairs of ZADD or ZINCRBY. Every score is parsed before anything is changed. */
static int zadd_generic(Call *call, Request *r, const ZaddOptions *options, ZaddResult *result) {
    uint64_t *bucket;
    double score = 0;
    int64_t members = (r->argc - options->first_score) / 2;
    for (int i = options->first_score; i < r->argc; i += 2)
        if (!parse_double(r->argv[i].data, r->argv[i].size, &score)) return DECLINED;
    if (!find_for_write(call, r, &bucket) || !buffer_reserve(call->out, DOUBLE_TEXT_MAX + 32)) return DECLINED;
    PackedSeq small = {.layout = &ZSET_LAYOUT, .text = "", .size = 1};
    LargeZset large = {0};
    int is_small = !bucket || packed_seq_open(bucket_entry(*bucket), &ZSET_LAYOUT, &small);
    if (!bucket && options->xx) return DONE;
    if (is_small ? !work_begin(&small) : !open_large(bucket_entry(*bucket), &large) || !keeps_form(&large, members))
        return DECLINED;
    /* It becomes a skiplist even if no member is new. */
    if (!large.skiplist && members > call->limits->zset_entries) return DECLINED;
    for (int i = options->first_score; i < r->argc; i += 2) {
        if (members > 1) parse_double(r->argv[i].data, r->argv[i].size, &score);
        if (!(is_small ? add_to_packed(call, options, score, r->argv + i + 1, result)
                       : add_to_large(call, &large, options, score, r->argv + i + 1, result)))
            return DECLINED;
    }
    call->changes = result->added + result->updated;
    return is_small && call->changes ? work_store(call, r, bucket, &small) : DONE;
}

/* Fast path for ZADD. Declines for INCR, for scores that are not plain decimals or `inf`, and if the set would change its
 * form. */
static int zadd_command(Call *call, Request *r) {
    ZaddOptions options = {0};
    ZaddResult result = {0};
    if (r->argc < 4 || !parse_zadd_options(r, &options) || !zadd_generic(call, r, &options, &result)) return DECLINED;
    return reply_integer(call, options.ch ? result.added + result.updated : result.added);
}

/* Fast path for ZINCRBY. Declines for increments that are not plain decimals or `inf`, and if the set would change its
 * form. */
static int zincrby_command(Call *call, Request *r) {
    ZaddOptions options = {.incr = 1, .first_score = 2};
    ZaddResult result = {0};
    return r->argc == 4 && init_double_formatting() && zadd_generic(call, r, &options, &result)
               ? reply_double(call, result.last_score)
               : DECLINED;
}

/* Remove the request's members from a packed set, and reply. */
static int remove_from_packed(Call *call, Request *r, uint64_t *bucket, PackedSeq *set) {
    if (!work_begin(set)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        const char *name;
        int64_t rank = find_packed_member(work.names, work.size, r->argv + i, &name);
        if (rank >= 0) work_remove(rank, name, r->argv[i].size);
    }
    int64_t removed = set->count - work.count;
    if (!reply_integer(call, removed)) return DECLINED;
    call->changes = removed;
    return removed ? work_store(call, r, bucket, set) : DONE;
}

/* Remove a member from a large set. Return 1 if it was a member, 0 if not, or -1 if out of memory. */
static int remove_from_large(LargeZset *set, const Slice *text) {
    double score;
    PyObject *member = PyBytes_FromStringAndSize(text->data, (Py_ssize_t)text->size);
    int found = member ? get_large_score(set, member, &score) : -1;
    if (found > 0 && PyDict_DelItem(set->scores, member)) found = -1;
    if (found > 0 && set->order && order_remove(set->order, score, text)) drop_order(set);
    PyErr_Clear();
    Py_XDECREF(member);
    return found;
}

/* Fast path for ZREM. Declines if a large set might become empty, or if the encoding has not been chosen yet. */
static int zrem_command(Call *call, Request *r) {
    uint64_t *bucket;
    PackedSeq small;
    LargeZset large;
    if (r->argc < 3 || !find_for_write(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_integer(call, 0);
    if (packed_seq_open(bucket_entry(*bucket), &ZSET_LAYOUT, &small)) return remove_from_packed(call, r, bucket, &small);
    if (!open_large(bucket_entry(*bucket), &large) || attr_get(large.object, &ZSET_CLASS, SKIPLIST) == Py_None)
        return DECLINED;
    /* It may become empty. */
    if (PyDict_GET_SIZE(large.scores) <= r->argc - 2 || !buffer_reserve(call->out, 24)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        int removed = remove_from_large(&large, r->argv + i);
        if (removed < 0) return DECLINED; /* Python removes the remaining members */
        call->changes += removed;
    }
    return reply_integer(call, call->changes);
}

/* Read commands --------------------------------------------------------------------------------------------------------- */

/* A sorted set opened for reading. `large.object` is NULL for a packed one. */
typedef struct {
    PackedSeq small;
    LargeZset large;
    int64_t count;
} ZsetView;

/* Fill *set from an entry. Return false if the handler must decline. */
static int open_zset(const Entry *entry, ZsetView *set) {
    set->large.object = NULL;
    if (packed_seq_open(entry, &ZSET_LAYOUT, &set->small)) set->count = set->small.count;
    else if (open_large(entry, &set->large)) set->count = PyDict_GET_SIZE(set->large.scores);
    else return 0;
    return 1;
}

/* Fast path for ZCARD. */
static int zcard_command(Call *call, Request *r) {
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
static int zscore_command(Call *call, Request *r) {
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

static int zrank_command(Call *call, Request *r) { return zrank_generic(call, r, 0); }

static int zrevrank_command(Call *call, Request *r) { return zrank_generic(call, r, 1); }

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
    if (r->argc < 4 || !parse_range_options(r, &reverse, &with_scores)
        || !parse_int64(r->argv[2].data, r->argv[2].size, &first))
        return DECLINED;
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

static int zrange_command(Call *call, Request *r) { return zrange_generic(call, r, 0); }

static int zrevrange_command(Call *call, Request *r) { return zrange_generic(call, r, 1); }

const HandlerSpec SORTED_SET_HANDLERS[] = {
    {"ZADD", zadd_command, 1},           {"ZINCRBY", zincrby_command, 1},
    {"ZREM", zrem_command, 1},           {"ZSCORE", zscore_command, 0},
    {"ZCARD", zcard_command, 0},         {"ZRANK", zrank_command, 0},
    {"ZREVRANK", zrevrank_command, 0},   {"ZRANGE", zrange_command, 0},
    {"ZREVRANGE", zrevrange_command, 0}, {0},
};
