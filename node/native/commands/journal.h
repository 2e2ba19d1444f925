/* An undo log that lets a handler make several changes, any of which may fail, and still decline without a trace.
 *
 *      int ok = zset_table_stage_put(...) && reply_integer(call, 1);
 *      return journal_end(ok);
 *
 * A staged change is visible at once. Neither keeping nor undoing it allocates, so journal_end cannot fail. There is one
 * journal, because handlers run one at a time. */
#ifndef HASHSLOT_COMMANDS_JOURNAL_H
#define HASHSLOT_COMMANDS_JOURNAL_H
#include "bridge/pyclass.h"

/* A staged change. `finish` completes it if `keep` is set, and otherwise undoes it. The other fields are for `finish`. */
typedef struct Change {
    void (*finish)(const struct Change *change, int keep);
    void *target, *before, *after;
} Change;

extern Buffer journal;

/* Make space for one change, before making that change. Return false if out of memory. */
static inline int journal_reserve(void) { return buffer_reserve(&journal, sizeof(Change)) != NULL; }

/* Record a change for which space has been reserved. */
static inline void journal_add(Change change) {
    assert(journal.capacity - journal.size >= sizeof change);
    memcpy(journal.data + journal.size, &change, sizeof change);
    journal.size += sizeof change;
}

/* Keep all staged changes, in order, or undo them in reverse order if `result` is DECLINED. Return `result`. */
int journal_end(int result);

/* Replace the owned reference at `slot`, stealing the reference to `value`. Return false if `value` is NULL, as after a
 * failed allocation, or if out of memory. */
int stage_reference(PyObject **slot, PyObject *value);

/* Set an attribute like attr_set, as a change in the journal: see stage_reference. */
static inline int stage_attr(PyObject *object, const ClassLayout *class, int attr, PyObject *value) {
    return stage_reference((PyObject **)(void *)((char *)object + class->offsets[attr]), value);
}

/* Return a new instance of a class, without calling __init__, or NULL if out of memory. The caller sets its attributes. */
PyObject *new_instance(ClassLayout *class);

/* Call this before growing a bytearray, array or list. Undoing restores its size. Return false if out of memory. */
int stage_growth(PyObject *container);

/* Set a byte. Return false if out of memory. */
int stage_byte(char *ptr, char value);

#endif
