"""Cython declarations for algorithms/hnsw.h, which documents them."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

cdef extern from "algorithms/hnsw.h":
    enum:
        LAYERS_MAX
    ctypedef struct Links:
        uint32_t count
        Point **to
    ctypedef struct Point:
        uint64_t id
        uint32_t layers
        Links **links
    ctypedef struct Neighbor:
        float distance
        Point *point
    ctypedef struct NeighborList:
        Neighbor *items
        size_t count, capacity
    ctypedef struct CGraph "Graph":
        int kind
        size_t dimensions, size, compared_size, width, count, capacity, bytes
        Point **points
        Point *entry
    ctypedef int (*PointFilter)(void *context, const Point *point) noexcept
    ctypedef struct LinkObserver:
        PointFilter notify
        void *context
    char *point_vector(const Point *p)
    bint graph_nearest(CGraph *g, const char *vector, size_t count, uint32_t level, NeighborList *found)
    bint graph_search(
        CGraph *g, const char *vector, size_t effort, PointFilter accepts, void *context, size_t tries, NeighborList *found
    )
    Point *graph_add_unlinked(CGraph *g, uint64_t id, const char *vector, uint32_t layers)
    Point *graph_add(
        CGraph *g, uint64_t id, const char *vector, uint32_t layers, size_t effort, bint compares, LinkObserver *observer
    )
    bint graph_add_link(CGraph *g, Point *a, Point *b, uint32_t level)
    bint graph_is_consistent(const CGraph *g)
    bint graph_remove(CGraph *g, Point *p)
    size_t graph_point_bytes(const CGraph *g, uint32_t layers)
    void graph_move_point(CGraph *g, Point *old, Point *to)
    bint graph_copy(const CGraph *g, CGraph *copy)
    void graph_free_some(CGraph *g, size_t count)
    void graph_free(CGraph *g)
