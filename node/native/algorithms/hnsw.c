/* The HNSW graph of a vector set. algorithms/hnsw.h documents the public functions. */
#include <Python.h> /* a graph is allocated with PyMem_Malloc, so that it counts as used memory */
#include <string.h>
#include "algorithms/hnsw.h"
#include "algorithms/vectors.h"
#include "store/check.h"

enum { CONSIDERED = 3, INITIAL_LINKS = 8, INITIAL_POINTS = 16, CACHE_LINE = 64, LINES_MAX = 8 };

/* Neighbor lists and binary heaps --------------------------------------------------------------------------------------- */

/* Return whether `a` is nearer than `b`. The ID breaks ties. */
static int is_nearer(Neighbor a, Neighbor b) {
    return a.distance < b.distance || (a.distance == b.distance && a.point->id < b.point->id);
}

/* Append to a list. Return false if out of memory. */
static bool neighbors_append(NeighborList *list, Neighbor candidate) {
    if (list->count == list->capacity) {
        size_t capacity = list->capacity ? 2 * list->capacity : 64;
        Neighbor *items = PyMem_RawRealloc(list->items, capacity * sizeof *items);
        if (!items) return false;
        list->items = items;
        list->capacity = capacity;
    }
    list->items[list->count++] = candidate;
    return true;
}

/* Return whether `a` belongs above `b` in a heap. The frontier has the nearest on top; results have the `farthest` on
 * top. */
static inline int has_heap_priority(Neighbor a, Neighbor b, int farthest) {
    return farthest ? is_nearer(b, a) : is_nearer(a, b);
}

/* Push onto a heap. Return false if out of memory. */
static bool heap_push(NeighborList *list, Neighbor candidate, int farthest) {
    if (!neighbors_append(list, candidate)) return false;
    size_t i = list->count - 1;
    for (size_t parent; i && has_heap_priority(candidate, list->items[parent = (i - 1) / 2], farthest); i = parent)
        list->items[i] = list->items[parent];
    list->items[i] = candidate;
    return true;
}

/* Replace the top of a heap. */
static void heap_replace(NeighborList *list, Neighbor candidate, int farthest) {
    size_t i = 0;
    for (size_t child; (child = 2 * i + 1) < list->count; i = child) {
        if (child + 1 < list->count && has_heap_priority(list->items[child + 1], list->items[child], farthest)) child++;
        if (!has_heap_priority(list->items[child], candidate, farthest)) break;
        list->items[i] = list->items[child];
    }
    list->items[i] = candidate;
}

/* Remove and return the top of a heap. */
static Neighbor heap_pop(NeighborList *list, int farthest) {
    Neighbor top = list->items[0], last = list->items[--list->count];
    if (list->count) heap_replace(list, last, farthest);
    return top;
}

/* Offer a candidate to a heap of the `count` nearest so far. Return false if out of memory. */
static bool keep_nearest(NeighborList *best, Neighbor candidate, size_t count) {
    if (best->count < count) return heap_push(best, candidate, 1);
    if (count && is_nearer(candidate, best->items[0])) heap_replace(best, candidate, 1);
    return true;
}

/* Sort a heap that has the farthest on top, nearest first. */
static void sort_heap(NeighborList *best) {
    size_t count = best->count;
    while (best->count) {
        Neighbor farthest = heap_pop(best, 1);
        best->items[best->count] = farthest;
    }
    best->count = count;
}

/* Searching ------------------------------------------------------------------------------------------------------------- */

/* Return the distance from an encoded vector to a point. */
static float distance_to(const Graph *g, const char *vector, const Point *p) {
    if (g->measure) return g->measure(g, vector, point_vector(p));
    return vector_distance(g->kind, g->dimensions, vector, point_vector(p));
}

