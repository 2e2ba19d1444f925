/* Fast paths for the commands that list, acknowledge, claim and release pending entries. groups.py, claims.py and
 * deletion.py in node/commands/streams/ define them. commands/handler.h lists the cases in which every handler declines. */
#include "commands/stream_groups.h"

/* Listing --------------------------------------------------------------------------------------------------------------- */

/* Write one row of XPENDING. */
static int reply_pending_row(Call *call, StreamId id, Delivery delivery) {
    int64_t idle_ms = delivery.time_ms < 0 ? -1 : delivery.time_ms > call->now_ms ? 0 : call->now_ms - delivery.time_ms;
    return reply_array(call, 4) && reply_stream_id(call, id) && reply_slice(call, &delivery.consumer)
           && reply_integer(call, idle_ms) && reply_integer(call, delivery.count);
}

/* Fast path for XPENDING. */
static int xpending_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    if (!stream_open(call, r, 1, 0, &stream) || !group_open(&stream, r->argv + 2, &group) || !group.object) return DECLINED;
    if (r->argc == 3) return reply_pending_summary(call, &group);
    StreamConsumer consumer = {.object = group.object, .pending = group.pending};
    StreamId low, high, id;
    int64_t min_idle_ms = 0, count, rows = 0;
    int index = is_keyword(r->argv + 3, "IDLE") ? 5 : 3;
    if (!parse_int_arg(r, index + 2, &count) || r->argc > index + 4 || (index == 5 && !parse_int_arg(r, 4, &min_idle_ms)))
        return DECLINED;
    if (!parse_range_bound(r->argv + index, 0, &low) || !parse_range_bound(r->argv + index + 1, 1, &high)) return DECLINED;
    size_t mark;
    TreeCursor cursor;
    if ((r->argc == index + 4 && !consumer_open(&group, r->argv + index + 3, &consumer))
        || !reply_deferred_begin(call, &mark))
        return DECLINED;
    int more = consumer.object && pending_seek(consumer.pending, low, &cursor);
    for (; more && rows < count && (id = pending_id(tree_entry(&cursor))) <= high; more = tree_step(&cursor, 1)) {
        Delivery delivery =
            pending_delivery(consumer.pending == group.pending ? tree_entry(&cursor) : pending_find(group.pending, id));
        if (min_idle_ms && call->now_ms - delivery.time_ms < min_idle_ms) continue;
        if (!reply_pending_row(call, id, delivery)) return DECLINED;
        rows++;
    }
    return reply_deferred_end(call, mark, reply_array, rows);
}

/* Acknowledging and deleting -------------------------------------------------------------------------------------------- */

/* Fast path for XACK. */
static int xack_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    int ok = open_stream_and_group(call, r, &stream, &group);
    for (int i = 3; ok && group.object && i < r->argc; i++) {
        StreamId id;
        Entry *e = (ok = parse_stream_id(r->argv + i, 0, &id)) ? pending_find(group.pending, id) : NULL;
        if (e) ok = stage_acknowledgement(&group, e);
        call->changes += e != NULL;
    }
    return journal_end(ok && reply_integer(call, call->changes));
}

enum Policy { KEEPREF, DELREF, ACKED };

/* What happened to one ID of XDELEX or XACKDEL. */
enum { WAS_ACKNOWLEDGED = 1, WAS_DELETED = 2 };

/* Parse "[policy] IDS numids" from argv[index] on. Return the index of the first ID, or 0 if the handler must decline. */
static int parse_policy_and_ids(const Request *r, int index, enum Policy *policy) {
    int64_t count;
    *policy = is_keyword(r->argv + index, "DELREF") ? DELREF : is_keyword(r->argv + index, "ACKED") ? ACKED : KEEPREF;
    index += *policy != KEEPREF || is_keyword(r->argv + index, "KEEPREF");
    return parse_int_arg(r, index + 1, &count) && is_keyword(r->argv + index, "IDS") && count > 0
                   && count == r->argc - index - 2
               ? index + 2
               : 0;
}

