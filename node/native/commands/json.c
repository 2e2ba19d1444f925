/* Fast paths for the JSON commands that read. commands/json_value.h says which paths and documents they cover. */
#include "algorithms/json_text.h"
#include "commands/doubles.h"
#include "commands/json_value.h"

/* JSON.GET and JSON.MGET ------------------------------------------------------------------------------------------------ */

/* Reply with `text` inside a JSON array, which is how a path that starts with "$" returns its matches. */
static int reply_as_only_match(Call *call, const Slice *text) {
    char *start = buffer_reserve(call->out, text->size + 28), *to = start;
    if (!start) return DECLINED;
    *to++ = '$';
    to += format_int64(to, (int64_t)text->size + 2);
    memcpy(to, "\r\n[", 3);
    memcpy(to + 3, text->data, text->size);
    memcpy(to + 3 + text->size, "]\r\n", 3);
    call->out->size += (size_t)(to - start) + text->size + 6;
    return DONE;
}

static Buffer result = SCRATCH_BUFFER;

/* Append the matches to `result` as a JSON array, or the first one by itself if `is_legacy`. */
static bool append_matches(const JsonQuery *q, bool is_legacy) {
    if (is_legacy) return q->count && buffer_append(&result, q->matches->data, q->matches->size);
    if (!buffer_append(&result, "[", 1)) return false;
    for (int64_t i = 0; i < q->count; i++)
        if ((i && !buffer_append(&result, ",", 1)) || !buffer_append(&result, q->matches[i].data, q->matches[i].size))
            return false;
    return buffer_append(&result, "]", 1);
}

/* Reply with the JSON text of the matches, or nil if the key does not exist. */
static int reply_with_text(JsonQuery *q) {
    if (!q->key.entry) return reply_nil(q->call);
    if (!q->path.count)
        return json_load_root(q) && (q->path.is_legacy ? reply_slice : reply_as_only_match)(q->call, &q->text);
    result.size = 0;
    if (!json_find_matches(q, 0))
        return q->large && !q->path.is_legacy && json_serialize_matches(q) && reply_slice(q->call, &q->text);
    return append_matches(q, q->path.is_legacy) && reply_bulk(q->call, result.data, result.size);
}

static bool is_get_option(const Slice *arg) {
    return is_keyword(arg, "INDENT") || is_keyword(arg, "NEWLINE") || is_keyword(arg, "SPACE") || is_keyword(arg, "FORMAT")
           || is_keyword(arg, "NOESCAPE");
}

/* Reply to JSON.GET with an object that maps each of several paths to its matches. They must have the same syntax. */
static int reply_by_path(JsonQuery *q, const Request *r) {
    enum { PATHS_MAX = 64 };

    bool is_legacy = q->path.is_legacy;
    if (r->argc - 2 > PATHS_MAX || has_repeats(r->argv + 2, r->argc - 2)) return DECLINED;
    result.size = 0;
    for (const Slice *path = r->argv + 2; path < r->argv + r->argc; path++) {
        if (is_get_option(path) || !json_parse_path(path, &q->path) || q->path.is_legacy != is_legacy) return DECLINED;
        if (memchr(path->data, '"', path->size) || result.size > JSON_PACKED_BYTES_MAX) return DECLINED;
        if (!buffer_append(&result, result.size ? ",\"" : "{\"", 2) || !buffer_append(&result, path->data, path->size)
            || !buffer_append(&result, "\":", 2) || !json_find_matches(q, 0) || !append_matches(q, is_legacy))
            return DECLINED;
    }
    return buffer_append(&result, "}", 1) && reply_bulk(q->call, result.data, result.size);
}

/* Fast path for JSON.GET without options. */
static int json_get_command(Call *call, Request *r) {
    JsonQuery q;
    if ((r->argc > 2 && is_get_option(&r->argv[2])) || !json_open_query(&q, call, r, 1, 2, 0)) return DECLINED;
    return r->argc > 3 ? reply_by_path(&q, r) : reply_with_text(&q);
}

static int json_mget_command(Call *call, Request *r) {
    JsonQuery q;
    if (repeats_many_keys(r, 1, r->argc - 1) || !reply_array(call, r->argc - 2)) return DECLINED;
    for (int i = 1; i < r->argc - 1; i++)
        if (!json_open_query(&q, call, r, i, r->argc - 1, 0) || !reply_with_text(&q)) return DECLINED;
    return DONE;
}

/* Commands with a reply for each match ---------------------------------------------------------------------------------- */

/* Run a command whose arguments are a key and an optional path. */
static int read_matches(Call *call, Request *r, char type, MatchVisitor visit) {
    JsonQuery q;
    return r->argc <= 3 && json_open_query(&q, call, r, 1, 2, 0) && json_reply_per_match(&q, type, visit, NULL);
}

static bool reply_type_name(JsonQuery *q, Slice match, const void *unused) {
    static const char *const NAMES[] = {
        ['{'] = "object", ['['] = "array", ['"'] = "string", ['t'] = "boolean", ['n'] = "null"};
    const char *name = NAMES[(int)json_type(match)];
    if (!name) name = memchr(match.data, '.', match.size) || memchr(match.data, 'e', match.size) ? "number" : "integer";
    return reply_bulk(q->call, name, strlen(name));
}

static int json_type_command(Call *call, Request *r) {
    return (call->resp != 3 || reply_array(call, 1)) && read_matches(call, r, 0, reply_type_name);
}