/* Prefetch the start of a point's vector. The CPU's own prefetcher takes over from there. */
static void prefetch_vector(const Graph *g, const Point *p) {
    const char *ptr = point_vector(p), *end = ptr + (g->size < CACHE_LINE * LINES_MAX ? g->size : CACHE_LINE * LINES_MAX);
    for (; ptr < end; ptr += CACHE_LINE) __builtin_prefetch(ptr);
}

bool graph_nearest(Graph *g, const char *vector, size_t count, uint32_t level, NeighborList *found) {
    enum { AHEAD = 8 };

    found->count = 0;
    for (size_t i = 0; i < g->count; i++) {
        Point *p = g->points[i];
        if (i + AHEAD < g->count) prefetch_vector(g, g->points[i + AHEAD]);
        if (p->layers > level && !keep_nearest(found, (Neighbor){distance_to(g, vector, p), p}, count)) return false;
    }
    sort_heap(found);
    return true;
}

/* Search one layer, starting from the points in `found`, and replace them with up to `effort` nearest. Return false on
 * failure. */
static bool search_layer(Graph *g, const char *vector, NeighborList *found, uint32_t level, size_t effort,
                         PointFilter accepts, void *context, size_t tries) {
    static NeighborList frontier;
    static Point **unvisited;
    static size_t unvisited_capacity;
    NeighborList best = {0};
    size_t seen = found->count;
    int failed = 0;
    frontier.count = 0;
    g->searches++;
    for (size_t i = 0; i < found->count && !failed; i++) {
        Neighbor candidate = found->items[i];
        candidate.point->last_search = g->searches;
        int accepted = accepts ? accepts(context, candidate.point) : 1;
        failed = accepted < 0 || !heap_push(&frontier, candidate, 0) || (accepted && !heap_push(&best, candidate, 1));
    }
    while (frontier.count && !failed) {
        Neighbor next = heap_pop(&frontier, 0);
        if (best.count >= effort && next.distance > best.items[0].distance) break;
        const Links *links = next.point->links[level];
        size_t count = 0;
        if (!links) continue;
        if (unvisited_capacity < links->count) {
            Point **grown = PyMem_RawRealloc(unvisited, links->capacity * sizeof *grown);
            if (!grown) {
                failed = 1;
                break;
            }
            unvisited = grown;
            unvisited_capacity = links->capacity;
        }
        for (uint32_t i = 0; i < links->count; i++) __builtin_prefetch(links->to[i]);
        for (uint32_t i = 0; i < links->count; i++) {
            if (links->to[i]->last_search == g->searches) continue;
            links->to[i]->last_search = g->searches;
            unvisited[count++] = links->to[i];
            prefetch_vector(g, links->to[i]);
        }
        seen += count;
        for (size_t i = 0; i < count && !failed; i++) {
            Neighbor candidate = {distance_to(g, vector, unvisited[i]), unvisited[i]};
            if (best.count >= effort && candidate.distance >= best.items[0].distance) continue;
            failed = !heap_push(&frontier, candidate, 0);
            int accepted = accepts && !failed ? accepts(context, candidate.point) : 1;
            if (accepted < 0) failed = 1;
            else if (accepted && !failed) {
                if (best.count < effort) failed = !heap_push(&best, candidate, 1);
                else heap_replace(&best, candidate, 1);
            }
        }
        if (accepts && count && seen >= tries) break;
    }
    sort_heap(&best);
    PyMem_RawFree(found->items);
    *found = best;
    return !failed;
}

/* Search greedily from the entry point down to the layer above `level`. `found` receives the starting point for `level`. */
static bool descend(Graph *g, const char *vector, uint32_t level, NeighborList *found) {
    found->count = 0;
    if (!neighbors_append(found, (Neighbor){distance_to(g, vector, g->entry), g->entry})) return false;
    for (uint32_t upper = g->entry->layers - 1; upper > level; upper--)
        if (!search_layer(g, vector, found, upper, Py_MAX(g->upper_effort, 1), NULL, NULL, 0)) return false;
    return true;
}

