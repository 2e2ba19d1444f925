/* Fast paths for unions, intersections and differences of sorted sets, which node/commands/sorted_sets/set_operations.py
 * defines. commands/handler.h lists the cases in which every handler declines. */
#include "commands/set_value.h"
#include "commands/sorted_set_value.h"
#include "commands/string_value.h"

enum OperationKind { UNION, INTERSECTION, DIFFERENCE };

/* The options that a command accepts. */
enum { HAS_WEIGHTS = 1, HAS_WITHSCORES = 2, HAS_LIMIT = 4 };

/* An input: a sorted set or a plain set. A missing key is an empty sorted set. `index` is its position in the request. */
typedef struct {
    int is_set, index;
    int64_t count;
    double weight;
    SetRef set;
    Zset zset;
} Input;

enum Aggregate { BY_SUM, BY_MIN, BY_MAX, BY_COUNT };

/* A request and its result so far. */
typedef struct {
    Input *inputs;
    int input_count, with_scores;
    enum Aggregate aggregate;
    int64_t limit, total; /* the most members that the result needs, and the members of all inputs */
    char *digits;         /* space for the text of the integers that have not been read from intsets yet */
    SortItem *members;
    int64_t count;
} Operation;

/* Parsing --------------------------------------------------------------------------------------------------------------- */

/* Parse `numkeys` at argv[index] and look up the keys. */
static int open_inputs(Call *call, Request *r, int index, Operation *op) {
    static Buffer inputs = SCRATCH_BUFFER, digits = SCRATCH_BUFFER;
    int64_t count, integers = 0;
    if (!parse_int_arg(r, index++, &count) || count < 1 || count > r->argc - index) return DECLINED;
    op->input_count = (int)count;
    op->inputs = (Input *)(void *)buffer_reserve(&inputs, (size_t)count * sizeof(Input));
    if (!op->inputs || repeats_many_keys(r, index, index + op->input_count)) return DECLINED;
    for (Input *input = op->inputs; input < op->inputs + count; input++, index++) {
        input->is_set = holds_type(r, index, "set");
        if (!(input->is_set ? open_set(call, r, index, 0, &input->set) : zset_open(call, r, index, 0, &input->zset)))
            return DECLINED;
        input->index = index;
        input->weight = 1;
        op->total += input->count = input->is_set ? set_count(&input->set) : input->zset.count;
        if (input->is_set && input->set.form == AS_INTSET) integers += input->count;
    }
    return (op->digits = buffer_reserve(&digits, (size_t)integers * INT64_DIGITS + 1)) != NULL;
}

/* Parse the options from argv[index] on. Return false if one is invalid or not among the `accepted` ones. */
static int parse_options(const Request *r, int index, int accepted, Operation *op) {
    static const char *const AGGREGATES[] = {"SUM", "MIN", "MAX", "COUNT"};
    while (index < r->argc) {
        const Slice *option = r->argv + index++;
        if (accepted & HAS_WITHSCORES && is_keyword(option, "WITHSCORES")) op->with_scores = 1;
        else if (accepted & HAS_LIMIT && is_keyword(option, "LIMIT")) {
            if (!parse_int_arg(r, index++, &op->limit) || op->limit < 0) return 0;
        } else if (accepted & HAS_WEIGHTS && is_keyword(option, "WEIGHTS") && r->argc - index >= op->input_count) {
            for (int i = 0; i < op->input_count; i++, index++)
                if (!parse_double(r->argv[index].data, r->argv[index].size, &op->inputs[i].weight)) return 0;
        } else if (accepted & HAS_WEIGHTS && is_keyword(option, "AGGREGATE") && index < r->argc) {
            for (op->aggregate = BY_SUM; !is_keyword(r->argv + index, AGGREGATES[op->aggregate]);)
                if (op->aggregate++ == BY_COUNT) return 0;
            index++;
        } else return 0;
    }
    return 1;
}

/* Reading inputs -------------------------------------------------------------------------------------------------------- */

/* Order inputs by size, and otherwise as in the request. Scores are added in this order, which affects rounding. */
static int compare_inputs(const void *left, const void *right) {
    const Input *a = left, *b = right;
    return a->count != b->count ? (a->count > b->count) - (a->count < b->count) : a->index - b->index;
}

typedef struct {
    const Input *input;
    int64_t remaining;
    SetIterator set;
    ZsetIterator zset;
} InputIterator;

static void iterate_input(const Input *input, InputIterator *it) {
    it->input = input;
    it->remaining = input->count;
    if (input->is_set) it->set = (SetIterator){.set = &input->set};
    else if (input->count) zset_seek(&input->zset, 0, 1, &it->zset);
}

/* Return a score of an input, multiplied by its weight. The result may be NaN. */
static inline double weigh(const Operation *op, const Input *input, double score) {
    return (op->aggregate == BY_COUNT ? 1 : score) * input->weight;
}

/* Set *member to the next member with its weighted score. Return false at the end. Each input can be read once. */
static inline int read_member(Operation *op, InputIterator *it, SortItem *member) {
    double score = 1;
    if (!it->remaining--) return 0;
    if (!it->input->is_set) score = zset_next(&it->zset, &member->text);
    else if (set_next(&it->set, &member->text) && it->input->set.form == AS_INTSET) {
        member->text.data = memcpy(op->digits, member->text.data, member->text.size);
        op->digits += member->text.size;
    }
    score = weigh(op, it->input, score);
    member->score = isnan(score) ? 0 : score;
    return 1;
}

/* Return whether an input has `member`. If so, set *score. */
static inline int find_member(const Input *input, const Slice *member, double *score) {
    *score = 1;
    return input->count
           && (input->is_set ? set_contains(&input->set, member) : zset_find(&input->zset, member, score, NULL));
}

