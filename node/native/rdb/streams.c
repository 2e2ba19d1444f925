/* Small streams in RDB. rdb/rdb.h declares the functions, and node/persistence/encodings/streams.py defines the format. */
#include "rdb/rdb.h"
#include "rdb/listpack.h"
#include "store/packed_stream.h"

enum { ID_BYTES = 16, COUNTERS_MAX = 2 * LISTPACK_INT_MAX, ENTRY_OVERHEAD = 4 };

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Append an ID as two lengths. Return false if out of memory. */
static bool write_id(Buffer *out, const uint64_t id[2]) {
    return rdb_write_length(out, id[1]) && rdb_write_length(out, id[0]);
}

/* Write a node's key: its first ID in big-endian order. */
static void encode_node_key(char *to, const uint64_t id[2]) {
    for (int byte = 0; byte < ID_BYTES; byte++) to[byte] = (char)(id[byte < 8] >> 8 * (7 - (byte & 7)));
}

int rdb_write_stream(Buffer *out, const char *packed, const RdbOptions *options) {
    static Buffer node = SCRATCH_BUFFER;
    PackedStream p;
    memcpy(&p, packed, sizeof p);
    node.size = 0;
    size_t elements = (size_t)p.head + p.body;
    char *from = buffer_reserve(&node, LISTPACK_OVERHEAD + COUNTERS_MAX + elements), *to;
    if (!from) return -1;
    to = listpack_write_int(listpack_write_int(from + 6, p.count), p.deleted);
    memcpy(to, packed + sizeof p, elements);
    to += elements;
    *to++ = (char)0xff;
    Slice listpack = {from, (size_t)(to - from)};
    uint32_t size = (uint32_t)listpack.size;
    memcpy(from, &size, 4);
    memset(from + 4, 0xff, 2);
    ListpackReader reader;
    if (!listpack_open(&reader, &listpack)) return 0;
    while (listpack_next(&reader));
    if (!listpack_is_complete(&reader)) return 0;
    uint16_t count = (uint16_t)(reader.count < 0xffff ? reader.count : 0xffff);
    memcpy(from + 4, &count, 2);
    char key[ID_BYTES];
    encode_node_key(key, p.node_first);
    int failed = !rdb_write_length(out, 1) || !rdb_write_string(out, key, sizeof key, 0)
                 || !rdb_write_string(out, listpack.data, listpack.size, options->compress_max)
                 || !rdb_write_length(out, p.count) || !write_id(out, p.last) || !write_id(out, p.first)
                 || !write_id(out, p.deleted_max) || !rdb_write_length(out, p.added) || !rdb_write_length(out, 0);
    return failed ? -1 : 1;
}

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Read an ID that is stored as two lengths. */
static int read_id(RdbInput *in, uint64_t id[2]) { return rdb_read_length(in, &id[1]) && rdb_read_length(in, &id[0]); }

/* Return whether `id` is greater than `other`. */
static int is_id_greater(const uint64_t id[2], const uint64_t other[2]) {
    return id[1] > other[1] || (id[1] == other[1] && id[0] > other[0]);
}

/* Read the next element. Return false unless it is an integer. */
static int read_integer_element(ListpackReader *reader, int64_t *number) {
    int found = listpack_next(reader) && reader->is_integer;
    *number = reader->number;
    return found;
}

/* Skip `count` elements. Return false if there are fewer. */
static int skip_elements(ListpackReader *reader, int64_t count) {
    for (; count; count--)
        if (!listpack_next(reader)) return 0;
    return 1;
}

/* Validate one stream entry and count it in *p. Its ID must be greater than `previous_id`, which is then updated. */
static int read_entry(ListpackReader *reader, PackedStream *p, int64_t fields, uint64_t previous_id[2]) {
    int64_t flags, ms, sequence, elements = fields + 3, stored_count;
    const uint8_t *start = reader->pos;
    if (!read_integer_element(reader, &flags) || flags < 0 || flags > 3 || *start != flags) return 0;
    if (!read_integer_element(reader, &ms) || !read_integer_element(reader, &sequence)) return 0;
    if (!(flags & STREAM_ENTRY_SAME_FIELDS)) {
        if (!read_integer_element(reader, &fields) || fields < 1 || fields > STREAM_PACKED_MAX) return 0;
        fields *= 2;
        elements = fields + ENTRY_OVERHEAD;
    }
    if (!skip_elements(reader, fields) || !read_integer_element(reader, &stored_count) || stored_count != elements) return 0;
    uint64_t id[2] = {p->node_first[0] + (uint64_t)sequence, p->node_first[1] + (uint64_t)ms};
    if (p->entries ? !is_id_greater(id, previous_id) : is_id_greater(p->node_first, id)) return 0;
    memcpy(previous_id, id, sizeof id);
    if (flags & STREAM_ENTRY_DELETED) p->deleted++;
    else if (!p->count++) p->start = p->entries;
    p->entries++;
    return 1;
}

