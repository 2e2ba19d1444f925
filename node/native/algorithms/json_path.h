/* Finds the values at a JSONPath in the compact text of a document, without parsing it.
 *
 * node/types/documents/json_path.py defines paths. This covers names, indexes, slices without a step, wildcards, one `..`,
 * and filters that compare one member with a scalar. Every text must be valid and compact, as stored documents and the
 * results of json_compact are. */
#ifndef HASHSLOT_ALGORITHMS_JSON_PATH_H
#define HASHSLOT_ALGORITHMS_JSON_PATH_H
#include "bridge/call.h"

/* Values ---------------------------------------------------------------------------------------------------------------- */

/* Return the type of a value as one of the characters `{["`, or `0` for a number, `t` for a boolean and `n` for null. */
static inline char json_type(Slice value) {
    char first = *value.data;
    return first == 'f' ? 't' : first == '-' || (first >= '0' && first <= '9') ? '0' : first;
}

/* An iterator over the members of an object or the elements of an array. */
typedef struct {
    const char *next, *end;
    bool is_object;
    Slice name;  /* with its quotes; empty in an array */
    Slice value; /* the child's text goes from `name.data` to the end of this */
} JsonChildren;

/* Return an iterator that is before the first child. `container` may extend beyond the value. A scalar has no children. */
static inline JsonChildren json_children(Slice container) {
    char first = *container.data;
    bool is_empty = (first != '{' && first != '[') || container.data[1] == first + 2;
    return (JsonChildren){is_empty ? NULL : container.data + 1, container.data + container.size, first == '{', {0}, {0}};
}

/* Advance to the next child. Return false if there is none. */
bool json_next_child(JsonChildren *children);

/* Return the number of members or elements of a value. */
int64_t json_count_children(Slice container);

/* Return the number of bytes that a string stands for. */
int64_t json_string_length(Slice string);

/* Parse a number. Set *is_integer, and accordingly *integer; *real is always set. Return false if it is out of range. */
bool json_parse_number(Slice text, bool *is_integer, int64_t *integer, double *real);

/* Paths ----------------------------------------------------------------------------------------------------------------- */

enum { JSON_STEPS_MAX = 32 };

/* The outcomes of comparing two values. */
enum { IS_LESS = 1, IS_EQUAL = 2, IS_GREATER = 4, IS_UNORDERED = 8 };

typedef struct {
    enum { STEP_NAME, STEP_INDEX, STEP_SLICE, STEP_WILDCARD, STEP_DESCENDANTS, STEP_FILTER } kind;

    int outcomes;        /* those that pass a filter */
    Slice name;          /* without quotes; it has no character that JSON escapes. A filter of `@` itself has none */
    Slice literal;       /* what a filter compares with: JSON, except that a string may have single quotes */
    int64_t start, stop; /* an index is `start` */
} JsonStep;

typedef struct {
    bool is_legacy;
    bool is_fixed; /* whether all steps are names and indexes */
    int count;
    JsonStep steps[JSON_STEPS_MAX];
} JsonPath;

/* Parse a path in either syntax. Return false if it is invalid or must be left to Python. */
bool json_parse_path(const Slice *text, JsonPath *path);

/* Convert an index, which counts from the end if it is negative, to a position from 0 to `count`. */
static inline int64_t json_clamp_index(int64_t index, int64_t count) {
    return index >= 0 ? (index < count ? index : count) : count + index > 0 ? count + index : 0;
}

/* Apply `count` steps to `document`, and set *matches to the values found, in a buffer that the next call reuses. Return
 * their number, or -1 if out of memory or the search takes too long.
 *
 * No match is so deep that a result of json_compact, stored in its place or as its child, would exceed the depth limit. */
int64_t json_find(Slice document, const JsonStep *steps, int count, Slice **matches);

#endif
