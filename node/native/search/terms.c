/* The inverted index. search/tables.h documents the public functions.
 *
 * A document's record lists its parts in order: a header with the field and weight, then the number of each term. It serves
 * phrases, and removing the document's postings. A record of one tag is stored in place of its address. */
#include "search/tables.h"
#include <string.h>
#include "generated/constants.h"
#include "store/check.h"

#define HEADER 0x80000000u      /* | field << 16 | weight */
#define ALTERNATIVE 0x40000000u /* | term */
#define TERM_MASK (ALTERNATIVE - 1)

typedef struct {
    const uint32_t *items;
    size_t count;
} Record;

enum { PREFETCHED_TERMS = 128 };

static const ListCursor FIRST = {0, 0};

static inline TermRow *get_term(const Terms *t, uint32_t term) { return names_row(&t->names, term, sizeof(TermRow)); }

/* The items as 7-bit groups, low ones first, after rotating their flags into the lowest bits. */
typedef struct {
    uint32_t count, size;
    unsigned char groups[];
} StoredRecord;

static uint32_t *decoded; /* has room for the longest record that was ever stored, so that opening one cannot fail */
static size_t decoded_capacity;

/* Write an item as 7-bit groups, and return their end. */
static inline unsigned char *encode_item(uint32_t item, unsigned char *group) {
    uint32_t value = item << 2 | item >> 30;
    for (; value > 127; value >>= 7) *group++ = (unsigned char)(value | 128);
    *group = (unsigned char)value;
    return group + 1;
}

/* Return the record that `cell` stands for. It lasts as long as `space`, and until the next record is opened or stored. */
static Record open_record(uint64_t cell, uint32_t space[2]) {
    if (!cell || cell & 1) {
        space[0] = HEADER | 1;
        space[1] = (uint32_t)(cell >> 1);
        return (Record){space, cell ? 2 : 0};
    }
    const StoredRecord *stored = (const StoredRecord *)(uintptr_t)cell;
    uint32_t value = 0, shift = 0, *item = decoded;
    for (uint32_t i = 0; i < stored->size; i++) { /* without branches, which would be mispredicted */
        uint32_t group = stored->groups[i], continues = group >> 7;
        value |= (group & 127) << shift;
        *item = value >> 2 | value << 30;
        item += !continues;
        value &= -continues;
        shift = (shift + 7) & -continues;
    }
    return (Record){decoded, stored->count};
}

/* Return the entry of `Terms.order` for a term, padding a short one with `fill`. */
static SortKey make_order_key(const char *data, size_t size, unsigned char fill, uint32_t term) {
    SortKey key = {0, 0};
    for (size_t i = 0; i < 12; i++) {
        uint64_t *word = i < 8 ? &key.high : &key.low;
        *word = *word << 8 | (i < size ? (unsigned char)data[i] : fill);
    }
    key.low = key.low << 32 | term;
    return key;
}

const TermRow *terms_find(const Terms *t, PyObject *term) {
    int64_t number = names_find(&t->names, PyBytes_AS_STRING(term), (size_t)PyBytes_GET_SIZE(term));
    return number < 0 ? NULL : get_term(t, (uint32_t)number);
}

/* Changes --------------------------------------------------------------------------------------------------------------- */

/* Return the number of a term, which is added if it is new, or -1 if out of memory. */
static int64_t intern_term(Terms *t, const char *data, size_t size) {
    int64_t term = names_find(&t->names, data, size);
    if (term >= 0 || (term = names_add(&t->names, data, size, &t->bytes)) < 0) return term;
    if (sorted_insert(&t->order, make_order_key(data, size, 0, (uint32_t)term), 2, &t->bytes)) return term;
    names_remove(&t->names, (uint32_t)term, &t->bytes);
    return -1;
}

