# Native versions of the hot parts of vector sets.

cdef extern from "algorithms/vectors.h":
    float vector_distance(int kind, size_t count, const char *first, const char *second)
    float vector_encode(int kind, size_t count, const char *vector, char *stored)
    void vector_project(size_t rows, size_t count, const char *matrix, const char *vector, char *projected)

cdef enum:
    POINT_PAGE_BITS = 10


def encode_vector(int kind, bytes vector not None, size_t size):
    """Return the floats in `vector` normalized and encoded as `kind` in `size` bytes, and their original length.

    Same as `quantize_vector` in node/types/vector_graph.py.
    """
    cdef bytes encoded = PyBytes_FromStringAndSize(NULL, size)
    cdef float length = vector_encode(
        kind, PyBytes_GET_SIZE(vector) // 4, PyBytes_AS_STRING(vector), PyBytes_AS_STRING(encoded)
    )
    return encoded, length


def scale_int8_vector(bytes steps not None, double magnitude, double norm):
    """Return the floats that the quantized `steps` stand for. Same as `scale_int8_vector` in node/types/vector_graph.py."""
    cdef const signed char *step = <const signed char *>PyBytes_AS_STRING(steps)
    cdef Py_ssize_t i
    return [<float>(<float>(<float>(step[i] * magnitude) / 127.0) * norm) for i in range(PyBytes_GET_SIZE(steps))]


def project_vector(bytes matrix not None, bytes vector not None):
    """Return the product of a row-major `matrix` and `vector`. Same as `project_vector` in node/types/vector_graph.py."""
    cdef Py_ssize_t rows = PyBytes_GET_SIZE(matrix) // PyBytes_GET_SIZE(vector)
    cdef bytes found = PyBytes_FromStringAndSize(NULL, rows * 4)
    vector_project(
        rows, PyBytes_GET_SIZE(vector) // 4, PyBytes_AS_STRING(matrix), PyBytes_AS_STRING(vector), PyBytes_AS_STRING(found)
    )
    return found


cdef class SearchFilter:
    """The Python filter of a search or observer of an insertion, and the exception that it raised, if any."""

    cdef object accepts, error


cdef int call_search_filter(void *context, const Point *point) noexcept:
    """Call the `SearchFilter` at `context` for a point. Return 1 or 0, or -1 after storing an exception."""
    cdef SearchFilter search_filter = <SearchFilter>context
    try:
        return 1 if search_filter.accepts(point.id) else 0
    except BaseException as error:
        search_filter.error = error
        return -1