/* Computing: each returns false if out of memory ------------------------------------------------------------------------ */

/* Aggregate two scores, of which only `right` may be NaN. */
static inline double aggregate(const Operation *op, double left, double right) {
    if (op->aggregate == BY_MIN) return right < left ? right : left;
    if (op->aggregate == BY_MAX) return right > left ? right : left;
    return isnan(left + right) ? 0 : left + right;
}

/* Collect the members of all inputs. A temporary hash index holds the position of each in the result, plus one. */
static int unite(Operation *op) {
    static Buffer storage = SCRATCH_BUFFER;
    size_t capacity = 16;
    while (capacity < 2 * (size_t)op->total) capacity *= 2;
    uint32_t *index = op->total < UINT32_MAX ? (uint32_t *)(void *)buffer_reserve(&storage, capacity * sizeof *index) : NULL;
    if (!index || !(op->members = reserve_sort_items(op->total))) return 0;
    memset(index, 0, capacity * sizeof *index);
    for (const Input *input = op->inputs; input < op->inputs + op->input_count; input++) {
        InputIterator it;
        iterate_input(input, &it);
        for (SortItem member, *seen = NULL; read_member(op, &it, &member);) {
            size_t pos = (member.tag = hash_bytes(member.text.data, member.text.size)) & (capacity - 1);
            for (; index[pos]; pos = (pos + 1) & (capacity - 1)) {
                seen = op->members + index[pos] - 1;
                if (seen->tag == member.tag && !compare_slices(&seen->text, &member.text)) break;
            }
            if (index[pos]) seen->score = aggregate(op, seen->score, member.score);
            else {
                op->members[op->count++] = member;
                index[pos] = (uint32_t)op->count;
            }
        }
    }
    return 1;
}

/* Collect the members of the first input that are in all others, or in none of them unless `in_others`. */
static int filter(Operation *op, int in_others) {
    const Input *end = op->inputs + op->input_count;
    int64_t limit = op->limit && op->limit < op->inputs->count ? op->limit : op->inputs->count;
    InputIterator it;
    if (!(op->members = reserve_sort_items(limit))) return 0;
    iterate_input(op->inputs, &it);
    for (SortItem member = {0}; op->count < limit && read_member(op, &it, &member);) {
        const Input *other = op->inputs + 1;
        for (double score; other < end && find_member(other, &member.text, &score) == in_others; other++)
            if (in_others) member.score = aggregate(op, member.score, weigh(op, other, score));
        if (other == end) op->members[op->count++] = member;
    }
    return 1;
}

/* Parse a request from `numkeys` at argv[index] on, and collect the members of its result in any order. */
static int compute(Call *call, Request *r, int index, enum OperationKind kind, int accepted, Operation *op) {
    *op = (Operation){0};
    if (kind != DIFFERENCE && !(accepted & HAS_LIMIT)) accepted |= HAS_WEIGHTS;
    if (!open_inputs(call, r, index, op) || !parse_options(r, index + 1 + op->input_count, accepted, op)) return DECLINED;
    if (kind != DIFFERENCE) qsort(op->inputs, (size_t)op->input_count, sizeof(Input), compare_inputs);
    return kind == UNION ? unite(op) : filter(op, kind == INTERSECTION);
}

/* Commands -------------------------------------------------------------------------------------------------------------- */

/* Run ZUNION, ZINTER or ZDIFF. */
static int reply_operation(Call *call, Request *r, enum OperationKind kind) {
    Operation op;
    if (!compute(call, r, 1, kind, HAS_WITHSCORES, &op) || !sort_items(op.members, op.count, 1)) return DECLINED;
    enum MemberFormat format = member_format(call, op.with_scores);
    int ok = reply_members_header(call, op.count, format);
    for (int64_t i = 0; ok && i < op.count; i++) ok = reply_member(call, op.members[i].text, op.members[i].score, format);
    return ok;
}

static int zunion_command(Call *call, Request *r) { return reply_operation(call, r, UNION); }

static int zinter_command(Call *call, Request *r) { return reply_operation(call, r, INTERSECTION); }

static int zdiff_command(Call *call, Request *r) { return reply_operation(call, r, DIFFERENCE); }

/* Fast path for ZINTERCARD. */
static int zintercard_command(Call *call, Request *r) {
    Operation op;
    return compute(call, r, 1, INTERSECTION, HAS_LIMIT, &op) && reply_integer(call, op.count);
}

/* Run ZUNIONSTORE, ZINTERSTORE or ZDIFFSTORE. */
static int store_operation(Call *call, Request *r, enum OperationKind kind, const char *event) {
    Operation op;
    return compute(call, r, 2, kind, 0, &op) && sort_items(op.members, op.count, 1)
           && zset_store(call, r, op.members, op.count, event);
}

static int zunionstore_command(Call *call, Request *r) { return store_operation(call, r, UNION, "zunionstore"); }

static int zinterstore_command(Call *call, Request *r) { return store_operation(call, r, INTERSECTION, "zinterstore"); }

static int zdiffstore_command(Call *call, Request *r) { return store_operation(call, r, DIFFERENCE, "zdiffstore"); }

static const HandlerSpec HANDLERS[] = {
    {"ZUNION", zunion_command, CMD_READ},
    {"ZINTER", zinter_command, CMD_READ},
    {"ZDIFF", zdiff_command, CMD_READ},
    {"ZINTERCARD", zintercard_command, CMD_READ},
    {"ZUNIONSTORE", zunionstore_command, CMD_WRITE},
    {"ZINTERSTORE", zinterstore_command, CMD_WRITE},
    {"ZDIFFSTORE", zdiffstore_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
