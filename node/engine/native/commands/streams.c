/* Fast paths for XADD and XLEN. node/commands/streams/commands.py defines the commands; node/types/stream.py and
 * node/types/stream_node.py define the value. commands/handler.h lists the cases in which every handler declines.
 *
 * A small stream (one node, no consumer groups) is packed in its entry: see store/packed_stream.h. A larger one is a
 * Python object whose last node is appended to here. Starting a node or trimming calls a Python method, about once in a
 * hundred requests. */
#include "bridge/pyarray.h"
#include "bridge/pyclass.h"
#include "rdb/listpack.h"
#include "store/packed_stream.h"

typedef unsigned __int128 StreamId; /* ms * 2^64 + sequence, as in node/types/stream_id.py */
#define ID_MAX (~(StreamId)0)
#define NODE_BYTES_MAX (1ll << 30)
#define COUNTERS_MAX 40

enum { NODES, START, LENGTH, LAST_ID, FIRST_ID, ADDED };

static ClassLayout STREAM_CLASS = {
    "hashslot.node.types.stream", "Stream", {"_nodes", "_start", "length", "last_id", "first_id", "entries_added"}, 0, {0}};

enum { NODE_FIRST, FIELDS, HEAD, COUNT, DELETED, BODY, OFFSETS, REPLY_CACHE };

static ClassLayout NODE_CLASS = {"hashslot.node.types.stream_node",
                                 "StreamNode",
                                 {"first", "fields", "head", "count", "deleted", "body", "offsets", "rendered"},
                                 0,
                                 {0}};

/* IDs ------------------------------------------------------------------------------------------------------------------- */

/* Combine {sequence, ms} into an ID. */
static StreamId id_from_parts(const uint64_t parts[2]) { return (StreamId)parts[1] << 64 | parts[0]; }

/* Convert a Python int to an ID. Return false if it does not fit. */
static int id_from_python(PyObject *number, StreamId *id) {
#if PY_VERSION_HEX >= 0x030d0000
    return PyLong_AsNativeBytes(number, id, sizeof *id, Py_ASNATIVEBYTES_LITTLE_ENDIAN | Py_ASNATIVEBYTES_UNSIGNED_BUFFER)
           <= (Py_ssize_t)sizeof *id;
#else
    return !_PyLong_AsByteArray((PyLongObject *)number, (unsigned char *)id, sizeof *id, 1, 0);
#endif
}

/* Convert an ID to a new Python int. Return NULL if out of memory. */
static PyObject *id_to_python(StreamId id) { return _PyLong_FromByteArray((unsigned char *)&id, sizeof id, 1, 0); }

/* Parse an unsigned integer of at most 18 digits. Return the address after it, or NULL if there is none. */
static const char *parse_id_part(const char *ptr, const char *end, uint64_t *part) {
    const char *from = ptr;
    for (*part = 0; ptr < end && *ptr >= '0' && *ptr <= '9'; ptr++) *part = *part * 10 + (uint64_t)(*ptr - '0');
    return ptr > from && ptr - from <= 18 ? ptr : NULL;
}

/* Set *id to the ID of a new entry: the one in `text`, or one from the current time for "*". Return false if it is not
 * greater than `last` or has an unsupported form. */
static int choose_id(const Call *call, const Slice *text, StreamId last, StreamId *id) {
    uint64_t ms, sequence = 0;
    if (last == ID_MAX) return 0;
    if (text->size == 1 && *text->data == '*') {
        *id = (StreamId)(uint64_t)call->now_ms << 64;
        if (*id <= last) *id = last + 1;
        return (int64_t)(*id >> 64) >= 0 && (int64_t)*id >= 0;
    }
    const char *end = text->data + text->size, *ptr = parse_id_part(text->data, end, &ms);
    if (ptr && ptr < end && *ptr == '-') ptr = parse_id_part(ptr + 1, end, &sequence);
    *id = (StreamId)ms << 64 | sequence;
    return ptr == end && *id > last;
}

/* Write an ID as ms-sequence and return its length. */
static size_t format_id(char *to, StreamId id) {
    size_t size = (size_t)format_int64(to, (int64_t)(id >> 64));
    to[size++] = '-';
    return size + (size_t)format_int64(to + size, (int64_t)id);
}

/* Encoding a new entry -------------------------------------------------------------------------------------------------- */