/* Delete one entry as the policy allows, after acknowledging it if `group` is set. Write its reply and set *outcome. */
static int delete_with_policy(Call *call, Stream *stream, const StreamGroup *group, StreamId id, enum Policy policy,
                              char *outcome) {
    Entry *e = group && group->object ? pending_find(group->pending, id) : NULL;
    *outcome = e ? WAS_ACKNOWLEDGED : 0;
    if (group && !e) return reply_integer(call, -1);
    if (e && !stage_acknowledgement(group, e)) return DECLINED;
    int is_referenced = policy == KEEPREF ? 0 : is_entry_referenced(stream, id, policy == ACKED);
    if (is_referenced) return is_referenced > 0 && policy == ACKED && reply_integer(call, 2);
    int deleted = stream_delete(stream, id);
    if (deleted > 0) *outcome |= WAS_DELETED;
    return deleted >= 0 && reply_integer(call, e || deleted ? 1 : -1);
}

/* Count the IDs from argv[first] on whose outcome has `flag` as changes, and propagate them as XACK or XDEL. */
static int report_outcomes(Call *call, const Request *r, int first, const char *outcomes, int flag) {
    int count = 0, is_ack = flag == WAS_ACKNOWLEDGED;
    for (int i = first; i < r->argc; i++) count += (outcomes[i] & flag) != 0;
    call->changes += count;
    if (count && !is_ack) notify_key_event(call, r->argv + 1, "xdel");
    if (!count || !call->propagates) return DONE;
    int failed = !propagate_begin(call, 2 + is_ack + count) || !propagate_arg(call, is_ack ? "XACK" : "XDEL", 4)
                 || !propagate_slice(call, r->argv + 1) || (is_ack && !propagate_slice(call, r->argv + 2));
    for (int i = first; !failed && i < r->argc; i++) {
        char buffer[ID_TEXT_MAX];
        StreamId id;
        if (!(outcomes[i] & flag) || !parse_stream_id(r->argv + i, 0, &id)) continue;
        Slice text = format_stream_id(buffer, id);
        failed = !propagate_slice(call, &text);
    }
    return !failed;
}

/* Fast path for XDELEX and, if it `acknowledges`, XACKDEL. Declines if DELREF affects another group, or if the policy
 * follows the IDs. */
static int xdelex_generic(Call *call, Request *r, int acknowledges) {
    static Buffer scratch = SCRATCH_BUFFER;
    Stream stream;
    StreamGroup group;
    enum Policy policy;
    int first = parse_policy_and_ids(r, 2 + acknowledges, &policy);
    char *outcomes = buffer_reserve(&scratch, (size_t)r->argc);
    if (!first || !outcomes) return DECLINED;
    if (!(acknowledges ? open_stream_and_group(call, r, &stream, &group) : stream_open(call, r, 1, 1, &stream)))
        return DECLINED;
    int ok = reply_array(call, r->argc - first);
    for (int i = first; ok && i < r->argc; i++) {
        StreamId id;
        ok = parse_stream_id(r->argv + i, 0, &id)
             && delete_with_policy(call, &stream, acknowledges ? &group : NULL, id, policy, outcomes + i);
    }
    ok = ok && report_outcomes(call, r, first, outcomes, WAS_ACKNOWLEDGED)
         && report_outcomes(call, r, first, outcomes, WAS_DELETED);
    return stream_finish(call, r, &stream, ok);
}

static int xdelex_command(Call *call, Request *r) { return xdelex_generic(call, r, 0); }

static int xackdel_command(Call *call, Request *r) { return xdelex_generic(call, r, 1); }

/* Claiming -------------------------------------------------------------------------------------------------------------- */

/* An XCLAIM or XAUTOCLAIM request. `retry_count` is negative if it is not given. */
typedef struct {
    Stream stream;
    StreamGroup group;
    StreamConsumer consumer;
    int64_t min_idle_ms, time_ms, retry_count, claimed;
    int force, just_id;
} Claim;

/* Parse the arguments that both commands start with, and open what they name. An empty consumer name is left to Python,
 * because from a primary it may stand for XNACK. */
static int begin_claim(Call *call, Request *r, Claim *claim) {
    claim->time_ms = call->now_ms;
    claim->retry_count = -1;
    claim->claimed = claim->force = claim->just_id = 0;
    propagate_nothing(call);
    return r->argv[3].size && parse_int_arg(r, 4, &claim->min_idle_ms)
           && open_stream_and_group(call, r, &claim->stream, &claim->group)
           && consumer_open_for_request(call, &claim->group, r->argv + 3, &claim->consumer);
}

/* Return the number of pending entries that have been claimed or dropped so far. */
static inline int64_t count_changed_entries(const Call *call, const Claim *claim) {
    return call->changes - claim->consumer.is_new;
}

