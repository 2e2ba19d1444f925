/* JSONPath on compact text. algorithms/json_path.h documents the public functions. */
#include "algorithms/json_path.h"

enum {
    DESCENT_MAX = 64,     /* the levels that `..` may descend */
    SEARCH_MAX = 3 << 20, /* the bytes that a search may pass, which keeps it below VISITS_MAX of node/types/json_path.py */
};

/* Values ---------------------------------------------------------------------------------------------------------------- */

/* Return the position after the string that starts at `ptr`. */
static inline const char *skip_string(const char *ptr, const char *end) {
    const uint64_t ones = 0x0101010101010101ull;
    for (ptr++;; ptr += *ptr == '\\' ? 2 : 1) {
        for (; end - ptr >= 8; ptr += 8) {
            uint64_t quotes = load8(ptr) ^ ones * '"', backslashes = load8(ptr) ^ ones * '\\';
            uint64_t zeros = (((quotes - ones) & ~quotes) | ((backslashes - ones) & ~backslashes)) & ones * 128;
            if (!zeros) continue;
            ptr += __builtin_ctzll(zeros) >> 3;
            break;
        }
        assert(ptr < end);
        if (*ptr == '"') return ptr + 1;
    }
}

/* Return the position after the value that starts at `ptr`. */
static const char *skip_value(const char *ptr, const char *end) {
    static const signed char NESTING[256] = {['['] = 1, ['{'] = 1, [']'] = -1, ['}'] = -1};
    if (*ptr == '"') return skip_string(ptr, end);
    if (NESTING[(uint8_t)*ptr] <= 0) {
        while (ptr < end && *ptr != ',' && !NESTING[(uint8_t)*ptr]) ptr++;
        return ptr;
    }
    int depth = 0;
    do {
        assert(ptr < end);
        if (*ptr == '"') ptr = skip_string(ptr, end);
        depth += NESTING[(uint8_t)*ptr++];
    } while (depth);
    return ptr;
}

/* Read the name of the next child, which must exist. Its value is left to extend to the end of the text. */
static inline void begin_child(JsonChildren *children) {
    const char *ptr = children->next, *after = children->is_object ? skip_string(ptr, children->end) : ptr;
    children->name = (Slice){ptr, (size_t)(after - ptr)};
    after += children->is_object;
    children->value = (Slice){after, (size_t)(children->end - after)};
}

/* Find the end of the child that begin_child has read. */
static inline void end_child(JsonChildren *children) {
    const char *after = skip_value(children->value.data, children->end);
    children->value.size = (size_t)(after - children->value.data);
    children->next = *after == ',' ? after + 1 : NULL;
}

bool json_next_child(JsonChildren *children) {
    if (!children->next) return false;
    begin_child(children);
    end_child(children);
    return true;
}

int64_t json_count_children(Slice container) {
    int64_t count = 0;
    for (JsonChildren children = json_children(container); json_next_child(&children);) count++;
    return count;
}

int64_t json_string_length(Slice string) {
    int64_t length = (int64_t)string.size - 2;
    /* Compact text has \u only for control characters, which take one byte. */
    for (const char *ptr = string.data, *end = ptr + string.size; (ptr = memchr(ptr, '\\', (size_t)(end - ptr))); ptr += 2)
        length -= ptr[1] == 'u' ? 5 : 1;
    return length;
}

/* Parsing: each function takes the position of a token, and returns the position after it or NULL on failure ------------ */

static inline bool is_name_character(char c) {
    return ((c | 32) >= 'a' && (c | 32) <= 'z') || (c >= '0' && c <= '9') || c & 128 || (c && strchr("-_`~+#%$^/:", c));
}

/* Parse an index, if there is one. */
static const char *parse_index(const char *from, const char *end, int64_t *index) {
    const char *ptr = from;
    while (ptr < end && (*ptr == '-' || (*ptr >= '0' && *ptr <= '9'))) ptr++;
    return ptr == from || (ptr - from <= 18 && parse_int64(from, (size_t)(ptr - from), index)) ? ptr : NULL;
}

/* Parse what follows an opening bracket. */
static const char *parse_bracket_step(const char *from, const char *end, JsonStep *step) {
    const char *ptr = from + 1;
    if (from == end) return NULL;
    if (*from == '*') step->kind = STEP_WILDCARD;
    else if (*from == '"' || *from == '\'') {
        while (ptr < end && *ptr != *from && *ptr != '"' && *ptr != '\\' && (uint8_t)*ptr >= ' ') ptr++;
        if (ptr == end || *ptr != *from) return NULL;
        *step = (JsonStep){.kind = STEP_NAME, .name = {from + 1, (size_t)(ptr++ - from - 1)}};
    } else {
        *step = (JsonStep){.kind = STEP_INDEX, .stop = INT64_MAX};
        ptr = parse_index(from, end, &step->start);
        if (ptr && ptr < end && *ptr == ':') {
            step->kind = STEP_SLICE;
            ptr = parse_index(ptr + 1, end, &step->stop);
        }
    }
    return ptr && ptr > from && ptr < end && *ptr == ']' ? ptr + 1 : NULL;
}

