/* Sets of scored documents. search/tables.h documents the public functions. */
#include "search/tables.h"
#include <string.h>

bool matches_reserve(MatchList *out, size_t capacity) {
    out->scores = PyMem_RawMalloc(capacity * (sizeof(double) + sizeof(uint32_t)) + 1);
    out->numbers = out->scores ? (uint32_t *)(out->scores + capacity) : NULL;
    return out->scores != NULL;
}

void matches_sort(MatchList *list) {
    uint32_t *from = list->numbers, *to = (uint32_t *)list->scores; /* the scores, all 0, serve as scratch space */
    size_t count = list->count;
    for (int shift = 0; shift < 32; shift += 8) {
        size_t starts[257] = {0};
        for (size_t i = 0; i < count; i++) starts[(from[i] >> shift & 255) + 1]++;
        for (int digit = 0; digit < 256; digit++) starts[digit + 1] += starts[digit];
        for (size_t i = 0; i < count; i++) to[starts[from[i] >> shift & 255]++] = from[i];
        uint32_t *sorted = to;
        to = from;
        from = sorted;
    }
    list->count = 0;
    for (size_t i = 0; i < count; i++)
        if (!list->count || from[i] != from[list->count - 1]) matches_append(list, from[i], 0);
}

/* Return the first position from `from` on whose number is at least `number`. */
static inline size_t skip_to(const MatchList *list, size_t from, uint32_t number) {
    while (from + 16 < list->count && list->numbers[from + 16] < number) from += 16;
    while (from < list->count && list->numbers[from] < number) from++;
    return from;
}

bool matches_subtract(const MatchList *list, const MatchList *other, MatchList *out) {
    if (!matches_reserve(out, list->count)) return false;
    for (size_t i = 0, j = 0; i < list->count; i++) {
        j = skip_to(other, j, list->numbers[i]);
        if (j == other->count || other->numbers[j] != list->numbers[i])
            matches_append(out, list->numbers[i], list->scores[i]);
    }
    return true;
}

bool matches_keep_within(const MatchList *list, Domain within, MatchList *out) {
    size_t size = domain_size(within), j = 0;
    if (!size) return true;
    if (!matches_reserve(out, Py_MIN(size, list->count))) return false;
    uint32_t last = domain_at(within, size - 1);
    for (size_t i = skip_to(list, 0, domain_at(within, 0)); i < list->count && list->numbers[i] <= last; i++)
        if (!within.list || within.list->numbers[j = skip_to(within.list, j, list->numbers[i])] == list->numbers[i])
            matches_append(out, list->numbers[i], list->scores[i]);
    return true;
}

void matches_add_scores(MatchList *list, const MatchList *other) {
    for (size_t i = 0, j = 0; i < list->count && (j = skip_to(other, j, list->numbers[i])) < other->count; i++)
        if (other->numbers[j] == list->numbers[i]) list->scores[i] += other->scores[j];
}

static inline double combine(double before, double score, bool takes_highest) {
    return !takes_highest ? before + score : score > before ? score : before;
}

/* Unite two lists by merging them. */
static bool merge(const MatchList *a, const MatchList *b, bool takes_highest, MatchList *out) {
    if (!matches_reserve(out, a->count + b->count)) return false;
    for (size_t i = 0, j = 0; i < a->count || j < b->count;) {
        uint32_t x = i < a->count ? a->numbers[i] : UINT32_MAX, y = j < b->count ? b->numbers[j] : UINT32_MAX;
        double score = x < y ? a->scores[i] : y < x ? b->scores[j] : combine(a->scores[i], b->scores[j], takes_highest);
        matches_append(out, x < y ? x : y, score);
        i += x <= y;
        j += y <= x;
    }
    return true;
}

/* Unite any number of lists, whose `total` numbers are from `low` to `high`, through a bitmap of those. */
static bool unite_by_rank(const MatchList *const *lists, size_t count, bool takes_highest, uint32_t low, uint32_t high,
                          size_t total, MatchList *out) {
    size_t words = (high - low) / 64 + 1;

    struct {
        uint64_t bits;
        size_t rank;
    } *map = PyMem_RawCalloc(words, sizeof *map);

    if (!map || !matches_reserve(out, total)) return PyMem_RawFree(map), false;
    for (size_t n = 0; n < count; n++)
        for (size_t i = 0; i < lists[n]->count; i++)
            map[(lists[n]->numbers[i] - low) / 64].bits |= 1ull << (lists[n]->numbers[i] - low) % 64;
    for (size_t word = 0; word < words; word++) {
        map[word].rank = out->count;
        for (uint64_t bits = map[word].bits; bits; bits &= bits - 1)
            matches_append(out, low + (uint32_t)(word * 64) + (uint32_t)__builtin_ctzll(bits),
                           takes_highest ? -INFINITY : 0);
    }
    for (size_t n = 0; n < count; n++)
        for (size_t i = 0; i < lists[n]->count; i++) {
            uint32_t offset = lists[n]->numbers[i] - low;
            size_t rank =
                map[offset / 64].rank + (size_t)__builtin_popcountll(map[offset / 64].bits & ((1ull << offset % 64) - 1));
            out->scores[rank] = combine(out->scores[rank], lists[n]->scores[i], takes_highest);
        }
    PyMem_RawFree(map);
    return true;
}

bool matches_unite(const MatchList *const *lists, size_t count, bool takes_highest, MatchList *out) {
    uint32_t low = UINT32_MAX, high = 0;
    size_t total = 0;
    for (size_t n = 0; n < count; n++) {
        if (!lists[n]->count) continue;
        if (lists[n]->numbers[0] < low) low = lists[n]->numbers[0];
        if (lists[n]->numbers[lists[n]->count - 1] > high) high = lists[n]->numbers[lists[n]->count - 1];
        total += lists[n]->count;
    }
    if (total && total * count > (high - low) / 32) return unite_by_rank(lists, count, takes_highest, low, high, total, out);
    for (size_t n = 0; n < count; n++) {
        MatchList before = *out;
        *out = (MatchList){0};
        bool has_merged = merge(&before, lists[n], takes_highest, out);
        PyMem_RawFree(before.scores);
        if (!has_merged) return false;
    }
    return true;
}
