/* Fast paths for commands on single sets, and SMOVE. node/commands/sets/commands.py defines the commands.
 * commands/handler.h lists the cases in which every handler declines. They also decline for a set that was just loaded and
 * whose encoding has not been chosen yet. */
#include "commands/set_value.h"
#include "commands/scan.h"

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Fast path for SISMEMBER. */
static int sismember_command(Call *call, Request *r) {
    SetRef set;
    return open_set(call, r, 1, 0, &set) && reply_integer(call, set_contains(&set, &r->argv[2]));
}

/* Fast path for SMISMEMBER. */
static int smismember_command(Call *call, Request *r) {
    SetRef set;
    if (!open_set(call, r, 1, 0, &set) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 2; i < r->argc; i++)
        if (!reply_integer(call, set_contains(&set, &r->argv[i]))) return DECLINED;
    return DONE;
}

/* Fast path for SCARD. */
static int scard_command(Call *call, Request *r) {
    SetRef set;
    return open_set(call, r, 1, 0, &set) && reply_integer(call, set_count(&set));
}

/* Fast path for SMEMBERS. */
static int smembers_command(Call *call, Request *r) {
    SetRef set;
    SetIterator it = {.set = &set};
    if (!open_set(call, r, 1, 0, &set) || !reply_set(call, set_count(&set))) return DECLINED;
    for (Slice member; set_next(&it, &member);)
        if (!reply_slice(call, &member)) return DECLINED;
    return DONE;
}

/* Fast path for SSCAN. An intset or listpack is returned whole. */
static int sscan_command(Call *call, Request *r) {
    ScanOptions options;
    SetRef set;
    size_t count = 0, mark;
    if (!parse_scan_options(r, NULL, &options) || !open_set(call, r, 1, 0, &set) || set.needs_encoding) return DECLINED;
    if (set.form == AS_TABLE) {
        const Entry **page = scan_table(set.members, &options, &count);
        if (!page || !reply_scan_begin(call, options.cursor, &mark)) return DECLINED;
        for (size_t i = 0; i < count; i++)
            if (!reply_bulk(call, entry_key(page[i]), entry_key_size(page[i]))) return DECLINED;
    } else {
        SetIterator it = {.set = &set};
        if (!reply_scan_begin(call, 0, &mark)) return DECLINED;
        for (Slice member; set_next(&it, &member);) {
            if (!scan_matches(&options, &member)) continue;
            if (!reply_slice(call, &member)) return DECLINED;
            count++;
        }
    }
    return reply_deferred_end(call, mark, reply_array, (int64_t)count);
}

/* Adding and removing --------------------------------------------------------------------------------------------------- */

/* Add `count` members and report "sadd". Return how many are new, or -1 if out of memory. */
static int64_t add_members(Call *call, SetRef *set, const Slice *members, int count) {
    int64_t added = 0;
    if (!set_prepare_to_add(call->limits, set, members, count)) return -1;
    for (int i = 0; i < count; i++) {
        int is_new = set_add(call->limits, set, &members[i]);
        if (is_new < 0) return -1;
        added += is_new;
    }
    key_modified_times(call, &set->key, "sadd", added);
    return set_save(set) ? added : -1;
}

/* Fast path for SADD. */
static int sadd_command(Call *call, Request *r) {
    SetRef set;
    int64_t added = open_set(call, r, 1, 1, &set) ? add_members(call, &set, &r->argv[2], r->argc - 2) : -1;
    return journal_end(added >= 0 && reply_integer(call, added));
}

/* Store a set from which members were removed, or delete its key if it is empty. Call journal_reserve before removing. */
static int save_or_delete(Call *call, SetRef *set) {
    return set_is_empty(set) ? delete_empty_collection(call, &set->key) : set_save(set);
}

/* Fast path for SREM. */
static int srem_command(Call *call, Request *r) {
    SetRef set;
    int64_t removed = 0;
    if (!open_set(call, r, 1, 1, &set) || !buffer_reserve(call->out, 24) || !journal_reserve()) return DECLINED;
    for (int i = 2; i < r->argc; i++) {
        int was_member = set_remove(&set, &r->argv[i]);
        if (was_member < 0) return DECLINED;
        removed += was_member;
    }
    key_modified_times(call, &set.key, "srem", removed);
    return (!removed || journal_end(save_or_delete(call, &set))) && reply_integer(call, removed);
}