/* Remove those terms of a record that no document has. */
static void drop_unused_terms(Terms *t, Record record) {
    for (size_t i = 0; i < record.count; i++) {
        uint32_t term = record.items[i] & TERM_MASK;
        const TermRow *row = record.items[i] & HEADER ? NULL : get_term(t, term);
        if (!row || row->document_count) continue;
        sorted_remove(&t->order, make_order_key(row->term.name->data, row->term.name->size, 0, term), 2, &t->bytes);
        names_remove(&t->names, term, &t->bytes);
    }
}

/* Remove a document from the postings of a record's terms, where it is there. */
static void remove_postings(Terms *t, uint32_t number, Record record) {
    for (size_t i = 0; i < record.count; i++) {
        if (record.items[i] & HEADER) continue;
        TermRow *row = get_term(t, record.items[i] & TERM_MASK);
        for (bool is_first = true;; is_first = false) {
            ListCursor at = sorted_seek(&row->postings, FIRST, (SortKey){(uint64_t)number << 32, 0}, 1);
            const uint64_t *entry = sorted_entry(&row->postings, at, 1);
            if (!entry || *entry >> 32 != number) break;
            const uint64_t *next = sorted_entry(&row->postings, sorted_next(&row->postings, at), 1);
            bool is_last = !next || *next >> 32 != number;
            sorted_remove_at(&row->postings, at, 1, &t->bytes);
            row->document_count -= is_first;
            t->record_count -= is_first;
            if (is_last) break;
        }
    }
}

/* Sort `count` words, using as many more behind them. */
static uint64_t *sort_words(uint64_t *from, size_t count) {
    uint64_t *to = from + count;
    for (size_t run = 1; run < count; run *= 2) {
        for (size_t start = 0; start < count; start += 2 * run) {
            size_t middle = Py_MIN(start + run, count), end = Py_MIN(start + 2 * run, count), i = start, j = middle;
            for (size_t at = start; at < end; at++)
                to[at] = j == end || (i < middle && from[i] <= from[j]) ? from[i++] : from[j++];
        }
        uint64_t *sorted = to;
        to = from;
        from = sorted;
    }
    return from;
}

/* Add a document to the postings of a record's terms, and measure it. `scratch` has two words for each item. */
static bool add_postings(Terms *t, uint32_t number, Record record, uint64_t *scratch, uint32_t *length,
                         uint32_t *frequency_max) {
    size_t count = 0;
    uint64_t total = 0;
    for (uint32_t i = 0, header = 0; i < record.count; i++) {
        uint32_t item = record.items[i], weight = item & ALTERNATIVE ? 1 : header & 0xffff;
        if (item & HEADER) header = item;
        else {
            scratch[count++] = (uint64_t)(item & TERM_MASK) << 32 | (header & 0xff0000) | weight;
            total += item & ALTERNATIVE ? 0 : weight;
        }
    }
    const uint64_t *sorted = sort_words(scratch, count);
    for (int pass = 0; pass < 3 && count > 4; pass++) /* each pass fetches what the one before leads to */
        for (size_t i = 0; i < Py_MIN(count, PREFETCHED_TERMS); i++) {
            const SortedList *postings = &get_term(t, (uint32_t)(sorted[i] >> 32))->postings;
            if (!postings->count) continue;
            SortedBlock *const *last = sorted_blocks(postings) + postings->count - 1;
            __builtin_prefetch(pass == 0   ? (const void *)last
                               : pass == 1 ? (void *)*last
                                           : (*last)->words + (*last)->count - 1);
        }
    *length = (uint32_t)Py_MIN(total, UINT32_MAX);
    *frequency_max = 0;
    for (size_t i = 0, in_all_fields = 0; i < count;) {
        uint64_t first = sorted[i], frequency = 0;
        bool is_new = !i || sorted[i - 1] >> 32 != first >> 32;
        for (; i < count && sorted[i] >> 16 == first >> 16; i++) frequency += sorted[i] & 0xffff;
        frequency = Py_MIN(frequency, FREQUENCY_MAX);
        TermRow *row = get_term(t, (uint32_t)(first >> 32));
        if (!sorted_insert(&row->postings, (SortKey){(uint64_t)number << 32 | (first & 0xff0000) | frequency, 0}, 1,
                           &t->bytes))
            return false;
        row->document_count += is_new;
        t->record_count += is_new;
        in_all_fields = (is_new ? 0 : in_all_fields) + frequency;
        if (in_all_fields > *frequency_max) *frequency_max = (uint32_t)in_all_fields;
    }
    return true;
}

