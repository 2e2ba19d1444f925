/* Journaled changes to keys and containers. commands/key_changes.h documents the public functions. */
#include "commands/key_changes.h"

/* Entries --------------------------------------------------------------------------------------------------------------- */

/* Put `replacement` in the place of the entry `e` of `table`, or remove `e` if it is NULL. Then free `e`. */
static void drop_entry(SlotTables *slots, Table *table, Entry *e, Entry *replacement) {
    uint64_t hash = hash_bytes(entry_key(e), entry_key_size(e));
    uint64_t *bucket = table_find(table, hash, entry_key(e), entry_key_size(e));
    if (replacement) table_replace(slots, bucket, replacement);
    else table_remove(slots, table, hash, bucket);
    entry_free(e);
}

/* Finish stage_value. `before` is the old entry or NULL, and `after` the new one. */
static void finish_value(const Change *change, int keep) {
    Entry *e = change->after;
    if (!keep) drop_entry(change->target, table_for_key(change->target, entry_key(e), entry_key_size(e)), e, change->before);
    else if (change->before) entry_free(change->before);
}

char *stage_value(KeyRef *key, unsigned kind, size_t size) {
    const Slice *name = key->name;
    Entry *new_entry = journal_reserve() ? entry_new(name->data, name->size, kind, size, key->expire_at) : NULL;
    if (!new_entry) return NULL;
    if (key->entry) {
        if (!key->bucket) key->bucket = table_find(key->table, key->hash, name->data, name->size);
        entry_set_clock(new_entry, entry_clock(key->entry));
        table_replace(key->slots, key->bucket, new_entry);
    } else if (!table_insert(key->slots, key->table, key->hash, new_entry)) {
        entry_free_memory(new_entry);
        return NULL;
    }
    journal_add((Change){finish_value, key->slots, key->entry, new_entry});
    key->entry = new_entry;
    return entry_value(new_entry);
}

int stage_copy(KeyRef *key, unsigned kind, const Slice *value) {
    char *to = stage_value(key, kind, value->size);
    if (to) copy_bytes(to, value->data, value->size);
    return to != NULL;
}

int stage_object(KeyRef *key, PyObject *object) {
    if (object && stage_copy(key, OBJECT, &(Slice){(const char *)&object, sizeof object})) return 1;
    Py_XDECREF(object);
    return 0;
}

/* Finish stage_deletion. `before` is the entry, and `after` its table. */
static void finish_deletion(const Change *change, int keep) {
    if (keep) drop_entry(change->target, change->after, change->before, NULL);
}

int stage_deletion(const KeyRef *key) {
    if (!journal_reserve()) return 0;
    journal_add((Change){finish_deletion, key->slots, key->entry, key->table});
    return 1;
}

/* Python objects -------------------------------------------------------------------------------------------------------- */

/* Return whether `object` exists and the journal has space for a change. If not, release the object. */
static inline int reserve_for(PyObject *object) {
    if (object && journal_reserve()) return 1;
    Py_XDECREF(object);
    return 0;
}

/* Insert an item into a list that has spare capacity, stealing the reference. */
static void insert_within_capacity(PyObject *list, Py_ssize_t index, PyObject *item) {
    PyObject **items = PySequence_Fast_ITEMS(list) + index;
    memmove(items + 1, items, (size_t)(PyList_GET_SIZE(list) - index) * sizeof *items);
    *items = item;
    Py_SET_SIZE(list, PyList_GET_SIZE(list) + 1);
}

/* Finish stage_list_insertion. `after` is the index. */
static void finish_list_insertion(const Change *change, int keep) {
    if (!keep) Py_DECREF(list_pop(change->target, (Py_ssize_t)change->after));
}

/* Appending can reduce a list's capacity, which undoing a removal relies on, so it is used only to grow a full list. */
int stage_list_insertion(PyObject *list, Py_ssize_t index, PyObject *item) {
    if (!reserve_for(item)) return 0;
    if (PyList_GET_SIZE(list) < ((PyListObject *)list)->allocated) insert_within_capacity(list, index, item);
    else if (!list_insert(list, index, item)) {
        Py_DECREF(item);
        return 0;
    }
    journal_add((Change){finish_list_insertion, list, NULL, (void *)index});
    return 1;
}

/* Finish the removal of one item. `before` is the item, and `after` its index. */
static void finish_list_removal(const Change *change, int keep) {
    if (keep) Py_DECREF((PyObject *)change->before);
    else insert_within_capacity(change->target, (Py_ssize_t)change->after, change->before);
}

int stage_list_removal(PyObject *list, Py_ssize_t index, Py_ssize_t count) {
    if (!buffer_reserve(&journal, (size_t)count * sizeof(Change))) return !count;
    PyObject **items = PySequence_Fast_ITEMS(list) + index;
    for (Py_ssize_t i = count; i--;) journal_add((Change){finish_list_removal, list, items[i], (void *)(index + i)});
    Py_SET_SIZE(list, PyList_GET_SIZE(list) - count);
    memmove(items, items + count, (size_t)(PyList_GET_SIZE(list) - index) * sizeof *items);
    return 1;
}

static void discard_dict_key(PyObject *dict, PyObject *key) {
    if (PyDict_Contains(dict, key) > 0) PyDict_DelItem(dict, key);
}

/* Finish stage_dict_item. `before` is the old value or NULL, and `after` the key. Replacing a value needs no memory. */
static void finish_dict_item(const Change *change, int keep) {
    if (!keep && change->before) PyDict_SetItem(change->target, change->after, change->before);
    else if (!keep) discard_dict_key(change->target, change->after);
    Py_XDECREF((PyObject *)change->before);
    Py_DECREF((PyObject *)change->after);
}

int stage_dict_item(PyObject *dict, PyObject *key, PyObject *value) {
    if (!reserve_for(key)) return 0;
    journal_add((Change){finish_dict_item, dict, Py_XNewRef(PyDict_GetItem(dict, key)), key});
    if (!PyDict_SetItem(dict, key, value)) return 1;
    PyErr_Clear();
    return 0;
}

/* Finish stage_dict_removal. `before` is the key. */
static void finish_dict_removal(const Change *change, int keep) {
    if (keep) discard_dict_key(change->target, change->before);
    Py_DECREF((PyObject *)change->before);
}

int stage_dict_removal(PyObject *dict, PyObject *key) {
    if (!reserve_for(key)) return 0;
    journal_add((Change){finish_dict_removal, dict, key, NULL});
    return 1;
}

PyObject *new_instance_with(ClassLayout *class, PyObject **values, int count) {
    if (!check_all_created(values, count)) return NULL;
    PyObject *object = new_instance(class);
    for (int attr = 0; attr < count; attr++) {
        if (object) attr_set(object, class, attr, values[attr]);
        else Py_DECREF(values[attr]);
    }
    return object;
}
