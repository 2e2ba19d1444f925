/* Sorted sets: adding members, changing scores, removing. node/commands/sorted_sets.py defines the commands. */
#include "commands/sorted_sets.h"

enum { PACKED, COUNT, SCORES, ORDER, SKIPLIST };
Class ZSET_CLASS = {"hashslot.node.types.zset", "ZSet", {"_packed", "_count", "_scores", "_index", "skiplist"}, 0, {0}};
const Form ZSET_FORM = {ZSET, &ZSET_CLASS, PACKED, COUNT, SKIPLIST, -1};

#define PACKED_MEMBERS_MAX 256      /* these three are the same in node/types/zset.py */
#define PACKED_BYTES_MAX (16 * 1024)
#define ORDERED_ABOVE 1024

/* What stands before scores and members. first: where those begin. */
typedef struct { int only_new, only_old, greater, less, changes, increments, first; } Conditions;

static int read_conditions(const Request *r, Conditions *found) {
    int at = 2;
    for (; at < r->argc; at++) {
        const Text *word = r->argv + at;
        if (word->size != 2) break;
        if (is_word(word, "NX")) found->only_new = 1;
        else if (is_word(word, "XX")) found->only_old = 1;
        else if (is_word(word, "GT")) found->greater = 1;
        else if (is_word(word, "LT")) found->less = 1;
        else if (is_word(word, "CH")) found->changes = 1;
        else break;
    }
    found->first = at;
    if (at >= r->argc || (r->argc - at) % 2 || found->greater + found->less + found->only_new > 1) return 0;
    return !(found->only_new && found->only_old);
}

/* What a request did so far. after: the score that the last member got or has. */
typedef struct { int64_t added, updated; double after; } Done;

/* The score that a member gets. was: whether it is there, with the score `before`. 0 when nothing is to change, -1 for what is
 * an error. */
static int new_score(const Conditions *c, int was, double before, double score, Done *done) {
    done->after = score;
    if (!was) return !c->only_old;
    if (c->only_new) return 0;
    if (c->increments) done->after = score += before;
    if (score != score) return -1;
    return score != before && !(c->less && score > before) && !(c->greater && score < before);
}

/* Small ones --------------------------------------------------------------------------------------------------------- */

/* A small one while it is being changed, taken apart. There is one: handlers run one at a time. */
static struct { int64_t count; size_t size; double scores[PACKED_MEMBERS_MAX + 1]; char names[PACKED_BYTES_MAX + 64]; } work;

static int work_begin(const Small *set) {
    size_t scores = scores_size(set);
    if (set->unsettled || set->count > PACKED_MEMBERS_MAX || set->size - scores > sizeof work.names) return 0;
    work.count = set->count;
    work.size = set->size - scores;
    for (int64_t i = 0; i < work.count; i++) work.scores[i] = score_at(set, i);
    memcpy(work.names, set->text + scores, work.size);
    return 1;
}

/* Give it back to its key. at: NULL for one that is made now. */
static int work_end(Call *call, Request *r, uint64_t *at, Small *set) {
    if (!work.count) {
        remove_key(call, r->table, r->hash, at);
        return DONE;
    }
    int64_t fit = 0;
    while (!set->object && fit < work.count && (double)(float)work.scores[fit] == work.scores[fit]) fit++;
    int narrow = fit == work.count;
    size_t scores = (size_t)work.count * (narrow ? 4 : 8);
    char *to = small_change(call, r, at, set, scores + work.size, work.count | (narrow ? NARROW : 0), 0);
    if (!to) return DECLINED;
    if (!narrow) memcpy(to, work.scores, scores);
    for (int64_t i = 0; narrow && i < work.count; i++) memcpy(to + 4 * i, &(float){(float)work.scores[i]}, 4);
    memcpy(to + scores, work.names, work.size);
    small_changed(set);
    return DONE;
}

int64_t find_name(const char *names, size_t size, const Text *member, const char **at) {
    *at = find_marked(names, size, 0, member, 0);
    if (!*at || memchr(member->at, 0, member->size)) return -1;         /* none has a zero byte, but two side by side have */
    return (int64_t)count_byte(names, (size_t)(*at - names), 0);
}

static void work_remove(int64_t rank, const char *name, size_t size) {
    char *at = work.names + (name - work.names);
    memmove(at, at + size + 1, (size_t)(work.names + work.size - at) - size - 1);
    work.size -= size + 1;
    work.count--;
    memmove(work.scores + rank, work.scores + rank + 1, (size_t)(work.count - rank) * 8);
}