/* Parse a step without its dots. */
static const char *parse_step(const char *from, const char *end, JsonStep *step) {
    const char *ptr = from;
    if (from == end) return NULL;
    if (*from == '[') return parse_bracket_step(from + 1, end, step);
    while (ptr < end && is_name_character(*ptr)) ptr++;
    *step = (JsonStep){.kind = ptr > from ? STEP_NAME : STEP_WILDCARD, .name = {from, (size_t)(ptr - from)}};
    return ptr > from ? ptr : *from == '*' ? from + 1 : NULL;
}

static bool is_utf8(const Slice *text) {
    char bits = 0;
    for (size_t i = 0; i < text->size; i++) bits |= text->data[i];
    if (!(bits & 128)) return true;
    PyObject *decoded = PyUnicode_DecodeUTF8(text->data, (Py_ssize_t)text->size, NULL);
    if (!decoded) PyErr_Clear();
    Py_XDECREF(decoded);
    return decoded != NULL;
}

bool json_parse_path(const Slice *text, JsonPath *path) {
    const char *ptr = text->data, *end = ptr + text->size;
    if (!text->size || !is_utf8(text)) return false;
    path->is_legacy = *ptr != '$' || (text->size > 1 && ptr[1] != '.' && ptr[1] != '[');
    path->is_fixed = true;
    path->count = 0;
    if (!path->is_legacy || (text->size == 1 && *ptr == '.')) ptr++;
    for (bool descends = false; ptr < end;) {
        if (path->count > JSON_STEPS_MAX - 2 || (ptr > text->data && *ptr != '.' && *ptr != '[')) return false;
        if (*ptr == '.' && ++ptr < end && *ptr == '.') {
            if (descends) return false;
            descends = true;
            path->steps[path->count++].kind = STEP_DESCENDANTS;
            ptr++;
        }
        JsonStep *step = &path->steps[path->count++];
        if (!(ptr = parse_step(ptr, end, step))) return false;
        path->is_fixed &= !descends && step->kind <= STEP_INDEX;
    }
    return true;
}

/* Searching. The end of a match is found only after the last step; until then it extends to the end of the document ----- */

typedef struct {
    Buffer *found; /* an array of Slice */
    int64_t bytes_left;
} Search;

static inline bool add_match(Search *search, Slice value) {
    return --search->bytes_left > 0 && buffer_append(search->found, (const char *)&value, sizeof value);
}

/* Add the children of `parent` that a step selects. Return false if the search must be given up. */
static bool select_children(Search *search, Slice parent, const JsonStep *step) {
    JsonChildren children = json_children(parent);
    int64_t first = 0, stop = INT64_MAX;
    if (step->kind != STEP_WILDCARD && children.is_object != (step->kind == STEP_NAME)) return true;
    if (step->kind == STEP_INDEX || step->kind == STEP_SLICE) {
        int64_t count = step->start < 0 || step->stop < 0 ? json_count_children(parent) : INT64_MAX;
        first = json_clamp_index(step->start, count);
        stop = step->kind == STEP_INDEX ? first + 1 : json_clamp_index(step->stop, count);
    }
    for (int64_t index = 0; children.next && index < stop; index++) {
        begin_child(&children);
        if (step->kind == STEP_NAME) {
            const Slice *name = &step->name;
            if (children.name.size == name->size + 2 && bytes_equal(children.name.data + 1, name->data, name->size))
                return add_match(search, children.value);
        } else if (index >= first && !add_match(search, children.value)) return false;
        if (index + 1 == stop) break;
        end_child(&children);
        search->bytes_left -= (int64_t)(children.name.size + children.value.size);
    }
    return search->bytes_left > 0;
}

/* Add a value and all the containers below it, parents first. Return false if the search must be given up. */
static bool select_descendants(Search *search, Slice value, int depth) {
    if (depth > DESCENT_MAX || !add_match(search, value)) return false;
    for (JsonChildren children = json_children(value); json_next_child(&children);) {
        Slice child = {children.value.data, (size_t)(children.end - children.value.data)};
        search->bytes_left -= (int64_t)children.value.size;
        if ((*child.data == '{' || *child.data == '[') && !select_descendants(search, child, depth + 1)) return false;
    }
    return search->bytes_left > 0;
}

int64_t json_find(Slice document, const JsonStep *steps, int count, Slice **matches) {
    static Buffer buffers[2] = {SCRATCH_BUFFER, SCRATCH_BUFFER};
    Search search = {&buffers[0], SEARCH_MAX};
    search.found->size = 0;
    if (!add_match(&search, document)) return -1;
    for (int i = 0; i < count; i++) {
        const Slice *parent = (const Slice *)(void *)search.found->data;
        size_t parent_count = search.found->size / sizeof *parent;
        search.found = &buffers[(i + 1) % 2];
        search.found->size = 0;
        for (; parent_count--; parent++)
            if (steps[i].kind == STEP_DESCENDANTS ? !select_descendants(&search, *parent, 0)
                                                  : !select_children(&search, *parent, &steps[i]))
                return -1;
    }
    Slice *found = *matches = (Slice *)(void *)search.found->data;
    size_t found_count = search.found->size / sizeof *found;
    for (size_t i = 0; count && i < found_count; i++) {
        found[i].size = (size_t)(skip_value(found[i].data, found[i].data + found[i].size) - found[i].data);
        if ((search.bytes_left -= (int64_t)found[i].size) < 0) return -1;
    }
    return (int64_t)found_count;
}