/* Propagate a new consumer that no propagated claim has created. Return false if out of memory. */
static bool end_claim(Call *call, const Claim *claim) {
    return !claim->consumer.is_new || claim->claimed || propagate_new_consumer(call, &claim->group, &claim->consumer);
}

enum ClaimResult { CLAIM_FAILED, CLAIM_HANDLED, CLAIM_FOUND_DELETED };

/* Claim one entry and append it to the reply if it is idle enough, or drop it from the pending entries if it has been
 * deleted. `id_text` is as in propagate_delivery. */
static enum ClaimResult claim_entry(Call *call, Claim *claim, StreamId id, const Slice *id_text) {
    StreamCursor cursor;
    Entry *e = pending_find(claim->group.pending, id);
    Delivery delivery = e ? pending_delivery(e) : (Delivery){.count = 1};
    if (!e && !claim->force) return CLAIM_HANDLED;
    if (!stream_find(&claim->stream, id, &cursor)) {
        if (!e) return CLAIM_HANDLED;
        if (!delivery.consumer.size) return CLAIM_FAILED; /* Python propagates the removal of a NACKed entry */
        call->changes++;
        int ok = propagate_delivery(call, &claim->group, id, id_text, delivery) && stage_acknowledgement(&claim->group, e);
        return ok ? CLAIM_FOUND_DELETED : CLAIM_FAILED;
    }
    if (e && claim->min_idle_ms > 0 && call->now_ms - delivery.time_ms < claim->min_idle_ms) return CLAIM_HANDLED;
    int64_t count = claim->just_id ? delivery.count : next_delivery_count(delivery.count);
    delivery = (Delivery){claim->time_ms, claim->retry_count >= 0 ? claim->retry_count : count, claim->consumer.name};
    call->changes++;
    claim->claimed++;
    int ok = stage_assignment(&claim->group, &claim->consumer, id, delivery.time_ms, delivery.count)
             && stage_consumer_activity(call, &claim->consumer)
             && propagate_delivery(call, &claim->group, id, id_text, delivery)
             && (claim->just_id ? reply_stream_id(call, id) : reply_stream_entry(call, &cursor));
    return ok ? CLAIM_HANDLED : CLAIM_FAILED;
}

/* Parse the options of XCLAIM from argv[index] on. Return false if one is invalid. */
static int parse_claim_options(const Call *call, const Request *r, int index, Claim *claim, StreamId *last_id) {
    for (int64_t number; index < r->argc; index++) {
        const Slice *option = r->argv + index;
        if (is_keyword(option, "FORCE")) claim->force = 1;
        else if (is_keyword(option, "JUSTID")) claim->just_id = 1;
        else if (is_keyword(option, "LASTID")) {
            if (++index == r->argc || !parse_stream_id(option + 1, 0, last_id)) return 0;
        } else if (!parse_int_arg(r, ++index, &number)) return 0;
        else if (is_keyword(option, "RETRYCOUNT")) claim->retry_count = number;
        else if (is_keyword(option, "TIME")) claim->time_ms = number;
        else if (is_keyword(option, "IDLE")) claim->time_ms = number < 0 ? -1 : call->now_ms - number;
        else return 0;
    }
    if (claim->time_ms < 0 || claim->time_ms > call->now_ms) claim->time_ms = call->now_ms;
    return 1;
}

static int run_xclaim(Call *call, Request *r) {
    Claim claim;
    StreamId id, last_id = 0;
    size_t mark;
    int end = 5;
    while (end < r->argc && parse_stream_id(r->argv + end, 0, &id)) end++;
    if (!begin_claim(call, r, &claim) || !parse_claim_options(call, r, end, &claim, &last_id)) return DECLINED;
    int moves_group = last_id > claim.group.last_id;
    if (moves_group) claim.group.last_id = last_id;
    if ((moves_group && !stage_group_position(&claim.group)) || !reply_deferred_begin(call, &mark)) return DECLINED;
    for (int i = 5; i < end; i++)
        if (!parse_stream_id(r->argv + i, 0, &id) || claim_entry(call, &claim, id, r->argv + i) == CLAIM_FAILED)
            return DECLINED;
    if (!end_claim(call, &claim)) return DECLINED;
    if (moves_group && !count_changed_entries(call, &claim)) {
        call->changes++;
        if (!propagate_group_position(call, &claim.group)) return DECLINED;
    }
    return reply_deferred_end(call, mark, reply_array, claim.claimed);
}

