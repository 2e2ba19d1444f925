/* Streams: adding entries, and their number. node/commands/streams.py defines the commands, node/types/stream.py and stream_node.py
 * the value.
 *
 * A small stream, one node without groups, is packed: a Packed, then the node's head, its body, and where each entry begins in the
 * body, 4 bytes each. A bigger one is a Stream, whose last node grows here; where one begins, or entries go, Python's methods are
 * called: once in a hundred requests. */
#include "bridge/pyarray.h"
#include "bridge/pyclass.h"
#include "rdb/listpack.h"
#include "store/packed_stream.h"

typedef unsigned __int128 Id;       /* ms * 2^64 + sequence, as in node/types/stream_id.py */
#define ID_MAX (~(Id)0)
#define NODE_BYTES_MAX (1ll << 30)
#define COUNTERS_MAX 40

enum { NODES, START, LENGTH, LAST_ID, FIRST_ID, ADDED };
static Class STREAM_CLASS = {"hashslot.node.types.stream", "Stream", {"_nodes", "_start", "length", "last_id", "first_id", "entries_added"}, 0, {0}};
enum { NODE_FIRST, FIELDS, HEAD, COUNT, DELETED, BODY, OFFSETS, SHOWN };
static Class NODE_CLASS = {
    "hashslot.node.types.stream_node", "StreamNode", {"first", "fields", "head", "count", "deleted", "body", "offsets", "rendered"}, 0, {0}
};

/* Ids ---------------------------------------------------------------------------------------------------------------- */

static Id id_of(const uint64_t parts[2]) { return (Id)parts[1] << 64 | parts[0]; }

static int read_id(PyObject *number, Id *id) {
#if PY_VERSION_HEX >= 0x030d0000
    return PyLong_AsNativeBytes(number, id, sizeof *id, Py_ASNATIVEBYTES_LITTLE_ENDIAN | Py_ASNATIVEBYTES_UNSIGNED_BUFFER) <= (Py_ssize_t)sizeof *id;
#else
    return !_PyLong_AsByteArray((PyLongObject *)number, (unsigned char *)id, sizeof *id, 1, 0);
#endif
}
static PyObject *make_id(Id id) { return _PyLong_FromByteArray((unsigned char *)&id, sizeof id, 1, 0); }

/* An unsigned number of at most 18 digits. Returns what stands behind it; NULL when there is none. */
static const char *read_part(const char *at, const char *end, uint64_t *part) {
    const char *from = at;
    for (*part = 0; at < end && *at >= '0' && *at <= '9'; at++) *part = *part * 10 + (uint64_t)(*at - '0');
    return at > from && at - from <= 18 ? at : NULL;
}

/* The id that a new entry gets: that in `text`, or for "*" one of this time. False when it can not have one, and for odd texts. */
static int choose_id(const Call *call, const Text *text, Id last, Id *id) {
    uint64_t ms, sequence = 0;
    if (last == ID_MAX) return 0;
    if (text->size == 1 && *text->at == '*') {
        *id = (Id)(uint64_t)call->now_ms << 64;
        if (*id <= last) *id = last + 1;
        return (int64_t)(*id >> 64) >= 0 && (int64_t)*id >= 0;
    }
    const char *end = text->at + text->size, *at = read_part(text->at, end, &ms);
    if (at && at < end && *at == '-') at = read_part(at + 1, end, &sequence);
    *id = (Id)ms << 64 | sequence;
    return at == end && *id > last;
}

static size_t write_id(char *to, Id id) {
    size_t size = (size_t)write_number(to, (int64_t)(id >> 64));
    to[size++] = '-';
    return size + (size_t)write_number(to + size, (int64_t)id);
}

/* An entry to be added ----------------------------------------------------------------------------------------------- */

/* What a request adds. The id stands at r->argv[at], fields and values behind it. most: MAXLEN, -1 without it; it stands before the id.
 * whole: "~" was given. */
typedef struct {
    int at, fields, whole;
    int64_t most, bytes;            /* bytes: of all fields and values */
    Id id;
} Added;

static int read_request(const Request *r, Added *added) {
    *added = (Added){.at = 2, .most = -1};
    if (r->argc > 5 && is_word(r->argv + 2, "MAXLEN")) {
        char sign = r->argv[3].size == 1 ? *r->argv[3].at : 0;
        added->whole = sign == '~';
        added->at = sign == '~' || sign == '=' ? 5 : 4;
        const Text *most = r->argv + added->at - 1;
        if (!read_number(most->at, most->size, &added->most) || added->most < 0) return 0;
    }
    int texts = r->argc - added->at - 1;
    if (texts < 2 || texts % 2) return 0;
    added->fields = texts / 2;
    for (int i = added->at + 1; i < r->argc; i++) added->bytes += (int64_t)r->argv[i].size;
    return added->bytes <= NODE_BYTES_MAX;
}