/* Validate a node's counters, fields and entries and fill *p. Sets *head and the offset of each entry in `offsets`.
 * `previous_id` ends up as the ID of the last entry. */
static int read_node(const Slice *listpack, PackedStream *p, const uint8_t **head, uint32_t *offsets,
                     uint64_t previous_id[2]) {
    ListpackReader reader;
    int64_t count, deleted, fields, end;
    if (!listpack_open(&reader, listpack) || !read_integer_element(&reader, &count)
        || !read_integer_element(&reader, &deleted))
        return 0;
    *head = reader.pos;
    if (!read_integer_element(&reader, &fields) || fields < 1 || fields > STREAM_PACKED_MAX
        || !skip_elements(&reader, fields))
        return 0;
    if (!read_integer_element(&reader, &end) || end) return 0;
    const uint8_t *body = reader.pos;
    p->head = (uint32_t)(body - *head);
    p->body = (uint32_t)(reader.end - body);
    while (reader.pos < reader.end) {
        if (p->entries == STREAM_PACKED_MAX / 4) return 0;
        offsets[p->entries] = (uint32_t)(reader.pos - body);
        if (!read_entry(&reader, p, fields, previous_id)) return 0;
    }
    return listpack_is_complete(&reader) && p->count && count == p->count && deleted == p->deleted;
}

/* Read the record of idempotent producers. Return false unless it has the default limits and has never been used. */
static int read_unused_producers(RdbInput *in) {
    static const uint64_t UNUSED[] = {IDMP_DURATION_S, IDMP_MESSAGES_MAX, 0, 0, 0};
    uint64_t number;
    for (size_t i = 0; i < sizeof UNUSED / sizeof *UNUSED; i++)
        if (!rdb_read_length(in, &number) || number != UNUSED[i]) return 0;
    return 1;
}

int rdb_read_stream(RdbInput *in, unsigned tag, Buffer *packed) {
    static Buffer scratch = SCRATCH_BUFFER, key_scratch = SCRATCH_BUFFER;
    static uint32_t offsets[STREAM_PACKED_MAX / 4];
    uint64_t nodes, length, groups, last_stored[2] = {0, 0};
    PackedStream p = {.head = 0};
    Slice key, listpack;
    const uint8_t *head;
    if (!rdb_read_length(in, &nodes) || nodes != 1 || !rdb_read_string(in, &key, &key_scratch) || key.size != ID_BYTES)
        return 0;
    for (int byte = 0; byte < ID_BYTES; byte++)
        p.node_first[byte < 8] = p.node_first[byte < 8] << 8 | (uint8_t)key.data[byte];
    if (!rdb_read_string(in, &listpack, &scratch) || listpack.size > STREAM_PACKED_MAX) return 0;
    if (!read_node(&listpack, &p, &head, offsets, last_stored)) return 0;
    if (!rdb_read_length(in, &length) || length != p.count || !read_id(in, p.last) || !read_id(in, p.first)) return 0;
    if (is_id_greater(last_stored, p.last)) return 0;
    if (!read_id(in, p.deleted_max) || !rdb_read_length(in, &p.added) || !rdb_read_length(in, &groups) || groups) return 0;
    if (tag >= RDB_STREAM_8_6 && !read_unused_producers(in)) return 0;
    size_t elements = (size_t)p.head + p.body, total = sizeof p + elements + 4 * (size_t)p.entries;
    packed->size = 0;
    if (total > STREAM_PACKED_MAX || !buffer_reserve(packed, total)) return 0;
    memcpy(packed->data, &p, sizeof p);
    memcpy(packed->data + sizeof p, head, elements);
    memcpy(packed->data + sizeof p + elements, offsets, 4 * (size_t)p.entries);
    packed->size = total;
    return 1;
}
