/* Fast paths for list commands. node/commands/lists/ defines the commands. commands/handler.h, open_list and list_iterate
 * list the cases in which every handler declines. */
#include "commands/list_value.h"

static inline int is_equal(const Slice *element, const Slice *value) {
    return element->size == value->size && bytes_equal(element->data, value->data, value->size);
}

/* Set *at_head for LEFT or RIGHT. Return false for anything else. */
static int parse_end(const Slice *arg, int *at_head) {
    return (*at_head = is_keyword(arg, "LEFT")) || is_keyword(arg, "RIGHT");
}

/* Start iterating from the head or the tail of a list that is not empty. */
static inline int iterate_from_end(const ListRef *list, int at_head, ListIterator *it) {
    return list_iterate(list, at_head ? 0 : list->count - 1, at_head ? 1 : -1, it);
}

/* Store a list from which elements were removed, and report `event` and then "del" if it is empty. */
static int finish_removal(Call *call, ListRef *list, const char *event, int64_t changes) {
    call->changes += changes;
    notify_key_event(call, list->key.name, event);
    if (!list->count) notify_key_event(call, list->key.name, "del");
    return list_shrink(list) && list_save(list);
}

/* Pushing and popping --------------------------------------------------------------------------------------------------- */

/* Run LPUSH or RPUSH, or LPUSHX or RPUSHX unless `creates`. */
static int push(Call *call, Request *r, int at_head, int creates) {
    ListRef list;
    if (!open_list(call, r, 1, 1, &list)) return DECLINED;
    if (!list.count && !creates) return reply_integer(call, 0);
    key_modified_times(call, &list.key, at_head ? "lpush" : "rpush", r->argc - 2);
    return journal_end(list_push(&list, &r->argv[2], r->argc - 2, at_head) && list_save(&list)
                       && reply_integer(call, list.count));
}

static int lpush_command(Call *call, Request *r) { return push(call, r, 1, 1); }

static int rpush_command(Call *call, Request *r) { return push(call, r, 0, 1); }

static int lpushx_command(Call *call, Request *r) { return push(call, r, 1, 0); }

static int rpushx_command(Call *call, Request *r) { return push(call, r, 0, 0); }

/* Pop `count` elements, at least one and at most all, and reply with them without a header. */
static int pop_elements(Call *call, ListRef *list, int64_t count, int at_head) {
    return journal_end(reply_elements(call, list, at_head ? 0 : list->count - 1, at_head ? 1 : -1, count)
                       && list_trim(list, count, at_head) && finish_removal(call, list, at_head ? "lpop" : "rpop", count));
}

/* Run LPOP or RPOP. */
static int pop(Call *call, Request *r, int at_head) {
    ListRef list;
    int64_t count = 1;
    if (r->argc > 3 || (r->argc == 3 && !parse_int_arg(r, 2, &count)) || count < 0) return DECLINED;
    if (!open_list(call, r, 1, 1, &list)) return DECLINED;
    if (!list.count) return r->argc == 2 ? reply_nil(call) : reply_null_array(call);
    if (count > list.count) count = list.count;
    return (r->argc == 2 || reply_array(call, count)) && (!count || pop_elements(call, &list, count, at_head));
}

static int lpop_command(Call *call, Request *r) { return pop(call, r, 1); }

static int rpop_command(Call *call, Request *r) { return pop(call, r, 0); }

/* Look up the first `count` keys until one exists. The list is empty if none does. */
static int open_first_list(Call *call, Request *r, int count, ListRef *list) {
    list->count = 0;
    for (int i = r->first_key; !list->count && i < r->first_key + count; i++)
        if (!open_list(call, r, i, 1, list)) return 0;
    return 1;
}

/* Run BLPOP or BRPOP. Propagated as LPOP or RPOP. */
static int pop_or_block(Call *call, Request *r, int at_head) {
    ListRef list;
    Blocking blocking = {1, r->argc - 2, WAIT_FOR_LIST, 0, 0};
    if (!parse_timeout(call, &r->argv[r->argc - 1], &blocking.timeout_ms) || !open_first_list(call, r, r->argc - 2, &list))
        return DECLINED;
    if (!list.count) return block_on_keys(call, blocking);
    if (!propagate_command(call, at_head ? "LPOP" : "RPOP", list.key.name, 1)) return DECLINED;
    return reply_array(call, 2) && reply_slice(call, list.key.name) && pop_elements(call, &list, 1, at_head);
}