static bool reply_child_count(JsonQuery *q, Slice match, const void *unused) {
    return reply_integer(q->call, json_count_children(match));
}

/* Run JSON.ARRLEN or JSON.OBJLEN. */
static int count_children(Call *call, Request *r, char type, PyTypeObject *class) {
    JsonQuery q;
    if (r->argc > 3 || !json_open_query(&q, call, r, 1, 2, 0)) return DECLINED;
    if (json_reply_per_match(&q, type, reply_child_count, NULL)) return DONE;
    return json_get_large(&q, class, 0) && json_begin_single_reply(&q) && reply_integer(call, PyObject_Length(q.large));
}

static int json_arrlen_command(Call *call, Request *r) { return count_children(call, r, '[', &PyList_Type); }

static int json_objlen_command(Call *call, Request *r) { return count_children(call, r, '{', &PyDict_Type); }

static bool reply_string_length(JsonQuery *q, Slice match, const void *unused) {
    return reply_integer(q->call, json_string_length(match));
}

static int json_strlen_command(Call *call, Request *r) { return read_matches(call, r, '"', reply_string_length); }

/* Reply with the contents of a JSON string, unless it has escapes. */
static bool reply_string(Call *call, Slice string) {
    return !memchr(string.data, '\\', string.size) && reply_bulk(call, string.data + 1, string.size - 2);
}

static bool reply_names(JsonQuery *q, Slice match, const void *unused) {
    size_t mark;
    int64_t count = 0;
    if (!reply_deferred_begin(q->call, &mark)) return false;
    for (JsonChildren children = json_children(match); json_next_child(&children); count++)
        if (!reply_string(q->call, children.name)) return false;
    return reply_deferred_end(q->call, mark, reply_array, count);
}

static int json_objkeys_command(Call *call, Request *r) { return read_matches(call, r, '{', reply_names); }

/* Reply with a value in the form of JSON.RESP. */
static bool reply_as_resp(JsonQuery *q, Slice value, const void *unused) {
    Call *call = q->call;
    bool is_integer;
    int64_t integer, count = 1;
    double real;
    size_t mark;
    switch (json_type(value)) {
    case 'n': return reply_nil(call);
    case 't': return *value.data == 't' ? reply_raw(call, "+true\r\n", 7) : reply_raw(call, "+false\r\n", 8);
    case '"': return reply_string(call, value);
    case '0':
        return json_parse_number(value, &is_integer, &integer, &real)
               && (is_integer ? reply_integer(call, integer) : reply_double(call, real));
    }
    if (!reply_deferred_begin(call, &mark) || !reply_raw(call, *value.data == '[' ? "+[\r\n" : "+{\r\n", 4)) return false;
    for (JsonChildren children = json_children(value); json_next_child(&children); count += 1 + children.is_object)
        if ((children.is_object && !reply_string(call, children.name)) || !reply_as_resp(q, children.value, NULL))
            return false;
    return reply_deferred_end(call, mark, reply_array, count);
}

static int json_resp_command(Call *call, Request *r) { return read_matches(call, r, 0, reply_as_resp); }

typedef struct {
    Slice value;
    int64_t start, stop;
} IndexSearch;

static bool reply_index(JsonQuery *q, Slice array, const void *argument) {
    const IndexSearch *search = argument;
    int64_t count = search->start || search->stop < 0 ? json_count_children(array) : INT64_MAX;
    int64_t first = json_clamp_index(search->start, count),
            end = search->stop ? json_clamp_index(search->stop, count) : count;
    JsonChildren children = json_children(array);
    for (int64_t i = 0; i < end && json_next_child(&children); i++)
        if ((i >= first || i == count - 1) && children.value.size == search->value.size
            && bytes_equal(children.value.data, search->value.data, search->value.size))
            return reply_integer(q->call, i);
    return reply_integer(q->call, -1);
}

/* Fast path for JSON.ARRINDEX of a value that equals only its own text: a scalar other than 0.0 and -0.0. */
static int json_arrindex_command(Call *call, Request *r) {
    JsonQuery q;
    IndexSearch search = {0};
    if (r->argc > 6 || (r->argc > 4 && !parse_int_arg(r, 4, &search.start))
        || (r->argc > 5 && !parse_int_arg(r, 5, &search.stop)) || !json_compact(&r->argv[3], &search.value))
        return DECLINED;
    if (strchr("[{", *search.value.data) || is_keyword(&search.value, "0.0") || is_keyword(&search.value, "-0.0"))
        return DECLINED;
    return json_open_query(&q, call, r, 1, 2, 0) && json_reply_per_match(&q, '[', reply_index, &search);
}

static const HandlerSpec JSON_HANDLERS[] = {
    {"JSON.GET", json_get_command, CMD_READ},           {"JSON.MGET", json_mget_command, CMD_READ},
    {"JSON.TYPE", json_type_command, CMD_READ},         {"JSON.ARRLEN", json_arrlen_command, CMD_READ},
    {"JSON.OBJLEN", json_objlen_command, CMD_READ},     {"JSON.STRLEN", json_strlen_command, CMD_READ},
    {"JSON.OBJKEYS", json_objkeys_command, CMD_READ},   {"JSON.RESP", json_resp_command, CMD_READ},
    {"JSON.ARRINDEX", json_arrindex_command, CMD_READ}, {0},
};
REGISTER_HANDLERS(JSON_HANDLERS)
