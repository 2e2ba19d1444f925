/* The HNSW graph of a vector set. node/types/vector_graph.py defines the algorithm, and this code gives the same results.
 *
 * Not thread-safe: callers hold the GIL. Lists of neighbors are freed with PyMem_RawFree. */
#ifndef HASHSLOT_ALGORITHMS_HNSW_H
#define HASHSLOT_ALGORITHMS_HNSW_H
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LAYERS_MAX 256

typedef struct Point Point;

/* A point's links in one layer. */
typedef struct {
    uint32_t count, capacity;
    Point *to[];
} Links;

/* A node of the graph. Its vector is stored after `links`. `index` is its position in the graph's `points`, and
 * `last_search` is the last search that visited it. */
struct Point {
    uint64_t id, last_search;
    uint32_t index, layers;
    Links *links[];
};

typedef struct {
    float distance;
    Point *point;
} Neighbor;

/* A growable list of neighbors. Results are sorted by distance, then by ID. */
typedef struct {
    Neighbor *items;
    size_t count, capacity;
} NeighborList;

typedef struct Graph {
    int kind;
    float (*measure)(const struct Graph *g, const char *first, const char *second); /* NULL for the distance of `kind` */
    size_t dimensions, size;                                                        /* size: bytes per vector */
    size_t width;
    /* A new point chooses its links among `candidates` near ones, and a search keeps `upper_effort` points in the upper
     * layers. More of either help in clustered data. 0 selects what vector sets use. */
    size_t candidates, upper_effort;
    size_t compared_size; /* vectors are copies if this many leading bytes are equal */
    Point **points;
    size_t count, capacity;
    Point *entry;
    uint64_t searches;
    size_t bytes;                        /* memory of all points and their links */
    size_t top_layer_counts[LAYERS_MAX]; /* the number of points whose top layer is this one */
} Graph;

/* Return whether a search may return a point, or -1 on an error, which ends the search. */
typedef int (*PointFilter)(void *context, const Point *point);

/* Is called with each existing point before graph_add changes its links. A negative result makes graph_add fail. */
typedef struct {
    PointFilter notify;
    void *context;
} LinkObserver;

/* Return the encoded vector of a point. */
static inline char *point_vector(const Point *p) { return (char *)(p->links + p->layers); }

/* Find the `count` nearest points in a layer by comparing with all of them. Return false if out of memory. The caller
 * frees `found->items`. */
bool graph_nearest(Graph *g, const char *vector, size_t count, uint32_t level, NeighborList *found);

/* Find up to `effort` near points by following links. With the filter `accepts`, give up after about `tries` points.
 * Return false if out of memory or the filter failed. The caller frees `found->items`. */
bool graph_search(Graph *g, const char *vector, size_t effort, PointFilter accepts, void *context, size_t tries,
                  NeighborList *found);

/* Add a point without links. Return NULL if out of memory. */
Point *graph_add_unlinked(Graph *g, uint64_t id, const char *vector, uint32_t layers);

/* Add a point and link it to near points, which are found by comparing with all if `exhaustive`. `observer` may be
 * NULL. Return NULL if out of memory or the observer failed. */
Point *graph_add(Graph *g, uint64_t id, const char *vector, uint32_t layers, size_t effort, int exhaustive,
                 const LinkObserver *observer);

/* Add a one-way link. Return false if out of memory. */
bool graph_add_link(Graph *g, Point *from, Point *to, uint32_t level);

/* Return whether every link exists exactly once in each direction, which the other functions rely on. */
int graph_is_consistent(const Graph *g);

/* Remove and free a point, and link its former neighbors to each other. Return false if out of memory. */
bool graph_remove(Graph *g, Point *p);

/* Return the allocation size of a point with `layers` layers, including its vector. */
size_t graph_point_bytes(const Graph *g, uint32_t layers);

/* Move a point to `to`, a new block of graph_point_bytes from PyMem_Malloc, and free the old block. */
void graph_move_point(Graph *g, Point *from, Point *to);

/* Copy a graph into the empty graph `copy`. Return false if out of memory. */
bool graph_copy(const Graph *g, Graph *copy);

/* Free the last `count` points without unlinking them. After that, the graph can only be freed further. */
void graph_free_some(Graph *g, size_t count);

/* Free all points. */
void graph_free(Graph *g);

#endif