/* Run SMOVE. The member is added first, because removing it from a table cannot be undone. */
static int move_member(Call *call, Request *r) {
    SetRef source, target;
    const Slice *member = &r->argv[3];
    if (!open_set(call, r, 1, 1, &source)) return DECLINED;
    if (!source.key.entry) return reply_integer(call, 0);
    if (!open_set(call, r, 2, 1, &target)) return DECLINED;
    int is_member = set_contains(&source, member);
    if (!reply_integer(call, is_member)) return DECLINED;
    if (!is_member || source.key.entry == target.key.entry) return DONE;
    int is_last = set_count(&source) == 1;
    key_modified(call, source.key.name, "srem");
    if (is_last && !delete_empty_collection(call, &source.key)) return DECLINED;
    if (add_members(call, &target, member, 1) < 0) return DECLINED;
    source.key.bucket = NULL;
    return is_last || (set_remove(&source, member) > 0 && set_save(&source));
}

static int smove_command(Call *call, Request *r) { return journal_end(move_member(call, r)); }

/* Random members -------------------------------------------------------------------------------------------------------- */

/* Reply with the chosen members, without a header. */
static int reply_sample(Call *call, const SetRef *set, const Sample *sample) {
    char digits[20];
    for (int64_t i = 0; i < sample->count; i++) {
        Slice member = set_get_member(set, sample->handles[i], digits);
        if (!reply_slice(call, &member)) return DECLINED;
    }
    return DONE;
}

/* Fast path for SRANDMEMBER. */
static int srandmember_command(Call *call, Request *r) {
    SetRef set;
    Sample sample = {0};
    int64_t count = -1;
    if (r->argc > 3 || (r->argc == 3 && !parse_sample_count(r, 2, &count)) || !open_set(call, r, 1, 0, &set))
        return DECLINED;
    if (set.key.entry && !set_sample(&set, count, &sample)) return DECLINED;
    if (r->argc == 2) return sample.count ? reply_sample(call, &set, &sample) : reply_nil(call);
    return reply_array(call, sample.count) && reply_sample(call, &set, &sample);
}

/* Propagate the removal of the chosen members as SREM commands. Return false if out of memory. */
static bool propagate_removals(Call *call, const SetRef *set, const Sample *sample) {
    char digits[20];
    for (int64_t i = 0; call->propagates && i < sample->count; i++) {
        int remaining = (int)(sample->count - i);
        Slice member = set_get_member(set, sample->handles[i], digits);
        if (i % SREM_BATCH_SIZE == 0
            && (!propagate_begin(call, 2 + (remaining < SREM_BATCH_SIZE ? remaining : SREM_BATCH_SIZE))
                || !propagate_arg(call, "SREM", 4) || !propagate_slice(call, set->key.name)))
            return false;
        if (!propagate_slice(call, &member)) return false;
    }
    return true;
}

/* Run SPOP. Propagated as SREM, or as a deletion if a count takes the whole set. */
static int pop_members(Call *call, Request *r) {
    SetRef set;
    Sample sample = {0};
    char digits[20];
    int64_t count = -1;
    if (r->argc > 3 || (r->argc == 3 && (!parse_sample_count(r, 2, &count) || count < 0))) return DECLINED;
    if (!open_set(call, r, 1, 1, &set) || (set.key.entry && !set_sample(&set, count, &sample))) return DECLINED;
    if (r->argc == 3 && !reply_set(call, sample.count)) return DECLINED;
    if (!sample.count) return r->argc == 3 || reply_nil(call);
    if (!reply_sample(call, &set, &sample) || !journal_reserve()) return DECLINED;
    key_modified_times(call, &set.key, "spop", sample.count);
    if (r->argc == 3 && sample.count == set_count(&set))
        return is_cheap_to_free(set.key.entry) && delete_empty_collection(call, &set.key)
               && propagate_command(call, call->limits->lazy_server_del ? "UNLINK" : "DEL", set.key.name, 1);
    if (!propagate_removals(call, &set, &sample)) return DECLINED;
    const SetRef before = set; /* the handles refer to the packed form as it was */
    for (int64_t i = 0; i < sample.count; i++) {
        Slice member = set_get_member(&before, sample.handles[i], digits);
        if (set_remove(&set, &member) < 0) return DECLINED;
    }
    return save_or_delete(call, &set);
}

static int spop_command(Call *call, Request *r) { return journal_end(pop_members(call, r)); }

static const HandlerSpec HANDLERS[] = {
    {"SISMEMBER", sismember_command, CMD_READ | CMD_HAS_FIELD},
    {"SMISMEMBER", smismember_command, CMD_READ | CMD_HAS_FIELD},
    {"SCARD", scard_command, CMD_READ},
    {"SMEMBERS", smembers_command, CMD_READ},
    {"SSCAN", sscan_command, CMD_READ},
    {"SADD", sadd_command, CMD_WRITE | CMD_HAS_FIELD},
    {"SREM", srem_command, CMD_WRITE | CMD_HAS_FIELD},
    {"SMOVE", smove_command, CMD_WRITE},
    {"SRANDMEMBER", srandmember_command, CMD_READ},
    {"SPOP", spop_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