/* The parsed arguments of XADD. The ID is argv[id_index], followed by `fields` field-value pairs. `maxlen` is -1 without
 * MAXLEN, and `approximate` is set by "~". */
typedef struct {
    int id_index, fields, approximate;
    int64_t maxlen, bytes; /* bytes: total size of all fields and values */
    StreamId id;
} XaddArgs;

/* Parse the arguments of XADD. MAXLEN is the only option that is recognized. Return false if the handler must decline. */
static int parse_xadd(const Request *r, XaddArgs *args) {
    *args = (XaddArgs){.id_index = 2, .maxlen = -1};
    if (r->argc > 5 && is_keyword(r->argv + 2, "MAXLEN")) {
        char sign = r->argv[3].size == 1 ? *r->argv[3].data : 0;
        args->approximate = sign == '~';
        args->id_index = sign == '~' || sign == '=' ? 5 : 4;
        const Slice *maxlen = r->argv + args->id_index - 1;
        if (!parse_int64(maxlen->data, maxlen->size, &args->maxlen) || args->maxlen < 0) return 0;
    }
    int value_args = r->argc - args->id_index - 1;
    if (value_args < 2 || value_args % 2) return 0;
    args->fields = value_args / 2;
    for (int i = args->id_index + 1; i < r->argc; i++) args->bytes += (int64_t)r->argv[i].size;
    return args->bytes <= NODE_BYTES_MAX;
}

/* Holds the head or entry that is being encoded. One instance suffices: handlers run one at a time. */
static Buffer scratch;

/* Encode a node's master entry without its counters: the number of fields, the fields and 0. Return NULL if out of
 * memory. */
static char *encode_head(const Request *r, const XaddArgs *args, size_t *size) {
    scratch.size = 0;
    char *from = buffer_reserve(&scratch, (size_t)args->bytes + (size_t)(args->fields + 2) * LISTPACK_STRING_OVERHEAD);
    if (!from) return NULL;
    char *to = listpack_write_int(from, args->fields);
    for (int i = args->id_index + 1; i < r->argc; i += 2) to = listpack_write_string(to, r->argv[i].data, r->argv[i].size);
    to = listpack_write_int(to, 0);
    *size = (size_t)(to - from);
    return from;
}

/* Encode the new entry for a node with this `head` and the first ID `first`. Return NULL if out of memory. */
static char *encode_entry(const Request *r, const XaddArgs *args, StreamId first, const char *head, size_t head_size,
                          size_t *size) {
    size_t new_head_size;
    const char *new_head = encode_head(r, args, &new_head_size);
    if (!new_head) return NULL;
    int same = new_head_size == head_size && !memcmp(new_head, head, new_head_size);
    scratch.size = 0;
    char *from = buffer_reserve(&scratch, (size_t)args->bytes + (size_t)(2 * args->fields + 5) * LISTPACK_STRING_OVERHEAD);
    if (!from) return NULL;
    char *to = listpack_write_int(from, same ? 2 : 0);
    to = listpack_write_int(to, (int64_t)((uint64_t)(args->id >> 64) - (uint64_t)(first >> 64)));
    to = listpack_write_int(to, (int64_t)((uint64_t)args->id - (uint64_t)first));
    if (!same) to = listpack_write_int(to, args->fields);
    for (int i = args->id_index + (same ? 2 : 1); i < r->argc; i += same ? 2 : 1)
        to = listpack_write_string(to, r->argv[i].data, r->argv[i].size);
    to = listpack_write_int(to, same ? args->fields + 3 : 2 * args->fields + 4);
    *size = (size_t)(to - from);
    return from;
}

/* Return whether a node can take one more entry. `head` and `body` are its sizes in bytes. */
static int node_has_space(const Limits *limits, const XaddArgs *args, int64_t entries, int64_t count, int64_t deleted,
                          int64_t head, int64_t body) {
    int64_t max_entries = limits->stream_entries, bytes = limits->stream_bytes;
    if (max_entries && entries >= max_entries) return 0;
    if (body + head + args->bytes + COUNTERS_MAX < bytes) return 1;
    if (bytes <= 0 || bytes > NODE_BYTES_MAX) bytes = NODE_BYTES_MAX;
    int64_t counters = (int64_t)(listpack_int_size(count) + listpack_int_size(deleted));
    return LISTPACK_OVERHEAD + counters + head + body + args->bytes < bytes;
}

