/* Fast paths for the commands that read, count or remove a range of a sorted set. node/commands/sorted_sets/ranges.py
 * defines them. commands/handler.h lists the cases in which every handler declines. */
#include "commands/sorted_set_value.h"

enum RangeKind { BY_RANK, BY_SCORE, BY_LEX };

/* The ranks from `start` up to but not including `stop`. */
typedef struct {
    int64_t start, stop;
} Ranks;

/* Bounds ---------------------------------------------------------------------------------------------------------------- */

/* Convert two inclusive indexes, which count from the end if negative, to ranks. Return false if one is invalid. */
static int resolve_indexes(const Zset *set, const Slice *low, const Slice *high, Ranks *ranks) {
    int64_t first, last;
    if (!parse_int64(low->data, low->size, &first) || !parse_int64(high->data, high->size, &last)) return 0;
    if (first < 0) first = first + set->count < 0 ? 0 : first + set->count;
    if (last < 0) last += set->count;
    *ranks = (Ranks){first, last >= set->count ? set->count : last + 1};
    return 1;
}

/* Set *rank to where a score bound such as "1.5" or "(1.5" cuts the set. Return false unless it is plainly valid. */
static int resolve_score(const Zset *set, const Slice *bound, int is_high, int64_t *rank) {
    double score;
    int is_excluded = bound->size && *bound->data == '(';
    if (!parse_double(bound->data + is_excluded, bound->size - (size_t)is_excluded, &score)) return 0;
    *rank = zset_count_below(set, score, is_excluded != is_high);
    return 1;
}

/* One end of a lexicographic range. A member is before it if it is less than `member`, or equal to it if `or_equal`.
 * `infinite` is -1 for "-", 1 for "+", and otherwise 0. */
typedef struct {
    Slice member;
    int or_equal, infinite;
} LexBound;

static int parse_lex_bound(const Slice *text, int is_high, LexBound *bound) {
    if (!text->size) return 0;
    char first = *text->data;
    *bound = (LexBound){{text->data + 1, text->size - 1}, (first == '(') != is_high, (first == '+') - (first == '-')};
    return bound->infinite ? text->size == 1 : first == '(' || first == '[';
}

static inline int is_before_bound(const Slice *member, const LexBound *bound) {
    return bound->infinite ? bound->infinite > 0 : compare_slices(member, &bound->member) < bound->or_equal;
}

/* Like `LexRange.is_empty`. */
static int is_empty_lex_range(const LexBound *low, const LexBound *high) {
    if (low->infinite || high->infinite) return low->infinite >= high->infinite;
    return compare_slices(&low->member, &high->member) >= (!low->or_equal && high->or_equal);
}

/* Find a lexicographic range in a listpack that is not empty, like `_scan_lex_range` in node/types/zset.py. */
static Ranks scan_lex_range(const Zset *set, const LexBound *low, const LexBound *high) {
    ZsetIterator it;
    Slice member;
    Ranks ranks = {0, 0};
    zset_seek(set, set->count - 1, -1, &it);
    zset_next(&it, &member);
    if (is_before_bound(&member, low)) return ranks;
    zset_seek(set, 0, 1, &it);
    zset_next(&it, &member);
    if (!is_before_bound(&member, high)) return ranks;
    for (; is_before_bound(&member, low); ranks.start++) zset_next(&it, &member);
    for (ranks.stop = ranks.start; is_before_bound(&member, high) && ++ranks.stop < set->count;) zset_next(&it, &member);
    return ranks;
}

/* Return the number of members of a skiplist that are before a lexicographic bound. */
static int64_t count_before_bound(const Zset *set, const LexBound *bound) {
    if (bound->infinite) return bound->infinite > 0 ? set->count : 0;
    return zset_table_count_below_member(set->table, &bound->member, bound->or_equal);
}