/* Return the number of items in the record for `parts`, or -1 with an exception set if they have the wrong types. */
static Py_ssize_t count_items(PyObject *parts) {
    Py_ssize_t count = 0;
    for (Py_ssize_t n = 0; n < PyList_GET_SIZE(parts); n++) {
        PyObject *part = PyList_GET_ITEM(parts, n), *terms = NULL;
        bool is_valid = PyTuple_Check(part) && PyTuple_GET_SIZE(part) == 3 && PyList_Check(terms = PyTuple_GET_ITEM(part, 2))
                        && PyLong_Check(PyTuple_GET_ITEM(part, 0)) && PyLong_Check(PyTuple_GET_ITEM(part, 1));
        for (Py_ssize_t i = 0; is_valid && i < PyList_GET_SIZE(terms); i++)
            is_valid = PyBytes_Check(PyList_GET_ITEM(terms, i));
        if (!is_valid) return PyErr_SetString(PyExc_TypeError, "a part is a field, a weight and a list of bytes"), -1;
        count += PyList_GET_SIZE(terms) + (PyList_GET_SIZE(terms) > 0);
    }
    return count;
}

/* Write the record for `parts` to `items`, and count them in `record`, also those before a failure. */
static bool build_record(Terms *t, PyObject *parts, uint32_t *items, Record *record) {
    for (Py_ssize_t n = 0; n < PyList_GET_SIZE(parts); n++) {
        PyObject *part = PyList_GET_ITEM(parts, n), *terms = PyTuple_GET_ITEM(part, 2);
        uint32_t field = (uint8_t)PyLong_AsUnsignedLongMask(PyTuple_GET_ITEM(part, 0));
        uint32_t weight = (uint16_t)PyLong_AsUnsignedLongMask(PyTuple_GET_ITEM(part, 1));
        if (PyList_GET_SIZE(terms)) items[record->count++] = HEADER | field << 16 | weight;
        for (Py_ssize_t i = 0; i < PyList_GET_SIZE(terms); i++) {
            const char *data = PyBytes_AS_STRING(PyList_GET_ITEM(terms, i));
            int64_t term = intern_term(t, data, (size_t)PyBytes_GET_SIZE(PyList_GET_ITEM(terms, i)));
            if (term < 0) return false;
            items[record->count++] = (uint32_t)term | (data[0] == 1 || data[0] == 2 ? ALTERNATIVE : 0);
        }
    }
    return true;
}

/* Replace the record in `cell` with a copy of `record`. If memory runs out, it becomes empty. */
static bool store_record(Terms *t, uint64_t *cell, Record record) {
    StoredRecord *stored = *cell & 1 ? NULL : (StoredRecord *)(uintptr_t)*cell;
    if (stored) resize_counted(stored, sizeof *stored + stored->size, 0, &t->bytes);
    *cell = record.count == 2 && record.items[0] == (HEADER | 1) ? (uint64_t)record.items[1] << 1 | 1 : 0;
    if (*cell || !record.count) return true;
    if (record.count > decoded_capacity) {
        uint32_t *grown = PyMem_RawRealloc(decoded, record.count * sizeof *grown);
        if (!grown) return false;
        decoded = grown;
        decoded_capacity = record.count;
    }
    size_t size = 0;
    for (size_t i = 0; i < record.count; i++) size += (size_t)(38 - __builtin_clz(record.items[i] << 2 | 1)) / 7;
    if (size > UINT32_MAX || !(stored = resize_counted(NULL, 0, sizeof *stored + size, &t->bytes))) return false;
    *stored = (StoredRecord){(uint32_t)record.count, (uint32_t)size};
    unsigned char *group = stored->groups;
    for (size_t i = 0; i < record.count; i++) group = encode_item(record.items[i], group);
    *cell = (uintptr_t)stored;
    return true;
}

