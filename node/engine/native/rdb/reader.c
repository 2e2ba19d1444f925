/* Keys out of an RDB into their tables: rdb.h. Whatever is odd, wrong or cut short is left to Python, which says what it is. */
#include "rdb/rdb.h"
#include "commands/doubles.h"
#include "rdb/listpack.h"
#include "store/packed_sequence.h"

enum { HASH_FIELDS_MAX = 512, ZSET_MEMBERS_MAX = 256, ZSET_NAMES_MAX = 16384, LIST_BYTES_MAX = 8192, HASH_BYTES_MAX = 32768 };

/* Names that may not come twice: their hashes. Two that are the same are for Python to look at. */
static uint64_t names[HASH_FIELDS_MAX], seen[2 * HASH_FIELDS_MAX];

static int all_differ(size_t count) {
    if (count <= 8) {
        for (size_t i = 1; i < count; i++)
            for (size_t j = 0; j < i; j++) if (names[i] == names[j]) return 0;
        return 1;
    }
    size_t room = 32;
    while (room < 2 * count) room *= 2;
    memset(seen, 0, room * sizeof *seen);
    for (size_t i = 0; i < count; i++) {
        uint64_t name = names[i] | 1;
        size_t at = (name >> 8) & (room - 1);
        for (; seen[at]; at = (at + 1) & (room - 1)) if (seen[at] == name) return 0;
        seen[at] = name;
    }
    return 1;
}

/* Collections, as their entries hold them (packed.h), in `value`. False when Python has to do it ------------------------- */

static Buffer value;

static int add_marked(char mark, const Text *text) {
    char *to = buffer_room(&value, text->size + 2);
    if (!to) return 0;
    *to = mark;
    memcpy(to + 1, text->at, text->size);
    value.size += text->size + 1;
    return 1;
}

static int take_hash(const Text *packed, const Limits *limits) {
    Pack pack;
    Text text;
    if (!pack_open(&pack, packed)) return 0;
    while (pack_next(&pack, &text)) {
        size_t place = (size_t)pack.count - 1;
        if ((int64_t)text.size > limits->hash_value || place >= 2 * HASH_FIELDS_MAX) return 0;
        for (size_t i = 0; i < text.size; i++) {
            uint8_t byte = (uint8_t)text.at[i];
            if (byte >= 0xc0 && (byte < 0xc2 || byte == 0xff)) return 0;        /* it would be escaped */
        }
        if (!(place & 1)) names[place / 2] = hash_of(text.at, text.size);
        if (!add_marked(place & 1 ? (char)0xc0 : (char)0xc1, &text)) return 0;
    }
    if (!pack_is_read(&pack) || pack.count & 1 || pack.count / 2 > limits->hash_entries) return 0;
    value.at[value.size++] = (char)0xc1;
    return value.size <= HASH_BYTES_MAX && all_differ((size_t)pack.count / 2);
}

static int take_set(const Text *packed, const Limits *limits) {
    Pack pack;
    Text text;
    if (!pack_open(&pack, packed)) return 0;
    while (pack_next(&pack, &text)) {
        if (pack.count > HASH_FIELDS_MAX || memchr(text.at, 0, text.size)) return 0;
        names[pack.count - 1] = hash_of(text.at, text.size);
        if (!add_marked(0, &text)) return 0;
    }
    if (!pack_is_read(&pack) || pack.count > limits->set_entries) return 0;
    value.at[value.size++] = 0;
    return all_differ((size_t)pack.count);
}

