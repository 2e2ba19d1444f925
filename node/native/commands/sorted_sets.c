/* Fast paths for the sorted set commands that add, remove, pop and read members. node/commands/sorted_sets/commands.py and
 * node/commands/sorted_sets/blocking.py define them. commands/handler.h lists the cases in which every handler declines. */
#include "commands/sampling.h"
#include "commands/scan.h"
#include "commands/sorted_set_value.h"

/* Adding and removing --------------------------------------------------------------------------------------------------- */

/* Fast path for ZADD. Declines for hexadecimal scores. */
static int zadd_command(Call *call, Request *r) {
    ZaddOptions options = {0};
    int first = parse_zadd_options(r, &options), count = (r->argc - first) / 2;
    if (!first || !count || (r->argc - first) % 2 || (options.incr && count > 1)) return DECLINED;
    ScoredMember *members = reserve_scored_members(count);
    for (int i = 0; members && i < count; i++) {
        const Slice *score = r->argv + first + 2 * i;
        if (!parse_double(score->data, score->size, &members[i].score)) return DECLINED;
        members[i].member = score + 1;
    }
    return members ? zset_add(call, r, &options, members, count) : DECLINED;
}

/* Fast path for ZINCRBY. Declines for hexadecimal increments. */
static int zincrby_command(Call *call, Request *r) {
    ScoredMember member = {.member = r->argv + 3};
    if (!parse_double(r->argv[2].data, r->argv[2].size, &member.score)) return DECLINED;
    return zset_add(call, r, &(ZaddOptions){.incr = 1}, &member, 1);
}

/* Fast path for ZREM. */
static int zrem_command(Call *call, Request *r) {
    Zset set;
    return zset_open(call, r, 1, 1, &set) && zset_remove_members(call, r, &set, r->argv + 2, r->argc - 2);
}

/* Popping --------------------------------------------------------------------------------------------------------------- */

/* Append the `count` lowest or `highest` members to the reply, and remove them. */
static int pop_members(Call *call, Request *r, Zset *set, int highest, int64_t count, enum MemberFormat format) {
    return reply_members(call, set, highest ? set->count - 1 : 0, count, highest ? -1 : 1, format)
           && zset_remove_ranks(call, r, set, highest ? set->count - count : 0, count, highest ? "zpopmax" : "zpopmin");
}

/* Fast path for ZPOPMIN and ZPOPMAX. */
static int zpop_generic(Call *call, Request *r, int highest) {
    Zset set;
    int64_t count = 1;
    if (r->argc > 3 || (r->argc == 3 && !parse_int_arg(r, 2, &count)) || count < 0) return DECLINED;
    if (!zset_open(call, r, 1, 1, &set)) return DECLINED;
    enum MemberFormat format = r->argc == 2 ? FLAT_SCORES : member_format(call, 1);
    if (count > set.count) count = set.count;
    return reply_members_header(call, count, format) && pop_members(call, r, &set, highest, count, format);
}

static int zpopmin_command(Call *call, Request *r) { return zpop_generic(call, r, 0); }

static int zpopmax_command(Call *call, Request *r) { return zpop_generic(call, r, 1); }

/* Open the first of the keys that exists, or else the last. Return false if the handler must decline. */
static int open_first_existing(Call *call, Request *r, const Blocking *keys, Zset *set) {
    for (int i = 0; zset_open(call, r, keys->first_key + i, 1, set); i++)
        if (set->bucket || i + 1 == keys->key_count) return 1;
    return 0;
}

/* Fast path for BZPOPMIN and BZPOPMAX. Propagated as ZPOPMIN or ZPOPMAX. */
static int bzpop_generic(Call *call, Request *r, int highest) {
    Zset set;
    Blocking blocking = {.first_key = 1, .key_count = r->argc - 2, .kind = WAIT_FOR_ZSET};
    if (!parse_timeout(call, r->argv + r->argc - 1, &blocking.timeout_ms)) return DECLINED;
    if (!open_first_existing(call, r, &blocking, &set)) return DECLINED;
    if (!set.bucket) return block_on_keys(call, blocking);
    return propagate_command(call, highest ? "ZPOPMAX" : "ZPOPMIN", set.key, 1) && reply_array(call, 3)
           && reply_slice(call, set.key) && pop_members(call, r, &set, highest, 1, FLAT_SCORES);
}

