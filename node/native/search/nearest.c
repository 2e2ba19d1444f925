/* The vectors of a field, and their distances. search/tables.h documents the public functions.
 *
 * A vector is stored as it was given, followed by a Trailer. Reported distances are summed in double precision, as in
 * Python. The graph is navigated in single precision. */
#include "search/tables.h"
#include <math.h>
#include <string.h>
#include "store/check.h"

enum { FLOAT32, FLOAT64, FLOAT16, BFLOAT16, INT8, UINT8 };

enum { L2, IP, COSINE };

enum { UPPER_EFFORT = 4 };

enum { CACHE_LINE = 64, PREFETCHED_BYTES = 1024, PREFETCHED_AHEAD = 6 };

typedef struct {
    double scale; /* 1 divided by the vector's length, or 0 */
    Point *next;  /* the document's next vector */
} Trailer;

static inline Trailer *get_trailer(const Vectors *v, const char *vector) {
    return (Trailer *)(vector + v->graph.size - sizeof(Trailer));
}

static inline Point *get_first(const Vectors *v, uint32_t number) {
    return (Point *)(uintptr_t)column_get(&v->points, number);
}

static inline Point *get_next(const Vectors *v, const Point *p) { return get_trailer(v, point_vector(p))->next; }

/* Distances ------------------------------------------------------------------------------------------------------------- */

#define ALWAYS_INLINE static inline __attribute__((always_inline))

ALWAYS_INLINE size_t get_component_size(int type) {
    return type == FLOAT32 ? 4 : type == FLOAT64 ? 8 : type <= BFLOAT16 ? 2 : 1;
}

static inline float from_bits(uint32_t bits) {
    float number;
    memcpy(&number, &bits, sizeof number);
    return number;
}

ALWAYS_INLINE double load_component(int type, const char *vector, size_t i) {
    if (type == FLOAT32) return ((const float *)vector)[i];
    if (type == FLOAT64) return ((const double *)vector)[i];
    if (type == INT8) return ((const int8_t *)vector)[i];
    if (type == UINT8) return ((const uint8_t *)vector)[i];
    uint32_t half = ((const uint16_t *)vector)[i];
    if (type == BFLOAT16) return from_bits(half << 16);
    uint32_t bits = (half & 0x8000) << 16 | (half & 0x7fff) << 13;
    return from_bits(bits | ((half & 0x7c00) == 0x7c00 ? 0x7f800000 : 0)) * 0x1p112f;
}

typedef float Floats __attribute__((vector_size(32), aligned(4)));
typedef int32_t Integers __attribute__((vector_size(32)));
typedef uint32_t Words __attribute__((vector_size(32)));
typedef double Doubles __attribute__((vector_size(32)));

#define ADD_TERM(sum, x, y) ((sum) += is_l2 ? ((x) - (y)) * ((x) - (y)) : (x) * (y))
#define LOAD_FOUR(vector, i)                                                                                                \
    ((Doubles){load_component(type, vector, i), load_component(type, vector, (i) + 1),                                      \
               load_component(type, vector, (i) + 2), load_component(type, vector, (i) + 3)})

/* Return the sum of the squared differences, or of the products, of the components from `i` up to `count`. */
ALWAYS_INLINE double sum_exactly(int type, bool is_l2, size_t i, size_t count, const char *a, const char *b) {
    Doubles even = {0}, odd = {0};
    for (; i + 8 <= count; i += 8) {
        Doubles x = LOAD_FOUR(a, i), y = LOAD_FOUR(b, i), z = LOAD_FOUR(a, i + 4), w = LOAD_FOUR(b, i + 4);
        ADD_TERM(even, x, y);
        ADD_TERM(odd, z, w);
    }
    even += odd;
    double total = (even[0] + even[1]) + (even[2] + even[3]);
    for (; i < count; i++) ADD_TERM(total, load_component(type, a, i), load_component(type, b, i));
    return total;
}

#define LOAD_EIGHT(from) {(from)[0], (from)[1], (from)[2], (from)[3], (from)[4], (from)[5], (from)[6], (from)[7]}

