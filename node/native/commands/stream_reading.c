/* Fast paths for XREAD and XREADGROUP, which node/commands/streams/reading.py defines. commands/handler.h lists the cases in
 * which every handler declines. */
#include "commands/stream_groups.h"

/* A parsed request. `group` is NULL for XREAD, and a `count` of 0 means no limit. `blocking` has the keys, whether or not
 * the request `blocks`. */
typedef struct {
    const Slice *group, *consumer;
    int64_t count;
    int no_ack, blocks;
    Blocking blocking;
    int64_t served; /* the number of streams in the reply so far */
} StreamRead;

/* Parse the options. Return false if they are invalid or include CLAIM. */
static int parse_read_options(const Call *call, const Request *r, int is_group_read, StreamRead *read) {
    Blocking *blocking = &read->blocking;
    for (int i = 1; i + 2 < r->argc; i++) {
        const Slice *option = r->argv + i;
        if (is_keyword(option, "STREAMS")) {
            blocking->first_key = i + 1;
            blocking->key_count = (r->argc - i - 1) / 2;
            return (r->argc - i) % 2 && is_group_read == (read->group != NULL);
        } else if (is_keyword(option, "COUNT")) {
            if (!parse_int_arg(r, ++i, &read->count) || read->count < 0) return 0;
        } else if (is_keyword(option, "BLOCK")) {
            read->blocks = 1;
            if (!parse_int_arg(r, ++i, &blocking->timeout_ms) || blocking->timeout_ms < 0) return 0;
            if (blocking->timeout_ms > INT64_MAX - call->now_ms) return 0;
        } else if (is_keyword(option, "GROUP")) {
            read->group = r->argv + ++i;
            read->consumer = r->argv + ++i;
        } else if (is_group_read && is_keyword(option, "NOACK")) read->no_ack = 1;
        else return 0;
    }
    return 0;
}

static inline int is_symbol(const Slice *arg, char symbol) { return arg->size == 1 && *arg->data == symbol; }

/* Start the part of the reply for one stream. Its array of entries follows. */
static int reply_stream_name(Call *call, StreamRead *read, const Stream *stream) {
    read->served++;
    return (call->resp == 3 || reply_raw(call, "*2\r\n", 4)) && reply_slice(call, stream->key);
}

/* XREAD ----------------------------------------------------------------------------------------------------------------- */

/* Append a stream's entries after the ID at argv[id_index] to the reply, if there are any. */
static int read_stream(Call *call, const Request *r, StreamRead *read, const Stream *stream, int id_index) {
    StreamCursor cursor;
    StreamId after = stream->now.last_id;
    if (is_symbol(r->argv + id_index, '+')) after = stream_seek(stream, ID_MAX, -1, &cursor) ? cursor.id - 1 : 0;
    else if (is_symbol(r->argv + id_index, '$')) {
        char buffer[ID_TEXT_MAX];
        Slice text = format_stream_id(buffer, after);
        if (read->blocks && !replace_arg_for_retry(call, id_index, text.data, text.size)) return DECLINED;
    } else if (!parse_stream_id(r->argv + id_index, 0, &after)) return DECLINED;
    if (after == ID_MAX || !stream_seek(stream, after + 1, 1, &cursor)) return DONE;
    return reply_stream_name(call, read, stream) && reply_stream_range(call, &cursor, ID_MAX, read->count);
}

/* XREADGROUP ------------------------------------------------------------------------------------------------------------ */

/* Like `Stream.advance_group`. */
static void advance_group(const StreamCounters *stream, StreamGroup *group, StreamId id) {
    int has_tombstones = stream->max_deleted_id && group->last_id <= stream->max_deleted_id;
    if (group->entries_read != ENTRIES_READ_UNKNOWN && group->last_id >= stream->first_id && !has_tombstones)
        group->entries_read++;
    else if (stream->added) group->entries_read = estimate_entries_read(stream, id);
    group->last_id = id;
}