/* Fast path for XCLAIM. */
static int xclaim_command(Call *call, Request *r) { return journal_end(run_xclaim(call, r)); }

/* Insert an ID into the reply at offset `mark`. */
static int insert_reply_id(Call *call, size_t mark, StreamId id) {
    size_t end = call->out->size;
    char text[ID_TEXT_MAX + 16];
    if (!reply_stream_id(call, id)) return DECLINED;
    size_t size = call->out->size - end;
    memcpy(text, call->out->data + end, size);
    memmove(call->out->data + mark + size, call->out->data + mark, end - mark);
    memcpy(call->out->data + mark, text, size);
    return DONE;
}

static int run_xautoclaim(Call *call, Request *r) {
    static Buffer deleted = SCRATCH_BUFFER; /* an array of StreamId */
    Claim claim;
    StreamId id;
    int64_t count = 100;
    if (!parse_range_bound(r->argv + 5, 0, &id) || !begin_claim(call, r, &claim)) return DECLINED;
    for (int i = 6; i < r->argc; i++) {
        if (is_keyword(r->argv + i, "JUSTID")) claim.just_id = 1;
        else if (!is_keyword(r->argv + i, "COUNT") || !parse_int_arg(r, ++i, &count) || count < 1 || count > INT32_MAX)
            return DECLINED;
    }
    size_t mark;
    const ZsetTable *pending = claim.group.pending;
    if (!reply_array(call, 3) || !reply_deferred_begin(call, &mark)) return DECLINED;
    deleted.size = 0;
    int more = pending_find(pending, id) || pending_next_id(pending, id, &id);
    for (int64_t attempts = 10 * count; more && attempts && count_changed_entries(call, &claim) < count; attempts--) {
        enum ClaimResult result = claim_entry(call, &claim, id, NULL);
        if (result == CLAIM_FAILED || (result == CLAIM_FOUND_DELETED && !buffer_append(&deleted, (char *)&id, sizeof id)))
            return DECLINED;
        more = pending_next_id(pending, id, &id);
    }
    int ok = end_claim(call, &claim) && reply_deferred_end(call, mark, reply_array, claim.claimed)
             && insert_reply_id(call, mark, more ? id : 0) && reply_array(call, (int64_t)(deleted.size / sizeof id));
    for (size_t pos = 0; ok && pos < deleted.size; pos += sizeof id) {
        memcpy(&id, deleted.data + pos, sizeof id);
        ok = reply_stream_id(call, id);
    }
    return ok;
}

/* Fast path for XAUTOCLAIM. */
static int xautoclaim_command(Call *call, Request *r) { return journal_end(run_xautoclaim(call, r)); }

/* Fast path for XNACK. Declines for RETRYCOUNT and FORCE. */
static int xnack_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    int64_t id_count;
    int is_silent = is_keyword(r->argv + 3, "SILENT"), is_fatal = is_keyword(r->argv + 3, "FATAL");
    int ok = (is_silent || is_fatal || is_keyword(r->argv + 3, "FAIL")) && is_keyword(r->argv + 4, "IDS")
             && parse_int_arg(r, 5, &id_count) && id_count == r->argc - 6 && open_stream_and_group(call, r, &stream, &group)
             && group.object;
    for (int i = 6; ok && i < r->argc; i++) {
        StreamId id;
        const Entry *e = (ok = parse_stream_id(r->argv + i, 0, &id)) ? pending_find(group.pending, id) : NULL;
        if (!e) continue;
        int64_t count = is_fatal ? INT64_MAX : pending_delivery(e).count;
        count -= is_silent && count;
        ok = stage_nack(&group, id, count) && propagate_delivery(call, &group, id, NULL, (Delivery){0, count, {"", 0}});
        call->changes++;
    }
    return journal_end(ok && reply_integer(call, call->changes));
}

static const HandlerSpec HANDLERS[] = {
    {"XPENDING", xpending_command, CMD_READ}, {"XACK", xack_command, CMD_WRITE},
    {"XDELEX", xdelex_command, CMD_WRITE},    {"XACKDEL", xackdel_command, CMD_WRITE},
    {"XCLAIM", xclaim_command, CMD_WRITE},    {"XAUTOCLAIM", xautoclaim_command, CMD_WRITE},
    {"XNACK", xnack_command, CMD_WRITE},      {0},
};
REGISTER_HANDLERS(HANDLERS)