static int blpop_command(Call *call, Request *r) { return pop_or_block(call, r, 1); }

static int brpop_command(Call *call, Request *r) { return pop_or_block(call, r, 0); }

/* Run LMPOP, or BLMPOP if `timeout_ms` is not negative. Propagated as LPOP or RPOP with a count. */
static int pop_from_any(Call *call, Request *r, int64_t timeout_ms) {
    ListRef list;
    char digits[20];
    int64_t key_count, count = 1;
    int at_head;
    if (!parse_int_arg(r, r->first_key - 1, &key_count) || key_count < 1 || key_count >= r->argc - r->first_key)
        return DECLINED;
    int end = r->first_key + (int)key_count;
    if (end + 1 < r->argc
        && (end + 3 != r->argc || !is_keyword(&r->argv[end + 1], "COUNT") || !parse_int_arg(r, end + 2, &count)))
        return DECLINED;
    if (count < 1 || !parse_end(&r->argv[end], &at_head) || !open_first_list(call, r, (int)key_count, &list))
        return DECLINED;
    if (!list.count && timeout_ms < 0) return reply_null_array(call);
    if (!list.count) return block_on_keys(call, (Blocking){r->first_key, (int)key_count, WAIT_FOR_LIST, timeout_ms, 0});
    if (count > list.count) count = list.count;
    Slice args[] = {*list.key.name, {digits, (size_t)format_int64(digits, count)}};
    if (!propagate_command(call, at_head ? "LPOP" : "RPOP", args, 2)) return DECLINED;
    return reply_array(call, 2) && reply_slice(call, args) && reply_array(call, count)
           && pop_elements(call, &list, count, at_head);
}

static int lmpop_command(Call *call, Request *r) { return pop_from_any(call, r, -1); }

static int blmpop_command(Call *call, Request *r) {
    int64_t timeout_ms;
    return parse_timeout(call, &r->argv[1], &timeout_ms) ? pop_from_any(call, r, timeout_ms) : DECLINED;
}

/* Moving ---------------------------------------------------------------------------------------------------------------- */

/* Move an element from `source`, which is not empty, to the list at argv[2], and reply with it. */
static int move_element(Call *call, Request *r, ListRef *source, int from_head, int to_head) {
    ListRef other, *target = &other;
    ListIterator it;
    if (!open_list(call, r, 2, 1, &other) || !iterate_from_end(source, from_head, &it)) return DECLINED;
    if (other.key.entry == source->key.entry) target = source;
    Slice element = list_next(&it);
    if (!reply_slice(call, &element) || !list_trim(source, 1, from_head) || !list_push(target, &element, 1, to_head))
        return DECLINED;
    if (target != source && !list_save(target)) return DECLINED;
    source->key.bucket = NULL;
    notify_key_event(call, other.key.name, to_head ? "lpush" : "rpush");
    return finish_removal(call, source, from_head ? "lpop" : "rpop", 1);
}

/* Run LMOVE or RPOPLPUSH. If `plain_name` is given, run the blocking command that is propagated under that name. */
static int move_or_block(Call *call, Request *r, int from_head, int to_head, const char *plain_name) {
    ListRef source;
    Blocking blocking = {1, 1, WAIT_FOR_LIST, 0, 1};
    if (plain_name && !parse_timeout(call, &r->argv[r->argc - 1], &blocking.timeout_ms)) return DECLINED;
    if (!open_list(call, r, 1, 1, &source)) return DECLINED;
    if (!source.count) return plain_name ? block_on_keys(call, blocking) : reply_nil(call);
    if (plain_name && !propagate_command(call, plain_name, &r->argv[1], r->argc - 2)) return DECLINED;
    return journal_end(move_element(call, r, &source, from_head, to_head));
}

/* Like move_or_block, with the ends in argv[3] and argv[4]. */
static int move_between_ends(Call *call, Request *r, const char *plain_name) {
    int from_head, to_head;
    if (!parse_end(&r->argv[3], &from_head) || !parse_end(&r->argv[4], &to_head)) return DECLINED;
    return move_or_block(call, r, from_head, to_head, plain_name);
}

static int lmove_command(Call *call, Request *r) { return move_between_ends(call, r, NULL); }

static int blmove_command(Call *call, Request *r) { return move_between_ends(call, r, "LMOVE"); }

static int rpoplpush_command(Call *call, Request *r) { return move_or_block(call, r, 0, 1, NULL); }

static int brpoplpush_command(Call *call, Request *r) { return move_or_block(call, r, 0, 1, "RPOPLPUSH"); }

