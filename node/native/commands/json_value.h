/* Reads and changes a JSON document by path, in both of its forms (node/types/documents/json.py).
 *
 * Handlers see only text. A closed document is searched and spliced as it is. In an open one, the path's leading names and
 * indexes are followed through the Python values. The value there, if it is small, is serialized, and parsed again after a
 * change; a few commands also work on a large list or dict itself. Searching takes time in proportion to the text, so a
 * large closed document that is used often is left to Python once, which opens it. */
#ifndef HASHSLOT_COMMANDS_JSON_VALUE_H
#define HASHSLOT_COMMANDS_JSON_VALUE_H
#include "algorithms/json_path.h"
#include "commands/key_values.h"

/* A path applied to a key. Its slices are valid until the next query. */
typedef struct {
    Call *call;
    KeyRef key;
    JsonPath path;
    Slice text;          /* the document, or the part of an open one that contains all matches */
    int followed;        /* the number of steps that lead to `text` */
    PyObject *container; /* if `followed` is not 0: the dict or list that holds `text` */
    PyObject *large;     /* if the value after those steps is too large to become `text`: that value */
    Slice *matches;
    int64_t count;
} JsonQuery;

/* Parse argv[path_index], which is the root in the legacy syntax if it is missing, and look up the key at
 * argv[key_index]. Return false if the handler must decline. */
bool json_open_query(JsonQuery *q, Call *call, Request *r, int key_index, int path_index, int writes);

/* Set `q->text` without searching, for a path that is the root. Return false unless the key holds a document that is closed
 * or small. */
bool json_load_root(JsonQuery *q);

/* Set `q->matches` and `q->count` for the path without its last `omitted` steps. Return false if the handler must decline,
 * as for a key that holds no document. */
bool json_find_matches(JsonQuery *q, int omitted);

/* Begin the replacement of one of the matches. Return false if out of memory. */
bool json_begin_edit(Slice match);

/* Append to the replacement that was begun last. Return false if out of memory or the document becomes too large. */
bool json_write(const char *text, size_t size);

static inline bool json_write_slice(Slice text) { return json_write(text.data, text.size); }

/* Store the replacements in the document through the journal, and report `event`, unless there are none. Return false if
 * the handler must decline, as when a replaced value contains another. */
bool json_stage_edits(JsonQuery *q, const char *event);

/* Writes the reply for one match. Returns false if the handler must decline. */
typedef bool (*MatchVisitor)(JsonQuery *q, Slice match, const void *argument);

/* Find the matches, and reply with an array that has the reply of `visit` for each one of `type` (see json_type; 0 for any)
 * and nil for the others. A legacy path must match exactly one value of that type, and gets no array. */
bool json_reply_per_match(JsonQuery *q, char type, MatchVisitor visit, const void *argument);

/* Large containers of open documents, for handlers that go on after json_find_matches has failed ------------------------ */

/* Return `q->large` if it has this type and the path without its last `omitted` steps leads to it, or else NULL. */
static inline PyObject *json_get_large(const JsonQuery *q, PyTypeObject *type, int omitted) {
    return q->large && Py_TYPE(q->large) == type && q->followed == q->path.count - omitted ? q->large : NULL;
}

/* Begin the reply for a path with one match. */
static inline bool json_begin_single_reply(JsonQuery *q) { return q->path.is_legacy || reply_array(q->call, 1); }

/* Set `q->text` to the text of a value. Return false if out of memory. */
bool json_serialize(JsonQuery *q, PyObject *value);

/* Set `q->text` to an array of the matches below `q->large`. Return false unless the path has wildcards or slices, and
 * otherwise only names and indexes. */
bool json_serialize_matches(JsonQuery *q);

/* Return a new Python value for compact text, or NULL if out of memory. */
PyObject *json_parse(Slice text);

/* Set the member of a dict, or the existing element of a list, that `step` names. Return false if out of memory. */
bool json_stage_child(PyObject *container, const JsonStep *step, Slice text);

/* Remove the child that `step` names. Return false unless it exists and is small. */
bool json_stage_removal(PyObject *container, const JsonStep *step);

#endif
