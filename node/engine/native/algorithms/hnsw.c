/* Who is near whom among vectors: graph.h. */
#include <stdlib.h>
#include <string.h>
#include "algorithms/hnsw.h"
#include "algorithms/vectors.h"

enum { CONSIDERED = 3, LINKS_FIRST = 8, POINTS_FIRST = 16, LINE = 64, LINES_MAX = 8 };

/* Rows ---------------------------------------------------------------------------------------------------------------- */

static int is_before(Near one, Near other) {
    return one.distance < other.distance || (one.distance == other.distance && one.point->id < other.point->id);
}

static int row_add(Row *row, Near one) {
    if (row->count == row->room) {
        size_t room = row->room ? 2 * row->room : 64;
        Near *at = realloc(row->at, room * sizeof *at);
        if (!at) return -1;
        row->at = at;
        row->room = room;
    }
    row->at[row->count++] = one;
    return 0;
}

/* Two heaps: on top is the nearest of those that wait, and the farthest of those that were found. */
static inline int is_above(Near one, Near other, int farthest) { return farthest ? is_before(other, one) : is_before(one, other); }

static int heap_push(Row *row, Near one, int farthest) {
    if (row_add(row, one)) return -1;
    size_t at = row->count - 1;
    for (size_t above; at && is_above(one, row->at[above = (at - 1) / 2], farthest); at = above) row->at[at] = row->at[above];
    row->at[at] = one;
    return 0;
}

/* Put another one in the place of the top. */
static void heap_replace(Row *row, Near one, int farthest) {
    size_t at = 0;
    for (size_t below; (below = 2 * at + 1) < row->count; at = below) {
        if (below + 1 < row->count && is_above(row->at[below + 1], row->at[below], farthest)) below++;
        if (!is_above(row->at[below], one, farthest)) break;
        row->at[at] = row->at[below];
    }
    row->at[at] = one;
}

static Near heap_pop(Row *row, int farthest) {
    Near top = row->at[0], last = row->at[--row->count];
    if (row->count) heap_replace(row, last, farthest);
    return top;
}

/* Add to the `count` nearest so far. */
static int keep_nearest(Row *best, Near one, size_t count) {
    if (best->count < count) return heap_push(best, one, 1);
    if (count && is_before(one, best->at[0])) heap_replace(best, one, 1);
    return 0;
}

/* What a heap with the farthest on top holds, in order. */
static void put_in_order(Row *best) {
    size_t count = best->count;
    while (best->count) {
        Near farthest = heap_pop(best, 1);
        best->at[best->count] = farthest;
    }
    best->count = count;
}

/* Searching ----------------------------------------------------------------------------------------------------------- */

static float distance_to(const Graph *g, const char *vector, const Point *p) {
    return vector_distance(g->kind, g->dimensions, vector, point_vector(p));
}

/* Ask for the memory of a vector, as much of it as the processor does not foresee. */
static void ask_for(const Graph *g, const Point *p) {
    const char *at = point_vector(p), *end = at + (g->size < LINE * LINES_MAX ? g->size : LINE * LINES_MAX);
    for (; at < end; at += LINE) __builtin_prefetch(at);
}

int graph_nearest(Graph *g, const char *vector, size_t count, uint32_t level, Row *found) {
    enum { AHEAD = 8 };
    found->count = 0;
    for (size_t at = 0; at < g->count; at++) {
        Point *p = g->points[at];
        if (at + AHEAD < g->count) ask_for(g, g->points[at + AHEAD]);
        if (p->layers > level && keep_nearest(found, (Near){distance_to(g, vector, p), p}, count)) return -1;
    }
    put_in_order(found);
    return 0;
}