/* Set `out` to eight components from `i` on, of any type but FLOAT64. An infinite FLOAT16 is only a large number. */
ALWAYS_INLINE void load_floats(int type, const char *vector, size_t i, Floats *out) {
    if (type == FLOAT32) *out = *(const Floats *)(vector + 4 * i);
    else if (type == INT8) *out = __builtin_convertvector((Integers)LOAD_EIGHT((const int8_t *)vector + i), Floats);
    else if (type == UINT8) *out = __builtin_convertvector((Integers)LOAD_EIGHT((const uint8_t *)vector + i), Floats);
    else {
        Integers bits = (Integers)((Words)LOAD_EIGHT((const uint16_t *)vector + i) << 16);
        *out = type == BFLOAT16 ? (Floats)bits : (Floats)(bits >> 3 & ~0x70000000) * 0x1p112f;
    }
}

/* Like sum_exactly for all components, in single precision. Waiting for memory takes longer than the arithmetic, so this
 * fetches as much of `next` as it reads of `b`. */
ALWAYS_INLINE double sum_quickly(int type, bool is_l2, size_t count, const char *a, const char *b, const char *next) {
    Floats sums[4] = {{0}}, x, y;
    size_t i = 0;
    for (; i + 32 <= count; i += 32) {
        __builtin_prefetch(next + i * get_component_size(type));
        if (type == FLOAT32) __builtin_prefetch(next + i * 4 + CACHE_LINE);
#pragma GCC unroll 4
        for (size_t n = 0; n < 4; n++) {
            load_floats(type, a, i + 8 * n, &x);
            load_floats(type, b, i + 8 * n, &y);
            ADD_TERM(sums[n], x, y);
        }
    }
    x = (sums[0] + sums[1]) + (sums[2] + sums[3]);
    float total = ((x[0] + x[4]) + (x[1] + x[5])) + ((x[2] + x[6]) + (x[3] + x[7]));
    return i < count ? total + sum_exactly(type, is_l2, i, count, a, b) : total;
}

/* Here and below, the sum is exact if `next` is NULL. */
ALWAYS_INLINE double sum_as(int type, bool is_l2, size_t n, const char *a, const char *b, const char *next) {
    if (next && type != FLOAT64)
        return is_l2 ? sum_quickly(type, true, n, a, b, next) : sum_quickly(type, false, n, a, b, next);
    return is_l2 ? sum_exactly(type, true, 0, n, a, b) : sum_exactly(type, false, 0, n, a, b);
}

ALWAYS_INLINE double sum_any(int type, bool is_l2, size_t n, const char *a, const char *b, const char *next) {
    switch (type) {
    case FLOAT32: return sum_as(FLOAT32, is_l2, n, a, b, next);
    case FLOAT64: return sum_as(FLOAT64, is_l2, n, a, b, next);
    case FLOAT16: return sum_as(FLOAT16, is_l2, n, a, b, next);
    case BFLOAT16: return sum_as(BFLOAT16, is_l2, n, a, b, next);
    case INT8: return sum_as(INT8, is_l2, n, a, b, next);
    default: return sum_as(UINT8, is_l2, n, a, b, next);
    }
}

#if defined(__x86_64__) && defined(__linux__)
__attribute__((target("avx2"))) static double sum_with_avx2(int type, bool is_l2, size_t n, const char *a, const char *b,
                                                            const char *next) {
    return sum_any(type, is_l2, n, a, b, next);
}
#endif

static double sum_components(const Vectors *v, bool is_l2, const char *a, const char *b, const char *next) {
#if defined(__x86_64__) && defined(__linux__)
    if (__builtin_cpu_supports("avx2")) return sum_with_avx2(v->type, is_l2, v->graph.dimensions, a, b, next);
#endif
    return sum_any(v->type, is_l2, v->graph.dimensions, a, b, next);
}

/* Return the distance of two stored vectors. */
static inline double compute_distance(const Vectors *v, const char *a, const char *b, const char *next) {
    double distance = sum_components(v, v->metric == L2, a, b, next);
    if (v->metric == COSINE) distance *= get_trailer(v, a)->scale * get_trailer(v, b)->scale;
    if (v->metric != L2) distance = 1 - (v->type == FLOAT64 ? distance : (float)distance);
    if (v->type != FLOAT64) distance = (float)distance;
    return distance == distance ? distance : INFINITY;
}

static float measure_for_graph(const Graph *g, const char *a, const char *b) {
    return (float)compute_distance((const Vectors *)g, a, b, b);
}

float vectors_estimate(const Vectors *v, const char *query, const Point *p, const Point *next) {
    return (float)compute_distance(v, query, point_vector(p), (const char *)next + CACHE_LINE);
}

