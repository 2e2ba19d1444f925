/* Defragmentation of Python objects. store/defrag_objects.h documents the public functions. */
#include "store/defrag_objects.h"
#include <structmember.h>
#include "bridge/pyclass.h"
#include "store/fields.h"
#include "store/heap.h"
#include "store/zset_table.h"

enum { OBJECT_COST = 2, TREE_LEAF_COST = 4, BYTES_PER_COST = 256, COMPILED_CLASSES_MAX = 32 };

/* Moving an object depends on CPython's layout. Before raising this, check that in the new version's source. */
enum { FIRST_UNCHECKED_PYTHON = 0x030f0000 };

static PyTypeObject *graph_type;
static ChildVisitor visit_graph;

void defrag_register_graph(PyTypeObject *type, ChildVisitor visit) {
    graph_type = type;
    visit_graph = visit;
}

/* Types ----------------------------------------------------------------------------------------------------------------- */

/* Return the nearest class of an object that is not defined in Python. Return NULL if out of memory. */
static PyTypeObject *get_native_base(PyObject *object) {
    PyTypeObject *type = Py_TYPE(object);
    if (!VERBATIM_CLASS.type && !class_resolve(&VERBATIM_CLASS)) return NULL;
    while (type->tp_dealloc == VERBATIM_CLASS.type->tp_dealloc)
        type = type->tp_base; /* all Python classes share this function */
    return type;
}

/* The offsets of the attributes of a compiled class that are objects. The list ends with 0. */
typedef struct {
    const PyTypeObject *type;
    Py_ssize_t offsets[CLASS_ATTRS_MAX + 1];
} CompiledLayout;

/* Return the layout of a class that Cython has compiled from node/types/, or NULL for any other, or if out of memory.
 *
 * Cython begins an instance with None in each attribute that is an object, and with zero in all others. */
static const CompiledLayout *find_compiled_layout(PyTypeObject *type) {
    static const char PACKAGE[] = "hashslot.node.types.";
    static CompiledLayout layouts[COMPILED_CLASSES_MAX];
    CompiledLayout *layout = layouts, *end = layouts + COMPILED_CLASSES_MAX;
    if (strncmp(type->tp_name, PACKAGE, strlen(PACKAGE))) return NULL;
    while (layout < end && layout->type && layout->type != type) layout++;
    if (layout == end || layout->type) return layout == end ? NULL : layout;
    PyObject *blank = PyObject_CallMethod((PyObject *)type, "__new__", "O", type);
    int count = 0;
    for (size_t offset = sizeof(PyObject); blank && offset < (size_t)type->tp_basicsize; offset += sizeof(PyObject *))
        if (*(PyObject **)(void *)((char *)blank + offset) == Py_None && count < CLASS_ATTRS_MAX)
            layout->offsets[count++] = (Py_ssize_t)offset;
    if (blank) layout->type = type;
    else PyErr_Clear();
    Py_XDECREF(blank);
    return layout->type ? layout : NULL;
}

static bool is_array_type(const PyTypeObject *type) { return !strcmp(type->tp_name, "array.array"); }

/* Return whether the instances of a type have no pointers into themselves, or only those that move_table updates. */
static bool is_movable_type(const PyTypeObject *type) {
    return type == &PyBaseObject_Type || type == &PyBytes_Type || type == &PyLong_Type || type == &PyFloat_Type
           || type == &PyUnicode_Type || type == &PyList_Type || type == &PyTuple_Type || type == &PyDict_Type
           || type == &PyByteArray_Type || type == field_table_type || type == zset_table_type || type == graph_type
           || is_array_type(type);
}

/* Return whether an object may have pointers that its reference count and its type do not show. */
static bool has_hidden_pointers(PyObject *object) {
    const PyTypeObject *type = Py_TYPE(object);
    if (PyUnicode_Check(object)) return !PyUnicode_IS_COMPACT_ASCII(object) || PyUnicode_CHECK_INTERNED(object);
    if (type->tp_dictoffset || PyType_HasFeature(Py_TYPE(object), Py_TPFLAGS_MANAGED_DICT)) return true;
    return type->tp_weaklistoffset && *(PyObject **)(void *)((char *)object + type->tp_weaklistoffset);
}

/* Shared strings -------------------------------------------------------------------------------------------------------- */

/* A bytes object cannot be moved if it is the key of a dict or has several references, as a name that is also indexed does.
 * The walk counts the references that it meets. If it meets all of them in one step, it runs again and replaces each with a
 * reference to one copy. */
enum { SHARED_MAX = 256, FIRST_STEP_BUDGET = 2000 };

static struct {
    PyObject *original, *copy;
    Py_ssize_t references;
} shared[SHARED_MAX];

static int shared_count;
static bool is_replacing;

/* Count a reference to an object that cannot be moved. In the second run, return its copy instead. Otherwise return NULL. */
static PyObject *meet_shared(PyObject *object) {
    if (!PyBytes_CheckExact(object) || !heap_should_move_pinned(object)) return NULL;
    int index = 0;
    while (index < shared_count && shared[index].original != object) index++;
    if (is_replacing) return index < shared_count ? shared[index].copy : NULL;
    if (index < shared_count) shared[index].references++;
    else if (index < SHARED_MAX) {
        shared[index].original = object;
        shared[index].references = 1;
        shared_count++;
    }
    return NULL;
}