/* Editing --------------------------------------------------------------------------------------------------------------- */

/* Parse `start stop` and look up the list. Set *start and *count to the part of the range that exists. */
static int open_range(Call *call, Request *r, int writes, ListRef *list, int64_t *start, int64_t *count) {
    int64_t stop;
    if (!parse_int_arg(r, 2, start) || !parse_int_arg(r, 3, &stop) || !open_list(call, r, 1, writes, list)) return 0;
    if (*start < 0) *start = *start + list->count < 0 ? 0 : *start + list->count;
    if (stop < 0) stop += list->count;
    if (stop >= list->count) stop = list->count - 1;
    *count = stop < *start ? 0 : stop + 1 - *start;
    if (!*count) *start = list->count;
    return 1;
}

/* Fast path for LTRIM. */
static int ltrim_command(Call *call, Request *r) {
    ListRef list;
    int64_t start, count;
    if (!open_range(call, r, 1, &list, &start, &count) || !reply_ok(call)) return DECLINED;
    int64_t removed = list.count - count;
    if (!list.count) return DONE;
    if (!removed && !list.object) { /* saving would copy the list */
        notify_key_event(call, list.key.name, "ltrim");
        return DONE;
    }
    return journal_end(list_trim(&list, start, 1) && list_trim(&list, removed - start, 0)
                       && finish_removal(call, &list, "ltrim", removed));
}

enum { REMOVALS_MAX = 256 };

/* Fast path for LREM. Declines if it would remove more than REMOVALS_MAX elements, which Python does in fewer steps. */
static int lrem_command(Call *call, Request *r) {
    ListPosition matches[REMOVALS_MAX];
    ListRef list;
    ListIterator it;
    int64_t limit, found = 0;
    if (!parse_int_arg(r, 2, &limit) || limit == INT64_MIN || !open_list(call, r, 1, 1, &list)) return DECLINED;
    if (list.count && !iterate_from_end(&list, limit >= 0, &it)) return DECLINED;
    for (int64_t i = 0; i < list.count && (!limit || found < (limit < 0 ? -limit : limit)); i++) {
        Slice element = list_next(&it);
        if (!is_equal(&element, &r->argv[3])) continue;
        if (found == REMOVALS_MAX) return DECLINED;
        matches[found++] = it.position;
    }
    int ok = reply_integer(call, found);
    for (int64_t i = 0; ok && i < found; i++) ok = list_remove_at(&list, matches[limit < 0 ? i : found - 1 - i]);
    return journal_end(ok && (!found || finish_removal(call, &list, "lrem", found)));
}

/* Run LSET. Declines for an element that fills a block alone, which may be a plain node. */
static int set_element(Call *call, Request *r) {
    ListRef list;
    ListIterator it;
    int64_t index;
    if (!parse_int_arg(r, 2, &index) || !open_list(call, r, 1, 1, &list)) return DECLINED;
    if (index < 0) index += list.count;
    if (index < 0 || index >= list.count || !list_prepare_to_add(&list, &r->argv[3], 1)) return DECLINED;
    if (!list_iterate(&list, index, 1, &it) || (list.is_quicklist && it.block.count == 1)) return DECLINED;
    list_next(&it);
    return list_remove_at(&list, it.position) && list_insert_at(&list, it.position, &r->argv[3]) && reply_ok(call)
           && finish_removal(call, &list, "lset", 1);
}

static int lset_command(Call *call, Request *r) { return journal_end(set_element(call, r)); }

/* Run LINSERT. Declines if the pivot's block is full. */
static int insert_element(Call *call, Request *r) {
    ListRef list;
    ListIterator it;
    const Slice *value = &r->argv[4];
    int is_after = is_keyword(&r->argv[2], "AFTER");
    if (!(is_after || is_keyword(&r->argv[2], "BEFORE")) || !open_list(call, r, 1, 1, &list)) return DECLINED;
    if (!list.count) return reply_integer(call, 0);
    if (!list_prepare_to_add(&list, value, 1) || !iterate_from_end(&list, 1, &it)) return DECLINED;
    for (int64_t i = 0; i < list.count; i++) {
        Slice element = list_next(&it);
        if (!is_equal(&element, &r->argv[3])) continue;
        it.position.offset += is_after;
        key_modified(call, list.key.name, "linsert");
        return list_has_space(&list, it.position, value) && list_insert_at(&list, it.position, value) && list_save(&list)
               && reply_integer(call, list.count);
    }
    return (!list.object || list_save(&list)) && reply_integer(call, -1); /* it may have become a quicklist */
}

