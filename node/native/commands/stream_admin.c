/* Fast paths for XGROUP and XINFO. groups.py and info.py in node/commands/streams/ define them. commands/handler.h lists the
 * cases in which every handler declines. */
#include "commands/key_changes.h"
#include "algorithms/sort.h"
#include "commands/stream_groups.h"
#include "net/engine.h"

/* Open the existing stream at argv[2] and its group argv[3], which may be missing. */
static int open_named_group(Call *call, Request *r, int writes, Stream *stream, StreamGroup *group) {
    return stream_open(call, r, 2, writes, stream) && stream->bucket && group_open(stream, r->argv + 3, group);
}

static inline PyObject *get_consumers(const StreamGroup *group) {
    return attr_get(group->object, &GROUP_CLASS, GROUP_CONSUMERS);
}

/* XGROUP ---------------------------------------------------------------------------------------------------------------- */

/* Parse the ID at argv[4] and the ENTRIESREAD option at argv[index], which must end the request, into *group. Declines for
 * a value that Python must lower. */
static int parse_position(const Request *r, int index, const Stream *stream, StreamGroup *group) {
    group->last_id = stream->now.last_id;
    group->entries_read = ENTRIES_READ_UNKNOWN;
    if (!is_keyword(r->argv + 4, "$") && !parse_stream_id(r->argv + 4, 0, &group->last_id)) return 0;
    if (r->argc == index) return 1;
    return r->argc == index + 2 && is_keyword(r->argv + index, "ENTRIESREAD")
           && parse_int_arg(r, index + 1, &group->entries_read) && group->entries_read >= ENTRIES_READ_UNKNOWN
           && group->entries_read <= stream->now.added;
}

/* Fast path for XGROUP CREATE, and for its BUSYGROUP error, on which clients rely. Declines for a new or packed stream. */
static int xgroup_create_command(Call *call, Request *r) {
    static const char BUSY[] = "BUSYGROUP Consumer Group name already exists";
    Stream stream;
    StreamGroup group;
    int options = r->argc > 5 && is_keyword(r->argv + 5, "MKSTREAM") ? 6 : 5;
    if (!open_named_group(call, r, 1, &stream, &group) || !stream.object || !parse_position(r, options, &stream, &group))
        return DECLINED;
    if (group.object) return reply_error(call, BUSY, sizeof BUSY - 1);
    key_modified(call, stream.key, "xgroup-create");
    return journal_end(reply_ok(call) && stage_group(&stream, group.name, group.last_id, group.entries_read));
}

/* Fast path for XGROUP SETID, which a replica receives for every XREADGROUP. */
static int xgroup_setid_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    if (!open_named_group(call, r, 1, &stream, &group) || !group.object || !parse_position(r, 5, &stream, &group))
        return DECLINED;
    key_modified(call, stream.key, "xgroup-setid");
    return journal_end(stage_group_position(&group) && reply_ok(call));
}

/* Fast path for XGROUP DESTROY. Declines for a group that must be freed incrementally. */
static int xgroup_destroy_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    if (!open_named_group(call, r, 1, &stream, &group) || !reply_integer(call, group.object != NULL)) return DECLINED;
    if (!group.object) return DONE;
    if (zset_table_count(group.pending) + PyDict_GET_SIZE(get_consumers(&group)) > LAZY_FREE_THRESHOLD) return DECLINED;
    key_modified(call, stream.key, "xgroup-destroy");
    return journal_end(stage_dict_removal(stream_groups(&stream), slice_to_bytes(group.name)));
}

/* Open the existing group argv[3] for writing, and its consumer argv[4], which may be missing. */
static int open_named_consumer(Call *call, Request *r, StreamGroup *group, StreamConsumer *consumer) {
    Stream stream;
    return open_named_group(call, r, 1, &stream, group) && group->object && consumer_open(group, r->argv + 4, consumer);
}

/* Fast path for XGROUP CREATECONSUMER. */
static int xgroup_createconsumer_command(Call *call, Request *r) {
    StreamGroup group;
    StreamConsumer consumer;
    if (!open_named_consumer(call, r, &group, &consumer) || !reply_integer(call, !consumer.object)) return DECLINED;
    return consumer.object || journal_end(consumer_open_for_request(call, &group, r->argv + 4, &consumer));
}

/* Fast path for XGROUP DELCONSUMER. */
static int xgroup_delconsumer_command(Call *call, Request *r) {
    StreamGroup group;
    StreamConsumer consumer;
    TreeCursor cursor;
    if (!open_named_consumer(call, r, &group, &consumer)) return DECLINED;
    if (!consumer.object) return reply_integer(call, 0);
    int ok = reply_integer(call, zset_table_count(consumer.pending));
    for (int more = pending_seek(consumer.pending, 0, &cursor); ok && more; more = tree_step(&cursor, 1))
        ok = zset_table_stage_removal(group.pending, pending_find(group.pending, pending_id(tree_entry(&cursor))));
    key_modified(call, group.key, "xgroup-delconsumer");
    return journal_end(ok && stage_dict_removal(get_consumers(&group), slice_to_bytes(r->argv + 4)));
}

