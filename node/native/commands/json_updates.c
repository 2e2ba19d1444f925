/* Fast paths for the JSON commands that write. Each replaces matches with new text: see commands/json_value.h. */
#include "algorithms/json_text.h"
#include "commands/doubles.h"
#include "commands/json_value.h"
#include <math.h>

/* Return the text of the current child, with its name if it has one. */
static Slice get_child_text(const JsonChildren *children) {
    return (Slice){children->name.data, (size_t)(children->value.data - children->name.data) + children->value.size};
}

/* Write a child of a container, after a comma unless *count is 0, and count it. */
static bool write_child(Slice text, int64_t *count) { return (!(*count)++ || json_write(",", 1)) && json_write_slice(text); }

static bool replace_match(Slice match, Slice text) { return json_begin_edit(match) && json_write_slice(text); }

/* JSON.SET, JSON.MSET and JSON.MERGE ------------------------------------------------------------------------------------ */

/* Write the result of applying a merge patch to `value`. Return false if the patch is large or deep. */
static bool write_merged(Slice value, Slice patch, int depth) {
    enum { MEMBERS_MAX = 32, DEPTH_MAX = 16 };

    static const Slice NONE = {"null", 4};
    Slice names[MEMBERS_MAX], patches[MEMBERS_MAX];
    int64_t count = 0, written = 0;
    if (*patch.data != '{') return json_write_slice(patch);
    for (JsonChildren members = json_children(patch); json_next_child(&members); count++) {
        if (count == MEMBERS_MAX || depth == DEPTH_MAX) return false;
        names[count] = (Slice){members.name.data, members.name.size + 1}; /* with the colon */
        patches[count] = members.value;
    }
    if (!json_write("{", 1)) return false;
    for (JsonChildren old = json_children(*value.data == '{' ? value : NONE); json_next_child(&old);) {
        int i = 0;
        while (i < count
               && (names[i].size != old.name.size + 1 || !bytes_equal(names[i].data, old.name.data, old.name.size)))
            i++;
        if (i == count) {
            if (!write_child(get_child_text(&old), &written)) return false;
            continue;
        }
        if (*patches[i].data != 'n' && !(write_child(names[i], &written) && write_merged(old.value, patches[i], depth + 1)))
            return false;
        patches[i] = NONE;
    }
    for (int i = 0; i < count; i++)
        if (*patches[i].data != 'n' && !(write_child(names[i], &written) && write_merged(NONE, patches[i], depth + 1)))
            return false;
    return json_write("}", 1);
}

/* Add the member that the last step of a path without matches names. Return false unless its object exists. */
static bool add_member(JsonQuery *q, Slice value) {
    const JsonStep *last = &q->path.steps[q->path.count - 1];
    if (!q->path.is_fixed || last->kind != STEP_NAME || !json_find_matches(q, 1) || !q->count) return false;
    Slice object = *q->matches;
    return *object.data == '{' && replace_match(object, (Slice){object.data, object.size - 1})
           && (object.size == 2 || json_write(",", 1)) && json_write("\"", 1) && json_write_slice(last->name)
           && json_write("\":", 2) && json_write_slice(value) && json_write("}", 1);
}

typedef enum { SET_ALWAYS, SET_IF_MISSING, SET_IF_PRESENT, SET_MERGED } SetMode;

/* Write the value at argv[index + 2] to the path and key before it. The key keeps its expiry time. Return whether it was
 * written, or -1 to decline. Set *reshapes unless only scalars are replaced, and by a scalar. */
