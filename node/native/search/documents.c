/* The documents of an index, and choosing the best of them. search/tables.h documents the public functions. */
#include "search/tables.h"
#include <string.h>

enum { LOWEST_FIRST, HIGHEST_FIRST, HIGHEST_AND_LATEST_FIRST };

bool documents_match_all(const Documents *d, Domain within, const Scoring *scoring, MatchList *out) {
    size_t size = domain_size(within);
    if (!matches_reserve(out, size)) return false;
    bool has_gaps = d->keys.count < d->keys.end;
    for (size_t i = 0; i < size; i++) {
        uint32_t number = domain_at(within, i);
        if (has_gaps ? find_document(d, number) != NULL : number < d->keys.end)
            matches_append(out, number, compute_score(scoring, d, number, 1));
    }
    return true;
}

void documents_weigh_scores(const Documents *d, MatchList *list, int divisor) {
    for (size_t i = 0; i < list->count; i++) {
        const DocumentRow *row = find_document(d, list->numbers[i]);
        uint32_t norm = !row ? 0 : divisor == 1 ? row->frequency_max : divisor == 2 ? row->length : 1;
        list->scores[i] = !norm ? 0 : norm == 1 ? list->scores[i] * row->score : list->scores[i] * row->score / norm;
    }
}

typedef struct {
    const Documents *documents;
    const MatchList *list;
    int direction;
    bool by_key;
} Ranking;

/* Return whether the match at position `a` comes before that at `b`. */
static inline bool precedes(const Ranking *r, uint32_t a, uint32_t b) {
    double x = r->list->scores[a], y = r->list->scores[b];
    if (x < y || x > y) return (x < y) == (r->direction == LOWEST_FIRST);
    if ((x != x) != (y != y)) return y != y;
    const DocumentRow *p = find_document(r->documents, r->list->numbers[a]);
    const DocumentRow *q = find_document(r->documents, r->list->numbers[b]);
    if (!p || !q) return p != NULL;
    bool is_lower = p->sequence < q->sequence;
    if (r->by_key) {
        const Name *one = p->key.name, *other = q->key.name;
        int order = memcmp(one->data, other->data, one->size < other->size ? one->size : other->size);
        is_lower = order ? order < 0 : one->size < other->size;
    }
    return is_lower != (r->direction == HIGHEST_AND_LATEST_FIRST);
}

/* Put `position` at the index `at` of a heap that has the last match on top, or below it where it belongs. */
static void sift_down(const Ranking *r, uint32_t *heap, size_t count, size_t at, uint32_t position) {
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        if (child + 1 < count && precedes(r, heap[child], heap[child + 1])) child++;
        if (!precedes(r, position, heap[child])) break;
        heap[at] = heap[child];
    }
    heap[at] = position;
}

bool documents_select_best(const Documents *d, const MatchList *list, size_t count, int direction, bool by_key,
                           MatchList *out) {
    Ranking ranking = {d, list, direction, by_key};
    if (count > list->count) count = list->count;
    if (!matches_reserve(out, count)) return false;
    uint32_t *heap = out->numbers;
    for (size_t i = count; i--;) sift_down(&ranking, heap, count, i, (uint32_t)i);
    for (size_t i = count; count && i < list->count; i++)
        if (precedes(&ranking, (uint32_t)i, heap[0])) sift_down(&ranking, heap, count, 0, (uint32_t)i);
    out->count = count;
    matches_sort(out);
    for (size_t i = 0; i < count; i++) {
        out->scores[i] = list->scores[heap[i]];
        out->numbers[i] = list->numbers[heap[i]];
    }
    return true;
}

static void release_document(void *row) { PyMem_Free(((DocumentRow *)row)->key.name); }

bool documents_free_some(Documents *d) {
    d->keys.count = d->keys.end = 0;
    return column_free_page(&d->keys.rows, sizeof(DocumentRow), release_document)
           || column_free_page(&d->keys.buckets, sizeof(uint32_t), NULL);
}