/* The nearest in a layer, from `found` on, which is replaced by them. */
static int walk(Graph *g, const char *vector, Row *found, uint32_t level, size_t effort, Accepts accepts, void *asked, size_t tries) {
    static Row waiting;
    static Point **fresh;
    static size_t fresh_room;
    Row best = {0};
    size_t seen = found->count;
    int failed = 0;
    waiting.count = 0;
    g->searches++;
    for (size_t i = 0; i < found->count && !failed; i++) {
        Near one = found->at[i];
        one.point->seen = g->searches;
        int accepted = accepts ? accepts(asked, one.point) : 1;
        failed = accepted < 0 || heap_push(&waiting, one, 0) || (accepted && heap_push(&best, one, 1));
    }
    while (waiting.count && !failed) {
        Near next = heap_pop(&waiting, 0);
        if (best.count >= effort && next.distance > best.at[0].distance) break;
        const Links *links = next.point->links[level];
        size_t count = 0;
        if (!links) continue;
        if (fresh_room < links->count) {
            Point **room = realloc(fresh, links->room * sizeof *room);
            if (!room) { failed = 1; break; }
            fresh = room;
            fresh_room = links->room;
        }
        for (uint32_t i = 0; i < links->count; i++) __builtin_prefetch(links->to[i]);
        for (uint32_t i = 0; i < links->count; i++) {
            if (links->to[i]->seen == g->searches) continue;
            links->to[i]->seen = g->searches;
            fresh[count++] = links->to[i];
            ask_for(g, links->to[i]);
        }
        seen += count;
        for (size_t i = 0; i < count && !failed; i++) {
            Near one = {distance_to(g, vector, fresh[i]), fresh[i]};
            if (best.count >= effort && one.distance >= best.at[0].distance) continue;
            failed = heap_push(&waiting, one, 0);
            int accepted = accepts && !failed ? accepts(asked, one.point) : 1;
            if (accepted < 0) failed = 1;
            else if (accepted && !failed) {
                if (best.count < effort) failed = heap_push(&best, one, 1);
                else heap_replace(&best, one, 1);
            }
        }
        if (accepts && count && seen >= tries) break;
    }
    put_in_order(&best);
    free(found->at);
    *found = best;
    return failed ? -1 : 0;
}

/* The nearest in the layer above this one, from where to go on in it. */
static int descend(Graph *g, const char *vector, uint32_t level, Row *found) {
    found->count = 0;
    if (row_add(found, (Near){distance_to(g, vector, g->entry), g->entry})) return -1;
    for (uint32_t above = g->entry->layers - 1; above > level; above--)
        if (walk(g, vector, found, above, 1, NULL, NULL, 0)) return -1;
    return 0;
}

int graph_search(Graph *g, const char *vector, size_t effort, Accepts accepts, void *asked, size_t tries, Row *found) {
    return descend(g, vector, 0, found) || walk(g, vector, found, 0, effort, accepts, asked, tries) ? -1 : 0;
}

/* Links --------------------------------------------------------------------------------------------------------------- */

static size_t links_bytes(size_t room) { return sizeof(Links) + room * sizeof(Point *); }
static size_t point_bytes(const Graph *g, uint32_t layers) { return sizeof(Point) + layers * sizeof(Links *) + g->size; }
static size_t room_in(const Graph *g, uint32_t level) { return level ? g->width : 2 * g->width; }
static uint32_t links_count(const Point *p, uint32_t level) { return p->links[level] ? p->links[level]->count : 0; }

static int make_room_for_link(Graph *g, Point *p, uint32_t level) {
    Links *links = p->links[level];
    uint32_t before = links ? links->room : 0, room = before ? 2 * before : LINKS_FIRST;
    if (links && links->count < before) return 0;
    Links *made = realloc(links, links_bytes(room));
    if (!made) return -1;
    if (!links) made->count = 0;
    made->room = room;
    p->links[level] = made;
    g->bytes += links_bytes(room) - (before ? links_bytes(before) : 0);
    return 0;
}

int graph_point_to(Graph *g, Point *from, Point *to, uint32_t level) {
    if (make_room_for_link(g, from, level)) return -1;
    Links *links = from->links[level];
    links->to[links->count++] = to;
    return 0;
}

static int links_once(const Point *from, const Point *to, uint32_t level) {
    uint32_t times = 0;
    if (from->layers <= level || !from->links[level]) return 0;
    for (uint32_t at = 0; at < from->links[level]->count; at++) times += from->links[level]->to[at] == to;
    return times == 1;
}

int graph_is_whole(const Graph *g) {
    for (size_t i = 0; i < g->count; i++) {
        const Point *p = g->points[i];
        for (uint32_t level = 0; level < p->layers; level++)
            for (uint32_t at = 0; p->links[level] && at < p->links[level]->count; at++) {
                const Point *other = p->links[level]->to[at];
                if (other == p || !links_once(other, p, level)) return 0;
            }
    }
    return 1;
}

static int tie(Graph *g, Point *one, Point *other, uint32_t level) {
    if (make_room_for_link(g, one, level) || make_room_for_link(g, other, level)) return -1;
    return graph_point_to(g, one, other, level) || graph_point_to(g, other, one, level);
}

