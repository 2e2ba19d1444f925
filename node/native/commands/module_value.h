/* Helpers for the handlers of filters and sketches. Their values are Python objects, which they change through the
 * journal. Legacy values, which have other hash functions, are left to Python. */
#ifndef HASHSLOT_COMMANDS_MODULE_VALUE_H
#define HASHSLOT_COMMANDS_MODULE_VALUE_H
#include "commands/key_values.h"

enum { HAS_NO_LEGACY_FORM = -1 };

/* A request that changes the same bytes over and over declines when its journal reaches this size. */
enum { JOURNAL_BYTES_MAX = 32 << 20 };

/* Look up the key at argv[index], and set *value to its object, or to NULL if the key does not exist. Return false if the
 * handler must decline, as for another class or if the attribute `legacy_attr` is true. */
bool open_module_value(Call *call, Request *r, int index, int writes, ClassLayout *class, int legacy_attr, KeyRef *key,
                       PyObject **value);

/* Python creates values of more bytes than this, and enforces their limits. */
enum { CREATED_BYTES_MAX = 1 << 20 };

/* Return a new bytearray of zeros, or NULL if out of memory. */
PyObject *new_zeroed_bytes(size_t size);

/* Return a new list of one item, stealing the reference. Return NULL if `item` is NULL or out of memory. */
static inline PyObject *new_list_of(PyObject *item) { return item ? Py_BuildValue("[N]", item) : NULL; }

/* Append a layer to the list `layers` of a filter with its `_grow` method. Return false if the filter cannot grow. */
bool stage_layer(PyObject *filter, PyObject *layers);

/* Add `increment` to an attribute that is an int. Return false if out of memory. */
static inline bool stage_increment(PyObject *object, const ClassLayout *class, int attr, int64_t increment) {
    return !increment || stage_attr(object, class, attr, PyLong_FromLongLong(attr_get_int(object, class, attr) + increment));
}

/* Set a counter. Return false if out of memory. */
bool stage_counter(uint32_t *counter, uint32_t value);

/* Parse argv[index] as an integer from `low` to `high`. Return false if it is missing or anything else. */
static inline bool parse_int_within(const Request *r, int index, int64_t low, int64_t high, int64_t *number) {
    return parse_int_arg(r, index, number) && *number >= low && *number <= high;
}

/* Parse argv[index] as a number between 0 and 1, exclusive. Return false if it is missing or anything else. */
bool parse_fraction(const Request *r, int index, double *number);

/* Reply with a boolean, which is an integer in RESP2. */
static inline int reply_boolean(Call *call, bool value) {
    return call->resp == 3 ? reply_raw(call, value ? "#t\r\n" : "#f\r\n", 4) : reply_integer(call, value);
}

/* An entry of the map that an INFO command replies with. */
typedef struct {
    const char *name;
    int64_t value;
} InfoField;

/* Write `count` entries of a map, whose header the caller has written. */
int reply_info_fields(Call *call, const InfoField *fields, int count);

#endif