#ifndef NDEBUG
/* Assert that each term is in `order` and has postings, and that their documents exist and match the counts. */
static void check_terms(const Terms *t) {
    size_t total = 0;
    const uint64_t *entry;
    assert(sorted_check(&t->order, 2) == t->names.count);
    for (ListCursor term = FIRST; (entry = sorted_entry(&t->order, term, 2)); term = sorted_next(&t->order, term)) {
        const TermRow *row = get_term(t, (uint32_t)entry[1]);
        SortKey key = make_order_key(row->term.name->data, row->term.name->size, 0, (uint32_t)entry[1]);
        assert(key.high == entry[0] && key.low == entry[1] && sorted_check(&row->postings, 1));
        uint64_t count = 0, last = UINT64_MAX;
        for (ListCursor at = FIRST; (entry = sorted_entry(&row->postings, at, 1)); at = sorted_next(&row->postings, at)) {
            count += *entry >> 32 != last;
            last = *entry >> 32;
            assert(column_get(&t->records, (uint32_t)last));
        }
        assert(count == row->document_count);
        total += count;
    }
    assert(total == t->record_count);
}
#endif

int terms_put(Terms *t, uint32_t number, PyObject *parts, uint32_t *length, uint32_t *frequency_max) {
    Py_ssize_t count = count_items(parts);
    uint32_t space[2];
    Record old = open_record(column_get(&t->records, number), space);
    if (count <= 0 && (count < 0 || !old.count)) return (int)count;
    uint64_t *cell = column_reserve(&t->records, number, sizeof *cell, &t->bytes);
    uint64_t *scratch = cell ? PyMem_RawMalloc((size_t)count * (2 * sizeof *scratch + sizeof(uint32_t)) + 1) : NULL;
    if (!scratch) return PyErr_NoMemory(), -1;
    uint32_t *items = (uint32_t *)(scratch + 2 * count);
    Record record = {items, 0};
    int result = build_record(t, parts, items, &record) ? 1 : -1;
    if (result > 0 && record.count == old.count && !memcmp(items, old.items, old.count * sizeof *items)) result = 0;
    if (result > 0) {
        remove_postings(t, number, old);
        bool is_added = add_postings(t, number, record, scratch, length, frequency_max);
        drop_unused_terms(t, is_added ? old : (Record){NULL, 0});
        if (!is_added || !store_record(t, cell, record)) {
            remove_postings(t, number, record);
            drop_unused_terms(t, is_added ? (Record){NULL, 0} : old);
            store_record(t, cell, (Record){NULL, 0});
            result = -1;
        }
    }
    if (result < 0) drop_unused_terms(t, record);
    CHECK_STRUCTURE(check_terms(t), t->record_count);
    PyMem_RawFree(scratch);
    return result < 0 ? (PyErr_NoMemory(), -1) : result;
}

/* Queries --------------------------------------------------------------------------------------------------------------- */