bool graph_search(Graph *g, const char *vector, size_t effort, PointFilter accepts, void *context, size_t tries,
                  NeighborList *found) {
    return descend(g, vector, 0, found) && search_layer(g, vector, found, 0, effort, accepts, context, tries);
}

/* Links ----------------------------------------------------------------------------------------------------------------- */

/* Return the allocation size for `capacity` links. */
static size_t links_bytes(size_t capacity) { return sizeof(Links) + capacity * sizeof(Point *); }

size_t graph_point_bytes(const Graph *g, uint32_t layers) { return sizeof(Point) + layers * sizeof(Links *) + g->size; }

/* Return the maximum number of links per point in a layer. The lowest layer allows twice as many. */
static size_t max_links(const Graph *g, uint32_t level) { return level ? g->width : 2 * g->width; }

/* Return among how many near points a new one chooses its links. */
static size_t count_candidates(const Graph *g) { return g->candidates ? g->candidates : CONSIDERED * g->width; }

/* Return the number of links of a point in a layer. */
static uint32_t links_count(const Point *p, uint32_t level) { return p->links[level] ? p->links[level]->count : 0; }

/* Ensure space for one more link. Return false if out of memory. */
static bool reserve_link(Graph *g, Point *p, uint32_t level) {
    Links *links = p->links[level];
    uint32_t old_capacity = links ? links->capacity : 0, capacity = old_capacity ? 2 * old_capacity : INITIAL_LINKS;
    if (links && links->count < old_capacity) return true;
    Links *grown = PyMem_Realloc(links, links_bytes(capacity));
    if (!grown) return false;
    if (!links) grown->count = 0;
    grown->capacity = capacity;
    p->links[level] = grown;
    g->bytes += links_bytes(capacity) - (old_capacity ? links_bytes(old_capacity) : 0);
    return true;
}

bool graph_add_link(Graph *g, Point *from, Point *to, uint32_t level) {
    if (!reserve_link(g, from, level)) return false;
    Links *links = from->links[level];
    links->to[links->count++] = to;
    return true;
}

/* Return whether `from` has exactly one link to `to` in a layer. */
static int has_single_link(const Point *from, const Point *to, uint32_t level) {
    uint32_t times = 0;
    if (from->layers <= level || !from->links[level]) return 0;
    for (uint32_t i = 0; i < from->links[level]->count; i++) times += from->links[level]->to[i] == to;
    return times == 1;
}

int graph_is_consistent(const Graph *g) {
    for (size_t i = 0; i < g->count; i++) {
        const Point *p = g->points[i];
        for (uint32_t level = 0; level < p->layers; level++)
            for (uint32_t j = 0; p->links[level] && j < p->links[level]->count; j++) {
                const Point *other = p->links[level]->to[j];
                if (other == p || !has_single_link(other, p, level)) return 0;
            }
    }
    return 1;
}

/* Link two points to each other. Return false if out of memory. */
static bool link_both_ways(Graph *g, Point *a, Point *b, uint32_t level) {
    if (!reserve_link(g, a, level) || !reserve_link(g, b, level)) return false;
    return graph_add_link(g, a, b, level) && graph_add_link(g, b, a, level);
}

/* Remove a one-way link, which must exist. */
static void remove_link(Point *from, const Point *to, uint32_t level) {
    Links *links = from->links[level];
    uint32_t i = 0;
    while (links->to[i] != to) i++;
    links->count--;
    memmove(links->to + i, links->to + i + 1, (links->count - i) * sizeof *links->to);
}

/* Return the point of `others` that is farthest from `p`, or the nearest if `nearest` is set. */
static Neighbor find_extreme(const Graph *g, const Point *p, Point *const *others, size_t count, int nearest) {
    Neighbor found = {0, NULL};
    for (size_t i = 0; i < count; i++) prefetch_vector(g, others[i]);
    for (size_t i = 0; i < count; i++) {
        Neighbor candidate = {distance_to(g, point_vector(p), others[i]), others[i]};
        if (!found.point || (nearest ? is_nearer(candidate, found) : is_nearer(found, candidate))) found = candidate;
    }
    return found;
}