static int take_intset(const Text *data, const Limits *limits) {
    uint32_t head[2];
    if (data->size < sizeof head) return 0;
    memcpy(head, data->at, sizeof head);
    uint32_t width = head[0], count = head[1];
    if ((width != 2 && width != 4 && width != 8) || !count || count > limits->set_intset) return 0;
    if (data->size != sizeof head + (size_t)width * count || !buffer_room(&value, data->size)) return 0;
    int64_t before = 0;
    for (const char *at = data->at + sizeof head, *end = data->at + data->size; at < end; at += width) {
        int64_t number = 0;
        memcpy((char *)&number + 8 - width, at, width);
        number >>= 8 * (8 - width);
        if (at > data->at + sizeof head && number <= before) return 0;
        before = number;
    }
    value.at[0] = width == 2 ? 'h' : width == 4 ? 'i' : 'q';
    memcpy(value.at + 1, data->at + sizeof head, data->size - sizeof head);
    value.size = 1 + data->size - sizeof head;
    return 1;
}

static int take_list(const Text *packed, const Limits *limits) {
    Pack pack;
    Text text;
    int64_t size = LISTPACK_AROUND, size_max, count_max;
    if (!pack_open(&pack, packed) || !buffer_room(&value, 8)) return 0;
    value.size = 8;
    while (pack_next(&pack, &text)) {
        if (memchr(text.at, 0, text.size) || value.size + text.size > LIST_BYTES_MAX + 8 || !add_marked(0, &text)) return 0;
        size += (int64_t)listpack_text_size(text.at, text.size);
    }
    listpack_room(limits->list_size, &size_max, &count_max);
    if (!pack_is_read(&pack) || size > size_max || pack.count > count_max) return 0;
    value.at[value.size++] = 0;
    uint32_t numbers[2] = {(uint32_t)pack.count, (uint32_t)size};
    memcpy(value.at, numbers, sizeof numbers);
    return value.size <= LIST_BYTES_MAX + 8;
}

static int comes_before(const char *one, size_t one_size, const char *other, size_t other_size) {
    int order = memcmp(one, other, one_size < other_size ? one_size : other_size);
    return order ? order < 0 : one_size < other_size;
}

static int take_zset(const Text *packed, const Limits *limits) {
    static double scores[ZSET_MEMBERS_MAX];
    static Buffer members;
    Pack pack;
    Text member;
    const char *before = NULL;              /* the member before this one */
    size_t before_size = 0;
    uint32_t count = 0;
    int narrow = 1;
    members.size = 0;
    if (!pack_open(&pack, packed) || !buffer_room(&members, 3 * packed->size)) return 0;     /* No text is three times its element. */
    char *names_to = members.at;
    while (pack_next(&pack, &member)) {
        if (count == ZSET_MEMBERS_MAX || memchr(member.at, 0, member.size)) return 0;
        names[count] = hash_of(member.at, member.size);
        *names_to++ = 0;
        memcpy(names_to, member.at, member.size);
        double *number = scores + count;
        if (!pack_item(&pack)) return 0;
        if (pack.is_number) *number = (double)pack.number;
        else if (!read_double(pack.text.at, pack.text.size, number) || *number != *number) return 0;
        if (!*number) *number = 0;                                          /* a listpack holds no -0 */
        narrow &= (double)(float)*number == *number;
        if (count && (number[-1] > *number || (number[-1] == *number
            && !comes_before(before, before_size, names_to, member.size)))) return 0;
        before = names_to;
        before_size = member.size;
        names_to += member.size;
        count++;
    }
    members.size = (size_t)(names_to - members.at);
    if (!pack_is_read(&pack) || count > limits->zset_entries || members.size + 1 > ZSET_NAMES_MAX || !all_differ(count)) return 0;
    uint32_t head = narrow ? count | NARROW : count;
    if (!buffer_room(&value, 4 + 8 * (size_t)count + members.size + 1)) return 0;
    memcpy(value.at, &head, 4);
    char *to = value.at + 4;
    for (uint32_t i = 0; i < count; i++, to += narrow ? 4 : 8) {
        float number = (float)scores[i];
        if (narrow) memcpy(to, &number, 4);
        else memcpy(to, scores + i, 8);
    }
    memcpy(to, members.at, members.size);
    to[members.size] = 0;
    value.size = (size_t)(to - value.at) + members.size + 1;
    return 1;
}

