/* Who is near whom among vectors: node/types/vector_graph.py defines it, and says what each of these does.
 *
 * All of it is called by one thread at a time, the one that holds Python's lock. */
#ifndef HASHSLOT_GRAPH_H
#define HASHSLOT_GRAPH_H
#include <stddef.h>
#include <stdint.h>

#define LAYERS_MAX 256

typedef struct Point Point;
typedef struct { uint32_t count, room; Point *to[]; } Links;

/* One vector, which stands behind `links`. place: its own among `points`. seen: the last search that has looked at it. */
struct Point { uint64_t id, seen; uint32_t place, layers; Links *links[]; };

typedef struct { float distance; Point *point; } Near;
/* Some of them, in the order of their distances unless it is said otherwise, of equal ones in that of their ids. */
typedef struct { Near *at; size_t count, room; } Row;

typedef struct {
    int kind;
    size_t dimensions, size;            /* size: of a vector in bytes */
    size_t width;
    Point **points;
    size_t count, room;
    Point *entry;
    uint64_t searches;
    size_t bytes;                       /* of all points and their links */
    size_t in_layer[LAYERS_MAX];        /* how many points have this one for their top layer */
} Graph;

/* Whether a search may find a point; -1 when that can not be said, which ends the search. */
typedef int (*Accepts)(void *asked, const Point *point);

static inline char *point_vector(const Point *p) { return (char *)(p->links + p->layers); }

/* These return 0, or -1 without memory (or when `accepts` has said so). `found` is the caller's to free. */
int graph_nearest(Graph *g, const char *vector, size_t count, uint32_t level, Row *found);
int graph_search(Graph *g, const char *vector, size_t effort, Accepts accepts, void *asked, size_t tries, Row *found);

/* A new point without links; NULL without memory. */
Point *graph_put(Graph *g, uint64_t id, const char *vector, uint32_t layers);
/* The same with links to some that are near. */
Point *graph_add(Graph *g, uint64_t id, const char *vector, uint32_t layers, size_t effort, int compares);
/* A link to another point, one way. */
int graph_point_to(Graph *g, Point *from, Point *to, uint32_t level);
/* Whether each link is there once from both sides, as it has to be for all that follows. */
int graph_is_whole(const Graph *g);
/* Take a point out, free it, and link those around it with each other. */
int graph_remove(Graph *g, Point *p);
/* Make an equal graph of an empty one; -1 without memory. */
int graph_copy(const Graph *g, Graph *made);
/* Free the last `count` points, which have links to others still: nothing else can be done any more. */
void graph_free_some(Graph *g, size_t count);
void graph_free(Graph *g);

#endif