/* Convert a lexicographic range to ranks. Return false if a bound is invalid. */
static int resolve_lex_range(const Zset *set, const Slice *low_text, const Slice *high_text, Ranks *ranks) {
    LexBound low, high;
    if (!parse_lex_bound(low_text, 0, &low) || !parse_lex_bound(high_text, 1, &high)) return 0;
    if (!set->count || is_empty_lex_range(&low, &high)) *ranks = (Ranks){0, 0};
    else if (set->is_listpack) *ranks = scan_lex_range(set, &low, &high);
    else *ranks = (Ranks){count_before_bound(set, &low), count_before_bound(set, &high)};
    return 1;
}

/* Open the set at argv[index] and find the range between the next two arguments, of which the first is the high end if
 * `is_swapped`. Return false if the handler must decline. */
static int open_range(Call *call, Request *r, int index, int writes, enum RangeKind by, int is_swapped, Zset *set,
                      Ranks *ranks) {
    const Slice *low = r->argv + index + 1 + is_swapped, *high = r->argv + index + 2 - is_swapped;
    if (!zset_open(call, r, index, writes, set)) return 0;
    if (by == BY_RANK && !resolve_indexes(set, low, high, ranks)) return 0;
    if (by == BY_LEX && !resolve_lex_range(set, low, high, ranks)) return 0;
    if (by == BY_SCORE && (!resolve_score(set, low, 0, &ranks->start) || !resolve_score(set, high, 1, &ranks->stop)))
        return 0;
    if (ranks->start >= ranks->stop) *ranks = (Ranks){0, 0};
    return 1;
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* The options of a range command. A negative `limit` means no limit. */
typedef struct {
    enum RangeKind by;
    int reverse, with_scores;
    int64_t offset, limit;
} RangeOptions;

/* Parse the options from argv[first] on. REV, BYSCORE and BYLEX need `is_zrange`. Return false if one is invalid. */
static int parse_range_options(const Request *r, int first, int is_zrange, RangeOptions *options) {
    for (int i = first; i < r->argc; i++) {
        const Slice *option = r->argv + i;
        if (is_keyword(option, "WITHSCORES")) options->with_scores = 1;
        else if (is_keyword(option, "LIMIT")) {
            if (!parse_int_arg(r, i + 1, &options->offset) || !parse_int_arg(r, i + 2, &options->limit)) return 0;
            i += 2;
        } else if (is_zrange && !options->reverse && is_keyword(option, "REV")) options->reverse = 1;
        else if (is_zrange && options->by == BY_RANK && is_keyword(option, "BYSCORE")) options->by = BY_SCORE;
        else if (is_zrange && options->by == BY_RANK && is_keyword(option, "BYLEX")) options->by = BY_LEX;
        else return 0;
    }
    if (options->by == BY_RANK) options->offset = 0;
    return options->by == BY_RANK ? options->limit == -1 : !(options->by == BY_LEX && options->with_scores);
}

/* Parse the range and the options that follow the key at argv[index], open its set, and find the ranks that they select. */
static int select_range(Call *call, Request *r, int index, int is_zrange, RangeOptions *options, Zset *set, Ranks *ranks) {
    if (!parse_range_options(r, index + 3, is_zrange, options)) return DECLINED;
    if (!open_range(call, r, index, 0, options->by, options->reverse && options->by != BY_RANK, set, ranks)) return DECLINED;
    if (options->reverse && options->by == BY_RANK) *ranks = (Ranks){set->count - ranks->stop, set->count - ranks->start};
    int64_t size = ranks->stop - ranks->start;
    int64_t skipped = options->offset < 0 || options->offset > size ? size : options->offset, count = size - skipped;
    if (options->limit >= 0 && options->limit < count) count = options->limit;
    ranks->start = options->reverse ? ranks->stop - skipped - count : ranks->start + skipped;
    ranks->stop = ranks->start + count;
    return DONE;
}

/* Fast path for ZRANGE and its variants. `by` and `reverse` are what the command's name implies. */
static int zrange_generic(Call *call, Request *r, int is_zrange, enum RangeKind by, int reverse) {
    Zset set;
    Ranks ranks;
    RangeOptions options = {.by = by, .reverse = reverse, .limit = -1};
    if (!select_range(call, r, 1, is_zrange, &options, &set, &ranks)) return DECLINED;
    int64_t count = ranks.stop - ranks.start, first = options.reverse ? ranks.stop - 1 : ranks.start;
    enum MemberFormat format = member_format(call, options.with_scores);
    return reply_members_header(call, count, format)
           && reply_members(call, &set, first, count, options.reverse ? -1 : 1, format);
}

/* Fast path for ZRANGESTORE. */
static int zrangestore_command(Call *call, Request *r) {
    Zset set;
    Ranks ranks;
    ZsetIterator it;
    RangeOptions options = {.by = BY_RANK, .limit = -1};
    if (!select_range(call, r, 2, 1, &options, &set, &ranks) || options.with_scores) return DECLINED;
    int64_t count = ranks.stop - ranks.start;
    SortItem *members = reserve_sort_items(count);
    if (!members) return DECLINED;
    if (count) zset_seek(&set, ranks.start, 1, &it);
    for (int64_t i = 0; i < count; i++) members[i].score = zset_next(&it, &members[i].text);
    return zset_store(call, r, members, count, "zrangestore");
}

static int zrange_command(Call *call, Request *r) { return zrange_generic(call, r, 1, BY_RANK, 0); }

static int zrevrange_command(Call *call, Request *r) { return zrange_generic(call, r, 0, BY_RANK, 1); }

static int zrangebyscore_command(Call *call, Request *r) { return zrange_generic(call, r, 0, BY_SCORE, 0); }

static int zrevrangebyscore_command(Call *call, Request *r) { return zrange_generic(call, r, 0, BY_SCORE, 1); }

static int zrangebylex_command(Call *call, Request *r) { return zrange_generic(call, r, 0, BY_LEX, 0); }

static int zrevrangebylex_command(Call *call, Request *r) { return zrange_generic(call, r, 0, BY_LEX, 1); }

/* Counting and removing ------------------------------------------------------------------------------------------------- */

/* Fast path for ZCOUNT and ZLEXCOUNT. */
static int zcount_generic(Call *call, Request *r, enum RangeKind by) {
    Zset set;
    Ranks ranks;
    return open_range(call, r, 1, 0, by, 0, &set, &ranks) && reply_integer(call, ranks.stop - ranks.start);
}

static int zcount_command(Call *call, Request *r) { return zcount_generic(call, r, BY_SCORE); }

static int zlexcount_command(Call *call, Request *r) { return zcount_generic(call, r, BY_LEX); }

/* Fast path for ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX. */
static int zremrange_generic(Call *call, Request *r, enum RangeKind by, const char *event) {
    Zset set;
    Ranks ranks;
    return open_range(call, r, 1, 1, by, 0, &set, &ranks) && reply_integer(call, ranks.stop - ranks.start)
           && zset_remove_ranks(call, r, &set, ranks.start, ranks.stop - ranks.start, event);
}

static int zremrangebyrank_command(Call *call, Request *r) { return zremrange_generic(call, r, BY_RANK, "zremrangebyrank"); }

static int zremrangebyscore_command(Call *call, Request *r) {
    return zremrange_generic(call, r, BY_SCORE, "zremrangebyscore");
}

static int zremrangebylex_command(Call *call, Request *r) { return zremrange_generic(call, r, BY_LEX, "zremrangebylex"); }

static const HandlerSpec HANDLERS[] = {
    {"ZRANGE", zrange_command, CMD_READ},
    {"ZREVRANGE", zrevrange_command, CMD_READ},
    {"ZRANGEBYSCORE", zrangebyscore_command, CMD_READ},
    {"ZREVRANGEBYSCORE", zrevrangebyscore_command, CMD_READ},
    {"ZRANGEBYLEX", zrangebylex_command, CMD_READ},
    {"ZREVRANGEBYLEX", zrevrangebylex_command, CMD_READ},
    {"ZRANGESTORE", zrangestore_command, CMD_WRITE},
    {"ZCOUNT", zcount_command, CMD_READ},
    {"ZLEXCOUNT", zlexcount_command, CMD_READ},
    {"ZREMRANGEBYRANK", zremrangebyrank_command, CMD_WRITE},
    {"ZREMRANGEBYSCORE", zremrangebyscore_command, CMD_WRITE},
    {"ZREMRANGEBYLEX", zremrangebylex_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
