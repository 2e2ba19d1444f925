/* Reads and modifies consumer groups. commands/stream_groups.h documents the public functions. */
#include "commands/stream_groups.h"
#include "commands/key_changes.h"

#define SMALL_DICT_MAX 4 /* up to this size, scanning a dict is faster than creating a key */

/* Opening --------------------------------------------------------------------------------------------------------------- */

/* Set *value to the item of a dict with the key `name`, or to NULL. Return false if out of memory. */
static int find_by_name(PyObject *dict, const Slice *name, PyObject **value) {
    PyObject *key;
    if (PyDict_GET_SIZE(dict) <= SMALL_DICT_MAX) {
        for (Py_ssize_t pos = 0; PyDict_Next(dict, &pos, &key, value);)
            if ((size_t)PyBytes_GET_SIZE(key) == name->size && bytes_equal(PyBytes_AS_STRING(key), name->data, name->size))
                return 1;
        *value = NULL;
        return 1;
    }
    if (!(key = PyBytes_FromStringAndSize(name->data, (Py_ssize_t)name->size))) {
        PyErr_Clear();
        return 0;
    }
    *value = PyDict_GetItemWithError(dict, key);
    Py_DECREF(key);
    return 1;
}

/* Return the table in an attribute of a group or a consumer, or NULL if it is not native. */
static ZsetTable *get_pending(PyObject *owner, ClassLayout *class, int attr) {
    PyObject *pending = is_instance_of(class, owner) ? attr_get(owner, class, attr) : NULL;
    return pending && is_instance_of(&PENDING_CLASS, pending) ? object_zset_table(pending) : NULL;
}

int group_open(const Stream *stream, const Slice *name, StreamGroup *group) {
    int overflow;
    *group = (StreamGroup){.key = stream->key, .name = name};
    if (stream->object && !find_by_name(stream_groups(stream), name, &group->object)) return 0;
    if (!group->object) return 1;
    if (!(group->pending = get_pending(group->object, &GROUP_CLASS, GROUP_PENDING))) return 0;
    group->last_id = attr_get_id(group->object, &GROUP_CLASS, GROUP_LAST_ID);
    group->entries_read = PyLong_AsLongLongAndOverflow(attr_get(group->object, &GROUP_CLASS, GROUP_ENTRIES_READ), &overflow);
    return !overflow && group->entries_read < INT64_MAX / 2;
}

int open_stream_and_group(Call *call, Request *r, Stream *stream, StreamGroup *group) {
    if (!stream_open(call, r, 1, 1, stream)) return 0;
    count_lookup(call, &r->argv[1], stream->bucket != NULL);
    return group_open(stream, r->argv + 2, group);
}

/* Describe a Consumer object in *consumer. */
static int open_consumer_object(PyObject *object, StreamConsumer *consumer) {
    if (!(consumer->pending = get_pending(object, &CONSUMER_CLASS, CONSUMER_PENDING))) return 0;
    consumer->object = object;
    consumer->name = bytes_as_slice(attr_get(object, &CONSUMER_CLASS, CONSUMER_NAME));
    return 1;
}

int consumer_open(const StreamGroup *group, const Slice *name, StreamConsumer *consumer) {
    if (!find_by_name(attr_get(group->object, &GROUP_CLASS, GROUP_CONSUMERS), name, &consumer->object)) return 0;
    return !consumer->object || open_consumer_object(consumer->object, consumer);
}

/* Return a new Consumer that has never received an entry, or NULL if out of memory. */
static PyObject *new_consumer(const Slice *name, int64_t seen_ms) {
    PyObject *attrs[CONSUMER_ATTRS] = {[CONSUMER_NAME] = slice_to_bytes(name),
                                       [CONSUMER_PENDING] = new_instance(&PENDING_CLASS),
                                       [CONSUMER_SEEN_MS] = PyLong_FromLongLong(seen_ms),
                                       [CONSUMER_ACTIVE_MS] = PyLong_FromLong(NEVER_ACTIVE)};
    return new_instance_with(&CONSUMER_CLASS, attrs, CONSUMER_ATTRS);
}

int consumer_open_for_request(Call *call, const StreamGroup *group, const Slice *name, StreamConsumer *consumer) {
    if (!group->object || !consumer_open(group, name, consumer)) return 0;
    consumer->is_new = !consumer->object;
    if (consumer->object) return stage_int_attr(consumer->object, &CONSUMER_CLASS, CONSUMER_SEEN_MS, call->now_ms);
    PyObject *consumers = attr_get(group->object, &GROUP_CLASS, GROUP_CONSUMERS), *object = new_consumer(name, call->now_ms);
    int ok = object && stage_dict_item(consumers, Py_NewRef(attr_get(object, &CONSUMER_CLASS, CONSUMER_NAME)), object)
             && open_consumer_object(object, consumer);
    Py_XDECREF(object);
    key_modified(call, group->key, "xgroup-createconsumer");
    return ok;
}