/* Notify the observer, if any, that the links of `p` are about to change. Return false if that failed. */
static bool before_relink(const LinkObserver *observer, const Point *p) {
    return !observer || observer->notify(observer->context, p) >= 0;
}

/* Return how many neighbors of `p` have the same vector as `other`. */
static size_t count_copies(const Graph *g, const Point *p, uint32_t level, const Point *other) {
    size_t count = 0;
    for (uint32_t i = 0; i < links_count(p, level); i++)
        count += !memcmp(point_vector(p->links[level]->to[i]), point_vector(other), g->compared_size);
    return count;
}

/* Return whether either point already has enough links to copies of the other. Without a limit, copies displace all other
 * links, and form an island. */
static bool is_redundant_link(const Graph *g, const Point *p, const Point *other, uint32_t level) {
    bool is_copy = !memcmp(point_vector(p), point_vector(other), g->compared_size);
    return count_copies(g, p, level, other) >= (is_copy ? 2 : 1)
           || count_copies(g, other, level, p) >= (is_copy ? g->width : 1);
}

/* Link `p` to `other` if that has space or can drop its farthest link. Return 1 if linked, 0 if not, or -1 if out of
 * memory. */
static int try_link(Graph *g, Point *p, Neighbor other, uint32_t level, const LinkObserver *observer) {
    const Links *links = other.point->links[level];
    if (is_redundant_link(g, p, other.point, level)) return 0;
    if (links && links->count >= max_links(g, level)) {
        Neighbor farthest = find_extreme(g, other.point, links->to, links->count, 0);
        if (farthest.distance <= other.distance || links_count(farthest.point, level) <= g->width / 2) return 0;
        if (!before_relink(observer, other.point) || !before_relink(observer, farthest.point)) return -1;
        remove_link(other.point, farthest.point, level);
        remove_link(farthest.point, other.point, level);
    } else if (!before_relink(observer, other.point)) return -1;
    return link_both_ways(g, p, other.point, level) ? 1 : -1;
}

/* Return whether a candidate is nearer to one of the `chosen` neighbors than to the new point. */
static int is_nearer_to_chosen(const Graph *g, Neighbor candidate, Point *const *chosen, size_t count) {
    for (size_t i = 0; i < count; i++)
        if (distance_to(g, point_vector(candidate.point), chosen[i]) < candidate.distance) return 1;
    return 0;
}

/* Link a new point to some of the candidates in `found`, preferring those in different directions. Return false if out of
 * memory. */
static bool link_new_point(Graph *g, Point *p, uint32_t level, const NeighborList *found, const LinkObserver *observer) {
    size_t considered = found->count < count_candidates(g) ? found->count : count_candidates(g), count = 0, others = 0;
    Point **chosen = PyMem_RawMalloc((g->width + 1) * sizeof *chosen);
    Neighbor *deferred = PyMem_RawMalloc((considered + 1) * sizeof *deferred);
    int result = chosen && deferred ? 0 : -1;
    for (size_t i = 0; i < considered && count < g->width && result >= 0; i++) {
        if (is_nearer_to_chosen(g, found->items[i], chosen, count)) deferred[others++] = found->items[i];
        else if ((result = try_link(g, p, found->items[i], level, observer)) > 0) chosen[count++] = found->items[i].point;
    }
    for (size_t i = 0; i < others && count < g->width / 2 && result >= 0; i++)
        if ((result = try_link(g, p, deferred[i], level, observer)) > 0) count++;
    if (!count && considered && result >= 0)
        result =
            !before_relink(observer, found->items[0].point) || !link_both_ways(g, p, found->items[0].point, level) ? -1 : 1;
    PyMem_RawFree(chosen);
    PyMem_RawFree(deferred);
    return result >= 0;
}

/* Link a point that lost a neighbor to the nearest point of `around`, which lost the same one. Return false if out of
 * memory. */