static int set_value(Call *call, Request *r, int index, SetMode mode, const char *event, bool *reshapes) {
    JsonQuery q;
    Slice value;
    if (r->argv[index + 2].size > JSON_PACKED_BYTES_MAX || !json_open_query(&q, call, r, index, index + 1, 1)
        || !json_compact(&r->argv[index + 2], &value))
        return -1;
    if (!q.path.count && (!q.key.entry || mode != SET_MERGED)) {
        if (q.key.entry && !json_load_root(&q)) return -1;
        if (mode == (q.key.entry ? SET_IF_MISSING : SET_IF_PRESENT)) return 0;
        *reshapes = true;
        key_modified(call, q.key.name, event);
        return stage_copy(&q.key, JSON, &value) ? 1 : -1;
    }
    if (!json_find_matches(&q, 0)) {
        if (!json_get_large(&q, &PyDict_Type, 1) || q.path.steps[q.followed].kind != STEP_NAME) return -1;
        if (mode == SET_IF_PRESENT) return 0;
        *reshapes = true;
        key_modified(call, q.key.name, event);
        return json_stage_child(q.large, &q.path.steps[q.followed], value) ? 1 : -1;
    }
    if (mode == SET_IF_MISSING && !q.path.is_fixed) return -1;
    if (mode == (q.count ? SET_IF_MISSING : SET_IF_PRESENT)) return 0;
    *reshapes |= !q.count || strchr("[{", *value.data);
    for (int64_t i = 0; i < q.count; i++) {
        Slice match = q.matches[i];
        *reshapes |= strchr("[{", *match.data) != NULL;
        if (!json_begin_edit(match) || !(mode == SET_MERGED ? write_merged(match, value, 0) : json_write_slice(value)))
            return -1;
    }
    return (q.count || add_member(&q, value)) && json_stage_edits(&q, event) ? 1 : -1;
}

static int set_and_reply(Call *call, Request *r, SetMode mode, const char *event) {
    bool reshapes = false;
    int written = set_value(call, r, 1, mode, event, &reshapes);
    return journal_end(written >= 0 && (written ? reply_ok(call) : reply_nil(call)));
}

/* Fast path for JSON.SET with no option other than NX or XX. */
static int json_set_command(Call *call, Request *r) {
    int nx = r->argc == 5 && is_keyword(&r->argv[4], "NX"), xx = r->argc == 5 && is_keyword(&r->argv[4], "XX");
    return r->argc == 4 + (nx || xx)
           && set_and_reply(call, r,
                            nx   ? SET_IF_MISSING
                            : xx ? SET_IF_PRESENT
                                 : SET_ALWAYS,
                            "json.set");
}

static int json_merge_command(Call *call, Request *r) {
    return r->argc == 4 && set_and_reply(call, r, SET_MERGED, "json.merge");
}

/* Fast path for JSON.MSET. Python evaluates all paths before it writes, so a key may repeat only while no write changes
 * what a path matches. */
static int json_mset_command(Call *call, Request *r) {
    static Buffer keys = SCRATCH_BUFFER;
    bool reshapes = false;
    keys.size = 0;
    if (r->argc % 3 != 1) return DECLINED;
    for (int i = 1; i < r->argc; i += 3)
        if (!buffer_append(&keys, (const char *)&r->argv[i], sizeof(Slice))) return DECLINED;
    bool repeats = has_repeats((const Slice *)(void *)keys.data, r->argc / 3);
    for (int i = 1; i < r->argc; i += 3) {
        enum { STAGED_COPIES_MAX = 64 }; /* the journal keeps every version of a document */

        bool may_filter = i > 1 && memchr(r->argv[i + 1].data, '?', r->argv[i + 1].size); /* which depends on values */
        if ((repeats && (reshapes || may_filter || i > 3 * STAGED_COPIES_MAX))
            || set_value(call, r, i, SET_ALWAYS, "json.mset", &reshapes) < 0)
            return journal_end(DECLINED);
    }
    return journal_end(reply_ok(call));
}

/* JSON.DEL and JSON.CLEAR ----------------------------------------------------------------------------------------------- */

/* Replace a container with one that lacks the children that `step` selects. Return their number, or -1 to decline. */
static int64_t delete_children(Slice container, const JsonStep *step) {
    Slice *selected;
    int64_t count = json_find(container, step, 1, &selected), written = 0, found = 0;
    if (count <= 0) return count;
    if (!replace_match(container, (Slice){container.data, 1})) return -1;
    for (JsonChildren children = json_children(container); json_next_child(&children);) {
        if (found < count && children.value.data == selected[found].data) found++;
        else if (!write_child(get_child_text(&children), &written)) return -1;
    }
    return json_write(container.data + container.size - 1, 1) ? count : -1;
}

