/* What handlers need to know about, and do to, a key whose value may be of any type. */
#ifndef HASHSLOT_COMMANDS_KEY_VALUES_H
#define HASHSLOT_COMMANDS_KEY_VALUES_H
#include "bridge/pyvalue.h"
#include "commands/key_changes.h"

/* Call a Python function without side effects on `argument`. *function caches it. Return NULL if that fails. */
PyObject *call_function(PyObject **function, const char *module_name, const char *name, PyObject *argument);

/* The slow part of is_cheap_to_free. */
int is_object_cheap_to_free(const Entry *e);

/* Return whether a value can be freed at once. Python frees the others incrementally (node/keyspace/lazy_free.py). */
static inline int is_cheap_to_free(const Entry *e) { return entry_kind(e) != OBJECT || is_object_cheap_to_free(e); }

/* Return whether the next stage_lazy_free will succeed. */
int reserve_lazy_free(const Call *call);

/* Pass the value of an entry to Python in journal_end, to be freed incrementally. The caller then stages its removal. */
int stage_lazy_free(const Call *call, const Entry *e);

/* Prepare to replace the value of a key that was opened for writing, whatever its type and size, and its expiry time. This
 * may use the journal. Return false if the handler must decline. */
static inline int prepare_overwrite(const Call *call, KeyRef *key) {
    key->expire_at = -1;
    return !key->entry || is_cheap_to_free(key->entry) || stage_lazy_free(call, key->entry);
}

/* Look up the key at argv[index] and call prepare_overwrite. */
static inline int open_for_overwrite(Call *call, Request *r, int index, KeyRef *key) {
    return open_key(call, r, index, 1, key) && prepare_overwrite(call, key);
}

/* Return whether the key at argv[index] holds a value of the type `name`. This does not count as a lookup. */
int holds_type(const Request *r, int index, const char *name);

/* Return the name that TYPE reports for the value in an entry, or NULL if out of memory. */
const char *get_type_name(const Entry *e);

/* Return whether the expiry time of an entry has passed. */
static inline int is_entry_expired(const Call *call, const Entry *e) {
    return e->meta & HAS_EXPIRY && entry_expiry(e) <= call->now_ms;
}

/* Return whether this node decides when keys expire, so that an expiry time in the past deletes a key. */
int may_expire_keys(const Call *call);

/* Return whether the request comes from this node's primary or the AOF. Commands that older replicas lack must then be
 * declined, so that Python checks this node's own replicas before it forwards them. */
int is_replicated(const Call *call);

/* Return whether any of `count` arguments may equal another. */
int has_repeats(const Slice *args, int count);

/* Return whether a command that reads the whole of each key from argv[first] up to argv[end] must leave it to Python to
 * limit how often a large value is repeated (node/protocol/repeats.py). */
static inline int repeats_many_keys(const Request *r, int first, int end) {
    enum { FREE_USES = 8 };

    return end - first > FREE_USES && has_repeats(r->argv + first, end - first);
}

/* Give a key the value of the entry `source`, which journal_end must free: a Python object is shared, not copied. */
int stage_value_of(KeyRef *key, const Entry *source);

/* Set the expiry time of an existing key in Unix ms, or remove it with -1. An existing time is overwritten in place, which
 * cannot be undone. */
int stage_expiry(KeyRef *key, int64_t expire_at);

/* Delete an existing key with stage_deletion and report "del". The request is propagated as UNLINK if `is_lazy`, else as
 * DEL. Return false if the handler must decline. */
int delete_and_propagate(Call *call, const KeyRef *key, int64_t is_lazy);

/* Delete the key of a collection that has become empty with stage_deletion, and report "del". */
static inline int delete_empty_collection(Call *call, const KeyRef *key) {
    notify_key_event(call, key->name, "del");
    return stage_deletion(key);
}

/* Delete the destination of a command whose result is empty with stage_deletion, if it exists, and report "del". */
static inline int delete_destination(Call *call, const KeyRef *key) {
    if (key->entry) key_modified(call, key->name, "del");
    return !key->entry || stage_deletion(key);
}

/* Count `count` changes of a key and report their event once. Does nothing if `count` is 0. */
static inline void key_modified_times(Call *call, const KeyRef *key, const char *event, int64_t count) {
    call->changes += count;
    if (count) notify_key_event(call, key->name, event);
}

#endif