static void cut(Point *from, const Point *to, uint32_t level) {
    Links *links = from->links[level];
    uint32_t at = 0;
    while (links->to[at] != to) at++;
    links->count--;
    memmove(links->to + at, links->to + at + 1, (links->count - at) * sizeof *links->to);
}

/* The farthest of those that a point is linked with, or with `nearest` set the nearest. */
static Near extreme(const Graph *g, const Point *p, Point *const *others, size_t count, int nearest) {
    Near found = {0, NULL};
    for (size_t i = 0; i < count; i++) ask_for(g, others[i]);
    for (size_t i = 0; i < count; i++) {
        Near one = {distance_to(g, point_vector(p), others[i]), others[i]};
        if (!found.point || (nearest ? is_before(one, found) : is_before(found, one))) found = one;
    }
    return found;
}

/* Link two, if the other has room or can do without the farthest link that it has: 1, else 0; -1 without memory. */
static int join(Graph *g, Point *p, Near other, uint32_t level) {
    const Links *links = other.point->links[level];
    if (links && links->count >= room_in(g, level)) {
        Near farthest = extreme(g, other.point, links->to, links->count, 0);
        if (farthest.distance <= other.distance || links_count(farthest.point, level) <= g->width / 2) return 0;
        cut(other.point, farthest.point, level);
        cut(farthest.point, other.point, level);
    }
    return tie(g, p, other.point, level) ? -1 : 1;
}

/* Whether one of those that were chosen is nearer to a point than the one for which it is considered. */
static int is_crowded(const Graph *g, Near one, Point *const *chosen, size_t count) {
    for (size_t i = 0; i < count; i++)
        if (distance_to(g, point_vector(one.point), chosen[i]) < one.distance) return 1;
    return 0;
}

/* Link a new point with some who are near: rather with such that lie in different directions. */
static int link_with(Graph *g, Point *p, uint32_t level, const Row *found) {
    size_t considered = found->count < CONSIDERED * g->width ? found->count : CONSIDERED * g->width, count = 0, others = 0;
    Point **chosen = malloc((g->width + 1) * sizeof *chosen);
    Near *later = malloc((considered + 1) * sizeof *later);
    int result = chosen && later ? 0 : -1;
    for (size_t i = 0; i < considered && count < g->width && result >= 0; i++) {
        if (is_crowded(g, found->at[i], chosen, count)) later[others++] = found->at[i];
        else if ((result = join(g, p, found->at[i], level)) > 0) chosen[count++] = found->at[i].point;
    }
    for (size_t i = 0; i < others && count < g->width / 2 && result >= 0; i++)
        if ((result = join(g, p, later[i], level)) > 0) count++;
    if (!count && considered && result >= 0) result = tie(g, p, found->at[0].point, level);
    free(chosen);
    free(later);
    return result < 0 ? -1 : 0;
}

/* Link who has lost a neighbour with the nearest that has lost the same. */
static int mend(Graph *g, Point *p, uint32_t level, const Links *around) {
    static Point **others;
    static size_t room;
    size_t count = 0;
    if (links_count(p, level) >= room_in(g, level)) return 0;
    if (room < around->count) {
        Point **made = realloc(others, around->room * sizeof *made);
        if (!made) return -1;
        others = made;
        room = around->room;
    }
    g->searches++;
    p->seen = g->searches;
    for (uint32_t i = 0; i < links_count(p, level); i++) p->links[level]->to[i]->seen = g->searches;
    for (uint32_t i = 0; i < around->count; i++)
        if (around->to[i]->seen != g->searches && links_count(around->to[i], level) < room_in(g, level)) others[count++] = around->to[i];
    return count ? tie(g, p, extreme(g, p, others, count, 1).point, level) : 0;
}

/* Points -------------------------------------------------------------------------------------------------------------- */

Point *graph_put(Graph *g, uint64_t id, const char *vector, uint32_t layers) {
    if (g->count == g->room) {
        size_t room = g->room ? 2 * g->room : POINTS_FIRST;
        Point **points = realloc(g->points, room * sizeof *points);
        if (!points) return NULL;
        g->points = points;
        g->room = room;
    }
    Point *p = calloc(1, point_bytes(g, layers));
    if (!p) return NULL;
    p->id = id;
    p->layers = layers;
    p->place = (uint32_t)g->count;
    memcpy(point_vector(p), vector, g->size);
    g->points[g->count++] = p;
    g->bytes += point_bytes(g, layers);
    g->in_layer[layers - 1]++;
    if (!g->entry || layers > g->entry->layers) g->entry = p;
    return p;
}

