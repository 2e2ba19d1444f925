/* JSON documents in both forms. commands/json_value.h documents the public functions. */
#include "commands/json_value.h"
#include "store/heap.h"
#include "store/poison.h"

#define JSON_MODULE "hashslot.node.types.documents.json"

enum {
    SMALL_VALUES_MAX = 128, /* the largest part of an open document that is converted to text for one request */
    COLLECTED_MAX = 200000, /* the children that wildcards may visit in an open one, which keeps a path below VISITS_MAX */
    STRING_UNIT = 64,       /* this many characters count as one value */
    SEARCHED_BYTES_MAX = 16384, /* a longer document is opened if it is used often */
    OFTEN = 128,                /* opening and closing a document costs about as much as this many searches */
    PERIOD_MS = 200,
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
    return PyUnicode_DecodeUTF8(step->name.data, (Py_ssize_t)step->name.size, NULL);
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

bool json_serialize(JsonQuery *q, PyObject *value) {
    static PyObject *serialize;
    static Buffer part = SCRATCH_BUFFER;
    PyObject *text = call_function(&serialize, JSON_MODULE, "serialize", value);
    part.size = 0;
    bool is_copied = text && buffer_append(&part, PyBytes_AS_STRING(text), (size_t)PyBytes_GET_SIZE(text));
    Py_XDECREF(text);
    q->text = (Slice){part.data, part.size};
    return is_copied;
}

PyObject *json_parse(Slice text) {
    static PyObject *parse;
    PyObject *bytes = slice_to_bytes(&text);
    PyObject *value = check_all_created(&bytes, 1) ? call_function(&parse, JSON_MODULE, "parse_compact", bytes) : NULL;
    Py_XDECREF(bytes);
    return value;
}

/* Follow up to `steps_max` steps in an open document, and serialize the value there. Return false unless it is small. */
static bool load_part(JsonQuery *q, PyObject *document, int steps_max) {
    PyObject *value = attr_get(document, &DOCUMENT_CLASS, DOCUMENT_ROOT), *child;
    for (; q->followed < steps_max && (child = follow_step(value, &q->path.steps[q->followed])); q->followed++) {
        q->container = value;
        value = child;
    }
    attr_set(document, &DOCUMENT_CLASS, DOCUMENT_IS_IN_USE, Py_NewRef(Py_True));
    if (PyErr_Occurred()) PyErr_Clear();
    else if (deduct_values(value, SMALL_VALUES_MAX) >= 0) return json_serialize(q, value);
    else q->large = value;
    return false;
}

bool json_stage_child(PyObject *container, const JsonStep *step, Slice text) {
    PyObject *value = json_parse(text);
    if (step->kind == STEP_INDEX)
        return stage_reference(PySequence_Fast_ITEMS(container) + json_clamp_index(step->start, PyList_GET_SIZE(container)),
                               value);
    bool is_staged = value && stage_dict_item(container, decode_name(step), value);
    Py_XDECREF(value);
    return is_staged;
}

bool json_stage_removal(PyObject *container, const JsonStep *step) {
    PyObject *child = follow_step(container, step);
    if (!child || deduct_values(child, SMALL_VALUES_MAX) < 0) return false;
    if (step->kind == STEP_NAME) return stage_dict_removal(container, decode_name(step));
    return stage_list_removal(container, json_clamp_index(step->start, PyList_GET_SIZE(container)), 1);
}

static int64_t visits_left;

/* Append to `found` what the steps from `step` up to `end` select in `value`. Return false if the handler must decline. */
static bool collect_values(PyObject *value, const JsonStep *step, const JsonStep *end, PyObject *found) {
    PyObject *child;
    if (step == end) return !PyList_Append(found, value);
    if (step->kind <= STEP_INDEX)
        return (child = follow_step(value, step)) ? collect_values(child, step + 1, end, found) : !PyErr_Occurred();
    if (step->kind != STEP_WILDCARD && step->kind != STEP_SLICE) return false;
    if (PyList_CheckExact(value)) {
        int64_t count = PyList_GET_SIZE(value),
                stop = step->kind == STEP_SLICE ? json_clamp_index(step->stop, count) : count;
        for (int64_t i = step->kind == STEP_SLICE ? json_clamp_index(step->start, count) : 0; i < stop; i++)
            if (--visits_left < 0 || !collect_values(PyList_GET_ITEM(value, i), step + 1, end, found)) return false;
    } else if (PyDict_CheckExact(value) && step->kind == STEP_WILDCARD) {
        for (Py_ssize_t pos = 0; PyDict_Next(value, &pos, NULL, &child);)
            if (--visits_left < 0 || !collect_values(child, step + 1, end, found)) return false;
    }
    return true;
}

bool json_serialize_matches(JsonQuery *q) {
    PyObject *found = q->path.is_fixed ? NULL : PyList_New(0);
    visits_left = COLLECTED_MAX;
    bool is_done = found && collect_values(q->large, q->path.steps + q->followed, q->path.steps + q->path.count, found)
                   && json_serialize(q, found);
    Py_XDECREF(found);
    PyErr_Clear();
    return is_done;
}

/* Queries --------------------------------------------------------------------------------------------------------------- */

bool json_open_query(JsonQuery *q, Call *call, Request *r, int key_index, int path_index, int writes) {
    static const Slice ROOT = {".", 1};
    q->call = call;
    q->large = NULL;
    if (writes && call->defers_module_writes) return false;
    return json_parse_path(path_index < r->argc ? &r->argv[path_index] : &ROOT, &q->path)
           && open_key(call, r, key_index, writes, &q->key);
}

/* Set `q->text`, following up to `steps_max` steps if the document is open. */
static bool load_text(JsonQuery *q, int steps_max) {
    const Entry *e = q->key.entry;
    q->followed = 0;
    q->large = NULL;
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
    if (!load_text(q, step_count) || (q->path.is_fixed && q->text.size > SEARCHED_BYTES_MAX && is_searched_often(q)))
        return false;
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

/* Replace `old_size` bytes at `offset` of an entry's value with `text`. Its block must have the space. */
static void splice_entry(Entry *e, size_t offset, size_t old_size, Slice text) {
    char *at = entry_value(e) + offset;
    size_t size = entry_value_size(e);
    if (text.size > old_size) UNPOISON(entry_value(e) + size, text.size - old_size);
    if (text.size != old_size) memmove(at + text.size, at + old_size, size - offset - old_size);
    copy_bytes(at, text.data, text.size);
    e->lens = (e->lens & 255) | (uint32_t)(size - old_size + text.size) << 8;
}

/* How to undo a splice. It is followed by the `old_size` bytes that were replaced. */
typedef struct {
    size_t offset, old_size, new_size;
} Splice;

static Buffer splices = SCRATCH_BUFFER;

/* Finish stage_splice. `before` is the offset in `splices`. */
static void finish_splice(const Change *change, int keep) {
    Splice splice;
    const char *record = splices.data + (size_t)change->before;
    memcpy(&splice, record, sizeof splice);
    if (!keep)
        splice_entry(change->target, splice.offset, splice.new_size, (Slice){record + sizeof splice, splice.old_size});
}

/* Return whether an entry is a document whose block would have the same size with `size` bytes of text. */
static bool fits_in_place(const Entry *e, size_t size) {
    size_t allocated = entry_alloc_size(e);
    return entry_kind(e) == JSON && !(e->meta & HAS_WIDE_LENGTHS)
           && heap_block_size(allocated) == heap_block_size(allocated - entry_value_size(e) + size);
}

/* Apply an edit to the text in an entry, which saves allocating and copying a large document. */
static bool stage_splice(Entry *e, const Edit *edit) {
    Splice splice = {(size_t)(edit->match.data - entry_value(e)), edit->match.size, edit->size};
    if (!journal.size) splices.size = 0;
    size_t record = splices.size;
    if (!journal_reserve() || !buffer_append(&splices, (const char *)&splice, sizeof splice)
        || !buffer_append(&splices, edit->match.data, edit->match.size))
        return false;
    journal_add((Change){finish_splice, e, (void *)record, NULL});
    splice_entry(e, splice.offset, splice.old_size, (Slice){replacements.data + edit->offset, edit->size});
    return true;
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
    key_modified(q->call, q->key.name, event);
    if (count == 1 && fits_in_place(q->key.entry, size)) return stage_splice(q->key.entry, edit);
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
    return !q->followed || json_stage_child(q->container, &q->path.steps[q->followed - 1], (Slice){start, size});
}