/* Reply with the new ID. Propagate the request with that ID, and with an approximate MAXLEN replaced by the exact
 * resulting `length`. */
static int reply_and_propagate(Call *call, const Request *r, const XaddArgs *args, int64_t length) {
    char id[44], final_length[20];
    size_t size = format_id(id, args->id);
    int is_explicit_id = *r->argv[args->id_index].data != '*';
    if (!reply_bulk(call, id, size)) return DECLINED;
    if (!call->propagates || (is_explicit_id && !args->approximate)) return DONE;
    if (propagate_begin(call, r->argc)) return DECLINED;
    for (int i = 0; i < r->argc; i++) {
        Slice text = r->argv[i];
        if (i == args->id_index && !is_explicit_id) text = (Slice){id, size};
        else if (i == 3 && args->approximate) text = (Slice){"=", 1};
        else if (i == 4 && args->approximate) text = (Slice){final_length, (size_t)format_int64(final_length, length)};
        if (propagate_arg(call, text.data, text.size)) return DECLINED;
    }
    return DONE;
}

/* Reserve space for everything that reply_and_propagate writes, so that it cannot fail after the stream has changed. */
static int reserve_reply_space(Call *call, const Request *r, const XaddArgs *args) {
    size_t size = (size_t)args->bytes + r->argv[0].size + r->argv[1].size + 32 * (size_t)(r->argc + 4);
    return buffer_reserve(call->out, 80) && (!call->propagates || buffer_reserve(&call->rewritten, size));
}

/* Packed streams -------------------------------------------------------------------------------------------------------- */

/* Append an entry to a packed or new stream. Declines if it would need a second node, outgrow the packed form or be
 * trimmed. */
static int add_to_packed(Call *call, Request *r, uint64_t *bucket, XaddArgs *args) {
    PackedStream p = {.head = 0};
    const char *head = NULL;
    if (bucket) memcpy(&p, entry_value(bucket_entry(*bucket)), sizeof p);
    if (!choose_id(call, r->argv + args->id_index, id_from_parts(p.last), &args->id)) return DECLINED;
    if (bucket) {
        head = entry_value(bucket_entry(*bucket)) + sizeof p;
        if (!node_has_space(call->limits, args, p.entries, p.count, p.deleted, p.head, p.body)) return DECLINED;
    }
    if (args->maxlen >= 0 && p.count + 1 > args->maxlen && !(args->approximate && args->maxlen)) return DECLINED;
    PackedStream updated = p;
    updated.last[0] = (uint64_t)args->id;
    updated.last[1] = (uint64_t)(args->id >> 64);
    if (!bucket) memcpy(updated.node_first, updated.last, sizeof updated.last);
    if (!p.count) memcpy(updated.first, updated.last, sizeof updated.last);
    updated.added++;
    updated.count++;
    updated.entries++;
    char new_head[PACKED_MAX];
    size_t size;
    if (!bucket) {
        if (args->bytes > PACKED_MAX / 2 || !(head = encode_head(r, args, &size)) || size > sizeof new_head) return DECLINED;
        updated.head = (uint32_t)size;
        head = memcpy(new_head, head, size);
    }
    const char *entry = encode_entry(r, args, id_from_parts(updated.node_first), head, updated.head, &size);
    if (!entry) return DECLINED;
    updated.body += (uint32_t)size;
    size_t total = sizeof updated + updated.head + updated.body + 4 * (size_t)updated.entries;
    if (total > PACKED_MAX || !reply_and_propagate(call, r, args, updated.count)) return DECLINED;
    Entry *old_entry;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], bucket, STREAM, total,
                           bucket ? entry_expiry(bucket_entry(*bucket)) : -1, &old_entry);
    if (!to) return DECLINED;
    memcpy(to, &updated, sizeof updated);
    to += sizeof updated;
    memcpy(to, head, updated.head + p.body);
    memcpy(to + updated.head + p.body, entry, size);
    to += updated.head + updated.body;
    if (bucket) memcpy(to, head + p.head + p.body, 4 * (size_t)p.entries);
    memcpy(to + 4 * (size_t)p.entries, &p.body, 4);
    if (old_entry) entry_free(old_entry);
    call->changes = 1;
    return DONE;
}

/* Streams that are Python objects --------------------------------------------------------------------------------------- */

