/* The undo log of handlers. commands/journal.h documents the public functions. */
#include "commands/journal.h"

Buffer journal = SCRATCH_BUFFER;

int journal_end(int result) {
    const Change *changes = (const Change *)(void *)journal.data;
    size_t count = journal.size / sizeof *changes;
    for (size_t i = 0; i < count; i++) {
        const Change *change = changes + (result == DECLINED ? count - 1 - i : i);
        change->finish(change, result != DECLINED);
    }
    journal.size = 0;
    if (result == DECLINED) PyErr_Clear();
    return result;
}

static void finish_reference(const Change *change, int keep) {
    if (!keep) *(PyObject **)change->target = change->before;
    Py_DECREF((PyObject *)(keep ? change->before : change->after));
}

int stage_reference(PyObject **slot, PyObject *value) {
    if (!value || !journal_reserve()) {
        Py_XDECREF(value);
        return 0;
    }
    journal_add((Change){finish_reference, slot, *slot, value});
    *slot = value;
    return 1;
}

static void finish_growth(const Change *change, int keep) {
    PyObject *container = change->target;
    Py_ssize_t size = (Py_ssize_t)change->before, grown = Py_SIZE(container);
    if (keep || size == grown) return;
    Py_SET_SIZE((PyVarObject *)container, size); /* resizing could allocate */
    for (Py_ssize_t i = size; PyList_Check(container) && i < grown; i++) Py_DECREF(PySequence_Fast_ITEMS(container)[i]);
}

int stage_growth(PyObject *container) {
    if (!journal_reserve()) return 0;
    journal_add((Change){finish_growth, container, (void *)Py_SIZE(container), NULL});
    return 1;
}

static void finish_byte(const Change *change, int keep) {
    if (!keep) *(char *)change->target = (char)(intptr_t)change->before;
}

int stage_byte(char *ptr, char value) {
    if (!journal_reserve()) return 0;
    journal_add((Change){finish_byte, ptr, (void *)(intptr_t)*ptr, NULL});
    *ptr = value;
    return 1;
}

PyObject *new_instance(ClassLayout *class) {
    PyObject *no_args = class->type || class_resolve(class) ? PyTuple_New(0) : NULL;
    PyObject *object = no_args ? class->type->tp_new(class->type, no_args, NULL) : NULL;
    Py_XDECREF(no_args);
    if (!object) PyErr_Clear();
    return object;
}