/* Keys --------------------------------------------------------------------------------------------------------------- */

/* The value behind its tag: what its entry holds, and of which kind that is. -1 when Python has to read it. */
static int take_value(unsigned tag, Input *in, const Limits *limits, Text *data) {
    static Buffer made;
    static int64_t number;
    value.size = 0;
    if (tag == RDB_STRING) {
        int is_number = rdb_read_number(in, &number);
        if (!is_number && (!rdb_read_string(in, data, &made) || data->size > TEXT_MAX)) return -1;
        if (!is_number && !read_number(data->at, data->size, &number)) return TEXT;
        *data = (Text){(const char *)&number, sizeof number};
        return NUMBER;
    }
    if (tag == RDB_STREAM) {
        if (!rdb_read_stream(in, &value)) return -1;
        *data = (Text){value.at, value.size};
        return STREAM;
    }
    if (tag == RDB_LIST && !(input_has(in, 2) && *in->at++ == 1 && *in->at++ == 2)) return -1;       /* one node, a listpack */
    if (tag < RDB_INTSET || (tag > RDB_INTSET && tag < RDB_HASH) || tag > RDB_SET || !rdb_read_string(in, data, &made)) return -1;
    int kind = tag == RDB_HASH && take_hash(data, limits) ? HASH
        : tag == RDB_SET && take_set(data, limits) ? SET
        : tag == RDB_INTSET && take_intset(data, limits) ? INTSET
        : tag == RDB_LIST && take_list(data, limits) ? LIST
        : tag == RDB_ZSET && take_zset(data, limits) ? ZSET : -1;
    *data = (Text){value.at, value.size};
    return kind;
}

/* What stands before a key: its deadline, and when it was used or how often, of which the policy in force takes its part. Whether
 * the key itself follows. */
static int read_facts(Input *in, const Slots *slots, int64_t *deadline, uint32_t *clock) {
    for (; input_has(in, 10); ) {
        uint64_t idle;
        if (*in->at == RDB_EXPIRES) {
            memcpy(deadline, in->at + 1, 8);
            if (*deadline < 0) return 0;
            in->at += 9;
        } else if (*in->at == RDB_FREQUENCY) {
            if (slots->growth) *clock = (slots->clock & 0xffff00) | in->at[1];
            in->at += 2;
        } else if (*in->at == RDB_IDLE) {
            in->at++;
            if (!rdb_read_length(in, &idle)) return 0;
            if (slots->growth || !slots->clock) continue;
            *clock = (slots->clock - (uint32_t)(idle < 0xffffff ? idle : 0xffffff)) & 0xffffff;
            if (!*clock) *clock = 1;
        } else return 1;
    }
    return input_has(in, 1);
}

const char *rdb_read(Slots *slots, const Limits *limits, const char *at, const char *end, int64_t now_ms, int64_t *keys) {
    static Buffer made;
    Input in = {(const uint8_t *)at, (const uint8_t *)end};
    for (;; ++*keys) {
        const char *start = (const char *)in.at;
        int64_t deadline = -1;
        uint32_t clock = 0;
        Text key, data;
        if (!read_facts(&in, slots, &deadline, &clock) || (deadline >= 0 && now_ms >= 0 && deadline <= now_ms)) return start;
        unsigned tag = *in.at++;
        if (tag > RDB_SET || !rdb_read_string(&in, &key, &made)) return start;
        int kind = take_value(tag, &in, limits, &data);
        if (kind < 0) return start;
        Table *table = slots_table(slots, key.at, key.size);
        uint64_t hash = hash_of(key.at, key.size);
        if (table_find(table, hash, key.at, key.size)) return start;
        Entry *e = entry_make(key.at, key.size, (unsigned)kind, data.size, deadline);
        if (!e) return start;
        memcpy(entry_value(e), data.at, data.size);
        entry_set_clock(e, clock);
        if (table_put(slots, table, hash, e)) {
            entry_release(e);
            return start;
        }
    }
}