/* XINFO ----------------------------------------------------------------------------------------------------------------- */

/* Return whether the client gets all fields of a reply. Python leaves some out for older versions of go-redis. */
static int gets_all_fields(const Call *call) {
    static PyObject *attribute;
    if (!call->client) return 1;
    if (!attribute) attribute = PyUnicode_InternFromString("lib_name");
    PyObject *name = attribute ? PyObject_GetAttr(call->client, attribute) : NULL;
    int gets_all = name && PyBytes_Check(name) && strncmp(PyBytes_AS_STRING(name), "go-redis", 8);
    Py_XDECREF(name);
    PyErr_Clear();
    return gets_all;
}

static inline int reply_name(Call *call, const char *name) { return reply_bulk(call, name, strlen(name)); }

static inline int reply_named_integer(Call *call, const char *name, int64_t number) {
    return reply_name(call, name) && reply_integer(call, number);
}

static inline int reply_named_id(Call *call, const char *name, StreamId id) {
    return reply_name(call, name) && reply_stream_id(call, id);
}

/* Write the header of an array with an element for each key of `dict`, which may be NULL, and return those keys in order.
 * Set *count to their number. Return NULL if out of memory. */
static const SortItem *begin_sorted_names(Call *call, PyObject *dict, int64_t *count) {
    SortItem *names = reserve_sort_items(dict ? PyDict_GET_SIZE(dict) : 0);
    PyObject *name;
    *count = 0;
    for (Py_ssize_t pos = 0; names && dict && PyDict_Next(dict, &pos, &name, NULL);)
        names[(*count)++] = (SortItem){.text = bytes_as_slice(name)};
    return names && sort_items(names, *count, 1) && reply_array(call, *count) ? names : NULL;
}

/* Reply with the ms since `time_ms`, or 0 if that is in the future. */
static int reply_elapsed(Call *call, int64_t time_ms) {
    int64_t elapsed_ms;
    return !__builtin_sub_overflow(call->now_ms, time_ms, &elapsed_ms)
           && reply_integer(call, elapsed_ms < 0 ? 0 : elapsed_ms);
}

static int reply_consumer(Call *call, const StreamConsumer *consumer) {
    int64_t active_ms = attr_get_int(consumer->object, &CONSUMER_CLASS, CONSUMER_ACTIVE_MS);
    return reply_map(call, 4) && reply_name(call, "name") && reply_slice(call, &consumer->name)
           && reply_named_integer(call, "pending", zset_table_count(consumer->pending)) && reply_name(call, "idle")
           && reply_elapsed(call, attr_get_int(consumer->object, &CONSUMER_CLASS, CONSUMER_SEEN_MS))
           && reply_name(call, "inactive")
           && (active_ms == NEVER_ACTIVE ? reply_integer(call, active_ms) : reply_elapsed(call, active_ms));
}

/* Have Python update the times of the consumers that are blocked on `key`. Return false if that fails. */
static bool update_seen_times(const Call *call, const Slice *key) {
    PyObject *dispatcher = ((const Engine *)call)->dispatcher;
    if (!call->is_observed || !dispatcher) return true;
    PyObject *text = PyBytes_FromStringAndSize(key->data, (Py_ssize_t)key->size);
    PyObject *result = text ? PyObject_CallMethod(dispatcher, "update_seen_times", "O", text) : NULL;
    bool succeeded = result != NULL;
    Py_XDECREF(text);
    Py_XDECREF(result);
    PyErr_Clear();
    return succeeded;
}

/* Fast path for XINFO CONSUMERS. */
static int xinfo_consumers_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    StreamConsumer consumer;
    int64_t count;
    if (!gets_all_fields(call) || !update_seen_times(call, &r->argv[2])) return DECLINED;
    if (!open_named_group(call, r, 0, &stream, &group) || !group.object) return DECLINED;
    const SortItem *names = begin_sorted_names(call, get_consumers(&group), &count);
    for (int64_t i = 0; names && i < count; i++)
        if (!consumer_open(&group, &names[i].text, &consumer) || !reply_consumer(call, &consumer)) return DECLINED;
    return names != NULL;
}

/* Reply with the lag of a group, like `Stream.compute_lag`. */
static int reply_lag(Call *call, const StreamCounters *stream, const StreamGroup *group) {
    if (!stream->length || (group->last_id < stream->first_id && stream->max_deleted_id < stream->first_id))
        return reply_integer(call, stream->length);
    int64_t read = group->entries_read;
    if (read == ENTRIES_READ_UNKNOWN || (stream->max_deleted_id && group->last_id <= stream->max_deleted_id))
        read = stream->added ? estimate_entries_read(stream, group->last_id) : 0;
    return read == ENTRIES_READ_UNKNOWN ? reply_nil(call) : reply_integer(call, stream->added - read);
}

