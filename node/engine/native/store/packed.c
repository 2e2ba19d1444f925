/* What small collections have in common: packed.h says what each of these does. */
#include "store/packed.h"

/* Searching ---------------------------------------------------------------------------------------------------------- */

/* Sixteen bytes that are compared in one step, on any machine that can. Where two are equal the result is FF. */
typedef char Bytes __attribute__((vector_size(16)));

static inline Bytes load(const char *at) { Bytes v; memcpy(&v, at, 16); return v; }

/* The first of sixteen places with both marks that has the text too. */
static const char *first_match(Bytes marked, const char *at, const Text *text) {
    uint64_t halves[2];
    memcpy(halves, &marked, 16);
    for (int half = 0; half < 2; half++)
        for (uint64_t ones = halves[half] & 0x0101010101010101ull; ones; ones &= ones - 1) {
            const char *found = at + 8 * half + __builtin_ctzll(ones) / 8;
            if (!memcmp(found + 1, text->at, text->size)) return found;
        }
    return NULL;
}

const char *find_marked(const char *at, size_t size, char first, const Text *text, char last) {
    if (size < text->size + 2) return NULL;
    size_t places = size - text->size - 1, i = 0;
    const char *tails = at + text->size, *ends = tails + 1;
    char tail = text->size ? text->at[text->size - 1] : first;      /* its last byte: texts of one length differ there */
    if (places < 16) {
        for (; i < places; i++)
            if (at[i] == first && ends[i] == last && !memcmp(at + i + 1, text->at, text->size)) return at + i;
        return NULL;
    }
    for (;;) {
        Bytes marked = (Bytes)((load(at + i) == first) & (load(tails + i) == tail) & (load(ends + i) == last));
        uint64_t halves[2];
        memcpy(halves, &marked, 16);
        if (halves[0] | halves[1]) {
            const char *found = first_match(marked, at + i, text);
            if (found) return found;
        }
        if (i + 16 == places) return NULL;
        i = i + 32 <= places ? i + 16 : places - 16;        /* the last step looks at some places twice */
    }
}

size_t count_byte(const char *at, size_t size, char byte) {
    size_t count = 0;
    while (size >= 16) {
        Bytes counts = {0};             /* one for each of the sixteen columns, which overflows after 255 rows */
        for (int row = 0; row < 255 && size >= 16; row++, at += 16, size -= 16) counts -= (Bytes)(load(at) == byte);
        for (int column = 0; column < 16; column++) count += (uint8_t)counts[column];
    }
    for (; size; size--) count += *at++ == byte;
    return count;
}

/* Changing ----------------------------------------------------------------------------------------------------------- */

Buffer draft;

int draft_begin(const char *from, size_t size) {
    draft.size = 0;
    return buffer_add(&draft, from, size);
}

int draft_splice(size_t place, size_t size, const char *text, size_t text_size) {
    if (text_size > size && !buffer_room(&draft, text_size - size)) return -1;
    char *at = draft.at + place;
    memmove(at + text_size, at + size, draft.size - place - size);
    memcpy(at, text, text_size);
    draft.size += text_size - size;
    return 0;
}

int draft_store(Call *call, const Request *r, uint64_t *at, unsigned kind) {
    int64_t deadline = at ? entry_deadline(word_entry(*at)) : -1;
    char *to = store_value(call, r->table, r->hash, &r->argv[1], at, kind, draft.size, deadline, NULL);
    if (!to) return DECLINED;
    memcpy(to, draft.at, draft.size);
    return DONE;
}