/* Write `vector` and its trailer to `stored`. */
static void store_vector(const Vectors *v, const char *vector, char *stored) {
    memcpy(stored, vector, v->size);
    double squares = v->metric == COSINE ? sum_components(v, false, stored, stored, NULL) : 0;
    *get_trailer(v, stored) = (Trailer){squares ? 1 / sqrt(squares) : 0, NULL};
}

/* Changes --------------------------------------------------------------------------------------------------------------- */

void vectors_init(Vectors *v, int type, size_t dimensions, int metric, size_t links, size_t build_effort) {
    size_t size = dimensions * get_component_size(type);
    *v = (Vectors){.type = type, .metric = metric, .size = size, .build_effort = build_effort};
    v->graph.dimensions = dimensions;
    v->graph.size = (size + 7) / 8 * 8 + sizeof(Trailer);
    v->graph.compared_size = size;
    v->graph.width = links;
    v->graph.candidates = build_effort;
    v->graph.upper_effort = Py_MIN(UPPER_EFFORT, build_effort);
    v->graph.measure = measure_for_graph;
}

/* Remove and free a chain of points. */
static void free_points(Vectors *v, Point *p) {
    for (Point *next; p; p = next) {
        next = get_next(v, p);
        if (p->layers) graph_remove(&v->graph, p); /* without memory, its neighbors are left with fewer links */
        else resize_counted(p, sizeof(Point) + v->graph.size, 0, &v->bytes);
    }
}

/* Return the position of a document in `unlinked`, or the end. */
static ListCursor find_unlinked(const Vectors *v, uint32_t number) {
    ListCursor at = sorted_seek(&v->unlinked, (ListCursor){0, 0}, (SortKey){number, 0}, 1);
    const uint64_t *entry = sorted_entry(&v->unlinked, at, 1);
    return entry && *entry == number ? at : (ListCursor){v->unlinked.count, 0};
}

#ifndef NDEBUG
/* Assert that each vector belongs to its document, and is either in the graph or waits to be linked. */
static void check_vectors(const Vectors *v) {
    size_t documents = 0, linked = 0;
    for (uint32_t number = 0; number < v->points.page_count * COLUMN_PAGE; number++) {
        bool waits = false;
        for (const Point *p = get_first(v, number); p; p = get_next(v, p)) {
            assert((uint32_t)p->id == number && (!p->layers || v->graph.points[p->index] == p));
            linked += p->layers > 0;
            waits |= !p->layers && v->graph.width;
        }
        assert(waits == (find_unlinked(v, number).block < v->unlinked.count));
        documents += get_first(v, number) != NULL;
    }
    assert(documents == v->count && linked == v->graph.count && sorted_check(&v->unlinked, 1) == v->unlinked_count);
}
#endif

bool vectors_put(Vectors *v, uint32_t number, const char *const *vectors, size_t count) {
    const Point *p = get_first(v, number);
    size_t same = 0;
    for (; p && same < count && !memcmp(point_vector(p), vectors[same], v->size); p = get_next(v, p)) same++;
    if (!p && same == count) return true;
    uint64_t *cell = column_reserve(&v->points, number, sizeof *cell, &v->bytes);
    Point *first = NULL;
    for (size_t i = count; cell && i--;) {
        Point *added = resize_counted(NULL, 0, sizeof(Point) + v->graph.size, &v->bytes);
        if (!added) return free_points(v, first), false;
        *added = (Point){.id = (uint64_t)i << 32 | number};
        store_vector(v, vectors[i], point_vector(added));
        get_trailer(v, point_vector(added))->next = first;
        first = added;
    }
    ListCursor at = find_unlinked(v, number);
    bool was_waiting = at.block < v->unlinked.count, waits = first && v->graph.width;
    if (!cell || (waits && !sorted_insert(&v->unlinked, (SortKey){number, 0}, 1, &v->bytes)))
        return free_points(v, first), false;
    if (was_waiting && !waits) sorted_remove_at(&v->unlinked, at, 1, &v->bytes);
    v->unlinked_count += (size_t)waits - (size_t)was_waiting;
    v->count += (size_t)(first != NULL) - (size_t)(*cell != 0);
    free_points(v, (Point *)(uintptr_t)*cell);
    *cell = (uintptr_t)first;
    CHECK_STRUCTURE(check_vectors(v), v->points.page_count * COLUMN_PAGE);
    return true;
}

/* Return the layers of a new point. Each layer has one in `width` of the points below it. */
static uint32_t choose_layers(Vectors *v) {
    v->random = v->random * 6364136223846793005u + 1442695040888963407u;
    uint32_t layers = 1;
    for (uint64_t bits = (v->random >> 24) + 1; bits % v->graph.width == 0; bits /= v->graph.width) layers++;
    return layers;
}