static int reply_group(Call *call, const Stream *stream, const StreamGroup *group) {
    return reply_map(call, 6) && reply_name(call, "name") && reply_slice(call, group->name)
           && reply_named_integer(call, "consumers", PyDict_GET_SIZE(get_consumers(group)))
           && reply_named_integer(call, "pending", zset_table_count(group->pending))
           && reply_named_id(call, "last-delivered-id", group->last_id) && reply_name(call, "entries-read")
           && (group->entries_read == ENTRIES_READ_UNKNOWN ? reply_nil(call) : reply_integer(call, group->entries_read))
           && reply_name(call, "lag") && reply_lag(call, &stream->now, group);
}

/* Fast path for XINFO GROUPS. */
static int xinfo_groups_command(Call *call, Request *r) {
    Stream stream;
    StreamGroup group;
    int64_t count;
    if (!gets_all_fields(call) || !stream_open(call, r, 2, 0, &stream) || !stream.bucket) return DECLINED;
    const SortItem *names = begin_sorted_names(call, stream_groups(&stream), &count);
    for (int64_t i = 0; names && i < count; i++)
        if (!group_open(&stream, &names[i].text, &group) || !reply_group(call, &stream, &group)) return DECLINED;
    return names != NULL;
}

/* Return the result of `Stream.count_radix_nodes`, or -1 if out of memory. */
static int64_t count_radix_nodes(const Stream *stream) {
    int64_t count = stream->now.end - stream->now.start;
    if (count <= 1) return count + 1;
    PyObject *result = PyObject_CallMethod(stream->object, "count_radix_nodes", NULL);
    count = result ? PyLong_AsLongLong(result) : -1;
    Py_XDECREF(result);
    PyErr_Clear();
    return count;
}

/* Reply with the first entry if `step` is 1, or the last if it is -1. */
static int reply_edge_entry(Call *call, const Stream *stream, int step) {
    StreamCursor cursor;
    return stream_seek(stream, step > 0 ? 0 : ID_MAX, step, &cursor) ? reply_stream_entry(call, &cursor) : reply_nil(call);
}

/* Fast path for XINFO STREAM. Declines for FULL, and for a stream that has had idempotent producers. */
static int xinfo_stream_command(Call *call, Request *r) {
    Stream stream;
    if (r->argc != 3 || !gets_all_fields(call) || !stream_open(call, r, 2, 0, &stream) || !stream.bucket) return DECLINED;
    if (stream.object && attr_get(stream.object, &STREAM_CLASS, STREAM_PRODUCERS) != Py_None) return DECLINED;
    const StreamCounters *now = &stream.now;
    int64_t radix_nodes = count_radix_nodes(&stream);
    return radix_nodes >= 0 && reply_map(call, 16) && reply_named_integer(call, "length", now->length)
           && reply_named_integer(call, "radix-tree-keys", now->end - now->start)
           && reply_named_integer(call, "radix-tree-nodes", radix_nodes)
           && reply_named_id(call, "last-generated-id", now->last_id)
           && reply_named_id(call, "max-deleted-entry-id", now->max_deleted_id)
           && reply_named_integer(call, "entries-added", now->added)
           && reply_named_id(call, "recorded-first-entry-id", now->first_id)
           && reply_named_integer(call, "idmp-duration", call->limits->idmp_duration)
           && reply_named_integer(call, "idmp-maxsize", call->limits->idmp_maxsize)
           && reply_named_integer(call, "pids-tracked", 0) && reply_named_integer(call, "iids-tracked", 0)
           && reply_named_integer(call, "iids-added", 0) && reply_named_integer(call, "iids-duplicates", 0)
           && reply_named_integer(call, "groups", stream.object ? PyDict_GET_SIZE(stream_groups(&stream)) : 0)
           && reply_name(call, "first-entry") && reply_edge_entry(call, &stream, 1) && reply_name(call, "last-entry")
           && reply_edge_entry(call, &stream, -1);
}

static const HandlerSpec HANDLERS[] = {
    {"XGROUP|CREATE", xgroup_create_command, CMD_WRITE},
    {"XGROUP|SETID", xgroup_setid_command, CMD_WRITE},
    {"XGROUP|DESTROY", xgroup_destroy_command, CMD_WRITE},
    {"XGROUP|CREATECONSUMER", xgroup_createconsumer_command, CMD_WRITE},
    {"XGROUP|DELCONSUMER", xgroup_delconsumer_command, CMD_WRITE},
    {"XINFO|CONSUMERS", xinfo_consumers_command, CMD_READ},
    {"XINFO|GROUPS", xinfo_groups_command, CMD_READ},
    {"XINFO|STREAM", xinfo_stream_command, CMD_READ},
    {0},
};
REGISTER_HANDLERS(HANDLERS)
