/* Reading and changing a list in any form of node/types/list.py, with the same block boundaries and conversions.
 *
 * A small list is one packed string (store/packed.h). Any other is a Python object with blocks. A block is either open (a
 * Python list of its elements) or sealed (bytes, with a zero byte before, between and after the elements).
 *
 * All changes go through the journal, and are complete after list_save. Functions that return an int return false if the
 * handler must decline. */
#ifndef HASHSLOT_COMMANDS_LIST_VALUE_H
#define HASHSLOT_COMMANDS_LIST_VALUE_H
#include "commands/key_values.h"

/* A list that has been looked up. A missing key is an empty packed list. */
typedef struct {
    KeyRef key;
    int64_t setting;  /* list-max-listpack-size */
    PyObject *object; /* the List, or NULL if the list is packed */
    Slice packed;
    char *header; /* the value of a new entry that holds exactly `packed`, or NULL if list_save must create one */
    int64_t count;
    int64_t size; /* the size of a listpack */
    int is_quicklist;
} ListRef;

/* Look up the list at argv[index]. A write declines if its encoding has not been chosen since it was loaded. */
int open_list(Call *call, Request *r, int index, int writes, ListRef *list);

/* Start again with an empty list, which replaces the value of `list->key` when it is saved. */
void list_clear(const Limits *limits, ListRef *list);

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* The elements of one block. A packed list counts as a single sealed block without an object. */
typedef struct {
    PyObject *object;
    PyObject *items; /* NULL if it is sealed */
    Slice packed;
    int64_t count;
    int is_reversed; /* whether `items` starts with the last element */
} ListBlock;

/* The place of an element. */
typedef struct {
    Py_ssize_t block;
    int64_t offset;
} ListPosition;

/* Iterates in either direction. It is invalid after the list changes. */
typedef struct {
    const ListRef *list;
    int step;              /* 1 towards the tail, -1 towards the head */
    ListPosition position; /* of the element that was returned last */
    ListBlock block;
    const char *ptr; /* in a sealed block, the zero byte between that element and the next */
} ListIterator;

/* Start at the element `index`, which must exist. Declines if it is so far from both ends that Python, which caches where
 * the blocks end, finds it faster. */
int list_iterate(const ListRef *list, int64_t index, int step, ListIterator *it);

/* Return the next element, which must exist. It is valid until journal_end. */
Slice list_next(ListIterator *it);

/* Reply with `count` elements, without a header, starting at `index` and going in the direction of `step`. */
int reply_elements(Call *call, const ListRef *list, int64_t index, int step, int64_t count);

/* Writing --------------------------------------------------------------------------------------------------------------- */

/* Convert a listpack to a quicklist if adding `count` values would exceed its limits. Call this before adding them. */
int list_prepare_to_add(ListRef *list, const Slice *values, int count);

/* Add `count` values one by one at the head or tail. */
int list_push(ListRef *list, const Slice *values, int count, int at_head);

/* Return whether the block of `position` has space for `value`. */
int list_has_space(const ListRef *list, ListPosition position, const Slice *value);

/* Insert `value` at `position`, whose offset may equal the block's count. */
int list_insert_at(ListRef *list, ListPosition position, const Slice *value);

/* Remove the element at `position`. Positions before it stay valid. */
int list_remove_at(ListRef *list, ListPosition position);

/* Remove `count` elements, at most all, from the head or tail. */
int list_trim(ListRef *list, int64_t count, int at_head);

/* Convert a quicklist back to a listpack if it has shrunk enough. Call this after removing elements. */
int list_shrink(ListRef *list);

/* Store the changes, or delete the key if the list is empty. This reports no event. */
int list_save(ListRef *list);

#endif