static int bzpopmin_command(Call *call, Request *r) { return bzpop_generic(call, r, 0); }

static int bzpopmax_command(Call *call, Request *r) { return bzpop_generic(call, r, 1); }

/* Fast path for ZMPOP and, if it `blocks`, BZMPOP. Propagated as ZPOPMIN or ZPOPMAX. */
static int zmpop_generic(Call *call, Request *r, int blocks) {
    Zset set;
    int64_t key_count, count = 1;
    Blocking blocking = {.first_key = 2 + blocks, .kind = WAIT_FOR_ZSET};
    if (blocks && !parse_timeout(call, r->argv + 1, &blocking.timeout_ms)) return DECLINED;
    if (!parse_int_arg(r, 1 + blocks, &key_count) || key_count < 1 || key_count >= r->argc - blocking.first_key)
        return DECLINED;
    blocking.key_count = (int)key_count;
    int side = blocking.first_key + blocking.key_count, highest = is_keyword(r->argv + side, "MAX");
    if (!highest && !is_keyword(r->argv + side, "MIN")) return DECLINED;
    if (side + 1 < r->argc
        && (side + 3 != r->argc || !is_keyword(r->argv + side + 1, "COUNT") || !parse_int_arg(r, side + 2, &count)))
        return DECLINED;
    if (count < 1 || !open_first_existing(call, r, &blocking, &set)) return DECLINED;
    if (!set.bucket) return blocks ? block_on_keys(call, blocking) : reply_null_array(call);
    if (count > set.count) count = set.count;
    char digits[20];
    Slice args[] = {*set.key, {digits, (size_t)format_int64(digits, count)}};
    return propagate_command(call, highest ? "ZPOPMAX" : "ZPOPMIN", args, 2) && reply_array(call, 2)
           && reply_slice(call, set.key) && reply_array(call, count)
           && pop_members(call, r, &set, highest, count, PAIRED_SCORES);
}

static int zmpop_command(Call *call, Request *r) { return zmpop_generic(call, r, 0); }

static int bzmpop_command(Call *call, Request *r) { return zmpop_generic(call, r, 1); }

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Fast path for ZCARD. */
static int zcard_command(Call *call, Request *r) {
    Zset set;
    return zset_open(call, r, 1, 0, &set) && reply_integer(call, set.count);
}

/* Reply with the score of a member, or nil if it does not exist. */
static int reply_score(Call *call, const Zset *set, const Slice *member) {
    double score;
    return zset_find(set, member, &score, NULL) ? reply_double(call, score) : reply_nil(call);
}

/* Fast path for ZSCORE. */
static int zscore_command(Call *call, Request *r) {
    Zset set;
    return zset_open(call, r, 1, 0, &set) && reply_score(call, &set, r->argv + 2);
}

/* Fast path for ZMSCORE. */
static int zmscore_command(Call *call, Request *r) {
    Zset set;
    int ok = zset_open(call, r, 1, 0, &set) && reply_array(call, r->argc - 2);
    for (int i = 2; ok && i < r->argc; i++) ok = reply_score(call, &set, r->argv + i);
    return ok;
}

/* Fast path for ZRANK and ZREVRANK. */
static int zrank_generic(Call *call, Request *r, int from_end) {
    Zset set;
    double score;
    int64_t rank;
    int with_score = r->argc == 4 && is_keyword(r->argv + 3, "WITHSCORE");
    if (r->argc != 3 + with_score || !zset_open(call, r, 1, 0, &set)) return DECLINED;
    if (!zset_find(&set, r->argv + 2, &score, &rank)) return with_score ? reply_null_array(call) : reply_nil(call);
    if (from_end) rank = set.count - 1 - rank;
    if (!with_score) return reply_integer(call, rank);
    return reply_array(call, 2) && reply_integer(call, rank) && reply_double(call, score);
}

static int zrank_command(Call *call, Request *r) { return zrank_generic(call, r, 0); }

static int zrevrank_command(Call *call, Request *r) { return zrank_generic(call, r, 1); }

/* Random members and scanning ------------------------------------------------------------------------------------------- */

/* Choose members of a set that is not empty. A handle is an entry of a table, or a rank in a packed set. */
static int sample_members(Sample *sample, const Zset *set, int64_t count) {
    if (set->table) return sample_table(sample, set->table->members, count);
    if (!begin_sample(sample, set->count, count)) return 0;
    for (int64_t rank = 0; rank < set->count; rank++) sample->handles[rank] = (uintptr_t)rank;
    choose_sample(sample, count);
    return 1;
}

