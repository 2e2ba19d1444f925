/* Keys on their way into an RDB: rdb.h. */
#include <stdlib.h>
#include "rdb/rdb.h"
#include "commands/doubles.h"
#include "rdb/listpack.h"
#include "store/packed.h"
#include "store/packed_sequence.h"

/* Listpacks ---------------------------------------------------------------------------------------------------------- */

enum { LISTPACK_HEAD = 6, LISTPACK_MANY = 0xffff };

static Buffer listpack;         /* the one that is being made; its room stays */

static int begin_listpack(void) {
    listpack.size = 0;
    if (!buffer_room(&listpack, LISTPACK_HEAD)) return -1;
    listpack.size = LISTPACK_HEAD;
    return 0;
}

static int add_element(const char *text, size_t size) {
    char *to = buffer_room(&listpack, size + LISTPACK_TEXT_AROUND);
    if (!to) return -1;
    listpack.size += (size_t)(listpack_text(to, text, size) - to);
    return 0;
}

static int add_listpack(Buffer *out, int64_t count, size_t compress) {
    if (!buffer_room(&listpack, 1)) return -1;
    listpack.at[listpack.size++] = (char)0xff;
    uint32_t size = (uint32_t)listpack.size;
    uint16_t shown = (uint16_t)(count < LISTPACK_MANY ? count : LISTPACK_MANY);
    memcpy(listpack.at, &size, 4);
    memcpy(listpack.at + 4, &shown, 2);
    return rdb_add_string(out, listpack.at, listpack.size, compress);
}

/* Elements with a zero byte before, between and behind them. How many; -1 without memory. */
static int64_t add_elements(const char *at, const char *end) {
    int64_t count = 0;
    for (const char *next; at + 1 < end; at = next, count++) {
        next = element_end(at, end);
        if (add_element(at + 1, (size_t)(next - at - 1))) return -1;
    }
    return count;
}

/* Values: 1 when it is written, 0 when Python has to do it, -1 without memory ------------------------------------------ */

static int written(int failed) { return failed ? -1 : 1; }

/* A text of a packed hash, its three special bytes as they were. */
static int add_field(const char *text, size_t size) {
    static Buffer plain;
    if (!memchr(text, 0xff, size)) return add_element(text, size);
    plain.size = 0;
    char *to = buffer_room(&plain, size), *from = to;
    if (!to) return -1;
    for (const char *end = text + size; text < end; text++)
        if (*text != (char)0xff) *to++ = *text;
        else *to++ = (char)(*++text == 3 ? 0xff : 0xbf + *text);
    return add_element(from, (size_t)(to - from));
}

static int write_hash(Buffer *out, const char *at, size_t size, const RdbForm *form) {
    const char *end = at + size;
    int64_t count = 0;
    for (char mark = (char)0xc0; at + 1 < end; mark ^= 1, count++) {
        const char *next = memchr(at + 1, mark & 255, (size_t)(end - at - 1));
        if (next - at - 1 > form->hash_value || add_field(at + 1, (size_t)(next - at - 1))) return next - at - 1 > form->hash_value ? 0 : -1;
        at = next;
    }
    return count / 2 > form->hash_entries ? 0 : written(add_listpack(out, count, form->compress));
}

/* Redis 7.0 knows no sets as listpacks. */
static inline int has_set_listpacks(const RdbForm *form) { return form->version >= 11; }

static int write_table(Buffer *out, const char *at, const char *end, size_t compress) {
    if (rdb_add_length(out, count_byte(at, (size_t)(end - at), 0) - 1)) return -1;
    for (const char *next; at + 1 < end; at = next) {
        next = element_end(at, end);
        if (rdb_add_string(out, at + 1, (size_t)(next - at - 1), compress)) return -1;
    }
    return 1;
}

static int write_set(Buffer *out, const char *at, size_t size, const RdbForm *form) {
    if (!has_set_listpacks(form)) return write_table(out, at, at + size, form->compress);
    int64_t count = add_elements(at, at + size);
    return count < 0 ? -1 : written(add_listpack(out, count, form->compress));
}

static int write_intset(Buffer *out, const char *at, size_t size, const RdbForm *form) {
    uint32_t width = *at == 'h' ? 2 : *at == 'i' ? 4 : 8, head[2] = {width, (uint32_t)((size - 1) / width)};
    char *to = buffer_room(&listpack, size + sizeof head);
    if (!to) return -1;
    memcpy(to, head, sizeof head);
    memcpy(to + sizeof head, at + 1, size - 1);
    return written(rdb_add_string(out, to, sizeof head + size - 1, form->compress));
}

static int write_list(Buffer *out, const char *at, size_t size, const RdbForm *form) {
    int64_t count = add_elements(at + 8, at + size);
    if (count < 0 || buffer_add(out, "\1\2", 2)) return -1;       /* one node, a listpack */
    return written(add_listpack(out, count, form->compress));
}