/* Put in a member that is not there. */
static void work_add(double score, const Text *member) {
    int64_t place = 0, high = work.count;
    while (place < high) {
        int64_t middle = (place + high) / 2;
        if (work.scores[middle] < score) place = middle + 1;
        else high = middle;
    }
    const char *end = work.names + work.size, *name = place < work.count ? elements_skip(work.names, place) : end - 1;
    for (; place < work.count && work.scores[place] == score; place++) {        /* equal scores: by their bytes */
        const char *next = element_end(name, end);
        size_t size = (size_t)(next - name) - 1;
        int order = memcmp(name + 1, member->at, size < member->size ? size : member->size);
        if (order ? order > 0 : size > member->size) break;
        name = next;
    }
    char *at = work.names + (name - work.names);
    memmove(at + member->size + 1, at, (size_t)(end - at));
    memcpy(at + 1, member->at, member->size);
    work.size += member->size + 1;
    memmove(work.scores + place + 1, work.scores + place, (size_t)(work.count - place) * 8);
    work.scores[place] = score == 0 ? 0 : score;            /* a listpack holds it as an integer, so -0 is lost */
    work.count++;
}

/* Set a member's score as asked for. False when it does not stay a small one, or for an error. */
static int put_small(const Call *call, const Conditions *conditions, double score, const Text *member, Done *done) {
    const char *at;
    int64_t rank = find_name(work.names, work.size, member, &at);
    int changes = new_score(conditions, rank >= 0, rank < 0 ? 0 : work.scores[rank], score, done);
    if (changes <= 0) return !changes;
    if (rank < 0 && (work.count >= call->limits->zset_entries || (int64_t)member->size > call->limits->zset_value)) return 0;
    if (work.count >= PACKED_MEMBERS_MAX || (size_t)work.count * 8 + work.size + member->size >= PACKED_BYTES_MAX) return 0;
    if (memchr(member->at, 0, member->size)) return 0;
    if (rank >= 0) work_remove(rank, at, member->size);
    work_add(done->after, member);
    done->added += rank < 0;
    done->updated += rank >= 0;
    return 1;
}

/* Big ones ----------------------------------------------------------------------------------------------------------- */

int big_read(const Entry *entry, Big *set) {
    PyObject *object = set->object = entry_instance(entry, &ZSET_CLASS);
    if (!object || slot_get(object, &ZSET_CLASS, PACKED) != Py_None) return 0;
    set->scores = slot_get(object, &ZSET_CLASS, SCORES);
    set->order = slot_get(object, &ZSET_CLASS, ORDER);
    set->skiplist = slot_get(object, &ZSET_CLASS, SKIPLIST) == Py_True;
    if (set->order == Py_None) set->order = NULL;
    return !set->order || order_known(set->order);
}

/* The same, with the number itself, which goes on being the dict's. */
static int held_score(const Big *set, PyObject *member, double *score, PyObject **held) {
    PyObject *found = *held = PyDict_GetItemWithError(set->scores, member);
    if (!found) {
        if (!PyErr_Occurred()) return 0;
        PyErr_Clear();
        return -1;
    }
    if (!PyFloat_CheckExact(found)) return -1;
    *score = PyFloat_AS_DOUBLE(found);
    return 1;
}

int big_score(const Big *set, PyObject *member, double *score) {
    PyObject *held;
    return held_score(set, member, score, &held);
}

/* There was no memory for the order, which is not right any more: whoever asks for it next gets one that is made of the scores. */
static void drop_order(Big *set) {
    set->order = NULL;
    slot_clear(set->object, &ZSET_CLASS, ORDER);
}

/* Put a score into the dict. The number that is there becomes another one where nobody else has it, which saves the dict from
 * looking for its place again. */
static int put_score(Big *set, PyObject *member, PyObject *held, double score) {
    if (held && Py_REFCNT(held) == 1) {
        ((PyFloatObject *)held)->ob_fval = score;
        return 1;
    }
    PyObject *value = PyFloat_FromDouble(score);
    int done = value && !PyDict_SetItem(set->scores, member, value);
    Py_XDECREF(value);
    return done;
}

/* Give a member a score, or another one in place of `before`, which is `held`. */
static int set_big(Big *set, PyObject *member, PyObject *held, double before, double score) {
    Text text = text_of(member);
    int done = put_score(set, member, held, score);
    if (!done) PyErr_Clear();
    else if (set->order && (held ? order_move(set->order, before, score, &text) : order_add(set->order, score, member))) drop_order(set);
    return done;
}

static int put_big(const Call *call, Big *set, const Conditions *conditions, double score, const Text *text, Done *done) {
    double before = 0;
    PyObject *held = NULL, *member = PyBytes_FromStringAndSize(text->at, (Py_ssize_t)text->size);
    int was = member ? held_score(set, member, &before, &held) : -1, changes = was < 0 ? -1 : new_score(conditions, was, before, score, done);
    if (!was && changes > 0 && !set->skiplist)              /* a listpack, as which Redis would hold it, takes so much */
        if (PyDict_GET_SIZE(set->scores) >= call->limits->zset_entries || (int64_t)text->size > call->limits->zset_value) changes = -1;
    if (changes > 0) {
        score = set->skiplist || done->after != 0 ? done->after : 0;
        if (!set_big(set, member, held, before, score)) changes = -1;
        done->added += !was;
        done->updated += was;
    }
    PyErr_Clear();
    Py_XDECREF(member);
    return changes >= 0;
}