int64_t estimate_entries_read(const StreamCounters *stream, StreamId id) {
    if (id == stream->last_id) return stream->added;
    if (id > stream->last_id || (id && id < stream->max_deleted_id) || id > stream->first_id) return ENTRIES_READ_UNKNOWN;
    if (stream->max_deleted_id && stream->max_deleted_id >= stream->first_id) return ENTRIES_READ_UNKNOWN;
    return stream->added - stream->length + (id == stream->first_id);
}

/* Open the consumer that owns an entry of a group's list. */
static int open_owner(const StreamGroup *group, const Entry *e, StreamConsumer *owner) {
    Delivery delivery = pending_delivery(e);
    if (delivery.time_ms < 0) return open_consumer_object(attr_get(group->object, &GROUP_CLASS, GROUP_NACK_CONSUMER), owner);
    return consumer_open(group, &delivery.consumer, owner) && owner->object;
}

/* Pending entries ------------------------------------------------------------------------------------------------------- */

/* Write the member for an ID to `parts`, and return it. */
static inline Slice id_to_member(StreamId id, uint64_t parts[2]) {
    parts[0] = __builtin_bswap64((uint64_t)(id >> 64));
    parts[1] = __builtin_bswap64((uint64_t)id);
    return (Slice){(const char *)parts, 16};
}

static inline double id_to_score(StreamId id) { return (double)(uint64_t)(id >> 64); }

Entry *pending_find(const ZsetTable *pending, StreamId id) {
    uint64_t parts[2];
    Slice member = id_to_member(id, parts);
    return zset_table_find(pending, &member);
}

int pending_seek(const ZsetTable *pending, StreamId id, TreeCursor *cursor) {
    uint64_t parts[2];
    Slice member = id_to_member(id, parts);
    return tree_seek_member(&pending->tree, id_to_score(id), &member, cursor);
}

int pending_next_id(const ZsetTable *pending, StreamId id, StreamId *next) {
    TreeCursor cursor;
    if (id == ID_MAX || !pending_seek(pending, id + 1, &cursor)) return 0;
    *next = pending_id(tree_entry(&cursor));
    return 1;
}

static int compare_consumers(const void *a, const void *b) {
    return compare_slices(&((const StreamConsumer *)a)->name, &((const StreamConsumer *)b)->name);
}

static int reply_pending_id_at(Call *call, const ZsetTable *pending, int64_t rank) {
    TreeCursor cursor;
    tree_seek(&pending->tree, rank, &cursor);
    return reply_stream_id(call, pending_id(tree_entry(&cursor)));
}

int reply_pending_summary(Call *call, const StreamGroup *group) {
    int64_t total = zset_table_count(group->pending);
    if (!reply_array(call, 4) || !reply_integer(call, total)) return DECLINED;
    if (!total) return reply_nil(call) && reply_nil(call) && reply_null_array(call);
    PyObject *consumers = attr_get(group->object, &GROUP_CLASS, GROUP_CONSUMERS), *object;
    StreamConsumer *owners = malloc(((size_t)PyDict_GET_SIZE(consumers) + 1) * sizeof *owners);
    size_t count = 0;
    int ok = owners && reply_pending_id_at(call, group->pending, 0) && reply_pending_id_at(call, group->pending, total - 1);
    for (Py_ssize_t pos = 0; ok && PyDict_Next(consumers, &pos, NULL, &object);)
        if ((ok = open_consumer_object(object, owners + count))) count += zset_table_count(owners[count].pending) > 0;
    if (ok) qsort(owners, count, sizeof *owners, compare_consumers);
    ok = ok && reply_array(call, (int64_t)count);
    for (size_t i = 0; ok && i < count; i++)
        ok = reply_array(call, 2) && reply_slice(call, &owners[i].name)
             && reply_bulk_integer(call, zset_table_count(owners[i].pending));
    free(owners);
    return ok;
}

int is_entry_referenced(const Stream *stream, StreamId id, int or_unread) {
    PyObject *groups = stream_groups(stream), *group;
    for (Py_ssize_t pos = 0; groups && PyDict_Next(groups, &pos, NULL, &group);) {
        const ZsetTable *pending = get_pending(group, &GROUP_CLASS, GROUP_PENDING);
        if (!pending) return -1;
        if (pending_find(pending, id) || (or_unread && id > attr_get_id(group, &GROUP_CLASS, GROUP_LAST_ID))) return 1;
    }
    return 0;
}

/* Changes --------------------------------------------------------------------------------------------------------------- */