static int json_del_command(Call *call, Request *r) {
    static Buffer parents = SCRATCH_BUFFER;
    JsonQuery q;
    int64_t deleted = 0;
    if (r->argc > 3 || !json_open_query(&q, call, r, 1, 2, 1)) return DECLINED;
    if (!q.key.entry) return reply_integer(call, 0);
    if (!q.path.count) {
        key_modified(call, q.key.name, "json.del");
        return journal_end(json_load_root(&q) && stage_deletion(&q.key) && reply_integer(call, 1));
    }
    parents.size = 0;
    if (!json_find_matches(&q, 1)) {
        if (!q.large || q.followed != q.path.count - 1) return DECLINED;
        key_modified(call, q.key.name, "json.del");
        return journal_end(json_stage_removal(q.large, &q.path.steps[q.followed]) && reply_integer(call, 1));
    }
    if (q.count && !buffer_append(&parents, (char *)q.matches, (size_t)q.count * sizeof(Slice))) return DECLINED;
    for (int64_t i = 0; i < q.count; i++) {
        int64_t count = delete_children(((Slice *)(void *)parents.data)[i], &q.path.steps[q.path.count - 1]);
        if (count < 0) return DECLINED;
        deleted += count;
    }
    return journal_end(json_stage_edits(&q, "json.del") && reply_integer(call, deleted));
}

static int json_clear_command(Call *call, Request *r) {
    JsonQuery q;
    int64_t cleared = 0;
    if (r->argc > 3 || !json_open_query(&q, call, r, 1, 2, 1) || !json_find_matches(&q, 0)) return DECLINED;
    for (int64_t i = 0; i < q.count; i++) {
        const Slice *match = &q.matches[i];
        char type = json_type(*match);
        const char *empty = type == '{' ? "{}" : type == '[' ? "[]" : type == '0' ? "0" : NULL;
        if (!empty || is_keyword(match, "0") || is_keyword(match, "0.0") || is_keyword(match, "-0.0")) continue;
        if (type != '0' && match->size == 2) continue;
        if (!replace_match(*match, (Slice){empty, strlen(empty)})) return DECLINED;
        cleared++;
    }
    return journal_end(json_stage_edits(&q, "json.clear") && reply_integer(call, cleared));
}

/* Commands with a reply for each match ---------------------------------------------------------------------------------- */

/* Changes a list of an open document through the journal, and writes its reply. Returns false to decline. */
typedef bool (*ListUpdater)(JsonQuery *q, PyObject *list, const void *argument);

/* Run a command whose path is argv[2], if there is one, and that changes the matches of one type with `visit`. If given,
 * `update_list` does the same for a large array of an open document. */
static int update_matches(Call *call, Request *r, char type, MatchVisitor visit, ListUpdater update_list,
                          const void *argument, const char *event) {
    JsonQuery q;
    if (!json_open_query(&q, call, r, 1, 2, 1)) return DECLINED;
    if (json_reply_per_match(&q, type, visit, argument)) return journal_end(json_stage_edits(&q, event));
    if (!update_list || !json_get_large(&q, &PyList_Type, 0)) return DECLINED;
    key_modified(call, q.key.name, event);
    return journal_end(json_begin_single_reply(&q) && update_list(&q, q.large, argument));
}

static bool toggle(JsonQuery *q, Slice match, const void *unused) {
    Slice text = *match.data == 't' ? (Slice){"false", 5} : (Slice){"true", 4};
    return replace_match(match, text)
           && (q->path.is_legacy ? reply_slice(q->call, &text) : reply_integer(q->call, text.size == 4));
}

