/* Defragmentation of the Python objects that values consist of.
 *
 * An object whose reference count is 1 has only one pointer to it, so it can be moved like an entry: the walk copies its
 * block and updates that pointer. It starts at the object of an entry, and descends through lists, tuples, the values of
 * dicts, and the attributes in `__slots__` or of a compiled class, so a new type of value needs no support here. An object
 * stays where it is if anything else refers to it, such as a snapshot, or if its type may have pointers into itself.
 *
 * So between event-loop iterations, nothing may keep the address of a part of a value without owning a reference to it. */
#ifndef HASHSLOT_STORE_DEFRAG_OBJECTS_H
#define HASHSLOT_STORE_DEFRAG_OBJECTS_H
#include <Python.h>
#include <stdbool.h>

enum { WALK_DEPTH_MAX = 12 };

/* The progress of a walk through one value, which may take several steps. If the value changes between
 * steps, some objects are missed or visited again. */
typedef struct {
    int64_t budget;                       /* in the unit of defrag_tables: the time that one bucket takes */
    Py_ssize_t positions[WALK_DEPTH_MAX]; /* at each depth, the child at which to resume */
    bool has_begun;
} ObjectWalk;

/* Move those objects of the value at *reference that are being evacuated, from the start unless `resumes`. Return false if
 * the budget ran out first. A call with a positive budget always makes progress. */
bool defrag_value(ObjectWalk *walk, PyObject **reference, bool resumes);

/* Moves the blocks that `owner` holds, starting at *position, and advances that. Returns false if the budget ran out. */
typedef int (*ChildVisitor)(ObjectWalk *walk, PyObject *owner, Py_ssize_t *position, int depth);

/* Let the walk move the instances of core.NativeVectorGraph, `type`, whose blocks only `visit` knows. */
void defrag_register_graph(PyTypeObject *type, ChildVisitor visit);

/* Continue a walk with the object at *reference, which is `depth` levels below the value. Returns like defrag_value. */
bool defrag_child(ObjectWalk *walk, PyObject **reference, int depth);

#endif