cdef class NativeVectorGraph:
    """The native version of `HnswGraph` in node/types/vector_graph.py, which documents the public methods."""

    cdef CGraph graph
    cdef dict pages  # ID >> POINT_PAGE_BITS -> {ID: address of its Point}; one dict would be resized in one step

    def __cinit__(self, int kind, size_t dimensions, size_t width):
        from hashslot.node.types.vector_graph import compute_vector_size
        cdef CGraph *graph = &self.graph
        graph.kind, graph.dimensions, graph.width = kind, dimensions, width
        graph.size = graph.compared_size = compute_vector_size(kind, dimensions)
        self.pages = {}

    def __dealloc__(self):
        graph_free(&self.graph)

    def __len__(self):
        return self.graph.count

    def __sizeof__(self):
        cdef size_t size = self.pages.__sizeof__() + self.graph.capacity * sizeof(Point *) + self.graph.bytes
        for page in self.pages.values():
            size += page.__sizeof__()
        return object.__sizeof__(self) + size

    @property
    def entry(self):
        return self.graph.entry.id if self.graph.entry != NULL else 0

    cdef Point *get_point(self, number) except NULL:
        """Return the point with the ID `number`."""
        return <Point *><size_t>self.pages[number >> POINT_PAGE_BITS][number]

    cdef const char *checked_vector(self, bytes vector) except NULL:
        """Return the bytes of an encoded vector after checking its size."""
        if PyBytes_GET_SIZE(vector) != <Py_ssize_t>self.graph.size:
            raise ValueError("the vector's size does not match the graph's dimensions")
        return PyBytes_AS_STRING(vector)

    def copy(self):
        cdef NativeVectorGraph copied = NativeVectorGraph(self.graph.kind, self.graph.dimensions, self.graph.width)
        cdef size_t i
        if not graph_copy(&self.graph, &copied.graph):
            raise MemoryError
        for i in range(copied.graph.count):
            copied.register_point(copied.graph.points[i].id, copied.graph.points[i])
        return copied

    def vector(self, number):
        return PyBytes_FromStringAndSize(point_vector(self.get_point(number)), self.graph.size)

    def links(self, number):
        cdef Point *point = self.get_point(number)
        cdef uint32_t level, i
        cdef list found = []
        for level in range(point.layers):
            found.append([] if point.links[level] == NULL else [
                point.links[level].to[i].id for i in range(point.links[level].count)
            ])
        return found

    def distances(self, bytes vector not None, numbers):
        cdef const char *text = self.checked_vector(vector)
        return [
            vector_distance(self.graph.kind, self.graph.dimensions, text, point_vector(self.get_point(number)))
            for number in numbers
        ]

    cdef list take_results(self, NeighborList *neighbors, bint failed, SearchFilter search_filter):
        """Convert search results to (distance, ID) tuples and free them.

        Raise the filter's exception or MemoryError on failure.
        """
        cdef list found = [] if failed else [
            (neighbors.items[i].distance, neighbors.items[i].point.id) for i in range(neighbors.count)
        ]
        PyMem_RawFree(neighbors.items)
        if search_filter is not None and search_filter.error is not None:
            raise search_filter.error
        if failed:
            raise MemoryError
        return found

    def search_exact(self, bytes vector not None, size_t count, uint32_t level=0):
        cdef NeighborList neighbors = [NULL, 0, 0]
        cdef const char *text = self.checked_vector(vector)
        return self.take_results(&neighbors, not graph_nearest(&self.graph, text, count, level, &neighbors), None)

    def search(self, bytes vector not None, size_t effort, accepts=None, size_t tries=0):
        cdef NeighborList neighbors = [NULL, 0, 0]
        cdef const char *text = self.checked_vector(vector)
        cdef SearchFilter search_filter = SearchFilter()
        cdef PointFilter callback = NULL
        if accepts is not None:
            search_filter.accepts, callback = accepts, call_search_filter
        return self.take_results(
            &neighbors,
            not graph_search(&self.graph, text, effort, callback, <void *>search_filter, tries, &neighbors),
            search_filter,
        )

    cdef int register_point(self, uint64_t number, Point *point) except -1:
        """Record a new point under the ID `number`. Raise MemoryError if `point` is NULL."""
        if point == NULL:
            raise MemoryError
        self.pages.setdefault(number >> POINT_PAGE_BITS, {})[number] = <size_t>point
        return 0

    def add_unlinked(self, uint64_t number, bytes vector not None, uint32_t layers):
        if not 0 < layers <= LAYERS_MAX:
            raise ValueError("the number of layers is out of range")
        self.register_point(number, graph_add_unlinked(&self.graph, number, self.checked_vector(vector), layers))

    def set_links(self, number, list links not None):
        cdef Point *point = self.get_point(number)
        cdef uint32_t level
        for level in range(min(<Py_ssize_t>point.layers, len(links))):
            for other in links[level]:
                if not graph_add_link(&self.graph, point, self.get_point(other), level):
                    raise MemoryError

    def has_symmetric_links(self):
        return graph_is_consistent(&self.graph)

    def add(self, uint64_t number, bytes vector not None, uint32_t layers, size_t effort, bint compares, before_relink=None):
        cdef SearchFilter callback = SearchFilter()
        cdef LinkObserver observer = LinkObserver(call_search_filter, <void *>callback)
        cdef const char *text = self.checked_vector(vector)
        callback.accepts = before_relink
        cdef Point *point = graph_add(
            &self.graph, number, text, layers, effort, compares, NULL if before_relink is None else &observer
        )
        if callback.error is not None:
            raise callback.error
        self.register_point(number, point)

    def remove(self, number):
        cdef Point *point = self.get_point(number)
        cdef dict page = self.pages[number >> POINT_PAGE_BITS]
        del page[number]
        if not page:
            del self.pages[number >> POINT_PAGE_BITS]
        if not graph_remove(&self.graph, point):
            raise MemoryError

    def free(self, size_t count):
        """Free up to `count` points of a dropped graph. Return None when done."""
        cdef size_t freed = 0
        graph_free_some(&self.graph, count)
        while freed < count and self.pages:
            freed += len(self.pages.popitem()[1])
        return [] if self.graph.count else None

    cdef int move_point(self, Point *point) except -1:
        """Move the blocks of a point that defragmentation is evacuating."""
        cdef uint32_t level
        cdef Point *moved
        for level in range(point.layers):
            point.links[level] = <Links *>heap_move_pinned(point.links[level])
        if not heap_should_move_pinned(point):
            return 0
        moved = <Point *>PyMem_Malloc(graph_point_bytes(&self.graph, point.layers))
        try:
            self.register_point(point.id, moved)
        except MemoryError:
            PyMem_Free(moved)
            return 0
        graph_move_point(&self.graph, point, moved)
        return 0


cdef extern from "store/heap.h":
    bint heap_should_move_pinned(const void *ptr)
    void *heap_move_pinned(void *ptr)

cdef extern from "store/defrag_objects.h":
    ctypedef struct ObjectWalk:
        int64_t budget
    ctypedef bint (*ChildVisitor)(ObjectWalk *walk, object owner, Py_ssize_t *position, int depth) noexcept
    bint defrag_child(ObjectWalk *walk, PyObject **reference, int depth)
    void defrag_register_graph(PyTypeObject *cls, ChildVisitor visit)

cdef enum:
    POINT_MOVE_COST = 20  # in the unit of `ObjectWalk.budget`; each neighbor must be updated


cdef bint visit_graph(ObjectWalk *walk, object owner, Py_ssize_t *position, int depth) noexcept:
    """Move the points of a NativeVectorGraph, and then its pages. Implements `ChildVisitor`."""
    cdef NativeVectorGraph graph = <NativeVectorGraph>owner
    graph.graph.points = <Point **>heap_move_pinned(graph.graph.points)
    while <size_t>position[0] < graph.graph.count:
        graph.move_point(graph.graph.points[position[0]])
        position[0] += 1
        walk.budget -= POINT_MOVE_COST
        if walk.budget <= 0:
            return False
    # Cython does not reveal where it keeps an attribute, so `pages` owns the reference meanwhile.
    cdef PyObject *pages = <PyObject *>graph.pages
    Py_INCREF(graph.pages)
    graph.pages = None
    cdef bint is_done = defrag_child(walk, &pages, depth + 1)
    graph.pages = <dict>pages
    Py_DECREF(graph.pages)
    return is_done


defrag_register_graph(<PyTypeObject *>NativeVectorGraph, visit_graph)