static int json_toggle_command(Call *call, Request *r) {
    return update_matches(call, r, 't', toggle, NULL, NULL, "json.toggle");
}

static bool append_string(JsonQuery *q, Slice match, const void *argument) {
    const Slice *suffix = argument;
    return replace_match(match, (Slice){match.data, match.size - 1}) && json_write(suffix->data + 1, suffix->size - 1)
           && reply_integer(q->call, json_string_length(match) + json_string_length(*suffix));
}

/* Fast path for JSON.STRAPPEND with a path. */
static int json_strappend_command(Call *call, Request *r) {
    Slice suffix;
    if (r->argc != 4 || !json_compact(&r->argv[3], &suffix) || *suffix.data != '"') return DECLINED;
    return update_matches(call, r, '"', append_string, NULL, &suffix, "json.strappend");
}

/* Arrays ---------------------------------------------------------------------------------------------------------------- */

/* Return the text of the elements of an array from index `first` up to `stop`, without brackets. */
static Slice get_elements(Slice array, int64_t first, int64_t stop, int64_t count) {
    JsonChildren children = json_children(array);
    Slice elements = {array.data + 1, 0};
    for (int64_t i = 0; first < stop && i < stop && json_next_child(&children); i++) {
        if (i < first) continue;
        if (i == first) elements.data = children.value.data;
        const char *end = stop == count ? array.data + array.size - 1 : children.value.data + children.value.size;
        elements.size = (size_t)(end - elements.data);
        if (stop == count) break;
    }
    return elements;
}

/* Replace an array with one that has the elements in three texts, each of which may be empty. */
static bool replace_array(Slice array, Slice head, Slice middle, Slice tail) {
    int64_t written = 0;
    return replace_match(array, (Slice){"[", 1}) && (!head.size || write_child(head, &written))
           && (!middle.size || write_child(middle, &written)) && (!tail.size || write_child(tail, &written))
           && json_write("]", 1);
}

typedef struct {
    Slice array; /* of the new elements */
    int64_t count, index;
    bool appends;
} Insertion;

static bool insert_elements(JsonQuery *q, Slice array, const void *argument) {
    const Insertion *new = argument;
    int64_t count = json_count_children(array), at = new->appends ? count : json_clamp_index(new->index, count);
    return new->index >= -count && new->index <= count && reply_integer(q->call, count + new->count)
           && replace_array(array, get_elements(array, 0, at, count), (Slice){new->array.data + 1, new->array.size - 2},
                            get_elements(array, at, count, count));
}

static bool insert_into_list(JsonQuery *q, PyObject *list, const void *argument) {
    const Insertion *new = argument;
    int64_t count = PyList_GET_SIZE(list), at = new->appends ? count : json_clamp_index(new->index, count);
    if (new->index < -count || new->index > count) return false;
    for (JsonChildren children = json_children(new->array); json_next_child(&children);)
        if (!stage_list_insertion(list, at++, json_parse(children.value))) return false;
    return reply_integer(q->call, count + new->count);
}

/* Run JSON.ARRAPPEND or JSON.ARRINSERT, whose values start at argv[first]. */
static int insert_values(Call *call, Request *r, int first, Insertion insertion, const char *event) {
    static Buffer elements = SCRATCH_BUFFER;
    Slice value;
    elements.size = 0;
    for (int i = first; i < r->argc; i++)
        if (elements.size + r->argv[i].size > JSON_PACKED_BYTES_MAX || !json_compact(&r->argv[i], &value)
            || !buffer_append(&elements, i > first ? "," : "[", 1) || !buffer_append(&elements, value.data, value.size))
            return DECLINED;
    if (!buffer_append(&elements, "]", 1)) return DECLINED;
    insertion.array = (Slice){elements.data, elements.size};
    insertion.count = r->argc - first;
    return update_matches(call, r, '[', insert_elements, insert_into_list, &insertion, event);
}

static int json_arrappend_command(Call *call, Request *r) {
    return insert_values(call, r, 3, (Insertion){.appends = true}, "json.arrappend");
}

