/* Reusing the objects of a request's arguments. bridge/arguments.h documents the public functions. */
#include "bridge/arguments.h"

/* A size class is one size of block in the allocator, so a reused object that a handler keeps wastes no memory. */
enum { SPARES_MAX = 32, CLASS_BYTES = 16, SIZE_CLASSES = 32, BYTES_OVERHEAD = offsetof(PyBytesObject, ob_sval) + 1 };

static struct {
    int count;
    PyObject *objects[SPARES_MAX];
} spares[SIZE_CLASSES];

static PyObject *spare_list; /* empty, with space for SPARES_MAX items */

/* The arguments that are in use, if they may be reused. These references show which items are still ours. */
static PyObject *made[SPARES_MAX];
static int made_count;

/* The input chunk while it is narrowed to one argument: where that begins in it, and the chunk's own size. */
static struct {
    PyByteArrayObject *chunk;
    Py_ssize_t offset, size, references;
} narrowed;

static inline size_t get_size_class(size_t size) { return (size + BYTES_OVERHEAD - 1) / CLASS_BYTES; }

#pragma GCC diagnostic ignored "-Wdeprecated-declarations" /* ob_shash */

/* Return a bytes object with a copy of `text`, or NULL with MemoryError set. */
static inline PyObject *make_argument(const Slice *text) {
    size_t class = get_size_class(text->size);
    if (class >= SIZE_CLASSES) return PyBytes_FromStringAndSize(text->data, (Py_ssize_t)text->size);
    PyObject *arg = spares[class].count ? spares[class].objects[--spares[class].count]
                                        : PyBytes_FromStringAndSize(NULL, CLASS_BYTES * (class + 1) - BYTES_OVERHEAD);
    if (!arg) return NULL;
    Py_SET_SIZE(arg, (Py_ssize_t)text->size);
    ((PyBytesObject *)arg)->ob_shash = -1;
    copy_bytes(PyBytes_AS_STRING(arg), text->data, text->size);
    PyBytes_AS_STRING(arg)[text->size] = 0;
    return arg;
}

/* Return the input chunk, narrowed to `text`, if `text` is long and fills most of it. Otherwise return a copy of `text`. */
static PyObject *narrow_chunk(const Call *call, const Request *r, const Slice *text) {
    Py_ssize_t size = PyByteArray_GET_SIZE(call->chunk), offset = text->data - PyByteArray_AS_STRING(call->chunk);
    if (text->size <= INLINE_STRING_MAX || r->end != (size_t)size || offset < 0 || offset >= size
        || text->size <= (size_t)size / 2)
        return make_argument(text);
    narrowed.chunk = (PyByteArrayObject *)call->chunk;
    narrowed.offset = offset;
    narrowed.size = size;
    narrowed.references = Py_REFCNT(call->chunk);
    narrowed.chunk->ob_start += offset;
    Py_SET_SIZE(call->chunk, (Py_ssize_t)text->size);
    return Py_NewRef(call->chunk);
}

/* Undo narrow_chunk. If the handler has kept the chunk, trim it to the argument instead. */
static void restore_chunk(void) {
    PyObject *chunk = (PyObject *)narrowed.chunk;
    Py_ssize_t argument_size = PyByteArray_GET_SIZE(chunk);
    narrowed.chunk->ob_start -= narrowed.offset;
    Py_SET_SIZE(chunk, narrowed.size);
    narrowed.chunk = NULL;
    if (Py_REFCNT(chunk) == narrowed.references) return;
    if (PySequence_DelSlice(chunk, 0, narrowed.offset) || PyByteArray_Resize(chunk, argument_size))
        Py_FatalError("out of memory while trimming an adopted string");
}

PyObject *make_arguments(const Call *call, const Request *r, int stored_index) {
    bool is_reused = r->argc <= SPARES_MAX && !(stored_index && call->chunk);
    PyObject *args = is_reused && spare_list ? spare_list : PyList_New(is_reused ? SPARES_MAX : r->argc);
    if (!args) return NULL;
    if (is_reused) spare_list = NULL;
    for (int i = 0; i < r->argc; i++) {
        const Slice *text = &r->argv[i];
        PyObject *arg = i && i == stored_index && call->chunk ? narrow_chunk(call, r, text) : make_argument(text);
        if (!arg) {
            Py_SET_SIZE(args, i);
            release_arguments(args);
            return NULL;
        }
        if (is_reused) made[made_count++] = Py_NewRef(arg);
        PySequence_Fast_ITEMS(args)[i] = arg;
    }
    Py_SET_SIZE(args, r->argc);
    return args;
}

void release_arguments(PyObject *args) {
    PyListObject *list = (PyListObject *)args;
    if (made_count && Py_REFCNT(args) == 1 && list->allocated == SPARES_MAX) {
        for (Py_ssize_t i = 0; i < PyList_GET_SIZE(args); i++) Py_DECREF(list->ob_item[i]);
        Py_SET_SIZE(args, 0);
        spare_list = args;
    } else Py_DECREF(args);
    while (made_count) {
        PyObject *arg = made[--made_count];
        size_t class = get_size_class((size_t)PyBytes_GET_SIZE(arg));
        if (Py_REFCNT(arg) > 1 || class >= SIZE_CLASSES || spares[class].count == SPARES_MAX) Py_DECREF(arg);
        else spares[class].objects[spares[class].count++] = arg;
    }
    if (narrowed.chunk) restore_chunk();
}

void free_spare_arguments(void) {
    for (int class = 0; class < SIZE_CLASSES; class++)
        while (spares[class].count) Py_DECREF(spares[class].objects[--spares[class].count]);
}
