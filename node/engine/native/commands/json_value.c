/* JSON documents in both forms. commands/json_value.h documents the public functions. */
#include "commands/doubles.h"
#include "commands/json_value.h"

#define JSON_MODULE "hashslot.node.types.json"

enum {
    SMALL_VALUES_MAX = 128,    /* the largest part of an open document that is converted to text for one request */
    STRING_UNIT = 64,          /* this many characters count as one value */
    SEARCHED_BYTES_MAX = 8192, /* a longer document is opened if it is used often */
    OFTEN = 32,
    PERIOD_MS = 200 /* opening and closing a document costs about as much as OFTEN searches */
};

/* The replacement of a match, which is `size` bytes at `offset` in `replacements`. */
typedef struct {
    Slice match;
    size_t offset, size;
} Edit;

static Buffer edits = SCRATCH_BUFFER, replacements = SCRATCH_BUFFER;

/* Open documents -------------------------------------------------------------------------------------------------------- */

/* Return `budget` minus the number of values in `value`, or any negative number if there are more. */
static Py_ssize_t deduct_values(PyObject *value, Py_ssize_t budget) {
    PyObject *name, *child;
    budget -= 1 + (PyUnicode_CheckExact(value) ? PyUnicode_GET_LENGTH(value) / STRING_UNIT : 0);
    if (PyList_CheckExact(value)) {
        if (PyList_GET_SIZE(value) > budget) return -1;
        for (Py_ssize_t i = 0; budget >= 0 && i < PyList_GET_SIZE(value); i++)
            budget = deduct_values(PyList_GET_ITEM(value, i), budget);
    } else if (PyDict_CheckExact(value)) {
        if (PyDict_Size(value) > budget) return -1;
        for (Py_ssize_t pos = 0; budget >= 0 && PyDict_Next(value, &pos, &name, &child);)
            budget = deduct_values(child, budget - PyUnicode_GET_LENGTH(name) / STRING_UNIT);
    }
    return budget;
}

/* Return the name of a step as a new str, or NULL if out of memory. */
static PyObject *decode_name(const JsonStep *step) {
    PyObject *name = PyUnicode_DecodeUTF8(step->name.data, (Py_ssize_t)step->name.size, NULL);
    if (!name) PyErr_Clear();
    return name;
}

/* Return the child that a name or index selects (a borrowed reference). Return NULL if there is none, or for another step.
 */
static PyObject *follow_step(PyObject *value, const JsonStep *step) {
    if (step->kind == STEP_INDEX && PyList_CheckExact(value)) {
        int64_t index = json_clamp_index(step->start, PyList_GET_SIZE(value));
        return index < PyList_GET_SIZE(value) ? PyList_GET_ITEM(value, index) : NULL;
    }
    PyObject *name = step->kind == STEP_NAME && PyDict_CheckExact(value) ? decode_name(step) : NULL;
    PyObject *child = name ? PyDict_GetItem(value, name) : NULL;
    Py_XDECREF(name);
    return child;
}

/* Follow up to `steps_max` steps in an open document, and serialize the value there. Return false unless it is small. */
static bool load_part(JsonQuery *q, PyObject *document, int steps_max) {
    static PyObject *serialize;
    static Buffer part = SCRATCH_BUFFER;
    PyObject *value = attr_get(document, &DOCUMENT_CLASS, DOCUMENT_ROOT), *child;
    for (; q->followed < steps_max && (child = follow_step(value, &q->path.steps[q->followed])); q->followed++) {
        q->container = value;
        value = child;
    }
    PyObject *text =
        deduct_values(value, SMALL_VALUES_MAX) < 0 ? NULL : call_function(&serialize, JSON_MODULE, "serialize", value);
    part.size = 0;
    bool is_loaded = text && buffer_append(&part, PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text));
    Py_XDECREF(text);
    q->text = (Slice){part.data, part.size};
    attr_set(document, &DOCUMENT_CLASS, DOCUMENT_IS_IN_USE, Py_NewRef(Py_True));
    return is_loaded;
}

/* Replace the part of an open document that load_part has serialized. */
static bool stage_part(JsonQuery *q, const Slice *text) {
    static PyObject *parse;
    const JsonStep *step = &q->path.steps[q->followed - 1];
    PyObject *bytes = slice_to_bytes(text);
    PyObject *value = check_all_created(&bytes, 1) ? call_function(&parse, JSON_MODULE, "parse_compact", bytes) : NULL;
    Py_XDECREF(bytes);
    if (step->kind == STEP_INDEX) {
        int64_t index = json_clamp_index(step->start, PyList_GET_SIZE(q->container));
        return stage_reference(PySequence_Fast_ITEMS(q->container) + index, value);
    }
    bool is_staged = value && stage_dict_item(q->container, decode_name(step), value);
    Py_XDECREF(value);
    return is_staged;
}

/* Queries --------------------------------------------------------------------------------------------------------------- */