/* Fast path for ZRANDMEMBER. */
static int zrandmember_command(Call *call, Request *r) {
    Zset set;
    Sample sample;
    int64_t count = -1;
    int with_scores = r->argc == 4 && is_keyword(r->argv + 3, "WITHSCORES"), is_single = r->argc == 2;
    if (r->argc > 3 + with_scores || (!is_single && !parse_sample_count(r, 2, &count))) return DECLINED;
    if (!zset_open(call, r, 1, 0, &set)) return DECLINED;
    enum MemberFormat format = member_format(call, with_scores);
    if (!set.count || !count) return is_single ? reply_nil(call) : reply_array(call, 0);
    if (count >= set.count)
        return reply_members_header(call, set.count, format)
               && reply_members(call, &set, set.count - 1, set.count, -1, format);
    int ok = sample_members(&sample, &set, count) && (is_single || reply_members_header(call, sample.count, format));
    for (int64_t i = 0; ok && i < sample.count; i++) {
        const Entry *e = (const Entry *)sample.handles[i];
        ok = set.table ? reply_member(call, entry_member(e), entry_score(e), format)
                       : reply_members(call, &set, (int64_t)sample.handles[i], 1, 1, format);
    }
    return ok;
}

/* Write a member of a ZSCAN page and, unless NOSCORES is given, its score as a string. */
static int reply_scanned_member(Call *call, const Zset *set, const ScanOptions *options, Slice member, double score) {
    char text[DOUBLE_TEXT_MAX];
    if (!reply_slice(call, &member)) return DECLINED;
    if (options->names_only) return DONE;
    int size = set->is_listpack ? format_double(text, score) : format_double_17g(text, score);
    return size && reply_bulk(call, text, (size_t)size);
}

/* Fast path for ZSCAN. Declines if the encoding has not been chosen yet. */
static int zscan_command(Call *call, Request *r) {
    ScanOptions options;
    Zset set;
    size_t count = 0, mark;
    if (!parse_scan_options(r, "NOSCORES", &options) || !zset_open(call, r, 1, 0, &set) || set.needs_encoding)
        return DECLINED;
    if (set.is_listpack) {
        ZsetIterator it;
        if (!reply_scan_begin(call, 0, &mark)) return DECLINED;
        zset_seek(&set, 0, 1, &it);
        for (int64_t rank = 0; rank < set.count; rank++) {
            Slice member;
            double score = zset_next(&it, &member);
            if (!scan_matches(&options, &member)) continue;
            if (!reply_scanned_member(call, &set, &options, member, score)) return DECLINED;
            count++;
        }
    } else {
        const Entry **page = scan_table(set.table->members, &options, &count);
        if (!page || !reply_scan_begin(call, options.cursor, &mark)) return DECLINED;
        for (size_t i = 0; i < count; i++)
            if (!reply_scanned_member(call, &set, &options, entry_member(page[i]), entry_score(page[i]))) return DECLINED;
    }
    return reply_deferred_end(call, mark, reply_array, (int64_t)(options.names_only ? count : 2 * count));
}

static const HandlerSpec HANDLERS[] = {
    {"ZADD", zadd_command, CMD_WRITE},
    {"ZINCRBY", zincrby_command, CMD_WRITE},
    {"ZREM", zrem_command, CMD_WRITE},
    {"ZPOPMIN", zpopmin_command, CMD_WRITE},
    {"ZPOPMAX", zpopmax_command, CMD_WRITE},
    {"BZPOPMIN", bzpopmin_command, CMD_WRITE},
    {"BZPOPMAX", bzpopmax_command, CMD_WRITE},
    {"ZMPOP", zmpop_command, CMD_WRITE},
    {"BZMPOP", bzmpop_command, CMD_WRITE},
    {"ZCARD", zcard_command, CMD_READ},
    {"ZSCORE", zscore_command, CMD_READ},
    {"ZMSCORE", zmscore_command, CMD_READ},
    {"ZRANK", zrank_command, CMD_READ},
    {"ZREVRANK", zrevrank_command, CMD_READ},
    {"ZRANDMEMBER", zrandmember_command, CMD_READ},
    {"ZSCAN", zscan_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