/* What is being written, before it has a place. There is one: handlers run one at a time. */
static Buffer scratch;

/* A node's master entry without its counters: how many fields, the fields, 0. NULL without memory. */
static char *write_head(const Request *r, const Added *added, size_t *size) {
    scratch.size = 0;
    char *from = buffer_room(&scratch, (size_t)added->bytes + (size_t)(added->fields + 2) * LISTPACK_TEXT_AROUND);
    if (!from) return NULL;
    char *to = listpack_number(from, added->fields);
    for (int i = added->at + 1; i < r->argc; i += 2) to = listpack_text(to, r->argv[i].at, r->argv[i].size);
    to = listpack_number(to, 0);
    *size = (size_t)(to - from);
    return from;
}

/* The entry as it stands in a node that begins with `first` and has this head. NULL without memory. */
static char *write_entry(const Request *r, const Added *added, Id first, const char *head, size_t head_size, size_t *size) {
    size_t wanted;
    const char *own = write_head(r, added, &wanted);
    if (!own) return NULL;
    int same = wanted == head_size && !memcmp(own, head, wanted);
    scratch.size = 0;
    char *from = buffer_room(&scratch, (size_t)added->bytes + (size_t)(2 * added->fields + 5) * LISTPACK_TEXT_AROUND);
    if (!from) return NULL;
    char *to = listpack_number(from, same ? 2 : 0);
    to = listpack_number(to, (int64_t)((uint64_t)(added->id >> 64) - (uint64_t)(first >> 64)));
    to = listpack_number(to, (int64_t)((uint64_t)added->id - (uint64_t)first));
    if (!same) to = listpack_number(to, added->fields);
    for (int i = added->at + (same ? 2 : 1); i < r->argc; i += same ? 2 : 1) to = listpack_text(to, r->argv[i].at, r->argv[i].size);
    to = listpack_number(to, same ? added->fields + 3 : 2 * added->fields + 4);
    *size = (size_t)(to - from);
    return from;
}

/* Whether a node takes one more entry. head, body: its bytes. */
static int has_room(const Limits *limits, const Added *added, int64_t entries, int64_t count, int64_t deleted, int64_t head, int64_t body) {
    int64_t most = limits->stream_entries, bytes = limits->stream_bytes;
    if (most && entries >= most) return 0;
    if (body + head + added->bytes + COUNTERS_MAX < bytes) return 1;
    if (bytes <= 0 || bytes > NODE_BYTES_MAX) bytes = NODE_BYTES_MAX;
    int64_t counters = (int64_t)(listpack_number_size(count) + listpack_number_size(deleted));
    return LISTPACK_AROUND + counters + head + body + added->bytes < bytes;
}

/* Reply the id, and tell replicas the request with it, in words that trim to what this stream was trimmed to: `length`. */
static int tell(Call *call, const Request *r, const Added *added, int64_t length) {
    char id[44], reached[20];
    size_t size = write_id(id, added->id);
    int given = *r->argv[added->at].at != '*';
    if (!reply_text(call, id, size)) return DECLINED;
    if (!call->feeds || (given && !added->whole)) return DONE;
    if (told_begin(call, r->argc)) return DECLINED;
    for (int i = 0; i < r->argc; i++) {
        Text text = r->argv[i];
        if (i == added->at && !given) text = (Text){id, size};
        else if (i == 3 && added->whole) text = (Text){"=", 1};
        else if (i == 4 && added->whole) text = (Text){reached, (size_t)write_number(reached, length)};
        if (told_text(call, text.at, text.size)) return DECLINED;
    }
    return DONE;
}

/* Room for all that `tell` writes, so that it can come last. */
static int tell_later(Call *call, const Request *r, const Added *added) {
    size_t size = (size_t)added->bytes + r->argv[0].size + r->argv[1].size + 32 * (size_t)(r->argc + 4);
    return buffer_room(call->out, 80) && (!call->feeds || buffer_room(&call->told, size));
}

/* Packed streams ----------------------------------------------------------------------------------------------------- */

