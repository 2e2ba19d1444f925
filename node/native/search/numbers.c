/* The numbers of a field. search/tables.h documents the public functions. */
#include "search/tables.h"
#include <string.h>
#include "store/check.h"

#define SIGN (1ull << 63)

static inline uint64_t encode(double value) {
    uint64_t bits;
    value += 0.0; /* without -0 */
    memcpy(&bits, &value, sizeof bits);
    return bits & SIGN ? ~bits : bits | SIGN;
}

/* Return the encoded values of a document, and set *count. */
static inline const uint64_t *find_values(const Numbers *n, uint32_t number, size_t *count) {
    const uint64_t *all = (uint64_t *)(uintptr_t)column_get(&n->all, number);
    const uint64_t *first = column_find(&n->first, number, sizeof *first);
    *count = all ? all[0] : first && *first;
    return all ? all + 1 : first;
}

double numbers_get(const Numbers *n, uint32_t number, size_t index) {
    size_t count;
    const uint64_t *values = find_values(n, number, &count);
    if (index >= count) return NAN;
    uint64_t bits = values[index] & SIGN ? values[index] ^ SIGN : ~values[index];
    double value;
    memcpy(&value, &bits, sizeof value);
    return value;
}

static void remove_values(Numbers *n, uint32_t number) {
    size_t count;
    const uint64_t *values = find_values(n, number, &count);
    if (!count) return;
    for (size_t i = 0; i < count; i++) sorted_remove(&n->order, (SortKey){values[i], number}, 2, &n->bytes);
    if (count > 1) {
        resize_counted((uint64_t *)values - 1, (count + 1) * sizeof *values, 0, &n->bytes);
        *(uint64_t *)column_find(&n->all, number, sizeof *values) = 0;
    }
    *(uint64_t *)column_find(&n->first, number, sizeof *values) = 0;
    n->count--;
}

#ifndef NDEBUG
/* Assert that each entry of `order` is a value of its document, and that every document's first value is among them. */
static void check_numbers(const Numbers *n) {
    size_t documents = 0, count;
    ListCursor at = {0, 0};
    for (size_t left = sorted_check(&n->order, 2); left--; at = sorted_next(&n->order, at)) {
        const uint64_t *entry = sorted_entry(&n->order, at, 2), *values = find_values(n, (uint32_t)entry[1], &count);
        while (count && values[count - 1] != entry[0]) count--;
        assert(count);
        documents += column_get(&n->first, (uint32_t)entry[1]) == entry[0];
    }
    assert(documents == n->count);
}
#endif

bool numbers_put(Numbers *n, uint32_t number, const double *values, size_t count) {
    CHECK_STRUCTURE(check_numbers(n), n->count);
    size_t old_count, same = 0;
    const uint64_t *old = find_values(n, number, &old_count);
    while (same < count && same < old_count && old[same] == encode(values[same])) same++;
    if (same == count && same == old_count) return true;
    remove_values(n, number);
    if (!count) return true;
    uint64_t *first = column_reserve(&n->first, number, sizeof *first, &n->bytes);
    if (!first) return false;
    if (count > 1) {
        uint64_t *cell = column_reserve(&n->all, number, sizeof *cell, &n->bytes);
        uint64_t *all = cell ? resize_counted(NULL, 0, (count + 1) * sizeof *all, &n->bytes) : NULL;
        if (!all) return false;
        all[0] = count;
        for (size_t i = 0; i < count; i++) all[i + 1] = encode(values[i]);
        *cell = (uintptr_t)all;
    }
    *first = encode(values[0]);
    n->count++;
    for (size_t i = 0; i < count; i++)
        if (!sorted_insert(&n->order, (SortKey){encode(values[i]), number}, 2, &n->bytes))
            return remove_values(n, number), false;
    return true;
}

/* Set *start to the first entry from `low` to `high`, and return at least the number of those entries. */
static size_t find_range(const Numbers *n, double low, double high, ListCursor *start) {
    *start = sorted_seek(&n->order, (ListCursor){0, 0}, (SortKey){encode(low), 0}, 2);
    ListCursor end = sorted_seek(&n->order, *start, (SortKey){encode(high), UINT64_MAX}, 2);
    return (size_t)(end.block - start->block) * 256 + end.index - start->index;
}

size_t numbers_estimate(const Numbers *n, double low, double high) {
    ListCursor start;
    return find_range(n, low, high, &start);
}

bool numbers_match(const Numbers *n, double low, double high, Domain within, MatchList *out) {
    ListCursor at;
    size_t size = domain_size(within), bound = find_range(n, low, high, &at);
    uint64_t from = encode(low), to = encode(high);
    if (!bound) return true;
    if (!matches_reserve(out, Py_MIN(size, bound))) return false;
    if (!within.list && bound < size / 4) {
        for (const uint64_t *entry; (entry = sorted_entry(&n->order, at, 2)) && entry[0] <= to;
             at = sorted_next(&n->order, at))
            if (entry[1] >= within.low && entry[1] < within.high) matches_append(out, (uint32_t)entry[1], 0);
        matches_sort(out);
        return true;
    }
    for (size_t i = 0, count; i < size && out->count < bound; i++) {
        const uint64_t *values = find_values(n, domain_at(within, i), &count);
        bool is_inside = false;
        while (count--) is_inside |= values[count] - from <= to - from;
        out->numbers[out->count] = domain_at(within, i); /* without a branch, which would often be mispredicted */
        out->scores[out->count] = 0;
        out->count += is_inside;
    }
    return true;
}

static void release_values(void *cell) { PyMem_Free((void *)(uintptr_t)*(uint64_t *)cell); }

bool numbers_free_some(Numbers *n) {
    return sorted_free_blocks(&n->order, 64) || column_free_page(&n->all, sizeof(uint64_t), release_values)
           || column_free_page(&n->first, sizeof(uint64_t), NULL);
}