/* Whether a big one stays as it is when so many members come: the rest of the request can then not be declined. */
static int stays_big(const Big *set, int64_t members) {
    if (slot_get(set->object, &ZSET_CLASS, SKIPLIST) == Py_None || (!set->skiplist && members > 1)) return 0;
    return set->order || PyDict_GET_SIZE(set->scores) + members <= ORDERED_ABOVE;
}

/* Commands ----------------------------------------------------------------------------------------------------------- */

/* Set all scores of a request. Nothing is changed before all of them were read. */
static int put_all(Call *call, Request *r, const Conditions *conditions, Done *done) {
    uint64_t *at;
    double score = 0;
    int64_t members = (r->argc - conditions->first) / 2;
    for (int i = conditions->first; i < r->argc; i += 2)
        if (!read_double(r->argv[i].at, r->argv[i].size, &score)) return DECLINED;
    if (!find_to_write(call, r, &at) || !buffer_room(call->out, DOUBLE_TEXT_MAX + 32)) return DECLINED;
    Small small = {.form = &ZSET_FORM, .text = "", .size = 1};
    Big big = {0};
    int is_small = !at || small_read(word_entry(*at), &ZSET_FORM, &small);
    if (!at && conditions->only_old) return DONE;
    if (is_small ? !work_begin(&small) : !big_read(word_entry(*at), &big) || !stays_big(&big, members)) return DECLINED;
    if (!big.skiplist && members > call->limits->zset_entries) return DECLINED;     /* It becomes one, even if none is new. */
    for (int i = conditions->first; i < r->argc; i += 2) {
        if (members > 1) read_double(r->argv[i].at, r->argv[i].size, &score);
        if (!(is_small ? put_small(call, conditions, score, r->argv + i + 1, done) : put_big(call, &big, conditions, score, r->argv + i + 1, done)))
            return DECLINED;
    }
    call->changes = done->added + done->updated;
    return is_small && call->changes ? work_end(call, r, at, &small) : DONE;
}

static int zadd(Call *call, Request *r) {
    Conditions conditions = {0};
    Done done = {0};
    if (r->argc < 4 || !read_conditions(r, &conditions) || !put_all(call, r, &conditions, &done)) return DECLINED;
    return reply_number(call, conditions.changes ? done.added + done.updated : done.added);
}

static int zincrby(Call *call, Request *r) {
    Conditions conditions = {.increments = 1, .first = 2};
    Done done = {0};
    return r->argc == 4 && doubles_known() && put_all(call, r, &conditions, &done) ? reply_double(call, done.after) : DECLINED;
}

static int zrem_small(Call *call, Request *r, uint64_t *at, Small *set) {
    if (!work_begin(set)) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        const char *name;
        int64_t rank = find_name(work.names, work.size, r->argv + i, &name);
        if (rank >= 0) work_remove(rank, name, r->argv[i].size);
    }
    int64_t removed = set->count - work.count;
    if (!reply_number(call, removed)) return DECLINED;
    call->changes = removed;
    return removed ? work_end(call, r, at, set) : DONE;
}

/* Remove a member: whether it was there, -1 without memory. */
static int remove_big(Big *set, const Text *text) {
    double score;
    PyObject *member = PyBytes_FromStringAndSize(text->at, (Py_ssize_t)text->size);
    int found = member ? big_score(set, member, &score) : -1;
    if (found > 0 && PyDict_DelItem(set->scores, member)) found = -1;
    if (found > 0 && set->order && order_remove(set->order, score, text)) drop_order(set);
    PyErr_Clear();
    Py_XDECREF(member);
    return found;
}

static int zrem(Call *call, Request *r) {
    uint64_t *at;
    Small small;
    Big big;
    if (r->argc < 3 || !find_to_write(call, r, &at)) return DECLINED;
    if (!at) return reply_number(call, 0);
    if (small_read(word_entry(*at), &ZSET_FORM, &small)) return zrem_small(call, r, at, &small);
    if (!big_read(word_entry(*at), &big) || slot_get(big.object, &ZSET_CLASS, SKIPLIST) == Py_None) return DECLINED;
    if (PyDict_GET_SIZE(big.scores) <= r->argc - 2 || !buffer_room(call->out, 24)) return DECLINED;     /* it may become empty */
    for (int i = 2; i < r->argc; i++) {
        int removed = remove_big(&big, r->argv + i);
        if (removed < 0) return DECLINED;       /* Python removes those that are left. */
        call->changes += removed;
    }
    return reply_number(call, call->changes);
}

const Native SORTED_SETS[] = {
    {"ZADD", zadd, 1}, {"ZINCRBY", zincrby, 1}, {"ZREM", zrem, 1}, {"ZSCORE", zscore, 0}, {"ZCARD", zcard, 0}, {"ZRANK", zrank, 0},
    {"ZREVRANK", zrevrank, 0}, {"ZRANGE", zrange, 0}, {"ZREVRANGE", zrevrange, 0}, {0},
};
