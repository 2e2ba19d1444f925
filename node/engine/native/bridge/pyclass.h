/* Collections that are Python objects, as C sees them: the classes of node/types/ and the places of their slots.
 *
 * An object of a class with __slots__ has its attributes at fixed offsets, which the class's member descriptors know. They are
 * looked up once, when the first such object comes by; from then on an attribute is one load. Each slot owns a reference to
 * what is in it, or is NULL where nothing was ever put.
 */
#ifndef HASHSLOT_CLASSES_H
#define HASHSLOT_CLASSES_H
#include "commands/handler.h"

#define CLASS_SLOTS 12

typedef struct {
    const char *module, *name, *slots[CLASS_SLOTS];
    PyTypeObject *type;             /* NULL until it was looked up */
    Py_ssize_t at[CLASS_SLOTS];     /* the offsets of `slots` */
} Class;

int class_find(Class *class);       /* 0, or -1 when there is no such class or slot */

static inline int class_is(Class *class, PyObject *object) {
    return (class->type || !class_find(class)) && Py_TYPE(object) == class->type;
}

/* The Python object in an entry of kind OBJECT, which goes on owning it; NULL unless it is of this very class. */
static inline PyObject *entry_instance(const Entry *e, Class *class) {
    PyObject *held;
    if (entry_kind(e) != OBJECT) return NULL;
    memcpy(&held, entry_value(e), sizeof held);
    return class_is(class, held) ? held : NULL;
}

/* What is in a slot; the object goes on owning it. */
static inline PyObject *slot_get(PyObject *object, const Class *class, int slot) {
    return *(PyObject **)((char *)object + class->at[slot]);
}
/* Put something else in; the caller gives its reference away. */
static inline void slot_put(PyObject *object, const Class *class, int slot, PyObject *value) {
    PyObject **at = (PyObject **)((char *)object + class->at[slot]), *before = *at;
    *at = value;
    Py_XDECREF(before);
}
static inline void slot_clear(PyObject *object, const Class *class, int slot) {
    if (slot_get(object, class, slot) != Py_None) slot_put(object, class, slot, Py_NewRef(Py_None));
}
/* Numbers in slots, all of them within 64 bits. */
static inline int64_t slot_number(PyObject *object, const Class *class, int slot) {
    return PyLong_AsLongLong(slot_get(object, class, slot));
}

/* Several objects were to be made before anything changes: whether all were. If not, the others are dropped again. */
int all_made(PyObject **made, int count);

/* Call a method for what it does, with one argument or NULL. False when it failed. */
int call_method(PyObject *object, const char *name, PyObject *argument);

/* Lists of bytes: an element, and its text. */
static inline Text text_of(PyObject *bytes) { return (Text){PyBytes_AS_STRING(bytes), (size_t)PyBytes_GET_SIZE(bytes)}; }
/* Put an element before all others, or take one out and give it to the caller. Moving addresses at once takes half the time of
 * list.insert. -1 without memory, and nothing has changed. */
int list_push(PyObject *list, Py_ssize_t place, PyObject *element);
PyObject *list_take(PyObject *list, Py_ssize_t place);

#endif