static int add_packed(Call *call, Request *r, uint64_t *at, Added *added) {
    Packed p = {.head = 0};
    const char *head = NULL;
    if (at) memcpy(&p, entry_value(word_entry(*at)), sizeof p);
    if (!choose_id(call, r->argv + added->at, id_of(p.last), &added->id)) return DECLINED;
    if (at) {
        head = entry_value(word_entry(*at)) + sizeof p;
        if (!has_room(call->limits, added, p.entries, p.count, p.deleted, p.head, p.body)) return DECLINED;
    }
    if (added->most >= 0 && p.count + 1 > added->most && !(added->whole && added->most)) return DECLINED;
    Packed made = p;
    made.last[0] = (uint64_t)added->id;
    made.last[1] = (uint64_t)(added->id >> 64);
    if (!at) memcpy(made.node_first, made.last, sizeof made.last);
    if (!p.count) memcpy(made.first, made.last, sizeof made.last);
    made.added++;
    made.count++;
    made.entries++;
    char own[PACKED_MAX];
    size_t size;
    if (!at) {
        if (added->bytes > PACKED_MAX / 2 || !(head = write_head(r, added, &size)) || size > sizeof own) return DECLINED;
        made.head = (uint32_t)size;
        head = memcpy(own, head, size);
    }
    const char *entry = write_entry(r, added, id_of(made.node_first), head, made.head, &size);
    if (!entry) return DECLINED;
    made.body += (uint32_t)size;
    size_t all = sizeof made + made.head + made.body + 4 * (size_t)made.entries;
    if (all > PACKED_MAX || !tell(call, r, added, made.count)) return DECLINED;
    Entry *before;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], at, STREAM, all, at ? entry_deadline(word_entry(*at)) : -1, &before);
    if (!to) return DECLINED;
    memcpy(to, &made, sizeof made);
    to += sizeof made;
    memcpy(to, head, made.head + p.body);
    memcpy(to + made.head + p.body, entry, size);
    to += made.head + made.body;
    if (at) memcpy(to, head + p.head + p.body, 4 * (size_t)p.entries);
    memcpy(to + 4 * (size_t)p.entries, &p.body, 4);
    if (before) entry_free(before);
    call->changes = 1;
    return DONE;
}

/* Streams that are objects ------------------------------------------------------------------------------------------- */

/* Put the bytes of an entry behind those of a node. False without memory, and nothing has changed. */
static int append_entry(PyObject *node, const char *entry, size_t size) {
    PyObject *body = slot_get(node, &NODE_CLASS, BODY), *offsets = slot_get(node, &NODE_CLASS, OFFSETS);
    PyObject *shown = slot_get(node, &NODE_CLASS, SHOWN);           /* a list while readers were shown something */
    Py_ssize_t before = PyByteArray_GET_SIZE(body), entries = array_size(offsets);
    uint32_t *offset = array_open(offsets, entries, 4);
    if (!offset) return 0;
    *offset = (uint32_t)before;
    if (PyList_CheckExact(shown) && PyList_Append(shown, Py_None)) shown = NULL;
    if (!shown || PyByteArray_Resize(body, before + (Py_ssize_t)size)) {
        PyErr_Clear();
        array_close(offsets, entries, 4);
        if (shown && PyList_CheckExact(shown)) Py_DECREF(list_take(shown, entries));
        return 0;
    }
    memcpy(PyByteArray_AS_STRING(body) + before, entry, size);
    return 1;
}

/* Let a node begin with what is to be added, behind one that is full. Its fields and head are those of that one where they can be. */
static PyObject *begin_node(const Request *r, const Added *added, PyObject *stream, PyObject *full) {
    size_t size;
    Text head = text_of(slot_get(full, &NODE_CLASS, HEAD));
    const char *own = write_head(r, added, &size);
    int same = own && size == head.size && !memcmp(own, head.at, size);
    PyObject *id = make_id(added->id), *fields = same ? Py_NewRef(slot_get(full, &NODE_CLASS, FIELDS)) : PyList_New(0), *node = NULL;
    for (int i = added->at + 1; fields && !same && i < r->argc; i += 2) {
        PyObject *field = PyBytes_FromStringAndSize(r->argv[i].at, (Py_ssize_t)r->argv[i].size);
        if (!field || PyList_Append(fields, field)) Py_CLEAR(fields);
        Py_XDECREF(field);
    }
    if (own && id && fields)
        node = same ? PyObject_CallFunctionObjArgs((PyObject *)NODE_CLASS.type, id, fields, slot_get(full, &NODE_CLASS, HEAD), NULL)
                    : PyObject_CallFunctionObjArgs((PyObject *)NODE_CLASS.type, id, fields, NULL);
    if (node && !call_method(stream, "_append_node", node)) Py_CLEAR(node);
    PyErr_Clear();
    Py_XDECREF(id);
    Py_XDECREF(fields);
    Py_XDECREF(node);       /* the stream has it */
    return node;
}

