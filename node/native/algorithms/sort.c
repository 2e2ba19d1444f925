/* A merge sort. algorithms/sort.h documents the public functions. */
#include "algorithms/sort.h"
#include "store/zset_tree.h"

enum { INSERTION_SORT_MAX = 8 };

SortItem *reserve_sort_items(int64_t count) {
    static Buffer items = SCRATCH_BUFFER;
    return (SortItem *)(void *)buffer_reserve(&items, ((size_t)count + 1) * sizeof(SortItem));
}

/* Return whether `a` must come before `b`. */
static inline int is_before(const SortItem *a, const SortItem *b, int step) {
    if (a->score != b->score) return (a->score < b->score) == (step > 0);
    int order = compare_slices(&a->text, &b->text);
    return step > 0 ? order < 0 : order > 0;
}

static void insertion_sort(SortItem *items, int64_t count, int step) {
    for (int64_t next = 1; next < count; next++) {
        SortItem item = items[next], *to = items + next;
        for (; to > items && is_before(&item, to - 1, step); to--) *to = to[-1];
        *to = item;
    }
}

/* Implement sort_items. `spare` has space for half of the items. */
static void merge_sort(SortItem *items, int64_t count, int step, SortItem *spare) {
    if (count <= INSERTION_SORT_MAX) {
        insertion_sort(items, count, step);
        return;
    }
    int64_t half = count / 2;
    SortItem *left = spare, *right = items + half, *to = items;
    merge_sort(items, half, step, spare);
    merge_sort(right, count - half, step, spare);
    if (!is_before(right, right - 1, step)) return;
    memcpy(spare, items, (size_t)half * sizeof *items);
    while (left < spare + half && right < items + count) *to++ = is_before(right, left, step) ? *right++ : *left++;
    memcpy(to, left, (size_t)(spare + half - left) * sizeof *items);
}

bool sort_items(SortItem *items, int64_t count, int step) {
    static Buffer spare = SCRATCH_BUFFER;
    if (!buffer_reserve(&spare, ((size_t)count / 2 + 1) * sizeof *items)) return false;
    merge_sort(items, count, step, (SortItem *)(void *)spare.data);
    return true;
}
