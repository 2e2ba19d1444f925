/* What all handlers use: keys, replies, numbers, words for the replicas. engine.h says what each does. */
#include <stdlib.h>
#include "rdb/rdb.h"

/* Buffers ------------------------------------------------------------------------------------------------------------ */

char *buffer_grow(Buffer *buffer, size_t size) {
    size_t room = buffer->room ? buffer->room : 1024;
    while (room - buffer->size < size) room *= 2;
    char *at = realloc(buffer->at, room);
    if (!at) return NULL;
    buffer->at = at;
    buffer->room = room;
    return at + buffer->size;
}

int buffer_add(Buffer *buffer, const char *text, size_t size) {
    char *to = buffer_room(buffer, size);
    if (!to) return -1;
    copy_bytes(to, text, size);
    buffer->size += size;
    return 0;
}

/* Keys --------------------------------------------------------------------------------------------------------------- */

int find_key(Call *call, Table *table, uint64_t hash, const Text *key, int writes, uint64_t **at) {
    uint64_t *found = *at = table_find(table, hash, key->at, key->size);
    if (found) {
        if (*found & WORD_DUE && entry_deadline(word_entry(*found)) <= call->now_ms) return 0;
        if (writes && word_is_awaited(call->slots, *found)) {
            int written = rdb_write_early(call->slots, found);
            if (written < 0) call->unwritten = *key;
            if (written <= 0) return 0;
        }
        if (call->slots->clock && !call->slots->by_change) entry_set_clock(word_entry(*found), slots_used(call->slots, entry_clock(word_entry(*found))));
    }
    if (!writes) {
        if (found) call->hits++;
        else call->misses++;
    }
    return 1;
}

int peek_key(Call *call, Table *table, uint64_t hash, const Text *key, uint64_t **at) {
    uint64_t *found = *at = table_find(table, hash, key->at, key->size);
    if (found && *found & WORD_DUE && entry_deadline(word_entry(*found)) <= call->now_ms) return 0;
    if (found) call->hits++;
    else call->misses++;
    return 1;
}

int are_in_one_slot(const Call *call, const Request *r, int step) {
    if (call->slots->count == 1 || r->argc <= 1 + step) return 1;
    /* A key that begins as the first one does, up to the end of its hash tag, needs no sum of its own. */
    const char *first = r->argv[1].at;
    size_t tag_size;
    const char *tag = hash_tag(first, r->argv[1].size, &tag_size);
    size_t same = tag ? (size_t)(tag - first) + tag_size + 1 : SIZE_MAX;
    for (int i = 1 + step; i < r->argc; i += step) {
        const Text *key = &r->argv[i];
        if (key->size >= same && are_same(key->at, first, same)) continue;
        if (slots_table(call->slots, key->at, key->size) != r->table) return 0;
    }
    return 1;
}

char *store_value(Call *call, Table *table, uint64_t hash, const Text *key, uint64_t *at, unsigned kind, size_t size,
                  int64_t deadline, Entry **before) {
    if (before) *before = NULL;
    if (at) {
        Entry *old = word_entry(*at);
        if (!before && entry_kind(old) == kind && entry_size(old) == size && entry_deadline(old) == deadline) return entry_value(old);
        Entry *made = entry_make(key->at, key->size, kind, size, deadline);
        if (!made) return NULL;
        made->meta |= old->meta >> CLOCK_SHIFT << CLOCK_SHIFT;
        table_replace(call->slots, at, made);
        if (before) *before = old;
        else entry_free(old);
        return entry_value(made);
    }
    Entry *made = entry_make(key->at, key->size, kind, size, deadline);
    if (!made) return NULL;
    if (table_put(call->slots, table, hash, made)) { entry_release(made); return NULL; }
    return entry_value(made);
}

void remove_key(Call *call, Table *table, uint64_t hash, uint64_t *at) {
    Entry *old = word_entry(*at);
    table_take(call->slots, table, hash, at);
    entry_free(old);
}

/* Numbers ------------------------------------------------------------------------------------------------------------ */

int write_number(char *to, int64_t number) {
    char digits[20];
    int count = 0, size = 0;
    uint64_t left = number < 0 ? -(uint64_t)number : (uint64_t)number;
    if (number < 0) to[size++] = '-';
    do digits[count++] = (char)('0' + left % 10);
    while (left /= 10);
    while (count) to[size++] = digits[--count];
    return size;
}

int read_number(const char *text, size_t size, int64_t *number) {
    if (!size || size > 20 || text[0] > '9') return 0;
    int minus = text[0] == '-';
    size_t at = (size_t)minus;
    if (at == size || size - at > 19 || (text[at] == '0' && size > 1)) return 0;
    uint64_t value = 0;
    for (; at < size; at++) {
        unsigned digit = (unsigned)(text[at] - '0');
        if (digit > 9) return 0;
        value = value * 10 + digit;
    }
    if (value > (1ull << 63) - (minus ? 0 : 1)) return 0;
    *number = (int64_t)(minus ? -value : value);
    return 1;
}

int is_word(const Text *text, const char *word) {
    size_t at = 0;
    for (; at < text->size && word[at]; at++)
        if ((text->at[at] & ~32) != word[at] && text->at[at] != word[at]) return 0;
    return at == text->size && !word[at];
}

/* Replies ------------------------------------------------------------------------------------------------------------ */

int reply_line(Call *call, const char *line, size_t size) { return buffer_add(call->out, line, size) ? DECLINED : DONE; }

/* Write `mark`, a number and a line break; returns what is behind. */
static inline char *write_head(char *to, char mark, int64_t number) {
    *to++ = mark;
    if (number >= 0 && number < 10) *to++ = (char)('0' + number);
    else if (number >= 10 && number < 100) {
        *to++ = (char)('0' + number / 10);
        *to++ = (char)('0' + number % 10);
    } else to += write_number(to, number);
    *to++ = '\r';
    *to++ = '\n';
    return to;
}

static int headed(Buffer *out, char mark, int64_t number) {
    char *to = buffer_room(out, 24);
    if (!to) return -1;
    out->size += (size_t)(write_head(to, mark, number) - to);
    return 0;
}

static int bulk(Buffer *out, const char *text, size_t size) {
    char *start = buffer_room(out, size + 26);
    if (!start) return -1;
    char *to = write_head(start, '$', (int64_t)size);
    copy_bytes(to, text, size);
    to[size] = '\r';
    to[size + 1] = '\n';
    out->size += (size_t)(to - start) + size + 2;
    return 0;
}

int reply_number(Call *call, int64_t number) { return headed(call->out, ':', number) ? DECLINED : DONE; }
int reply_text(Call *call, const char *text, size_t size) { return bulk(call->out, text, size) ? DECLINED : DONE; }
int reply_nil(Call *call) { return call->resp == 3 ? reply_line(call, "_\r\n", 3) : reply_line(call, "$-1\r\n", 5); }
int reply_array(Call *call, int64_t count) { return headed(call->out, '*', count) ? DECLINED : DONE; }
int reply_set(Call *call, int64_t count) { return headed(call->out, call->resp == 3 ? '~' : '*', count) ? DECLINED : DONE; }
int reply_map(Call *call, int64_t pairs) {
    return headed(call->out, call->resp == 3 ? '%' : '*', call->resp == 3 ? pairs : 2 * pairs) ? DECLINED : DONE;
}

/* For the replicas --------------------------------------------------------------------------------------------------- */

int told_begin(Call *call, int count) {
    call->told_count++;
    return headed(&call->told, '*', count);
}
int told_text(Call *call, const char *text, size_t size) { return bulk(&call->told, text, size); }