/* Deliver the entries that a group has not read yet, if there are any. */
static int deliver_new_entries(Call *call, StreamRead *read, const Stream *stream, StreamGroup *group,
                               const StreamConsumer *consumer) {
    StreamCursor cursor;
    size_t mark;
    int64_t count = 0;
    int has_entries = group->last_id != ID_MAX && stream_seek(stream, group->last_id + 1, 1, &cursor);
    if (consumer->is_new && (read->no_ack || !has_entries) && !propagate_new_consumer(call, group, consumer))
        return DECLINED;
    if (!has_entries) return DONE;
    if (!reply_stream_name(call, read, stream) || !reply_deferred_begin(call, &mark)) return DECLINED;
    do {
        advance_group(&stream->now, group, cursor.id);
        if (!reply_stream_entry(call, &cursor)) return DECLINED;
        if (read->no_ack) continue;
        if (!stage_assignment(group, consumer, cursor.id, call->now_ms, 1)
            || !propagate_delivery(call, group, cursor.id, NULL, (Delivery){call->now_ms, 1, consumer->name}))
            return DECLINED;
    } while (++count != read->count && stream_step(&cursor));
    call->changes++;
    return reply_deferred_end(call, mark, reply_array, count) && stage_consumer_activity(call, consumer)
           && stage_group_position(group) && propagate_group_position(call, group);
}

/* Deliver a consumer's pending entries after `id` again. */
static int deliver_history(Call *call, StreamRead *read, const Stream *stream, const StreamGroup *group,
                           const StreamConsumer *consumer, StreamId id) {
    size_t mark;
    int64_t count = 0;
    int ok = reply_stream_name(call, read, stream) && reply_deferred_begin(call, &mark);
    for (; ok && (!read->count || count < read->count) && pending_next_id(consumer->pending, id, &id); count++) {
        StreamCursor cursor;
        int64_t deliveries = next_delivery_count(pending_delivery(pending_find(group->pending, id)).count);
        if (!stream_find(stream, id, &cursor))
            ok = reply_array(call, 2) && reply_stream_id(call, id) && reply_null_array(call);
        else ok = reply_stream_entry(call, &cursor) && stage_assignment(group, consumer, id, call->now_ms, deliveries);
    }
    call->changes++;
    return ok && reply_deferred_end(call, mark, reply_array, count);
}

/* Serve XREADGROUP for one stream, whose ID argument is `id_text`. */
static int read_for_group(Call *call, StreamRead *read, const Stream *stream, const Slice *id_text) {
    StreamGroup group;
    StreamConsumer consumer;
    StreamId after = ID_MAX;
    if (!is_symbol(id_text, '>') && !parse_stream_id(id_text, 0, &after)) return DECLINED;
    if (!group_open(stream, read->group, &group) || !consumer_open_for_request(call, &group, read->consumer, &consumer))
        return DECLINED;
    if (after == ID_MAX) return deliver_new_entries(call, read, stream, &group, &consumer);
    if (consumer.is_new && !propagate_new_consumer(call, &group, &consumer)) return DECLINED;
    return deliver_history(call, read, stream, &group, &consumer, after);
}

/* Commands -------------------------------------------------------------------------------------------------------------- */

static int read_streams(Call *call, Request *r, int is_group_read) {
    StreamRead read = {.blocking.kind = is_group_read ? WAIT_FOR_CHANGE : WAIT_FOR_STREAM};
    size_t mark;
    if (!parse_read_options(call, r, is_group_read, &read) || !reply_deferred_begin(call, &mark)) return DECLINED;
    for (int i = read.blocking.first_key, keys = read.blocking.key_count; i < read.blocking.first_key + keys; i++) {
        Stream stream;
        if (!stream_open(call, r, i, is_group_read, &stream)) return DECLINED;
        *(stream.bucket ? &call->hits : &call->misses) += 1 + is_group_read; /* the definition reads each key twice */
        if (!(is_group_read ? read_for_group(call, &read, &stream, r->argv + i + keys)
                            : read_stream(call, r, &read, &stream, i + keys)))
            return DECLINED;
    }
    if (call->changes) propagate_nothing(call);
    if (read.served) return reply_deferred_end(call, mark, call->resp == 3 ? reply_map : reply_array, read.served);
    call->out->size = mark;
    return read.blocks ? block_on_keys(call, read.blocking) : reply_null_array(call);
}

/* Fast path for XREAD. */
static int xread_command(Call *call, Request *r) { return read_streams(call, r, 0); }

/* Fast path for XREADGROUP. Declines for CLAIM. */
static int xreadgroup_command(Call *call, Request *r) { return journal_end(read_streams(call, r, 1)); }

static const HandlerSpec HANDLERS[] = {
    {"XREAD", xread_command, CMD_READ}, {"XREADGROUP", xreadgroup_command, CMD_WRITE}, {0}};
REGISTER_HANDLERS(HANDLERS)