/* Pass the keys of a dict that has a single reference to meet_shared. Rebuild the dict if any of them has a copy. */
static void replace_keys(PyObject **reference) {
    PyObject *key, *value;
    bool has_copies = false;
    if (PyDict_GET_SIZE(*reference) > SHARED_MAX) return;
    for (Py_ssize_t next = 0; PyDict_Next(*reference, &next, &key, &value);) has_copies |= meet_shared(key) != NULL;
    PyObject *rebuilt = has_copies ? PyDict_New() : NULL;
    for (Py_ssize_t next = 0; rebuilt && PyDict_Next(*reference, &next, &key, &value);) {
        PyObject *copy = meet_shared(key);
        if (PyDict_SetItem(rebuilt, copy ? copy : key, value)) Py_CLEAR(rebuilt);
    }
    if (rebuilt) Py_SETREF(*reference, rebuilt);
    PyErr_Clear();
}

/* Run the walk again if it has met all references to any string, and replace those strings. */
static void replace_shared(PyObject **reference) {
    for (int i = 0; i < shared_count; i++) {
        PyObject *original = shared[i].original;
        bool is_owned = shared[i].references == Py_REFCNT(original);
        shared[i].copy =
            is_owned ? PyBytes_FromStringAndSize(PyBytes_AS_STRING(original), PyBytes_GET_SIZE(original)) : NULL;
        is_replacing |= is_owned;
    }
    PyErr_Clear();
    if (is_replacing) defrag_child(&(ObjectWalk){.budget = INT64_MAX}, reference, 0);
    is_replacing = false;
    for (int i = 0; i < shared_count; i++) Py_XDECREF(shared[i].copy);
}

/* Moving one object ----------------------------------------------------------------------------------------------------- */

/* Call heap_move_pinned, and charge the walk for it. */
static void *move_block(ObjectWalk *walk, void *ptr) {
    if (!heap_should_move_pinned(ptr)) return ptr;
    walk->budget -= 1 + (int64_t)heap_pinned_size(ptr) / BYTES_PER_COST;
    return heap_move_pinned(ptr);
}

/* Replace a bytearray or an array with a copy if its items are being evacuated. The pointer to them is private. */
static void copy_items(ObjectWalk *walk, PyObject **reference) {
    Py_buffer view;
    if (!PyObject_GetBuffer(*reference, &view, PyBUF_SIMPLE)) {
        bool should_move = heap_should_move_pinned(view.buf);
        if (should_move) walk->budget -= 1 + view.len / BYTES_PER_COST;
        PyBuffer_Release(&view);
        PyObject *copy = should_move ? PySequence_GetSlice(*reference, 0, PY_SSIZE_T_MAX) : NULL;
        if (copy) Py_SETREF(*reference, copy);
    }
    PyErr_Clear();
}

/* Finish moving a FieldTable or ZsetTable from the address `from`, which may be its present one. */
static void move_table(ObjectWalk *walk, const PyObject *from, PyObject *object, bool is_zset) {
    SlotTables *slots = (SlotTables *)(void *)((char *)object + field_table_offset); /* both extend KeyTables */
    if (object != from) {
        defrag_relink((const SlotTables *)(const void *)((const char *)from + field_table_offset), slots);
        if (is_zset) object_zset_table(object)->members = slots;
    }
    slots->tables = move_block(walk, slots->tables);
}

/* Move the blocks of an object, but not those of its children. `base` is its movable native base class. */
static void move_object(ObjectWalk *walk, PyObject **reference, const PyTypeObject *base) {
    if (base == Py_TYPE(*reference) && (base == &PyByteArray_Type || is_array_type(base))) copy_items(walk, reference);
    if (PyDict_CheckExact(*reference)) replace_keys(reference);
    PyObject *from = *reference;
    /* The collector's list points to the object. It need not return there, because values have no reference cycles. */
    if (heap_should_move_pinned(from) && PyObject_IS_GC(from)) PyObject_GC_UnTrack(from);
    PyObject *object = *reference = move_block(walk, from);
    if (base == &PyList_Type) {
        PyListObject *list = (PyListObject *)object;
        list->ob_item = move_block(walk, list->ob_item);
    } else if (base == &PyDict_Type) {
        PyDictObject *dict = (PyDictObject *)object;
        if (!dict->ma_values) dict->ma_keys = move_block(walk, dict->ma_keys); /* otherwise the keys are shared */
    } else if (base == field_table_type || base == zset_table_type) move_table(walk, from, object, base == zset_table_type);
}

/* Children. Each function resumes at *position, and returns false if the budget ran out ----------------------------------
 */

/* Visit the items of a list or tuple. */
static bool visit_items(ObjectWalk *walk, PyObject *sequence, Py_ssize_t *position, int depth) {
    while (*position < PySequence_Fast_GET_SIZE(sequence)) {
        if (!defrag_child(walk, PySequence_Fast_ITEMS(sequence) + *position, depth + 1)) return false;
        ++*position;
        if (walk->budget <= 0) return false;
    }
    return true;
}