/* Append an encoded entry to a node. Return false if out of memory (nothing is changed). */
static int append_entry(PyObject *node, const char *entry, size_t size) {
    PyObject *body = attr_get(node, &NODE_CLASS, BODY), *offsets = attr_get(node, &NODE_CLASS, OFFSETS);
    PyObject *reply_cache = attr_get(node, &NODE_CLASS, REPLY_CACHE); /* a list once entries have been read */
    Py_ssize_t old_size = PyByteArray_GET_SIZE(body), entries = array_size(offsets);
    uint32_t *offset = array_insert(offsets, entries, 4);
    if (!offset) return 0;
    *offset = (uint32_t)old_size;
    if (PyList_CheckExact(reply_cache) && PyList_Append(reply_cache, Py_None)) reply_cache = NULL;
    if (!reply_cache || PyByteArray_Resize(body, old_size + (Py_ssize_t)size)) {
        PyErr_Clear();
        array_delete(offsets, entries, 4);
        if (reply_cache && PyList_CheckExact(reply_cache)) Py_DECREF(list_pop(reply_cache, entries));
        return 0;
    }
    memcpy(PyByteArray_AS_STRING(body) + old_size, entry, size);
    return 1;
}

/* Start a node for the new entry after the node `full`, sharing its fields and head if they match. Return a borrowed
 * reference, or NULL on failure. */
static PyObject *begin_node(const Request *r, const XaddArgs *args, PyObject *stream, PyObject *full) {
    size_t size;
    Slice head = bytes_as_slice(attr_get(full, &NODE_CLASS, HEAD));
    const char *new_head = encode_head(r, args, &size);
    int same = new_head && size == head.size && !memcmp(new_head, head.data, size);
    PyObject *id = id_to_python(args->id), *fields = same ? Py_NewRef(attr_get(full, &NODE_CLASS, FIELDS)) : PyList_New(0),
             *node = NULL;
    for (int i = args->id_index + 1; fields && !same && i < r->argc; i += 2) {
        PyObject *field = PyBytes_FromStringAndSize(r->argv[i].data, (Py_ssize_t)r->argv[i].size);
        if (!field || PyList_Append(fields, field)) Py_CLEAR(fields);
        Py_XDECREF(field);
    }
    if (new_head && id && fields)
        node = same ? PyObject_CallFunctionObjArgs((PyObject *)NODE_CLASS.type, id, fields,
                                                   attr_get(full, &NODE_CLASS, HEAD), NULL)
                    : PyObject_CallFunctionObjArgs((PyObject *)NODE_CLASS.type, id, fields, NULL);
    if (node && !call_method(stream, "_append_node", node)) Py_CLEAR(node);
    PyErr_Clear();
    Py_XDECREF(id);
    Py_XDECREF(fields);
    Py_XDECREF(node); /* the stream holds a reference */
    return node;
}

/* Apply MAXLEN to a stream of `length` entries and return the resulting length. */
static int64_t trim_stream(const Call *call, PyObject *stream, const XaddArgs *args, int64_t length) {
    if (args->maxlen < 0 || length <= args->maxlen) return length;
    PyObject *nodes = attr_get(stream, &STREAM_CLASS, NODES);
    int64_t first = attr_get_int(PyList_GET_ITEM(nodes, attr_get_int(stream, &STREAM_CLASS, START)), &NODE_CLASS, COUNT);
    if (args->approximate && length - first < args->maxlen) return length;
    int64_t entries = call->limits->stream_entries < 10000 ? call->limits->stream_entries : 10000;
    int64_t limit = !args->approximate ? 0 : entries ? 100 * entries : 10000;
    PyObject *result =
        PyObject_CallMethod(stream, "trim_to_length", "LOL", args->maxlen, args->approximate ? Py_True : Py_False, limit);
    if (!result) PyErr_Clear();
    Py_XDECREF(result);
    return attr_get_int(stream, &STREAM_CLASS, LENGTH);
}

/* Choose the new ID and return the node to append to, starting one if the last is full. Return NULL if the handler must
 * decline. */
