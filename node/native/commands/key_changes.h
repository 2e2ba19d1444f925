/* Changes to keys and to Python's containers that go through the journal (commands/journal.h), so that a handler can
 * allocate several times and still decline without a trace:
 *
 *      static int lmove_command(Call *call, Request *r) { return journal_end(move_element(call, r)); }
 *
 * Whatever a change replaces or removes is freed only by journal_end, so slices of old values stay valid until then. A
 * change that is made in any other way cannot be undone, and must come after the last step that can fail.
 *
 * The stage_* functions return false or NULL if out of memory. Those that take an object steal the reference to it, and
 * fail if it is NULL. */
#ifndef HASHSLOT_COMMANDS_KEY_CHANGES_H
#define HASHSLOT_COMMANDS_KEY_CHANGES_H
#include "commands/journal.h"

/* Entries --------------------------------------------------------------------------------------------------------------- */

/* A key that has been looked up, in a database or in the table of a large hash or set. */
typedef struct {
    SlotTables *slots;
    Table *table;
    uint64_t hash;
    const Slice *name;
    Entry *entry;      /* NULL if the key does not exist */
    uint64_t *bucket;  /* the bucket of `entry`, or NULL if unknown; inserting another key makes it invalid */
    int64_t expire_at; /* the expiry time that the key's next value gets, or -1; initially its current one */
} KeyRef;

/* Look up the key at argv[index]. Return false if the handler must decline, as find_key does. */
static inline int open_key(Call *call, Request *r, int index, int writes, KeyRef *key) {
    key->slots = call->slots;
    key->table = r->table;
    key->hash = key_hash_at(r, index);
    key->name = &r->argv[index];
    if (!find_key(call, r->table, key->hash, key->name, writes, &key->bucket)) return 0;
    key->entry = key->bucket ? bucket_entry(*key->bucket) : NULL;
    key->expire_at = key->entry ? entry_expiry(key->entry) : -1;
    return 1;
}

/* Give a key a new entry with a value of `size` bytes, and return where the caller must write that value. */
char *stage_value(KeyRef *key, unsigned kind, size_t size);

/* Give a key a copy of `value`. */
int stage_copy(KeyRef *key, unsigned kind, const Slice *value);

/* Give a key a Python object as its value. */
int stage_object(KeyRef *key, PyObject *object);

/* Delete an existing key in journal_end. It must not be changed until then. Cannot fail after journal_reserve. */
int stage_deletion(const KeyRef *key);

/* Python objects -------------------------------------------------------------------------------------------------------- */

/* Insert `item` at `index` of a Python list. */
int stage_list_insertion(PyObject *list, Py_ssize_t index, PyObject *item);

/* Remove `count` items of a Python list, from `index` on. */
int stage_list_removal(PyObject *list, Py_ssize_t index, Py_ssize_t count);

/* Set dict[key], where `key` is a bytes object or an int. Steals only the reference to `key`. */
int stage_dict_item(PyObject *dict, PyObject *key, PyObject *value);

/* Remove a bytes object or an int from the keys of `dict` in journal_end, if it is one of them. */
int stage_dict_removal(PyObject *dict, PyObject *key);

/* Return a new instance of a class, or NULL if out of memory. Its attributes are the `count` objects in `values`, in the
 * order of `class->slots`. Steals those references, and fails if one is NULL. */
PyObject *new_instance_with(ClassLayout *class, PyObject **values, int count);

/* Return a new bytes object, or NULL if out of memory. */
static inline PyObject *slice_to_bytes(const Slice *text) {
    return PyBytes_FromStringAndSize(text->data, (Py_ssize_t)text->size);
}

#endif