/* Visit the values of a dict. */
static bool visit_values(ObjectWalk *walk, PyObject *dict, Py_ssize_t *position, int depth) {
    PyObject *key, *value;
    for (Py_ssize_t next = *position; PyDict_Next(dict, &next, &key, &value);) {
        walk->budget -= OBJECT_COST;
        /* A dict does not reveal where it keeps a value, so the walk holds it meanwhile. Replacing the value of such a key
         * runs no Python code, allocates nothing and cannot fail. */
        if (PyBytes_CheckExact(key) || PyLong_CheckExact(key) || PyUnicode_CheckExact(key)) {
            Py_INCREF(value);
            PyDict_SetItem(dict, key, Py_None);
            bool is_done = defrag_child(walk, &value, depth + 1);
            PyDict_SetItem(dict, key, value);
            Py_DECREF(value);
            PyObject_GC_UnTrack(dict); /* as in move_object; storing a value may have tracked it again */
            if (!is_done) return false;
        }
        *position = next;
        if (walk->budget <= 0) return false;
    }
    return true;
}

/* Move the nodes of a ZsetTable's tree. The position is a rank. */
static bool visit_tree(ObjectWalk *walk, ZsetTable *table, Py_ssize_t *position) {
    while (*position < zset_table_count(table)) {
        *position = tree_move_nodes(&table->tree, *position);
        if ((walk->budget -= TREE_LEAF_COST) <= 0) return false;
    }
    return true;
}

/* Visit the attributes that the classes of an object, up to `base`, declare in `__slots__`. */
static bool visit_attributes(ObjectWalk *walk, PyObject *object, const PyTypeObject *base, Py_ssize_t *position, int depth) {
    Py_ssize_t index = 0;
    for (const PyTypeObject *type = Py_TYPE(object); type != base; type = type->tp_base)
        for (const PyMemberDef *member = type->tp_members; member && member->name; member++, index++) {
            PyObject **attribute = (PyObject **)(void *)((char *)object + member->offset);
            if (index < *position || member->type != T_OBJECT_EX || !*attribute) continue;
            *position = index;
            if (!defrag_child(walk, attribute, depth + 1)) return false;
        }
    return true;
}

/* Visit the attributes of an instance of a compiled class. */
static bool visit_compiled(ObjectWalk *walk, PyObject *object, const CompiledLayout *layout, Py_ssize_t *position,
                           int depth) {
    for (; *position < CLASS_ATTRS_MAX && layout->offsets[*position]; ++*position)
        if (!defrag_child(walk, (PyObject **)(void *)((char *)object + layout->offsets[*position]), depth + 1)) return false;
    return true;
}

bool defrag_child(ObjectWalk *walk, PyObject **reference, int depth) {
    walk->budget -= OBJECT_COST;
    if (depth == WALK_DEPTH_MAX) return true;
    PyTypeObject *base = get_native_base(*reference);
    const CompiledLayout *layout = NULL;
    if (!base || !(is_movable_type(base) || (layout = find_compiled_layout(base)))) return true;
    bool is_movable = Py_REFCNT(*reference) == 1 && !has_hidden_pointers(*reference);
    PyObject *copy = is_movable && !is_replacing ? NULL : meet_shared(*reference);
    if (copy) Py_SETREF(*reference, Py_NewRef(copy));
    else if (is_movable) move_object(walk, reference, base);
    Py_ssize_t *position = walk->positions + depth;
    bool is_done;
    if (base == &PyList_Type || base == &PyTuple_Type) is_done = visit_items(walk, *reference, position, depth);
    else if (base == &PyDict_Type) is_done = visit_values(walk, *reference, position, depth);
    else if (base == zset_table_type) is_done = visit_tree(walk, object_zset_table(*reference), position);
    else if (base == graph_type) is_done = !is_movable || visit_graph(walk, *reference, position, depth);
    else if (layout && base == Py_TYPE(*reference)) is_done = visit_compiled(walk, *reference, layout, position, depth);
    else is_done = visit_attributes(walk, *reference, base, position, depth);
    if (is_done) *position = 0;
    return is_done;
}

bool defrag_value(ObjectWalk *walk, PyObject **reference, bool resumes) {
    if (PY_VERSION_HEX >= FIRST_UNCHECKED_PYTHON) return true;
    if (!resumes) *walk = (ObjectWalk){.budget = walk->budget};
    if (walk->budget <= 0) return false;
    bool is_first_step = !walk->has_begun;
    int64_t credit = is_first_step ? FIRST_STEP_BUDGET : 0; /* so that a small value takes a single step */
    int was_collecting = PyGC_Disable(); /* a collection could run any code, and free what is being walked */
    walk->has_begun = true;
    shared_count = 0;
    walk->budget += credit;
    bool is_done = defrag_child(walk, reference, 0);
    walk->budget -= credit;
    if (is_done && is_first_step) replace_shared(reference);
    if (was_collecting) PyGC_Enable();
    return is_done;
}