int stage_group(const Stream *stream, const Slice *name, StreamId last_id, int64_t entries_read) {
    PyObject *attrs[GROUP_ATTRS] = {[GROUP_LAST_ID] = id_to_python(last_id),
                                    [GROUP_ENTRIES_READ] = PyLong_FromLongLong(entries_read),
                                    [GROUP_PENDING] = new_instance(&PENDING_CLASS),
                                    [GROUP_CONSUMERS] = PyDict_New(),
                                    [GROUP_NACK_CONSUMER] = new_consumer(&(Slice){"", 0}, 0),
                                    [GROUP_NACK_COUNT] = PyLong_FromLong(0),
                                    [GROUP_IDLE_HEAP] = Py_NewRef(Py_None)};
    PyObject *group = new_instance_with(&GROUP_CLASS, attrs, GROUP_ATTRS);
    int ok = group && stage_dict_item(stream_groups(stream), slice_to_bytes(name), group);
    Py_XDECREF(group);
    return ok;
}

int stage_assignment(const StreamGroup *group, const StreamConsumer *consumer, StreamId id, int64_t time_ms, int64_t count) {
    uint64_t parts[2];
    Slice member = id_to_member(id, parts);
    StreamConsumer owner = {0};
    const Entry *previous = zset_table_find(group->pending, &member);
    if (attr_get(group->object, &GROUP_CLASS, GROUP_IDLE_HEAP) != Py_None
        || (previous && !open_owner(group, previous, &owner)))
        return 0;
    Entry *e = zset_table_stage_put(group->pending, &member, id_to_score(id), 16 + consumer->name.size);
    if (!e) return 0;
    char *payload = (char *)entry_payload(e).data;
    memcpy(payload, (int64_t[]){time_ms, count}, 16);
    copy_bytes(payload + 16, consumer->name.data, consumer->name.size);
    if (owner.object == consumer->object) return 1;
    return zset_table_stage_put(consumer->pending, &member, id_to_score(id), 0)
           && (!previous || zset_table_stage_removal(owner.pending, zset_table_find(owner.pending, &member)));
}

int stage_nack(const StreamGroup *group, StreamId id, int64_t count) {
    StreamConsumer nobody;
    int64_t number = attr_get_int(group->object, &GROUP_CLASS, GROUP_NACK_COUNT) + 1;
    return open_consumer_object(attr_get(group->object, &GROUP_CLASS, GROUP_NACK_CONSUMER), &nobody)
           && stage_int_attr(group->object, &GROUP_CLASS, GROUP_NACK_COUNT, number)
           && stage_assignment(group, &nobody, id, NACKED_BASE_MS + number, count);
}

int stage_acknowledgement(const StreamGroup *group, Entry *e) {
    StreamConsumer owner;
    Slice member = entry_member(e);
    return open_owner(group, e, &owner) && zset_table_stage_removal(owner.pending, zset_table_find(owner.pending, &member))
           && zset_table_stage_removal(group->pending, e);
}

int stage_consumer_activity(const Call *call, const StreamConsumer *consumer) {
    return stage_int_attr(consumer->object, &CONSUMER_CLASS, CONSUMER_ACTIVE_MS, call->now_ms);
}

int stage_group_position(const StreamGroup *group) {
    return stage_id_attr(group->object, &GROUP_CLASS, GROUP_LAST_ID, group->last_id)
           && stage_int_attr(group->object, &GROUP_CLASS, GROUP_ENTRIES_READ, group->entries_read);
}

/* Propagation ----------------------------------------------------------------------------------------------------------- */

#define LITERAL(text) {text, sizeof text - 1}

static inline Slice format_number(char to[20], int64_t number) { return (Slice){to, (size_t)format_int64(to, number)}; }

bool propagate_delivery(Call *call, const StreamGroup *group, StreamId id, const Slice *id_text, Delivery delivery) {
    char ids[2][ID_TEXT_MAX], time[20], count[20];
    if (!call->propagates) return true;
    Slice args[] = {*group->key,
                    *group->name,
                    delivery.consumer,
                    LITERAL("0"),
                    id_text ? *id_text : format_stream_id(ids[0], id),
                    LITERAL("TIME"),
                    format_number(time, delivery.time_ms < 0 ? 0 : delivery.time_ms),
                    LITERAL("RETRYCOUNT"),
                    format_number(count, delivery.count),
                    LITERAL("FORCE"),
                    LITERAL("JUSTID"),
                    LITERAL("LASTID"),
                    format_stream_id(ids[1], group->last_id)};
    return propagate_command(call, "XCLAIM", args, sizeof args / sizeof *args);
}

bool propagate_group_position(Call *call, const StreamGroup *group) {
    char id[ID_TEXT_MAX], count[20];
    if (!call->propagates) return true;
    Slice args[] = {LITERAL("SETID"),       *group->key,
                    *group->name,           format_stream_id(id, group->last_id),
                    LITERAL("ENTRIESREAD"), format_number(count, group->entries_read)};
    return propagate_command(call, "XGROUP", args, sizeof args / sizeof *args);
}

bool propagate_new_consumer(Call *call, const StreamGroup *group, const StreamConsumer *consumer) {
    Slice args[] = {LITERAL("CREATECONSUMER"), *group->key, *group->name, consumer->name};
    return propagate_command(call, "XGROUP", args, sizeof args / sizeof *args);
}
