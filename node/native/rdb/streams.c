/* Small streams, and the nodes of large ones, in RDB. rdb/rdb.h declares the functions, and
 * node/persistence/encodings/streams.py defines the format. */
#include "rdb/rdb.h"
#include "rdb/listpack.h"
#include "store/packed_stream.h"

enum { ID_BYTES = 16, COUNTERS_MAX = 2 * LISTPACK_INT_MAX, ENTRY_OVERHEAD = 4 };

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Append an ID as two lengths. Return false if out of memory. */
static bool write_id(Buffer *out, const uint64_t id[2]) {
    return rdb_write_length(out, id[1]) && rdb_write_length(out, id[0]);
}

/* Return the number of elements in the listpack of a node. */
static int64_t count_node_elements(const StreamNodeParts *node) {
    const uint8_t *head = (const uint8_t *)node->head.data;
    int64_t fields = listpack_read_trusted_int(&head), count = fields + ENTRY_OVERHEAD;
    for (size_t pos = 0; pos < node->offsets.size; pos += 4) {
        const uint8_t *ptr = (const uint8_t *)node->body.data + load4(node->offsets.data + pos);
        if (listpack_read_trusted_int(&ptr) & STREAM_ENTRY_SAME_FIELDS) {
            count += fields + ENTRY_OVERHEAD;
            continue;
        }
        listpack_read_trusted_int(&ptr); /* the two parts of the ID */
        listpack_read_trusted_int(&ptr);
        count += 1 + 2 * listpack_read_trusted_int(&ptr) + ENTRY_OVERHEAD;
    }
    return count;
}

/* Describe the node of the packed stream `p`, whose head and body are at `head`. */
static StreamNodeParts describe_node(const PackedStream *p, const char *head, const char *offsets) {
    return (StreamNodeParts){{p->node_first[0], p->node_first[1]},
                             {head, p->head},
                             {head + p->head, p->body},
                             {offsets, 4 * (size_t)p->entries},
                             p->count,
                             p->deleted,
                             p->start};
}

bool rdb_write_stream_node(Buffer *out, const StreamNodeParts *node, size_t compress_max) {
    static Buffer scratch = SCRATCH_BUFFER;
    char *from = buffer_reserve(&scratch, LISTPACK_OVERHEAD + COUNTERS_MAX + node->head.size + node->body.size);
    if (!from) return false;
    char *to = listpack_write_int(listpack_write_int(from + 6, node->count), node->deleted);
    memcpy(to, node->head.data, node->head.size);
    to += node->head.size;
    memcpy(to, node->body.data, node->body.size);
    to += node->body.size;
    *to++ = (char)0xff;
    uint32_t size = (uint32_t)(to - from);
    int64_t count = count_node_elements(node);
    memcpy(from, &size, 4);
    memcpy(from + 4, &(uint16_t){(uint16_t)(count < 0xffff ? count : 0xffff)}, 2);
    char key[ID_BYTES];
    for (int byte = 0; byte < ID_BYTES; byte++) key[byte] = (char)(node->first[byte < 8] >> 8 * (7 - byte % 8));
    return rdb_write_string(out, key, sizeof key, 0) && rdb_write_string(out, from, size, compress_max);
}