bool vectors_link_next(Vectors *v) {
    uint64_t *cell = column_find(&v->points, (uint32_t)*sorted_entry(&v->unlinked, (ListCursor){0, 0}, 1), sizeof *cell);
    Point *before = NULL, *p = (Point *)(uintptr_t)*cell;
    while (p->layers) p = get_next(v, before = p);
    Point *linked = graph_add(&v->graph, p->id, point_vector(p), choose_layers(v), v->build_effort, 0, NULL);
    if (!linked) return false;
    if (before) get_trailer(v, point_vector(before))->next = linked;
    else *cell = (uintptr_t)linked;
    resize_counted(p, sizeof(Point) + v->graph.size, 0, &v->bytes);
    if (get_next(v, linked)) return true;
    sorted_remove_at(&v->unlinked, (ListCursor){0, 0}, 1, &v->bytes);
    v->unlinked_count--;
    CHECK_STRUCTURE(check_vectors(v), v->points.page_count * COLUMN_PAGE);
    return true;
}

/* Queries --------------------------------------------------------------------------------------------------------------- */

char *vectors_prepare_query(const Vectors *v, const char *query) {
    char *stored = PyMem_RawMalloc(v->graph.size);
    if (stored) store_vector(v, query, stored);
    return stored;
}

const Point *vectors_find_point(const Vectors *v, uint64_t id) {
    const Point *p = get_first(v, (uint32_t)id);
    while (p && p->id != id) p = get_next(v, p);
    return p;
}

bool vectors_measure(const Vectors *v, const char *query, Domain within, MatchList *out) {
    size_t size = domain_size(within), prefetched = Py_MIN(sizeof(Point) + v->graph.size, PREFETCHED_BYTES);
    char *stored = vectors_prepare_query(v, query);
    if (!stored || !matches_reserve(out, size)) return PyMem_RawFree(stored), false;
    for (size_t i = 0; i < size; i++) {
        const char *ahead =
            i + PREFETCHED_AHEAD < size ? (char *)get_first(v, domain_at(within, i + PREFETCHED_AHEAD)) : NULL;
        for (size_t offset = 0; ahead && offset < prefetched; offset += CACHE_LINE) __builtin_prefetch(ahead + offset);
        const Point *p = get_first(v, domain_at(within, i));
        if (!p) continue;
        double least = INFINITY;
        for (; p; p = get_next(v, p)) {
            double distance = compute_distance(v, stored, point_vector(p), NULL);
            if (distance < least) least = distance;
        }
        matches_append(out, domain_at(within, i), least);
    }
    PyMem_RawFree(stored);
    return true;
}

bool vectors_match_unlinked(const Vectors *v, Domain within, MatchList *out) {
    size_t size = domain_size(within);
    if (!matches_reserve(out, Py_MIN(size, v->graph.width ? v->unlinked_count : v->count))) return false;
    if (within.list || !v->graph.width) {
        for (size_t i = 0; i < size; i++) {
            uint32_t number = domain_at(within, i);
            if (v->graph.width ? find_unlinked(v, number).block < v->unlinked.count : get_first(v, number) != NULL)
                matches_append(out, number, 0);
        }
        return true;
    }
    ListCursor at = sorted_seek(&v->unlinked, (ListCursor){0, 0}, (SortKey){within.low, 0}, 1);
    for (const uint64_t *entry; (entry = sorted_entry(&v->unlinked, at, 1)) && *entry < within.high;
         at = sorted_next(&v->unlinked, at))
        matches_append(out, (uint32_t)*entry, 0);
    return true;
}

bool vectors_free_some(Vectors *v) {
    v->graph.entry = NULL; /* so that no walk starts */
    size_t end = v->points.page_count * COLUMN_PAGE;
    for (size_t i = 1; end && i <= COLUMN_PAGE; i++)
        for (Point *p = get_first(v, (uint32_t)(end - i)), *next; p; p = next) {
            next = get_next(v, p);
            if (!p->layers) PyMem_Free(p);
        }
    if (column_free_page(&v->points, sizeof(uint64_t), NULL) || sorted_free_blocks(&v->unlinked, 64)) return true;
    v->unlinked_count = 0;
    graph_free_some(&v->graph, 256);
    if (v->graph.count) return true;
    graph_free(&v->graph);
    v->graph.points = NULL;
    return false;
}
