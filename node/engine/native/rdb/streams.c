/* Small streams in an RDB: rdb.h. node/persistence/encodings/streams.py defines the bytes. */
#include "rdb/rdb.h"
#include "rdb/listpack.h"
#include "store/packed_stream.h"

enum { ID_BYTES = 16, COUNTERS_MAX = 2 * LISTPACK_NUMBER_MAX, ENTRY_AROUND = 4 };

/* Writing ------------------------------------------------------------------------------------------------------------ */

static int add_id(Buffer *out, const uint64_t id[2]) { return rdb_add_length(out, id[1]) || rdb_add_length(out, id[0]); }

/* A node's key: its first id, the highest byte first. */
static void write_key(char *to, const uint64_t id[2]) {
    for (int byte = 0; byte < ID_BYTES; byte++) to[byte] = (char)(id[byte < 8] >> 8 * (7 - (byte & 7)));
}

int rdb_write_stream(Buffer *out, const char *packed, const RdbForm *form) {
    static Buffer node;
    Packed p;
    memcpy(&p, packed, sizeof p);
    node.size = 0;
    size_t elements = (size_t)p.head + p.body;
    char *from = buffer_room(&node, LISTPACK_AROUND + COUNTERS_MAX + elements), *to;
    if (!from) return -1;
    to = listpack_number(listpack_number(from + 6, p.count), p.deleted);
    memcpy(to, packed + sizeof p, elements);
    to += elements;
    *to++ = (char)0xff;
    Text whole = {from, (size_t)(to - from)};
    uint32_t size = (uint32_t)whole.size;
    memcpy(from, &size, 4);
    memset(from + 4, 0xff, 2);
    Pack pack;
    if (!pack_open(&pack, &whole)) return 0;
    while (pack_item(&pack));
    if (!pack_is_read(&pack)) return 0;
    uint16_t count = (uint16_t)(pack.count < 0xffff ? pack.count : 0xffff);
    memcpy(from + 4, &count, 2);
    char key[ID_BYTES];
    write_key(key, p.node_first);
    int failed = rdb_add_length(out, 1) || rdb_add_string(out, key, sizeof key, 0)
        || rdb_add_string(out, whole.at, whole.size, form->compress) || rdb_add_length(out, p.count) || add_id(out, p.last)
        || add_id(out, p.first) || add_id(out, p.deleted_max) || rdb_add_length(out, p.added) || rdb_add_length(out, 0);
    return failed ? -1 : 1;
}

/* Reading ------------------------------------------------------------------------------------------------------------ */

static int read_id(Input *in, uint64_t id[2]) { return rdb_read_length(in, &id[1]) && rdb_read_length(in, &id[0]); }

static int is_above(const uint64_t one[2], const uint64_t other[2]) {
    return one[1] > other[1] || (one[1] == other[1] && one[0] > other[0]);
}

/* The next element if it is a number. */
static int next_number(Pack *pack, int64_t *number) {
    int found = pack_item(pack) && pack->is_number;
    *number = pack->number;
    return found;
}

static int skip(Pack *pack, int64_t count) {
    for (; count; count--) if (!pack_item(pack)) return 0;
    return 1;
}

/* One entry, which has to come behind the one before it. */
static int read_entry(Pack *pack, Packed *p, int64_t fields, uint64_t before[2]) {
    int64_t flags, ms, sequence, elements = fields + 3, announced;
    const uint8_t *start = pack->at;
    if (!next_number(pack, &flags) || flags < 0 || flags > 3 || *start != flags) return 0;
    if (!next_number(pack, &ms) || !next_number(pack, &sequence)) return 0;
    if (!(flags & ENTRY_SAME_FIELDS)) {
        if (!next_number(pack, &fields) || fields < 1 || fields > PACKED_MAX) return 0;
        fields *= 2;
        elements = fields + ENTRY_AROUND;
    }
    if (!skip(pack, fields) || !next_number(pack, &announced) || announced != elements) return 0;
    uint64_t id[2] = {p->node_first[0] + (uint64_t)sequence, p->node_first[1] + (uint64_t)ms};
    if (p->entries ? !is_above(id, before) : is_above(p->node_first, id)) return 0;
    memcpy(before, id, sizeof id);
    if (flags & ENTRY_DELETED) p->deleted++;
    else if (!p->count++) p->start = p->entries;
    p->entries++;
    return 1;
}

/* A node: its counters, its fields, its entries. Their places go to `places`. */
static int read_node(const Text *listpack, Packed *p, const uint8_t **head, uint32_t *places) {
    Pack pack;
    int64_t count, deleted, fields, end;
    uint64_t before[2] = {0, 0};
    if (!pack_open(&pack, listpack) || !next_number(&pack, &count) || !next_number(&pack, &deleted)) return 0;
    *head = pack.at;
    if (!next_number(&pack, &fields) || fields < 1 || fields > PACKED_MAX || !skip(&pack, fields)) return 0;
    if (!next_number(&pack, &end) || end) return 0;
    const uint8_t *body = pack.at;
    p->head = (uint32_t)(body - *head);
    p->body = (uint32_t)(pack.end - body);
    while (pack.at < pack.end) {
        if (p->entries == PACKED_MAX / 4) return 0;
        places[p->entries] = (uint32_t)(pack.at - body);
        if (!read_entry(&pack, p, fields, before)) return 0;
    }
    return pack_is_read(&pack) && p->count && count == p->count && deleted == p->deleted;
}

int rdb_read_stream(Input *in, Buffer *packed) {
    static Buffer made, made_key;
    static uint32_t places[PACKED_MAX / 4];
    uint64_t nodes, length, groups;
    Packed p = {.head = 0};
    Text key, listpack;
    const uint8_t *head;
    if (!rdb_read_length(in, &nodes) || nodes != 1 || !rdb_read_string(in, &key, &made_key) || key.size != ID_BYTES) return 0;
    for (int byte = 0; byte < ID_BYTES; byte++) p.node_first[byte < 8] = p.node_first[byte < 8] << 8 | (uint8_t)key.at[byte];
    if (!rdb_read_string(in, &listpack, &made) || listpack.size > PACKED_MAX || !read_node(&listpack, &p, &head, places)) return 0;
    if (!rdb_read_length(in, &length) || length != p.count || !read_id(in, p.last) || !read_id(in, p.first)) return 0;
    if (!read_id(in, p.deleted_max) || !rdb_read_length(in, &p.added) || !rdb_read_length(in, &groups) || groups) return 0;
    size_t elements = (size_t)p.head + p.body, all = sizeof p + elements + 4 * (size_t)p.entries;
    packed->size = 0;
    if (all > PACKED_MAX || !buffer_room(packed, all)) return 0;
    memcpy(packed->at, &p, sizeof p);
    memcpy(packed->at + sizeof p, head, elements);
    memcpy(packed->at + sizeof p + elements, places, 4 * (size_t)p.entries);
    packed->size = all;
    return 1;
}