bool terms_match(const TermRow *row, const FieldSet *fields, Domain within, const Scoring *scoring, const Documents *d,
                 MatchList *out) {
    size_t size = domain_size(within), next = 0;
    if (!row || !size) return true;
    if (!matches_reserve(out, Py_MIN(size, row->document_count))) return false;
    const SortedList *postings = &row->postings;
    uint32_t last = domain_at(within, size - 1);
    ListCursor at = sorted_seek(postings, FIRST, (SortKey){(uint64_t)domain_at(within, 0) << 32, 0}, 1);
    for (const uint64_t *entry = sorted_entry(postings, at, 1); entry && *entry >> 32 <= last;) {
        uint32_t number = (uint32_t)(*entry >> 32), frequency = 0;
        if (within.list) {
            while (next + 16 < size && within.list->numbers[next + 16] < number) next += 16;
            while (within.list->numbers[next] < number) next++;
            if (within.list->numbers[next] != number) {
                at = sorted_seek(postings, sorted_next(postings, at),
                                 (SortKey){(uint64_t)within.list->numbers[next] << 32, 0}, 1);
                entry = sorted_entry(postings, at, 1);
                continue;
            }
        }
        bool is_in_fields = false;
        for (; entry && *entry >> 32 == number; entry = sorted_entry(postings, at = sorted_next(postings, at), 1)) {
            frequency += *entry & 0xffff;
            is_in_fields |= fields->has[*entry >> 16 & 0xff];
        }
        if (is_in_fields) matches_append(out, number, frequency);
    }
    for (size_t i = 0; i < out->count; i++) { /* in a loop of its own, the reads of the documents overlap */
        if (scoring->per_length && i + 16 < out->count)
            __builtin_prefetch(column_find(&d->keys.rows, out->numbers[i + 16], sizeof(DocumentRow)));
        out->scores[i] = compute_score(scoring, d, out->numbers[i], (uint32_t)out->scores[i]);
    }
    return true;
}

/* Return the number of each of `terms`, or TERM_MASK if it does not exist. Return NULL with an exception set on failure. */
static uint32_t *find_numbers(const Terms *t, PyObject *terms) {
    uint32_t *numbers = PyMem_RawMalloc((size_t)PyList_GET_SIZE(terms) * sizeof *numbers + 1);
    if (!numbers) return PyErr_NoMemory(), NULL;
    for (Py_ssize_t i = 0; i < PyList_GET_SIZE(terms); i++) {
        char *data;
        Py_ssize_t size;
        if (PyBytes_AsStringAndSize(PyList_GET_ITEM(terms, i), &data, &size) < 0) return PyMem_RawFree(numbers), NULL;
        numbers[i] = (uint32_t)names_find(&t->names, data, (size_t)size) & TERM_MASK;
    }
    return numbers;
}

PyObject *terms_list_positions(const Terms *t, uint32_t number, PyObject *terms, const FieldSet *fields) {
    uint32_t space[2], *wanted = find_numbers(t, terms);
    PyObject *positions = wanted ? PyList_New(0) : NULL;
    Record record = open_record(column_get(&t->records, number), space);
    long position = 0, listed = -1;
    for (uint32_t i = 0, field = UINT32_MAX; positions && i < record.count; i++) {
        uint32_t item = record.items[i];
        if (item & HEADER) {
            position += (item >> 16 & 0xff) == field ? VALUE_GAP - 1 : 0;
            field = item >> 16 & 0xff;
            continue;
        }
        position += !(item & ALTERNATIVE);
        for (Py_ssize_t n = 0; positions && fields->has[field] && listed != position && n < PyList_GET_SIZE(terms); n++) {
            if (wanted[n] != (item & TERM_MASK)) continue;
            PyObject *found = PyLong_FromLong(listed = position);
            if (!found || PyList_Append(positions, found) < 0) Py_CLEAR(positions);
            Py_XDECREF(found);
        }
    }
    PyMem_RawFree(wanted);
    return positions;
}

/* Return whether the `count` words follow each other in a record from the item at `start` on, which is in `field`. */
static bool continues_phrase(Record record, size_t start, uint32_t field, const uint32_t *words, size_t count,
                             const FieldSet *fields) {
    for (size_t i = start; i < record.count; i++) {
        uint32_t item = record.items[i];
        if (item & HEADER) {
            if ((item >> 16 & 0xff) == field) return false;
            field = item >> 16 & 0xff;
        } else if (!(item & ALTERNATIVE)) {
            if (item != *words++ || !fields->has[field]) return false;
            if (!--count) return true;
        }
    }
    return false;
}

