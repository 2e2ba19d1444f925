/* Reusing the objects of a request's arguments. bridge/arguments.h documents the public functions. */
#include "bridge/arguments.h"
#include "net/command_table.h"

/* A size class is one size of block in the allocator, so a reused object that a handler keeps wastes no memory. */
enum { SPARES_MAX = 32, CLASS_BYTES = 16, SIZE_CLASSES = 32, BYTES_OVERHEAD = offsetof(PyBytesObject, ob_sval) + 1 };

static struct {
    int count;
    PyObject *objects[SPARES_MAX];
} spares[SIZE_CLASSES];

static PyObject *spare_list; /* empty, with space for SPARES_MAX items */

/* The short argument that each position has had last, or NULL. The next request usually has one of the same size class. */
static PyObject *recent[SPARES_MAX];

/* The input chunk while it is narrowed to one argument: where that begins in it, and the chunk's own size. */
static struct {
    PyByteArrayObject *chunk;
    Py_ssize_t offset, size, references;
} narrowed;

static inline size_t get_size_class(size_t size) { return (size + BYTES_OVERHEAD - 1) / CLASS_BYTES; }

#pragma GCC diagnostic ignored "-Wdeprecated-declarations" /* ob_shash */

/* Put an unused bytes object of size `class` in the place of *arg, which may be NULL. Return it, or NULL on failure. */
static PyObject *exchange_spare(PyObject **arg, size_t class) {
    size_t old_class = *arg ? get_size_class((size_t)PyBytes_GET_SIZE(*arg)) : 0;
    if (*arg && Py_REFCNT(*arg) == 1 && spares[old_class].count < SPARES_MAX)
        spares[old_class].objects[spares[old_class].count++] = *arg;
    else Py_XDECREF(*arg);
    return *arg = spares[class].count ? spares[class].objects[--spares[class].count]
                                      : PyBytes_FromStringAndSize(NULL, CLASS_BYTES * (class + 1) - BYTES_OVERHEAD);
}

/* Return a bytes object with a copy of `text`, the argument at `index`, or NULL with MemoryError set. */
static inline PyObject *make_argument(const Slice *text, int index) {
    size_t class = get_size_class(text->size);
    if (class >= SIZE_CLASSES || index >= SPARES_MAX) return PyBytes_FromStringAndSize(text->data, (Py_ssize_t)text->size);
    PyObject *arg = recent[index];
    if (!arg || Py_REFCNT(arg) > 1 || get_size_class((size_t)Py_SIZE(arg)) != class)
        arg = exchange_spare(&recent[index], class);
    if (!arg) return NULL;
    PyBytesObject *bytes = (PyBytesObject *)arg;
    Py_SET_SIZE(arg, (Py_ssize_t)text->size);
    bytes->ob_shash = -1;
    copy_bytes(bytes->ob_sval, text->data, text->size);
    bytes->ob_sval[text->size] = 0;
    return Py_NewRef(arg);
}

/* Return the position of a long string that the command stores and that fills most of the input chunk, or -1. */
static int find_chunk_argument(const Call *call, const Request *r) {
    const char *begin = PyByteArray_AS_STRING(call->chunk);
    size_t size = (size_t)PyByteArray_GET_SIZE(call->chunk);
    for (int i = r->command->stored_first; i && i <= r->command->stored_last && i < r->argc; i += 2) {
        const Slice *text = &r->argv[i];
        bool is_in_chunk = r->end == size && text->data >= begin && text->data < begin + size;
        if (is_in_chunk && text->size > INLINE_STRING_MAX && text->size > size / 2) return i;
    }
    return -1;
}

/* Return the input chunk, narrowed to `text`. */
static PyObject *narrow_chunk(const Call *call, const Slice *text) {
    Py_ssize_t size = PyByteArray_GET_SIZE(call->chunk), offset = text->data - PyByteArray_AS_STRING(call->chunk);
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

PyObject *make_arguments(const Call *call, const Request *r, bool may_lend_chunk) {
    PyObject *args = spare_list;
    if (args && r->argc <= SPARES_MAX) spare_list = NULL;
    else if (!(args = PyList_New(Py_MAX(r->argc, SPARES_MAX)))) return NULL;
    PyObject **items = ((PyListObject *)args)->ob_item;
    int chunk_index = call->chunk && may_lend_chunk ? find_chunk_argument(call, r) : -1, count = 0;
    for (const Slice *text = r->argv, *end = text + r->argc; text < end; text++, count++)
        if (!(items[count] = count == chunk_index ? narrow_chunk(call, text) : make_argument(text, count))) break;
    Py_SET_SIZE(args, count);
    if (count == r->argc) return args;
    release_arguments(args);
    return NULL;
}

void release_arguments(PyObject *args) {
    PyListObject *list = (PyListObject *)args;
    if (Py_REFCNT(args) == 1 && list->allocated == SPARES_MAX && !spare_list) {
        PyObject **item = list->ob_item, **end = item + Py_SIZE(args);
        Py_SET_SIZE(args, 0);
        for (; item < end; item++) Py_DECREF(*item);
        spare_list = args;
    } else Py_DECREF(args);
    if (narrowed.chunk) restore_chunk();
}

void free_spare_arguments(void) {
    for (int index = 0; index < SPARES_MAX; index++) Py_CLEAR(recent[index]);
    for (int class = 0; class < SIZE_CLASSES; class++)
        while (spares[class].count) Py_DECREF(spares[class].objects[--spares[class].count]);
}