static int write_zset(Buffer *out, const char *at, size_t size, const RdbForm *form) {
    uint32_t count;
    memcpy(&count, at, 4);
    size_t each = count & NARROW ? 4 : 8;
    count &= ~NARROW;
    const char *score = at + 4, *member = score + count * each, *end = at + size;
    for (; member + 1 < end; score += each) {
        const char *next = element_end(member, end);
        if (add_element(member + 1, (size_t)(next - member - 1))) return -1;
        member = next;
        double number;
        float narrow;
        if (each == 8) memcpy(&number, score, 8);
        else {
            memcpy(&narrow, score, 4);
            number = (double)narrow;
        }
        char text[DOUBLE_TEXT_MAX];
        int length = write_double(text, number);
        if (!length) return 0;
        if (add_element(text, (size_t)length)) return -1;
    }
    return written(add_listpack(out, 2 * (int64_t)count, form->compress));
}

static int write_value(Buffer *out, const Entry *e, const RdbForm *form) {
    const char *at = entry_value(e);
    size_t size = entry_size(e);
    switch (entry_kind(e)) {
        case TEXT: return written(rdb_add_string(out, at, size, form->compress));
        case NUMBER: return written(rdb_add_number(out, (int64_t)load8(at)));
        case HASH: return write_hash(out, at, size, form);
        case SET: return write_set(out, at, size, form);
        case INTSET: return write_intset(out, at, size, form);
        case LIST: return write_list(out, at, size, form);
        case ZSET: return write_zset(out, at, size, form);
        case STREAM: return rdb_write_stream(out, at, form);
        default: return 0;
    }
}

/* For how many seconds a key was not used, or how often it is. */
static int add_note(Buffer *out, const Entry *e, const Slots *slots) {
    uint32_t clock = entry_clock(e);
    char mark[2] = {(char)RDB_FREQUENCY, (char)frequency_of(slots, clock)};
    if (slots->growth) return buffer_add(out, mark, 2);
    mark[0] = (char)RDB_IDLE;
    return buffer_add(out, mark, 1) || rdb_add_length(out, clock ? (slots->clock - clock) & 0xffffff : 0);
}

int rdb_write(Buffer *out, const Entry *e, const RdbForm *form) {
    static const char tags[] = {
        [TEXT] = RDB_STRING, [NUMBER] = RDB_STRING, [HASH] = RDB_HASH, [SET] = RDB_SET, [INTSET] = RDB_INTSET, [LIST] = RDB_LIST,
        [ZSET] = RDB_ZSET, [STREAM] = RDB_STREAM,
    };
    unsigned kind = entry_kind(e);
    if (kind == OBJECT) return 0;
    size_t before = out->size;
    if (form->noted && add_note(out, e, form->noted)) return -1;
    char *to = buffer_room(out, 10), *from = to;
    if (!to || begin_listpack()) return -1;
    if (e->meta & HAS_DEADLINE) {
        int64_t deadline = entry_deadline(e);
        *to++ = (char)RDB_EXPIRES;
        memcpy(to, &deadline, 8);
        to += 8;
    }
    *to++ = kind == SET && !has_set_listpacks(form) ? RDB_SET_TABLE : tags[kind];
    out->size += (size_t)(to - from);
    int result = rdb_add_string(out, entry_key(e), entry_key_size(e), form->compress) ? -1 : write_value(out, e, form);
    if (result < 1) out->size = before;
    return result;
}

/* Before a change ---------------------------------------------------------------------------------------------------- */

enum { EARLY_COMPRESSED_MAX = 1 << 15 };     /* A command waits for that, and may be about many keys. */

static int place_of(uint64_t walk) { return __builtin_ctzll(walk) - 1; }

Early *rdb_early(const Slots *slots, uint64_t walk) { return slots->early[place_of(walk)]; }

int rdb_keep_early(Slots *slots, uint64_t walk, const RdbForm *form) {
    Early *early = calloc(1, sizeof *early);
    if (!early) return -1;
    early->form = *form;
    if (early->form.compress > EARLY_COMPRESSED_MAX) early->form.compress = EARLY_COMPRESSED_MAX;
    slots->early[place_of(walk)] = early;
    return 0;
}

void rdb_drop_early(Slots *slots, uint64_t walk) {
    Early *early = rdb_early(slots, walk);
    if (!early) return;
    free(early->out.at);
    free(early);
    slots->early[place_of(walk)] = NULL;
}

int rdb_write_early(Slots *slots, uint64_t *at) {
    if (slots->walks & WORD_ADDRESS) return 0;
    for (uint64_t bits = (*at ^ slots->walked) & slots->walks; bits; bits &= bits - 1) {
        Early *early = rdb_early(slots, bits);
        if (!early) return 0;
        if (rdb_write(&early->out, word_entry(*at), &early->form) <= 0) return -1;
        early->keys++;
        *at ^= bits & -bits;
    }
    return 1;
}