Point *graph_add(Graph *g, uint64_t id, const char *vector, uint32_t layers, size_t effort, int compares) {
    Row found[LAYERS_MAX] = {0}, next = {0};
    uint32_t common = !g->entry ? 0 : g->entry->layers < layers ? g->entry->layers : layers;
    int failed = common && !compares && descend(g, vector, common - 1, &next);
    for (uint32_t level = common; level-- && !failed; ) {
        if (compares) failed = graph_nearest(g, vector, CONSIDERED * g->width, level, &found[level]);
        else if (!(failed = walk(g, vector, &next, level, effort, NULL, NULL, 0)))
            for (size_t i = 0; i < next.count && i < CONSIDERED * g->width && !failed; i++) failed = row_add(&found[level], next.at[i]);
    }
    Point *p = failed ? NULL : graph_put(g, id, vector, layers);
    for (uint32_t level = common; level-- && p; )
        if (link_with(g, p, level, &found[level])) {
            graph_remove(g, p);
            p = NULL;
        }
    for (uint32_t level = 0; level < common; level++) free(found[level].at);
    free(next.at);
    return p;
}

static void free_point(Graph *g, Point *p) {
    for (uint32_t level = 0; level < p->layers; level++) {
        if (p->links[level]) g->bytes -= links_bytes(p->links[level]->room);
        free(p->links[level]);
    }
    g->bytes -= point_bytes(g, p->layers);
    free(p);
}

/* One of the top layer, rather of those around `gone`, which was in it. */
static Point *highest(const Graph *g, const Point *gone) {
    uint32_t layers = gone->layers;
    while (layers && !g->in_layer[layers - 1]) layers--;
    if (!layers) return NULL;
    if (links_count(gone, layers - 1)) return gone->links[layers - 1]->to[0];
    Point *found = NULL;
    for (size_t at = 0; at < g->count; at++)
        if (g->points[at]->layers == layers && (!found || g->points[at]->id < found->id)) found = g->points[at];
    return found;
}

int graph_remove(Graph *g, Point *p) {
    int failed = 0;
    g->in_layer[p->layers - 1]--;
    g->points[p->place] = g->points[--g->count];
    g->points[p->place]->place = p->place;
    for (uint32_t level = 0; level < p->layers; level++) {
        const Links *links = p->links[level];
        for (uint32_t i = 0; links && i < links->count; i++) cut(links->to[i], p, level);
        for (uint32_t i = 0; links && i < links->count; i++) failed |= mend(g, links->to[i], level, links);
    }
    if (p == g->entry) g->entry = highest(g, p);
    free_point(g, p);
    return failed;
}

int graph_copy(const Graph *g, Graph *made) {
    *made = *g;
    made->count = made->room = made->bytes = 0;
    made->entry = NULL;
    made->points = malloc((g->count + 1) * sizeof *made->points);
    if (!made->points) return -1;
    made->room = g->count + 1;
    for (size_t at = 0; at < g->count; at++) {
        size_t size = point_bytes(g, g->points[at]->layers);
        Point *p = malloc(size);
        if (!p) return -1;
        memcpy(p, g->points[at], size);
        memset(p->links, 0, p->layers * sizeof *p->links);
        made->points[made->count++] = p;
        made->bytes += size;
    }
    for (size_t at = 0; at < g->count; at++)
        for (uint32_t level = 0; level < g->points[at]->layers; level++) {
            const Links *from = g->points[at]->links[level];
            if (!from || !from->count) continue;
            Links *links = malloc(links_bytes(from->count));
            if (!links) return -1;
            links->count = links->room = from->count;
            for (uint32_t i = 0; i < from->count; i++) links->to[i] = made->points[from->to[i]->place];
            made->points[at]->links[level] = links;
            made->bytes += links_bytes(from->count);
        }
    if (g->entry) made->entry = made->points[g->entry->place];
    return 0;
}

void graph_free_some(Graph *g, size_t count) {
    while (g->count && count--) free_point(g, g->points[--g->count]);
}

void graph_free(Graph *g) {
    graph_free_some(g, SIZE_MAX);
    free(g->points);
}