static int json_arrinsert_command(Call *call, Request *r) {
    int64_t index;
    return parse_int_arg(r, 3, &index) && insert_values(call, r, 4, (Insertion){.index = index}, "json.arrinsert");
}

/* Convert an index to the position of the nearest element of an array that is not empty. */
static int64_t find_nearest_element(int64_t index, int64_t count) {
    return index >= count ? count - 1 : json_clamp_index(index, count);
}

static bool pop_element(JsonQuery *q, Slice array, const void *index) {
    int64_t count = json_count_children(array), at = find_nearest_element(*(const int64_t *)index, count);
    if (!count) return reply_nil(q->call);
    Slice popped = get_elements(array, at, at + 1, count), head = {array.data + 1, 0}, tail = head;
    const char *after = popped.data + popped.size;
    if (at) head.size = (size_t)(popped.data - 1 - head.data);
    if (at < count - 1) tail = (Slice){after + 1, (size_t)(array.data + array.size - after) - 2};
    return reply_slice(q->call, &popped) && replace_array(array, head, (Slice){0}, tail);
}

static bool pop_from_list(JsonQuery *q, PyObject *list, const void *index) {
    int64_t at = find_nearest_element(*(const int64_t *)index, PyList_GET_SIZE(list));
    return json_serialize(q, PyList_GET_ITEM(list, at)) && reply_slice(q->call, &q->text) && stage_list_removal(list, at, 1);
}

/* Fast path for JSON.ARRPOP without FORMAT. */
static int json_arrpop_command(Call *call, Request *r) {
    int64_t index = -1;
    if (r->argc > 4 || (r->argc == 4 && (is_keyword(&r->argv[2], "FORMAT") || !parse_int_arg(r, 3, &index))))
        return DECLINED;
    return update_matches(call, r, '[', pop_element, pop_from_list, &index, "json.arrpop");
}

static bool trim_array(JsonQuery *q, Slice array, const void *argument) {
    const int64_t *range = argument;
    int64_t count = json_count_children(array), first = json_clamp_index(range[0], count);
    int64_t stop = count ? find_nearest_element(range[1], count) + 1 : 0;
    return reply_integer(q->call, first < stop ? stop - first : 0)
           && replace_array(array, get_elements(array, first, stop, count), (Slice){0}, (Slice){0});
}

static bool trim_list(JsonQuery *q, PyObject *list, const void *argument) {
    enum { TRIMMED_MAX = 1024 };

    const int64_t *range = argument;
    int64_t count = PyList_GET_SIZE(list), first = json_clamp_index(range[0], count),
            stop = find_nearest_element(range[1], count) + 1;
    return first < stop && count - (stop - first) <= TRIMMED_MAX && stage_list_removal(list, stop, count - stop)
           && stage_list_removal(list, 0, first) && reply_integer(q->call, stop - first);
}

static int json_arrtrim_command(Call *call, Request *r) {
    int64_t range[2];
    return parse_int_arg(r, 3, &range[0]) && parse_int_arg(r, 4, &range[1])
           && update_matches(call, r, '[', trim_array, trim_list, range, "json.arrtrim");
}

/* Numbers --------------------------------------------------------------------------------------------------------------- */

typedef struct {
    bool is_integer;
    int64_t integer;
    double real;
} Number;

/* Apply the operation `+`, `*` or `^` to *value. Return false if the result is out of range. */
static bool calculate(Number *value, char operation, const Number *operand) {
    if (!(value->is_integer &= operand->is_integer)) {
        double left = value->real, right = operand->real;
        value->real = operation == '+' ? left + right : operation == '*' ? left * right : pow(left, right);
        return isfinite(value->real);
    }
    int64_t left = value->integer, right = operand->integer;
    if (operation == '+') return !__builtin_add_overflow(left, right, &value->integer);
    if (operation == '*') return !__builtin_mul_overflow(left, right, &value->integer);
    if (right < 0 || right > 64) return false;
    for (value->integer = 1; right--;)
        if (__builtin_mul_overflow(value->integer, left, &value->integer)) return false;
    return true;
}