/* Remove what is beyond MAXLEN; the length that the stream has then. */
static int64_t trimmed(const Call *call, PyObject *stream, const Added *added, int64_t length) {
    if (added->most < 0 || length <= added->most) return length;
    PyObject *nodes = slot_get(stream, &STREAM_CLASS, NODES);
    int64_t first = slot_number(PyList_GET_ITEM(nodes, slot_number(stream, &STREAM_CLASS, START)), &NODE_CLASS, COUNT);
    if (added->whole && length - first < added->most) return length;
    int64_t entries = call->limits->stream_entries < 10000 ? call->limits->stream_entries : 10000;
    int64_t limit = !added->whole ? 0 : entries ? 100 * entries : 10000;
    PyObject *done = PyObject_CallMethod(stream, "trim_to_length", "LOL", added->most, added->whole ? Py_True : Py_False, limit);
    if (!done) PyErr_Clear();
    Py_XDECREF(done);
    return slot_number(stream, &STREAM_CLASS, LENGTH);
}

/* The last node of a stream, or another one that begins here because that is full; NULL when only Python can go on. */
static PyObject *node_for(const Call *call, const Request *r, PyObject *stream, Added *added) {
    PyObject *nodes = slot_get(stream, &STREAM_CLASS, NODES);
    Py_ssize_t last = PyList_GET_SIZE(nodes) - 1;
    Id id;
    if (last < 0 || !arrays_known() || !class_is(&NODE_CLASS, PyList_GET_ITEM(nodes, last))) return NULL;
    if (!read_id(slot_get(stream, &STREAM_CLASS, LAST_ID), &id) || !choose_id(call, r->argv + added->at, id, &added->id)) return NULL;
    PyObject *node = PyList_GET_ITEM(nodes, last);
    int64_t head = PyBytes_GET_SIZE(slot_get(node, &NODE_CLASS, HEAD)), body = PyByteArray_GET_SIZE(slot_get(node, &NODE_CLASS, BODY));
    int64_t entries = array_size(slot_get(node, &NODE_CLASS, OFFSETS));
    int64_t count = slot_number(node, &NODE_CLASS, COUNT), deleted = slot_number(node, &NODE_CLASS, DELETED);
    return has_room(call->limits, added, entries, count, deleted, head, body) ? node : begin_node(r, added, stream, node);
}

static int add_to_object(Call *call, Request *r, PyObject *stream, Added *added) {
    Id first;
    size_t size;
    PyObject *node = tell_later(call, r, added) ? node_for(call, r, stream, added) : NULL;
    if (!node || !read_id(slot_get(node, &NODE_CLASS, NODE_FIRST), &first)) return DECLINED;
    Text head = text_of(slot_get(node, &NODE_CLASS, HEAD));
    const char *entry = write_entry(r, added, first, head.at, head.size, &size);
    int64_t length = slot_number(stream, &STREAM_CLASS, LENGTH) + 1;
    PyObject *made[] = {make_id(added->id), PyLong_FromLongLong(length), PyLong_FromLongLong(slot_number(stream, &STREAM_CLASS, ADDED) + 1),
                        PyLong_FromLongLong(slot_number(node, &NODE_CLASS, COUNT) + 1)};
    if (!all_made(made, 4)) return DECLINED;
    if (!entry || !append_entry(node, entry, size)) {
        for (int i = 0; i < 4; i++) Py_DECREF(made[i]);
        return DECLINED;
    }
    if (length == 1) slot_put(stream, &STREAM_CLASS, FIRST_ID, Py_NewRef(made[0]));
    slot_put(stream, &STREAM_CLASS, LAST_ID, made[0]);
    slot_put(stream, &STREAM_CLASS, LENGTH, made[1]);
    slot_put(stream, &STREAM_CLASS, ADDED, made[2]);
    slot_put(node, &NODE_CLASS, COUNT, made[3]);
    call->changes = 1;
    return tell(call, r, added, trimmed(call, stream, added, length));
}

/* Commands ----------------------------------------------------------------------------------------------------------- */

static int xadd(Call *call, Request *r) {
    uint64_t *at;
    Added added;
    if (r->argc < 5 || !read_request(r, &added) || !find_to_write(call, r, &at)) return DECLINED;
    if (!at || entry_kind(word_entry(*at)) == STREAM) return add_packed(call, r, at, &added);
    PyObject *stream = entry_instance(word_entry(*at), &STREAM_CLASS);
    return stream ? add_to_object(call, r, stream, &added) : DECLINED;
}

static int xlen(Call *call, Request *r) {
    uint64_t *at;
    Packed packed;
    if (r->argc != 2 || !find_to_read(call, r, &at)) return DECLINED;
    if (!at) return reply_number(call, 0);
    Entry *e = word_entry(*at);
    if (entry_kind(e) == STREAM) {
        memcpy(&packed, entry_value(e), sizeof packed);
        return reply_number(call, packed.count);
    }
    PyObject *stream = entry_instance(e, &STREAM_CLASS);
    return stream ? reply_number(call, slot_number(stream, &STREAM_CLASS, LENGTH)) : DECLINED;
}

const Native STREAMS[] = {{"XADD", xadd, 1}, {"XLEN", xlen, 0}, {0}};