bool json_open_query(JsonQuery *q, Call *call, Request *r, int key_index, int path_index, int writes) {
    static const Slice ROOT = {".", 1};
    q->call = call;
    if (writes && call->defers_module_writes) return false;
    return json_parse_path(path_index < r->argc ? &r->argv[path_index] : &ROOT, &q->path)
           && open_key(call, r, key_index, writes, &q->key);
}

/* Set `q->text`, following up to `steps_max` steps if the document is open. */
static bool load_text(JsonQuery *q, int steps_max) {
    const Entry *e = q->key.entry;
    q->followed = 0;
    if (!e) return false;
    q->text = (Slice){entry_value(e), entry_value_size(e)};
    if (entry_kind(e) == JSON) return true;
    PyObject *document = entry_instance(e, &DOCUMENT_CLASS);
    if (!document) return false;
    PyObject *text = attr_get(document, &DOCUMENT_CLASS, DOCUMENT_TEXT);
    if (!PyBytes_CheckExact(text)) return load_part(q, document, steps_max);
    q->text = bytes_as_slice(text);
    return true;
}

bool json_load_root(JsonQuery *q) { return load_text(q, 0); }

/* Count a search of a long text, and return whether its key has had many of late. */
static bool is_searched_often(const JsonQuery *q) {
    static struct {
        uint64_t hash;
        int64_t period, searches;
    } recent[256];

    size_t i = q->key.hash % (sizeof recent / sizeof *recent);
    int64_t period = q->call->now_ms / PERIOD_MS;
    if (recent[i].hash != q->key.hash || recent[i].period != period) recent[i].searches = 0;
    recent[i].hash = q->key.hash;
    recent[i].period = period;
    return ++recent[i].searches % OFTEN == 0;
}

bool json_find_matches(JsonQuery *q, int omitted) {
    int step_count = q->path.count - omitted;
    edits.size = replacements.size = 0;
    if (!load_text(q, step_count) || (q->text.size > SEARCHED_BYTES_MAX && is_searched_often(q))) return false;
    q->count = json_find(q->text, q->path.steps + q->followed, step_count - q->followed, &q->matches);
    return q->count >= 0;
}

bool json_reply_per_match(JsonQuery *q, char type, MatchVisitor visit, const void *argument) {
    if (!json_find_matches(q, 0) || (q->path.is_legacy ? q->count != 1 : !reply_array(q->call, q->count))) return false;
    for (int64_t i = 0; i < q->count; i++) {
        bool is_visited = !type || json_type(q->matches[i]) == type;
        if (is_visited ? !visit(q, q->matches[i], argument) : q->path.is_legacy || !reply_nil(q->call)) return false;
    }
    return true;
}

bool json_parse_number(Slice text, bool *is_integer, int64_t *integer, double *real) {
    if ((*is_integer = parse_int64(text.data, text.size, integer))) *real = (double)*integer;
    return *is_integer || (memchr(text.data, '.', text.size) && parse_double(text.data, text.size, real));
}

/* Changes --------------------------------------------------------------------------------------------------------------- */

bool json_begin_edit(Slice match) {
    return buffer_append(&edits, (const char *)&(Edit){match, replacements.size, 0}, sizeof(Edit));
}

bool json_write(const char *text, size_t size) {
    ((Edit *)(void *)(edits.data + edits.size) - 1)->size += size;
    return !size || (replacements.size + size <= JSON_PACKED_BYTES_MAX && buffer_append(&replacements, text, size));
}

static int compare_edits(const void *first, const void *second) {
    const char *a = ((const Edit *)first)->match.data, *b = ((const Edit *)second)->match.data;
    return (a > b) - (a < b);
}

bool json_stage_edits(JsonQuery *q, const char *event) {
    static Buffer part = SCRATCH_BUFFER;
    Edit *edit = (Edit *)(void *)edits.data;
    size_t count = edits.size / sizeof *edit, size = q->text.size + replacements.size;
    if (!count) return true;
    if (count > 1) qsort(edit, count, sizeof *edit, compare_edits);
    for (size_t i = 0; i < count; i++) {
        if (i && edit[i].match.data < edit[i - 1].match.data + edit[i - 1].match.size) return false;
        size -= edit[i].match.size;
    }
    if (size > JSON_PACKED_BYTES_MAX) return false;
    char *start = q->followed ? buffer_reserve(&part, size) : stage_value(&q->key, JSON, size), *to = start;
    if (!start) return false;
    const char *from = q->text.data;
    for (; count--; edit++) {
        copy_bytes(to, from, (size_t)(edit->match.data - from));
        to += edit->match.data - from;
        copy_bytes(to, replacements.data + edit->offset, edit->size);
        to += edit->size;
        from = edit->match.data + edit->match.size;
    }
    copy_bytes(to, from, (size_t)(start + size - to));
    key_modified(q->call, q->key.name, event);
    return !q->followed || stage_part(q, &(Slice){start, size});
}