int rdb_write_stream(Buffer *out, const char *packed, const RdbOptions *options) {
    PackedStream p;
    memcpy(&p, packed, sizeof p);
    StreamNodeParts node = describe_node(&p, packed + sizeof p, packed + sizeof p + p.head + p.body);
    int node_count = p.count ? 1 : 0; /* see `_list_saved_nodes` */
    int failed = !rdb_write_length(out, (uint64_t)node_count)
                 || (node_count && !rdb_write_stream_node(out, &node, options->compress_max))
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
static inline __attribute__((always_inline)) int read_integer_element(ListpackReader *reader, int64_t *number) {
    int found = listpack_next(reader) && reader->is_integer;
    *number = reader->number;
    return found;
}

/* Skip `count` elements. Return false if there are fewer. */
static inline __attribute__((always_inline)) int skip_elements(ListpackReader *reader, int64_t count) {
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
    previous_id[0] = id[0];
    previous_id[1] = id[1];
    if (flags & STREAM_ENTRY_DELETED) p->deleted++;
    else if (!p->count++) p->start = p->entries;
    p->entries++;
    return 1;
}

/* The offset of each entry in the body of the node that was read last, in 4 bytes. */
static Buffer offsets = SCRATCH_BUFFER;

/* Call read_entry up to the end of a node, and fill in `offsets`. */
static int read_entries(ListpackReader *node_reader, PackedStream *p, int64_t fields, uint64_t previous_id[2]) {
    ListpackReader reader = {.pos = node_reader->pos, .end = node_reader->end}; /* a copy can stay in registers */
    uint32_t *offset = (uint32_t *)(void *)offsets.data;
    while (reader.pos < reader.end) {
        *offset++ = (uint32_t)(reader.pos - node_reader->pos);
        if (!read_entry(&reader, p, fields, previous_id)) return 0;
    }
    node_reader->pos = reader.pos;
    node_reader->count += reader.count;
    return 1;
}

/* Read and validate a node, and fill in the zeroed *p and `offsets`. Sets *head, which the body follows, and which is valid
 * until the next call. `previous_id` ends up as the ID of the last entry. */
static int read_node(RdbInput *in, PackedStream *p, const uint8_t **head, uint64_t previous_id[2]) {
    static Buffer scratch = SCRATCH_BUFFER;
    ListpackReader reader;
    Slice key, listpack;
    int64_t count, deleted, fields, end;
    if (!rdb_read_string(in, &key, &scratch) || key.size != ID_BYTES) return 0;
    for (int byte = 0; byte < ID_BYTES; byte++)
        p->node_first[byte < 8] = p->node_first[byte < 8] << 8 | (uint8_t)key.data[byte];
    /* An entry is longer than its offset. */
    if (!rdb_read_string(in, &listpack, &scratch) || !buffer_reserve(&offsets, listpack.size)) return 0;
    if (!listpack_open(&reader, &listpack) || !read_integer_element(&reader, &count)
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
    if (!read_entries(&reader, p, fields, previous_id)) return 0;
    return listpack_is_complete(&reader) && p->count && count == p->count && deleted == p->deleted;
}

bool rdb_read_stream_node(RdbInput *in, uint64_t last_id[2], StreamNodeParts *node) {
    PackedStream p = {.head = 0};
    const uint8_t *head;
    uint64_t last_stored[2] = {0, 0};
    if (!read_node(in, &p, &head, last_stored) || !is_id_greater(p.node_first, last_id)) return false;
    memcpy(last_id, last_stored, sizeof last_stored);
    *node = describe_node(&p, (const char *)head, offsets.data);
    return true;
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
    uint64_t nodes, length, groups, last_stored[2] = {0, 0};
    PackedStream p = {.head = 0};
    const uint8_t *head;
    if (!rdb_read_length(in, &nodes) || nodes != 1 || !read_node(in, &p, &head, last_stored)) return 0;
    if (!rdb_read_length(in, &length) || length != p.count || !read_id(in, p.last) || !read_id(in, p.first)) return 0;
    if (is_id_greater(last_stored, p.last)) return 0;
    if (!read_id(in, p.deleted_max) || !rdb_read_length(in, &p.added) || !rdb_read_length(in, &groups) || groups) return 0;
    if (tag >= RDB_STREAM_8_6 && !read_unused_producers(in)) return 0;
    size_t elements = (size_t)p.head + p.body, total = sizeof p + elements + 4 * (size_t)p.entries;
    packed->size = 0;
    if (total > STREAM_PACKED_MAX || !buffer_reserve(packed, total)) return 0;
    memcpy(packed->data, &p, sizeof p);
    memcpy(packed->data + sizeof p, head, elements);
    memcpy(packed->data + sizeof p + elements, offsets.data, 4 * (size_t)p.entries);
    packed->size = total;
    return 1;
}