static bool relink(Graph *g, Point *p, uint32_t level, const Links *around) {
    static Point **others;
    static size_t capacity;
    size_t count = 0;
    if (links_count(p, level) >= max_links(g, level)) return true;
    if (capacity < around->count) {
        Point **grown = PyMem_RawRealloc(others, around->capacity * sizeof *grown);
        if (!grown) return false;
        others = grown;
        capacity = around->capacity;
    }
    g->searches++;
    p->last_search = g->searches;
    for (uint32_t i = 0; i < links_count(p, level); i++) p->links[level]->to[i]->last_search = g->searches;
    for (uint32_t i = 0; i < around->count; i++)
        if (around->to[i]->last_search != g->searches && links_count(around->to[i], level) < max_links(g, level))
            others[count++] = around->to[i];
    return !count || link_both_ways(g, p, find_extreme(g, p, others, count, 1).point, level);
}

/* Points ---------------------------------------------------------------------------------------------------------------- */

#ifndef NDEBUG
/* Assert that the links are symmetric, that the entry point is in the top layer, and that the totals match the points. */
static void check_graph(const Graph *g) {
    size_t bytes = 0, top_layer_counts[LAYERS_MAX] = {0};
    for (size_t i = 0; i < g->count; i++) {
        const Point *p = g->points[i];
        assert(p->index == i && p->layers <= g->entry->layers);
        top_layer_counts[p->layers - 1]++;
        bytes += graph_point_bytes(g, p->layers);
        for (uint32_t level = 0; level < p->layers; level++)
            if (p->links[level]) bytes += links_bytes(p->links[level]->capacity);
    }
    assert(bytes == g->bytes && !memcmp(top_layer_counts, g->top_layer_counts, sizeof top_layer_counts));
    assert(graph_is_consistent(g));
}
#endif

Point *graph_add_unlinked(Graph *g, uint64_t id, const char *vector, uint32_t layers) {
    if (g->count == g->capacity) {
        size_t capacity = g->capacity ? 2 * g->capacity : INITIAL_POINTS;
        Point **points = PyMem_Realloc(g->points, capacity * sizeof *points);
        if (!points) return NULL;
        g->points = points;
        g->capacity = capacity;
    }
    Point *p = PyMem_Calloc(1, graph_point_bytes(g, layers));
    if (!p) return NULL;
    p->id = id;
    p->layers = layers;
    p->index = (uint32_t)g->count;
    memcpy(point_vector(p), vector, g->size);
    g->points[g->count++] = p;
    g->bytes += graph_point_bytes(g, layers);
    g->top_layer_counts[layers - 1]++;
    if (!g->entry || layers > g->entry->layers) g->entry = p;
    return p;
}

Point *graph_add(Graph *g, uint64_t id, const char *vector, uint32_t layers, size_t effort, int exhaustive,
                 const LinkObserver *observer) {
    NeighborList found[LAYERS_MAX] = {0}, next = {0};
    uint32_t common = !g->entry ? 0 : g->entry->layers < layers ? g->entry->layers : layers;
    int failed = common && !exhaustive && !descend(g, vector, common - 1, &next);
    for (uint32_t level = common; level-- && !failed;) {
        if (exhaustive) failed = !graph_nearest(g, vector, count_candidates(g), level, &found[level]);
        else if (!(failed = !search_layer(g, vector, &next, level, effort, NULL, NULL, 0)))
            for (size_t i = 0; i < next.count && i < count_candidates(g) && !failed; i++)
                failed = !neighbors_append(&found[level], next.items[i]);
    }
    Point *p = failed ? NULL : graph_add_unlinked(g, id, vector, layers);
    for (uint32_t level = common; level-- && p;)
        if (!link_new_point(g, p, level, &found[level], observer)) {
            graph_remove(g, p);
            p = NULL;
        }
    for (uint32_t level = 0; level < common; level++) PyMem_RawFree(found[level].items);
    PyMem_RawFree(next.items);
    CHECK_STRUCTURE(check_graph(g), g->count * g->width);
    return p;
}