static int linsert_command(Call *call, Request *r) { return journal_end(insert_element(call, r)); }

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Fast path for LLEN. */
static int llen_command(Call *call, Request *r) {
    ListRef list;
    return open_list(call, r, 1, 0, &list) && reply_integer(call, list.count);
}

/* Fast path for LRANGE. */
static int lrange_command(Call *call, Request *r) {
    ListRef list;
    int64_t start, count;
    return open_range(call, r, 0, &list, &start, &count) && reply_array(call, count)
           && reply_elements(call, &list, start, 1, count);
}

/* Fast path for LINDEX. */
static int lindex_command(Call *call, Request *r) {
    ListRef list;
    int64_t index;
    if (!open_list(call, r, 1, 0, &list)) return DECLINED;
    if (!list.count) return reply_nil(call);
    if (!parse_int_arg(r, 2, &index)) return DECLINED;
    if (index < 0) index += list.count;
    return index < 0 || index >= list.count ? reply_nil(call) : reply_elements(call, &list, index, 1, 1);
}

/* The options of LPOS. `count` is -1 without COUNT. */
typedef struct {
    int64_t rank, count, compared_max;
} PositionOptions;

static int parse_position_options(const Request *r, PositionOptions *options) {
    *options = (PositionOptions){1, -1, 0};
    for (int i = 3; i < r->argc; i += 2) {
        int64_t number;
        if (!parse_int_arg(r, i + 1, &number)) return 0;
        if (is_keyword(&r->argv[i], "RANK") && number && number != INT64_MIN) options->rank = number;
        else if (is_keyword(&r->argv[i], "COUNT") && number >= 0) options->count = number;
        else if (is_keyword(&r->argv[i], "MAXLEN") && number >= 0) options->compared_max = number;
        else return 0;
    }
    return 1;
}

/* Fast path for LPOS. */
static int lpos_command(Call *call, Request *r) {
    PositionOptions options;
    ListRef list;
    ListIterator it;
    size_t mark = 0;
    if (!parse_position_options(r, &options) || !open_list(call, r, 1, 0, &list)) return DECLINED;
    if (list.count && !iterate_from_end(&list, options.rank > 0, &it)) return DECLINED;
    if (options.count >= 0 && !reply_deferred_begin(call, &mark)) return DECLINED;
    int64_t skipped = (options.rank < 0 ? -options.rank : options.rank) - 1, found = 0;
    int64_t end = options.compared_max && options.compared_max < list.count ? options.compared_max : list.count;
    for (int64_t i = 0; i < end; i++) {
        Slice element = list_next(&it);
        if (!is_equal(&element, &r->argv[2]) || skipped-- > 0) continue;
        if (!reply_integer(call, options.rank > 0 ? i : list.count - 1 - i)) return DECLINED;
        if (options.count < 0) return DONE;
        if (++found == options.count) break;
    }
    return options.count < 0 ? reply_nil(call) : reply_deferred_end(call, mark, reply_array, found);
}

static const HandlerSpec HANDLERS[] = {
    {"LPUSH", lpush_command, CMD_WRITE},
    {"RPUSH", rpush_command, CMD_WRITE},
    {"LPUSHX", lpushx_command, CMD_WRITE},
    {"RPUSHX", rpushx_command, CMD_WRITE},
    {"LPOP", lpop_command, CMD_WRITE},
    {"RPOP", rpop_command, CMD_WRITE},
    {"BLPOP", blpop_command, CMD_WRITE},
    {"BRPOP", brpop_command, CMD_WRITE},
    {"LMPOP", lmpop_command, CMD_WRITE},
    {"BLMPOP", blmpop_command, CMD_WRITE},
    {"LMOVE", lmove_command, CMD_WRITE},
    {"BLMOVE", blmove_command, CMD_WRITE},
    {"RPOPLPUSH", rpoplpush_command, CMD_WRITE},
    {"BRPOPLPUSH", brpoplpush_command, CMD_WRITE},
    {"LTRIM", ltrim_command, CMD_WRITE},
    {"LREM", lrem_command, CMD_WRITE},
    {"LSET", lset_command, CMD_WRITE},
    {"LINSERT", linsert_command, CMD_WRITE},
    {"LLEN", llen_command, CMD_READ},
    {"LRANGE", lrange_command, CMD_READ},
    {"LINDEX", lindex_command, CMD_READ},
    {"LPOS", lpos_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
