/* Reading and changing a hash in either form of node/types/hash.py: packed in one string, or in a table. Changes go through
 * the journal unless noted otherwise. Functions that return an int return false if the handler must decline. */
#ifndef HASHSLOT_COMMANDS_HASH_VALUE_H
#define HASHSLOT_COMMANDS_HASH_VALUE_H
#include "commands/key_values.h"
#include "commands/sampling.h"
#include "store/fields.h"

/* A hash that has been looked up. A missing key is an empty packed hash. */
typedef struct {
    KeyRef key;
    Slice packed;           /* unless `fields` is set */
    SlotTables *fields;     /* the table, or NULL */
    PyObject *object;       /* the Hash, or NULL if the hash is packed in its entry */
    PyObject *expiry_times; /* `FieldExpiries._times`: packed in a bytes object, or a NativeExpiryTable; or NULL */
    int64_t next_expiry;    /* the earliest of those times when the hash was opened, or INT64_MAX */
    int is_hashtable;       /* whether OBJECT ENCODING says so; a loaded table may yet become a listpack */
} HashRef;

/* Look up the hash at argv[1]. Declines if a field may have expired, or if the encoding of a hash that was just loaded has
 * not been chosen yet. */
int open_hash(Call *call, Request *r, int writes, HashRef *hash);

/* Return a new Hash that takes the reference to `store`, or NULL if out of memory. */
PyObject *new_hash_object(PyObject *store, int is_table);

/* Return whether an entry holds a hash that has had field expiry times. */
int has_field_expiries(const Entry *e);

/* Return the number of fields. */
int64_t hash_count(const HashRef *hash);

/* Set *value to the value of a field; `data` is NULL if it does not exist. Valid until the hash changes or the next call. */
int hash_get(const HashRef *hash, const Slice *field, Slice *value);

/* Set *expire_at to the expiry time of a field in Unix ms, or to -1 if it has none. */
int hash_get_expiry(const HashRef *hash, const Slice *field, int64_t *expire_at);

/* Remove the expiry times of `count` fields, which are `step` arguments apart. */
int hash_persist(HashRef *hash, const Slice *fields, int count, int step);

/* Set the expiry time of `count` fields, in Unix ms. */
int hash_expire(HashRef *hash, const Slice *fields, int count, int64_t expire_at);

/* Set `count` field-value pairs, keeping their expiry times, and set *created to the number of new fields. This must be the
 * last step that can fail. */
int hash_set(const Limits *limits, HashRef *hash, const Slice *pairs, int count, int64_t *created);

/* Remove `count` fields, report "hdel" and delete the key with its last field. `call->changes` is then the number of fields
 * that existed. This must be the last step that can fail. */
int hash_remove(Call *call, HashRef *hash, const Slice *fields, int count);

/* A field, as a handle for commands/sampling.h: its entry in a table, or its address in a packed hash. */
typedef uintptr_t FieldHandle;

typedef struct {
    const HashRef *hash;
    TableIterator table;
    const char *next; /* in a packed hash */
} HashIterator;

HashIterator hash_iterate(const HashRef *hash);

/* Return the next field, or 0 at the end. */
FieldHandle hash_next(HashIterator *it);

/* Set *name to the name of a field. Valid until the next call. */
int hash_get_name(const HashRef *hash, FieldHandle field, Slice *name);

enum { HASH_NAMES = 1, HASH_VALUES = 2 };

/* Reply with the name of a field, its value, or both, as `parts` says. */
int reply_field(Call *call, const HashRef *hash, FieldHandle field, int parts);

/* Reply with those parts of all fields, without a header. */
int reply_all_fields(Call *call, const HashRef *hash, int parts);

#endif