/* Run JSON.NUMINCRBY, JSON.NUMMULTBY or JSON.NUMPOWBY. In RESP2 the reply is JSON text. */
static int update_numbers(Call *call, Request *r, char operation, const char *event) {
    static Buffer results = SCRATCH_BUFFER;
    JsonQuery q;
    Slice text;
    Number operand, value;
    if (!json_compact(&r->argv[3], &text) || json_type(text) != '0'
        || !json_parse_number(text, &operand.is_integer, &operand.integer, &operand.real))
        return DECLINED;
    if (!json_open_query(&q, call, r, 1, 2, 1) || !json_find_matches(&q, 0)) return DECLINED;
    if (!q.count || (q.path.is_legacy && (q.count > 1 || json_type(*q.matches) != '0'))) return DECLINED;
    if (call->resp == 3 && !reply_array(call, q.count)) return DECLINED;
    results.size = 0;
    for (int64_t i = 0; i < q.count; i++) {
        char digits[1 + JSON_FLOAT_TEXT_MAX] = ",null";
        int size = 4, is_number = json_type(q.matches[i]) == '0';
        if (is_number) {
            if (!json_parse_number(q.matches[i], &value.is_integer, &value.integer, &value.real)
                || !calculate(&value, operation, &operand))
                return DECLINED;
            size = value.is_integer ? format_int64(digits + 1, value.integer) : json_format_float(digits + 1, value.real);
            if (!size || !replace_match(q.matches[i], (Slice){digits + 1, (size_t)size})) return DECLINED;
        }
        if (call->resp != 3    ? !buffer_append(&results, digits, (size_t)size + 1)
            : !is_number       ? !reply_nil(call)
            : value.is_integer ? !reply_integer(call, value.integer)
                               : !reply_double(call, value.real))
            return DECLINED;
    }
    if (call->resp != 3) {
        size_t omitted = q.path.is_legacy;
        *results.data = '[';
        if (!buffer_append(&results, "]", 1) || !reply_bulk(call, results.data + omitted, results.size - 2 * omitted))
            return DECLINED;
    }
    return journal_end(json_stage_edits(&q, event));
}

static int json_numincrby_command(Call *call, Request *r) { return update_numbers(call, r, '+', "json.numincrby"); }

static int json_nummultby_command(Call *call, Request *r) { return update_numbers(call, r, '*', "json.nummultby"); }

static int json_numpowby_command(Call *call, Request *r) { return update_numbers(call, r, '^', "json.numpowby"); }

static const HandlerSpec JSON_UPDATE_HANDLERS[] = {
    {"JSON.SET", json_set_command, CMD_WRITE},
    {"JSON.MSET", json_mset_command, CMD_WRITE},
    {"JSON.MERGE", json_merge_command, CMD_WRITE},
    {"JSON.DEL", json_del_command, CMD_WRITE},
    {"JSON.FORGET", json_del_command, CMD_WRITE},
    {"JSON.CLEAR", json_clear_command, CMD_WRITE},
    {"JSON.TOGGLE", json_toggle_command, CMD_WRITE},
    {"JSON.STRAPPEND", json_strappend_command, CMD_WRITE},
    {"JSON.ARRAPPEND", json_arrappend_command, CMD_WRITE},
    {"JSON.ARRINSERT", json_arrinsert_command, CMD_WRITE},
    {"JSON.ARRPOP", json_arrpop_command, CMD_WRITE},
    {"JSON.ARRTRIM", json_arrtrim_command, CMD_WRITE},
    {"JSON.NUMINCRBY", json_numincrby_command, CMD_WRITE},
    {"JSON.NUMMULTBY", json_nummultby_command, CMD_WRITE},
    {"JSON.NUMPOWBY", json_numpowby_command, CMD_WRITE},
    {0},
};
REGISTER_HANDLERS(JSON_UPDATE_HANDLERS)