static PyObject *get_tail_node(const Call *call, const Request *r, PyObject *stream, XaddArgs *args) {
    PyObject *nodes = attr_get(stream, &STREAM_CLASS, NODES);
    Py_ssize_t last = PyList_GET_SIZE(nodes) - 1;
    StreamId id;
    if (last < 0 || !array_layout_matches() || !is_instance_of(&NODE_CLASS, PyList_GET_ITEM(nodes, last))) return NULL;
    if (!id_from_python(attr_get(stream, &STREAM_CLASS, LAST_ID), &id)
        || !choose_id(call, r->argv + args->id_index, id, &args->id))
        return NULL;
    PyObject *node = PyList_GET_ITEM(nodes, last);
    int64_t head = PyBytes_GET_SIZE(attr_get(node, &NODE_CLASS, HEAD)),
            body = PyByteArray_GET_SIZE(attr_get(node, &NODE_CLASS, BODY));
    int64_t entries = array_size(attr_get(node, &NODE_CLASS, OFFSETS));
    int64_t count = attr_get_int(node, &NODE_CLASS, COUNT), deleted = attr_get_int(node, &NODE_CLASS, DELETED);
    return node_has_space(call->limits, args, entries, count, deleted, head, body) ? node
                                                                                   : begin_node(r, args, stream, node);
}

/* Append an entry to a stream that is a Python object, trim it, and reply. */
static int add_to_object(Call *call, Request *r, PyObject *stream, XaddArgs *args) {
    StreamId first;
    size_t size;
    PyObject *node = reserve_reply_space(call, r, args) ? get_tail_node(call, r, stream, args) : NULL;
    if (!node || !id_from_python(attr_get(node, &NODE_CLASS, NODE_FIRST), &first)) return DECLINED;
    Slice head = bytes_as_slice(attr_get(node, &NODE_CLASS, HEAD));
    const char *entry = encode_entry(r, args, first, head.data, head.size, &size);
    int64_t length = attr_get_int(stream, &STREAM_CLASS, LENGTH) + 1;
    PyObject *objects[] = {id_to_python(args->id), PyLong_FromLongLong(length),
                           PyLong_FromLongLong(attr_get_int(stream, &STREAM_CLASS, ADDED) + 1),
                           PyLong_FromLongLong(attr_get_int(node, &NODE_CLASS, COUNT) + 1)};
    if (!check_all_created(objects, 4)) return DECLINED;
    if (!entry || !append_entry(node, entry, size)) {
        for (int i = 0; i < 4; i++) Py_DECREF(objects[i]);
        return DECLINED;
    }
    if (length == 1) attr_set(stream, &STREAM_CLASS, FIRST_ID, Py_NewRef(objects[0]));
    attr_set(stream, &STREAM_CLASS, LAST_ID, objects[0]);
    attr_set(stream, &STREAM_CLASS, LENGTH, objects[1]);
    attr_set(stream, &STREAM_CLASS, ADDED, objects[2]);
    attr_set(node, &NODE_CLASS, COUNT, objects[3]);
    call->changes = 1;
    return reply_and_propagate(call, r, args, trim_stream(call, stream, args, length));
}

/* Commands -------------------------------------------------------------------------------------------------------------- */

/* Fast path for XADD, with or without MAXLEN. Declines for NOMKSTREAM, MINID, LIMIT and other options, for IDs of the
 * form ms-*, and if a packed stream would outgrow its form or be trimmed. */
static int xadd_command(Call *call, Request *r) {
    uint64_t *bucket;
    XaddArgs args;
    if (r->argc < 5 || !parse_xadd(r, &args) || !find_for_write(call, r, &bucket)) return DECLINED;
    if (!bucket || entry_kind(bucket_entry(*bucket)) == STREAM) return add_to_packed(call, r, bucket, &args);
    PyObject *stream = entry_instance(bucket_entry(*bucket), &STREAM_CLASS);
    return stream ? add_to_object(call, r, stream, &args) : DECLINED;
}

/* Fast path for XLEN. */
static int xlen_command(Call *call, Request *r) {
    uint64_t *bucket;
    PackedStream packed;
    if (r->argc != 2 || !find_for_read(call, r, &bucket)) return DECLINED;
    if (!bucket) return reply_integer(call, 0);
    Entry *e = bucket_entry(*bucket);
    if (entry_kind(e) == STREAM) {
        memcpy(&packed, entry_value(e), sizeof packed);
        return reply_integer(call, packed.count);
    }
    PyObject *stream = entry_instance(e, &STREAM_CLASS);
    return stream ? reply_integer(call, attr_get_int(stream, &STREAM_CLASS, LENGTH)) : DECLINED;
}

const HandlerSpec STREAM_HANDLERS[] = {{"XADD", xadd_command, 1}, {"XLEN", xlen_command, 0}, {0}};