/* Return false if the record in `cell` certainly lacks the phrase that starts with the two `words`, without decoding it. */
static bool may_have_pair(uint64_t cell, const uint32_t *words) {
    if (!cell || cell & 1) return false;
    const StoredRecord *stored = (const StoredRecord *)(uintptr_t)cell;
    unsigned char pair[10], *second = encode_item(words[0], pair);
    size_t size = (size_t)(second - pair);
    encode_item(words[1], second);
    const unsigned char *at = stored->groups, *end = at + stored->size;
    for (; (at = memchr(at, pair[0], (size_t)(end - at))) && at + size < end; at++)
        if ((at[size] == *second || at[size] & 3) && !memcmp(at, pair, size)) return true; /* & 3: a header or a stem */
    return false;
}

bool terms_keep_phrase(const Terms *t, const MatchList *list, PyObject *words, const FieldSet *fields, MatchList *out) {
    uint32_t space[2], *wanted = find_numbers(t, words);
    size_t count = (size_t)PyList_GET_SIZE(words);
    if (!wanted) return false;
    if (!matches_reserve(out, list->count)) return PyMem_RawFree(wanted), PyErr_NoMemory(), false;
    for (size_t n = 0; count && n < list->count; n++) {
        const char *ahead = n + 8 < list->count ? (char *)(uintptr_t)column_get(&t->records, list->numbers[n + 8]) : NULL;
        for (int line = 0; ahead && line < 3; line++) __builtin_prefetch(ahead + 64 * line);
        if (count > 1 && !may_have_pair(column_get(&t->records, list->numbers[n]), wanted)) continue;
        Record record = open_record(column_get(&t->records, list->numbers[n]), space);
        for (uint32_t i = 0, field = 0; i < record.count; i++) {
            if (record.items[i] & HEADER) field = record.items[i] >> 16 & 0xff;
            else if (record.items[i] == wanted[0] && continues_phrase(record, i, field, wanted, count, fields)) {
                matches_append(out, list->numbers[n], list->scores[n]);
                break;
            }
        }
    }
    PyMem_RawFree(wanted);
    return true;
}

int terms_scan(const Terms *t, const char *prefix, size_t size, SortKey *cursor, size_t count, PyObject *found) {
    SortKey last = make_order_key(prefix, size, 0xff, UINT32_MAX);
    ListCursor at =
        sorted_seek(&t->order, FIRST, cursor->high || cursor->low ? *cursor : make_order_key(prefix, size, 0, 0), 2);
    for (const uint64_t *entry; (entry = sorted_entry(&t->order, at, 2)); at = sorted_next(&t->order, at)) {
        *cursor = (SortKey){entry[0], entry[1]};
        if (entry[0] > last.high || (entry[0] == last.high && entry[1] > last.low)) break;
        if (!count--) return 1;
        const Name *name = get_term(t, (uint32_t)entry[1])->term.name;
        if (name->size < size || memcmp(name->data, prefix, size)) continue;
        PyObject *term = PyBytes_FromStringAndSize(name->data, name->size);
        int status = term ? PyList_Append(found, term) : -1;
        Py_XDECREF(term);
        if (status < 0) return -1;
    }
    return 0;
}

/* Freeing --------------------------------------------------------------------------------------------------------------- */

static void release_record(void *cell) {
    if (!(*(uint64_t *)cell & 1)) PyMem_Free((void *)(uintptr_t)*(uint64_t *)cell);
}

static void release_term(void *row) { PyMem_Free(((TermRow *)row)->term.name); }

bool terms_free_some(Terms *t) {
    t->names.count = 0;
    if (column_free_page(&t->records, sizeof(uint64_t), release_record) || sorted_free_blocks(&t->order, 64)) return true;
    for (int i = 0; i < 16 && t->names.end; i++) {
        TermRow *row = get_term(t, t->names.end - 1);
        if (row && sorted_free_blocks(&row->postings, 64)) return true;
        t->names.end--;
    }
    return t->names.end || column_free_page(&t->names.rows, sizeof(TermRow), release_term)
           || column_free_page(&t->names.buckets, sizeof(uint32_t), NULL);
}
