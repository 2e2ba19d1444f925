/* A search of a field's graph that can be suspended. search/tables.h documents the public functions.
 *
 * The graph may change between two steps, and other searches may run. So, unlike graph_search, a walk leaves no marks on
 * the points, and holds their IDs. It keeps the addresses of visited points only to compare them. If one is reused, the
 * walk skips a vector that was not in the graph when it began. */
#include "search/tables.h"

enum { COMPARED_AT_ONCE = 32, LOOKUPS_PER_COMPARISON = 64, INITIAL_VISITED = 1024 };

/* Lists and heaps of candidates. A heap has the least distance on top. -------------------------------------------------- */

static bool append_candidate(CandidateList *list, Candidate candidate) {
    if (list->count == list->capacity) {
        size_t capacity = list->capacity ? 2 * list->capacity : 128;
        Candidate *items = PyMem_Realloc(list->items, capacity * sizeof *items);
        if (!items) return false;
        *list = (CandidateList){items, list->count, capacity};
    }
    list->items[list->count++] = candidate;
    return true;
}

static bool push_candidate(CandidateList *heap, Candidate candidate) {
    if (!append_candidate(heap, candidate)) return false;
    size_t i = heap->count - 1;
    for (; i && candidate.distance < heap->items[(i - 1) / 2].distance; i = (i - 1) / 2)
        heap->items[i] = heap->items[(i - 1) / 2];
    heap->items[i] = candidate;
    return true;
}

static Candidate pop_candidate(CandidateList *heap) {
    Candidate *items = heap->items, top = items[0], last = items[--heap->count];
    size_t i = 0;
    for (size_t child; (child = 2 * i + 1) < heap->count; i = child) {
        child += items[child + 1].distance < items[child].distance; /* beyond the end is `last`, which stops the loop */
        if (items[child].distance >= last.distance) break;
        items[i] = items[child];
    }
    items[i] = last;
    return top;
}

/* Visited points -------------------------------------------------------------------------------------------------------- */

/* Add an address to a set that has room for it. Return whether it is new. */
static inline bool add_address(AddressSet *set, uintptr_t address) {
    size_t mask = set->capacity - 1, i = (size_t)(address * 0x9e3779b97f4a7c15u >> 40) & mask;
    for (; set->cells[i]; i = (i + 1) & mask)
        if (set->cells[i] == address) return false;
    set->cells[i] = address;
    set->count++;
    return true;
}

/* Make room for COMPARED_AT_ONCE more addresses. */
static bool reserve_addresses(AddressSet *set) {
    if (2 * (set->count + COMPARED_AT_ONCE) <= set->capacity) return true;
    AddressSet grown = {.capacity = set->capacity ? 4 * set->capacity : INITIAL_VISITED};
    if (!(grown.cells = PyMem_Calloc(grown.capacity, sizeof *grown.cells))) return false;
    for (size_t i = 0; i < set->capacity; i++)
        if (set->cells[i]) add_address(&grown, set->cells[i]);
    PyMem_Free(set->cells);
    *set = grown;
    return true;
}

/* Walking --------------------------------------------------------------------------------------------------------------- */

static inline size_t get_effort(const GraphWalk *w) { return w->level ? w->table->graph.upper_effort : w->effort; }

static inline bool is_in_reach(const GraphWalk *w, float distance) { return !w->level && distance <= w->reach; }

static inline float get_farthest(const GraphWalk *w) { return -w->best.items[0].distance; }

/* Keep a candidate, and plan to follow its links, if it is among the nearest or in reach. */
static bool offer_candidate(GraphWalk *w, Candidate candidate) {
    if (w->best.count >= get_effort(w)) {
        if (!is_in_reach(w, candidate.distance) && candidate.distance >= get_farthest(w)) return true;
        if (!is_in_reach(w, get_farthest(w))) pop_candidate(&w->best);
    }
    return push_candidate(&w->frontier, candidate)
           && push_candidate(&w->best, (Candidate){-candidate.distance, candidate.id});
}

/* Compare the query with `count` points, and offer them. */
static bool compare_points(GraphWalk *w, Point *const *points, size_t count) {
    w->work += count;
    for (size_t i = 0; i < count; i++) {
        Candidate candidate = {vectors_estimate(w->table, w->query, points[i], points[i + (i + 1 < count)]), points[i]->id};
        if (!offer_candidate(w, candidate) || (w->level && !append_candidate(&w->upper, candidate))) return false;
    }
    return true;
}

/* Visit the neighbors of the nearest point of the frontier. It stays there if they are too many for one call. */
static bool follow_links(GraphWalk *w) {
    uint64_t id = w->frontier.items[0].id;
    const Point *p = vectors_find_point(w->table, id);
    const Links *links = p && p->layers > w->level ? p->links[w->level] : NULL;
    Point *unvisited[COMPARED_AT_ONCE];
    size_t i = 0, count = 0, total = links ? links->count : 0;
    if (!reserve_addresses(&w->visited)) return false;
    for (; i < total && count < COMPARED_AT_ONCE; i++) {
        if (!add_address(&w->visited, (uintptr_t)links->to[i])) continue;
        unvisited[count++] = links->to[i];
        __builtin_prefetch(links->to[i]);
        __builtin_prefetch((const char *)links->to[i] + w->table->graph.size);
    }
    if (i == total) pop_candidate(&w->frontier);
    w->work += !count + i / LOOKUPS_PER_COMPARISON + (id >> 32) / 8; /* a document's vectors are found through a chain */
    return compare_points(w, unvisited, count);
}

/* Continue in the next lower layer, from all points that have been compared. */
static bool descend(GraphWalk *w) {
    w->level--;
    w->frontier.count = w->best.count = 0;
    for (size_t i = w->upper.count; i--;)
        if (!offer_candidate(w, w->upper.items[i])) return false;
    return true;
}

bool walk_start(GraphWalk *w, const Vectors *v, const char *query, size_t effort, double reach) {
    *w = (GraphWalk){.table = v, .effort = Py_MAX(effort, 1), .reach = reach};
    if (!v->graph.entry) return true;
    if (!(w->query = vectors_prepare_query(v, query)) || !reserve_addresses(&w->visited)) return false;
    w->level = v->graph.entry->layers - 1;
    add_address(&w->visited, (uintptr_t)v->graph.entry);
    return compare_points(w, &v->graph.entry, 1);
}

bool walk_advance(GraphWalk *w, size_t comparisons) {
    for (size_t start = w->work; !w->is_done && w->work - start < comparisons;) {
        bool has_next = w->frontier.count && w->best.count && w->frontier.items[0].distance <= get_farthest(w);
        if (!has_next && !w->level) w->is_done = true;
        else if (!(has_next ? follow_links(w) : descend(w))) return false;
    }
    return true;
}

bool walk_list_matches(const GraphWalk *w, MatchList *out) {
    if (!matches_reserve(out, w->best.count)) return false;
    for (size_t i = 0; i < w->best.count; i++) matches_append(out, (uint32_t)w->best.items[i].id, 0);
    matches_sort(out);
    return true;
}

void walk_free(GraphWalk *w) {
    PyMem_RawFree(w->query);
    PyMem_Free(w->frontier.items);
    PyMem_Free(w->best.items);
    PyMem_Free(w->upper.items);
    PyMem_Free(w->visited.cells);
}