/* Free a point and its link arrays. */
static void free_point(Graph *g, Point *p) {
    for (uint32_t level = 0; level < p->layers; level++) {
        if (p->links[level]) g->bytes -= links_bytes(p->links[level]->capacity);
        PyMem_Free(p->links[level]);
    }
    g->bytes -= graph_point_bytes(g, p->layers);
    PyMem_Free(p);
}

/* Return a point of the top layer to replace the entry point `removed`, preferably its neighbor. Return NULL if the graph
 * is empty. */
static Point *choose_entry_point(const Graph *g, const Point *removed) {
    uint32_t layers = removed->layers;
    while (layers && !g->top_layer_counts[layers - 1]) layers--;
    if (!layers) return NULL;
    if (links_count(removed, layers - 1)) return removed->links[layers - 1]->to[0];
    Point *found = NULL;
    for (size_t i = 0; i < g->count; i++)
        if (g->points[i]->layers == layers && (!found || g->points[i]->id < found->id)) found = g->points[i];
    return found;
}

bool graph_remove(Graph *g, Point *p) {
    int failed = 0;
    g->top_layer_counts[p->layers - 1]--;
    g->points[p->index] = g->points[--g->count];
    g->points[p->index]->index = p->index;
    for (uint32_t level = 0; level < p->layers; level++) {
        const Links *links = p->links[level];
        for (uint32_t i = 0; links && i < links->count; i++) remove_link(links->to[i], p, level);
        for (uint32_t i = 0; links && i < links->count; i++) failed |= !relink(g, links->to[i], level, links);
    }
    if (p == g->entry) g->entry = choose_entry_point(g, p);
    free_point(g, p);
    CHECK_STRUCTURE(check_graph(g), g->count * g->width);
    return !failed;
}

void graph_move_point(Graph *g, Point *from, Point *to) {
    memcpy(to, from, graph_point_bytes(g, from->layers));
    g->points[to->index] = to;
    if (g->entry == from) g->entry = to;
    for (uint32_t level = 0; level < to->layers; level++)
        for (uint32_t i = 0; i < links_count(to, level); i++) {
            Point **back = to->links[level]->to[i]->links[level]->to;
            while (*back != from) back++;
            *back = to;
        }
    PyMem_Free(from);
}

bool graph_copy(const Graph *g, Graph *copy) {
    *copy = *g;
    copy->count = copy->capacity = copy->bytes = 0;
    copy->entry = NULL;
    copy->points = PyMem_Malloc((g->count + 1) * sizeof *copy->points);
    if (!copy->points) return false;
    copy->capacity = g->count + 1;
    for (size_t n = 0; n < g->count; n++) {
        size_t size = graph_point_bytes(g, g->points[n]->layers);
        Point *p = PyMem_Malloc(size);
        if (!p) return false;
        memcpy(p, g->points[n], size);
        memset(p->links, 0, p->layers * sizeof *p->links);
        copy->points[copy->count++] = p;
        copy->bytes += size;
    }
    for (size_t n = 0; n < g->count; n++)
        for (uint32_t level = 0; level < g->points[n]->layers; level++) {
            const Links *from = g->points[n]->links[level];
            if (!from || !from->count) continue;
            Links *links = PyMem_Malloc(links_bytes(from->count));
            if (!links) return false;
            links->count = links->capacity = from->count;
            for (uint32_t i = 0; i < from->count; i++) links->to[i] = copy->points[from->to[i]->index];
            copy->points[n]->links[level] = links;
            copy->bytes += links_bytes(from->count);
        }
    if (g->entry) copy->entry = copy->points[g->entry->index];
    return true;
}

void graph_free_some(Graph *g, size_t count) {
    while (g->count && count--) free_point(g, g->points[--g->count]);
}

void graph_free(Graph *g) {
    graph_free_some(g, SIZE_MAX);
    PyMem_Free(g->points);
}
