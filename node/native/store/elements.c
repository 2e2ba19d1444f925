/* Growing and sorting the contents of an ElementBuffer. store/elements.h documents the public functions. */
#include "store/elements.h"
#include "store/zset_tree.h"

PyTypeObject *element_buffer_type;
Py_ssize_t element_buffer_offset;

enum { FIRST_COUNT = 64, FIRST_TEXT_SIZE = 512, GROWTH_DOUBLES_FROM = 1 << 16 };

/* Resize the block that `*pointer` refers to. It is unchanged on failure. */
static bool reallocate(void *pointer, size_t size) {
    void *block = PyMem_Realloc(*(void **)pointer, size);
    if (block) *(void **)pointer = block;
    else PyErr_NoMemory();
    return block != NULL;
}

static size_t enlarge(size_t capacity) { return capacity * (capacity < GROWTH_DOUBLES_FROM ? 4 : 2); }

static bool resize_text(Elements *elements, size_t capacity) {
    if (!reallocate(&elements->text, capacity)) return false;
    elements->text_capacity = capacity;
    return true;
}

static bool resize_count(Elements *elements, size_t capacity) {
    if (!reallocate(&elements->ends, capacity * sizeof(size_t))) return false;
    if (elements->layout == LAYOUT_SCORED && !reallocate(&elements->scores, capacity * sizeof(double))) return false;
    elements->count_capacity = capacity;
    return true;
}

bool elements_grow(Elements *elements, size_t size) {
    if (!elements->text || elements->text_capacity - elements->text_size < size) {
        size_t capacity = Py_MAX(FIRST_TEXT_SIZE, enlarge(elements->text_capacity));
        if (!resize_text(elements, Py_MAX(capacity, elements->text_size + size))) return false;
    }
    return elements->count < elements->count_capacity
           || resize_count(elements, Py_MAX(FIRST_COUNT, enlarge(elements->count)));
}

void elements_free(Elements *elements) {
    PyMem_Free(elements->text);
    PyMem_Free(elements->ends);
    PyMem_Free(elements->scores);
}

/* Sorting --------------------------------------------------------------------------------------------------------------- */

/* Most comparisons need only `key`, which orders like the score, or without scores like the first eight bytes. */
typedef struct __attribute__((packed, aligned(4))) {
    uint64_t key;
    uint32_t index;
} SortItem;

typedef struct {
    const Elements *elements;
    bool descending;
    size_t limit;
} SortOrder;

static uint64_t make_sort_key(const Elements *elements, size_t index) {
    uint64_t key = 0;
    if (elements->layout == LAYOUT_SCORED) {
        key = elements->scores[index] ? load8(elements->scores + index) : 0; /* -0 equals 0 */
        return key >> 63 ? ~key : key | 1ull << 63;
    }
    Slice element = elements_get(elements, index);
    for (size_t i = 0; i < 8; i++) key = key << 8 | (i < element.size ? (uint8_t)element.data[i] : 0);
    return key;
}

static inline bool precedes(const SortOrder *order, const SortItem *a, const SortItem *b) {
    if (a->key != b->key) return a->key < b->key;
    Slice first = elements_get(order->elements, a->index), second = elements_get(order->elements, b->index);
    return order->descending ? compare_slices(&second, &first) < 0 : compare_slices(&first, &second) < 0;
}

/* Put the first `limit` of `count` items in order at the front, and leave garbage after them. This is a merge sort in which
 * no run is longer than the limit. `spare` has space for half of the items. */
static void sort_items(const SortOrder *order, SortItem *items, size_t count, SortItem *spare) {
    if (count < 2) return;
    size_t half = count / 2, left_count = Py_MIN(half, order->limit);
    sort_items(order, items, half, spare);
    sort_items(order, items + half, count - half, spare);
    const SortItem *right = items + half, *right_end = right + Py_MIN(count - half, order->limit);
    if (!precedes(order, right, items + left_count - 1)) return;
    const SortItem *left = memcpy(spare, items, left_count * sizeof *items), *left_end = left + left_count;
    for (const SortItem *end = items + Py_MIN(count, order->limit); items < end && left < left_end; items++)
        *items = right < right_end && precedes(order, right, left) ? *right++ : *left++;
}

bool elements_sort(const Elements *source, Elements *result, bool descending, size_t limit) {
    size_t count = source->count;
    if (!count || !limit) return true;
    if (count > UINT32_MAX) return PyErr_NoMemory();
    SortItem *items = NULL;
    if (!reallocate(&items, (count + count / 2) * sizeof *items)) return false;
    for (size_t i = 0; i < count; i++)
        items[i] = (SortItem){descending ? ~make_sort_key(source, i) : make_sort_key(source, i), (uint32_t)i};
    sort_items(&(SortOrder){source, descending, limit}, items, count, items + count);
    /* Only the indexes are still needed, so most of the memory can be returned before the result grows. */
    count = Py_MIN(count, limit);
    uint32_t *indexes = (uint32_t *)(void *)items;
    for (size_t i = 0; i < count; i++) memmove(indexes + i, &items[i].index, sizeof *indexes);
    bool is_complete = reallocate(&indexes, count * sizeof *indexes) && resize_count(result, count)
                       && resize_text(result, count == source->count ? source->text_size + 1 : FIRST_TEXT_SIZE);
    for (size_t i = 0; i < count && is_complete; i++)
        is_complete = elements_append(result, elements_get(source, indexes[i]), elements_get_score(source, indexes[i]));
    PyMem_Free(indexes);
    return is_complete;
}
