# What vector sets in Python would take long for. (Included by core.pyx.)

cdef extern from "algorithms/vectors.h":
    float vector_distance(int kind, size_t count, const char *one, const char *other)
    float vector_store(int kind, size_t count, const char *given, char *stored)
    void vector_project(size_t rows, size_t count, const char *matrix, const char *given, char *projected)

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
    ctypedef struct Near:
        float distance
        Point *point
    ctypedef struct Row:
        Near *at
        size_t count, room
    ctypedef struct Points "Graph":
        int kind
        size_t dimensions, size, width, count, room, bytes
        Point **points
        Point *entry
    ctypedef int (*Accepts)(void *asked, const Point *point) noexcept
    char *point_vector(const Point *p)
    int graph_nearest(Points *g, const char *vector, size_t count, uint32_t level, Row *found)
    int graph_search(Points *g, const char *vector, size_t effort, Accepts accepts, void *asked, size_t tries, Row *found)
    Point *graph_put(Points *g, uint64_t id, const char *vector, uint32_t layers)
    Point *graph_add(Points *g, uint64_t id, const char *vector, uint32_t layers, size_t effort, bint compares)
    int graph_point_to(Points *g, Point *a, Point *b, uint32_t level)
    bint graph_is_whole(const Points *g)
    int graph_remove(Points *g, Point *p)
    int graph_copy(const Points *g, Points *made)
    void graph_free_some(Points *g, size_t count)
    void graph_free(Points *g)


def encode_vector(int kind, bytes given not None, size_t size):
    """`stored` of node/types/vector_graph.py. size: how many bytes it takes."""
    cdef bytes kept = PyBytes_FromStringAndSize(NULL, size)
    cdef float length = vector_store(kind, PyBytes_GET_SIZE(given) // 4, PyBytes_AS_STRING(given), PyBytes_AS_STRING(kept))
    return kept, length


def project_vector(bytes matrix not None, bytes given not None):
    """`projected` of node/types/vector_graph.py."""
    cdef Py_ssize_t rows = PyBytes_GET_SIZE(matrix) // PyBytes_GET_SIZE(given)
    cdef bytes found = PyBytes_FromStringAndSize(NULL, rows * 4)
    vector_project(rows, PyBytes_GET_SIZE(given) // 4, PyBytes_AS_STRING(matrix), PyBytes_AS_STRING(given), PyBytes_AS_STRING(found))
    return found


cdef class Asking:
    """Whom a search asks which points may be found, and what went wrong with that."""

    cdef object accepts, error


cdef int is_accepted(void *asked, const Point *point) noexcept:
    cdef Asking asking = <Asking>asked
    try:
        return 1 if asking.accepts(point.id) else 0
    except BaseException as error:
        asking.error = error
        return -1


cdef class NativeVectorGraph:
    """`Graph` of node/types/vector_graph.py."""

    cdef Points graph
    cdef dict points            # by number: the address of its Point

    def __cinit__(self, int kind, size_t dimensions, size_t width):
        from hashslot.node.types.vector_graph import compute_vector_size
        cdef Points *graph = &self.graph
        graph.kind, graph.dimensions, graph.width = kind, dimensions, width
        graph.size = compute_vector_size(kind, dimensions)
        self.points = {}

    def __dealloc__(self):
        graph_free(&self.graph)

    def __len__(self):
        return self.graph.count

    def __sizeof__(self):
        return object.__sizeof__(self) + self.points.__sizeof__() + self.graph.room * sizeof(Point *) + self.graph.bytes

    @property
    def entry(self):
        return self.graph.entry.id if self.graph.entry != NULL else 0

    cdef Point *point(self, number) except NULL:
        return <Point *><size_t>self.points[number]

    cdef const char *text(self, bytes vector) except NULL:
        if PyBytes_GET_SIZE(vector) != <Py_ssize_t>self.graph.size:
            raise ValueError("a vector of another size")
        return PyBytes_AS_STRING(vector)

    def copy(self):
        cdef NativeVectorGraph copied = NativeVectorGraph(self.graph.kind, self.graph.dimensions, self.graph.width)
        cdef size_t at
        if graph_copy(&self.graph, &copied.graph):
            raise MemoryError
        for at in range(copied.graph.count):
            copied.points[copied.graph.points[at].id] = <size_t>copied.graph.points[at]
        return copied

    def vector(self, number):
        return PyBytes_FromStringAndSize(point_vector(self.point(number)), self.graph.size)

    def links(self, number):
        cdef Point *point = self.point(number)
        cdef uint32_t level, at
        cdef list found = []
        for level in range(point.layers):
            found.append([] if point.links[level] == NULL else [
                point.links[level].to[at].id for at in range(point.links[level].count)
            ])
        return found

    def distances(self, bytes vector not None, numbers):
        cdef const char *text = self.text(vector)
        return [vector_distance(self.graph.kind, self.graph.dimensions, text, point_vector(self.point(one))) for one in numbers]

    cdef list told(self, Row *row, bint failed, Asking asking):
        """What was found; its memory is given back."""
        cdef list found = [] if failed else [(row.at[at].distance, row.at[at].point.id) for at in range(row.count)]
        free(row.at)
        if asking is not None and asking.error is not None:
            raise asking.error
        if failed:
            raise MemoryError
        return found

    def search_exact(self, bytes vector not None, size_t count, uint32_t level=0):
        cdef Row row = [NULL, 0, 0]
        cdef const char *text = self.text(vector)
        return self.told(&row, graph_nearest(&self.graph, text, count, level, &row) != 0, None)

    def search(self, bytes vector not None, size_t effort, accepts=None, size_t tries=0):
        cdef Row row = [NULL, 0, 0]
        cdef const char *text = self.text(vector)
        cdef Asking asking = Asking()
        cdef Accepts ask = NULL
        if accepts is not None:
            asking.accepts, ask = accepts, is_accepted
        return self.told(&row, graph_search(&self.graph, text, effort, ask, <void *>asking, tries, &row) != 0, asking)

    cdef int keep(self, uint64_t number, Point *point) except -1:
        if point == NULL:
            raise MemoryError
        self.points[number] = <size_t>point
        return 0

    def add_unlinked(self, uint64_t number, bytes vector not None, uint32_t layers):
        if not 0 < layers <= LAYERS_MAX:
            raise ValueError("so many layers are not kept")
        self.keep(number, graph_put(&self.graph, number, self.text(vector), layers))

    def set_links(self, number, list links not None):
        cdef Point *point = self.point(number)
        cdef uint32_t level
        for level in range(min(<Py_ssize_t>point.layers, len(links))):
            for other in links[level]:
                if graph_point_to(&self.graph, point, self.point(other), level):
                    raise MemoryError

    def has_symmetric_links(self):
        return graph_is_whole(&self.graph)

    def add(self, uint64_t number, bytes vector not None, uint32_t layers, size_t effort, bint compares):
        self.keep(number, graph_add(&self.graph, number, self.text(vector), layers, effort, compares))

    def remove(self, number):
        cdef Point *point = self.point(number)
        del self.points[number]
        if graph_remove(&self.graph, point):
            raise MemoryError

    def free(self, size_t count):
        """Free so many points of a graph that nobody needs any more; None when all is done."""
        graph_free_some(&self.graph, count)
        while count and self.points:
            self.points.popitem()
            count -= 1
        return [] if self.graph.count else None
