/* JSONPath on compact text. algorithms/json_path.h documents the public functions. */
#include "algorithms/json_path.h"
#include "algorithms/doubles.h"
#ifdef __SSE2__
#include <emmintrin.h>
#endif

enum {
    DESCENT_MAX = 64,     /* the levels that `..` may descend */
    SEARCH_MAX = 3 << 20, /* the bytes that a search may pass, which keeps it below VISITS_MAX of json_path.py */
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

typedef signed char Bytes16 __attribute__((vector_size(16)));

/* Return one bit for each byte of the result of a comparison. */
static inline uint64_t gather_bits(Bytes16 flags) {
#ifdef __SSE2__
    return (uint64_t)_mm_movemask_epi8((__m128i)flags);
#else
    const uint64_t bits = 0x8040201008040201ull, ones = 0x0101010101010101ull;
    return (load8(&flags) & bits) * ones >> 56 | (load8((const char *)&flags + 8) & bits) * ones >> 56 << 8;
#endif
}

/* Return the position after the array or object that starts at `ptr`. This examines 64 bytes at a time, as masks with one
 * bit per byte (Langdale and Lemire, "Parsing Gigabytes of JSON per Second", 2019). */
static const char *skip_container(const char *ptr, const char *end) {
    uint64_t in_string = 0, starts_escaped = 0;
    char padded[64];
    for (int depth = 0;; ptr += 64) {
        const char *block = ptr;
        uint64_t quotes = 0, backslashes = 0, brackets = 0, escaped = starts_escaped;
        assert(ptr < end);
        if (end - ptr < 64) block = memcpy(memset(padded, 0, 64), ptr, (size_t)(end - ptr));
#pragma GCC unroll 4
        for (int at = 0; at < 64; at += 16) {
            Bytes16 bytes;
            memcpy(&bytes, block + at, 16);
            quotes |= gather_bits(bytes == '"') << at;
            backslashes |= gather_bits(bytes == '\\') << at;
            brackets |= gather_bits(((bytes | 32) == '{') | ((bytes | 32) == '}')) << at;
        }
        for (starts_escaped = 0; (backslashes &= ~escaped); backslashes &= backslashes - 1) {
            uint64_t first = backslashes & -backslashes;
            escaped |= first << 1;
            starts_escaped = first >> 63;
        }
        quotes &= ~escaped;
#pragma GCC unroll 6
        for (int shift = 1; shift < 64; shift *= 2) quotes ^= quotes << shift; /* set the bits between pairs of quotes */
        in_string = quotes ^ -(in_string >> 63);
        for (brackets &= ~in_string; brackets; brackets &= brackets - 1) {
            int at = __builtin_ctzll(brackets);
            if (!(depth += (block[at] & 2) - 1)) return ptr + at + 1; /* only opening brackets have this bit */
        }
    }
}

/* Return the position after the value that starts at `ptr`. */
static inline const char *skip_value(const char *ptr, const char *end) {
    if (*ptr == '"') return skip_string(ptr, end);
    if ((*ptr | 32) == '{') return skip_container(ptr, end);
    while (ptr < end && *ptr != ',' && (*ptr | 32) != '}') ptr++;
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

bool json_parse_number(Slice text, bool *is_integer, int64_t *integer, double *real) {
    if ((*is_integer = parse_int64(text.data, text.size, integer))) *real = (double)*integer;
    return *is_integer || (memchr(text.data, '.', text.size) && parse_double(text.data, text.size, real));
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

/* Parse a quoted string that needs no escapes in a path or in JSON. */
static const char *parse_quoted(const char *from, const char *end) {
    const char *ptr = from + 1;
    while (ptr < end && *ptr != *from && *ptr != '"' && *ptr != '\\' && (uint8_t)*ptr >= ' ') ptr++;
    return ptr < end && *ptr == *from ? ptr + 1 : NULL;
}

/* Parse `token` and the spaces around it. Fails if `ptr` is NULL. */
static const char *parse_token(const char *ptr, const char *end, const char *token) {
    while (ptr && ptr < end && *ptr == ' ') ptr++;
    if (!ptr || (size_t)(end - ptr) < strlen(token) || memcmp(ptr, token, strlen(token))) return NULL;
    for (ptr += strlen(token); ptr < end && *ptr == ' ';) ptr++;
    return ptr;
}

/* Return whether a token is true, false, null, or a number without an exponent. */
static bool is_plain_scalar(Slice token) {
    const char *end = token.data + token.size, *point = memchr(token.data, '.', token.size), *ptr = point ? point + 1 : end;
    int64_t whole;
    if (parse_token(token.data, end, "true") == end || parse_token(token.data, end, "false") == end
        || parse_token(token.data, end, "null") == end)
        return true;
    while (ptr < end && *ptr >= '0' && *ptr <= '9') ptr++;
    return ptr == end && point != end - 1 && parse_int64(token.data, (size_t)((point ? point : end) - token.data), &whole);
}

/* Parse a filter such as `?(@.price >= 10)`. */
static const char *parse_filter(const char *ptr, const char *end, JsonStep *step) {
    static const struct {
        const char *token;
        int outcomes;
    } OPERATORS[] = {{"==", IS_EQUAL}, {"!=", ~IS_EQUAL}, {"<=", IS_LESS | IS_EQUAL}, {">=", IS_GREATER | IS_EQUAL},
                     {"<", IS_LESS},   {">", IS_GREATER}};

    *step = (JsonStep){.kind = STEP_FILTER};
    if (!(ptr = parse_token(ptr, end, "?(@")) || ptr == end) return NULL;
    if (*ptr == '.') {
        for (step->name.data = ++ptr; ptr < end && is_name_character(*ptr); ptr++) step->name.size++;
        if (!step->name.size) return NULL;
    }
    const char *from = NULL;
    for (size_t i = 0; !from && i < sizeof OPERATORS / sizeof *OPERATORS; i++)
        if ((from = parse_token(ptr, end, OPERATORS[i].token))) step->outcomes = OPERATORS[i].outcomes;
    if (!from || from == end) return NULL;
    bool is_string = *from == '"' || *from == '\'';
    if (is_string) ptr = parse_quoted(from, end);
    else
        for (ptr = from; ptr < end && (*ptr == '.' || is_name_character(*ptr));) ptr++;
    if (!ptr) return NULL;
    step->literal = (Slice){from, (size_t)(ptr - from)};
    return is_string || is_plain_scalar(step->literal) ? parse_token(ptr, end, ")") : NULL;
}

/* Parse what follows an opening bracket. */
static const char *parse_bracket_step(const char *from, const char *end, JsonStep *step) {
    const char *ptr = from + 1;
    if (from == end) return NULL;
    if (*from == '*') step->kind = STEP_WILDCARD;
    else if (*from == '?') ptr = parse_filter(from, end, step);
    else if (*from == '"' || *from == '\'') {
        if ((ptr = parse_quoted(from, end)))
            *step = (JsonStep){.kind = STEP_NAME, .name = {from + 1, (size_t)(ptr - from - 2)}};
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

static inline Slice extend_child(const JsonChildren *children) {
    return (Slice){children->value.data, (size_t)(children->end - children->value.data)};
}

static inline bool add_match(Search *search, Slice value) {
    return --search->bytes_left > 0 && buffer_append(search->found, (const char *)&value, sizeof value);
}

static inline bool has_name(const JsonChildren *children, Slice name) {
    return children->name.size == name.size + 2 && bytes_equal(children->name.data + 1, name.data, name.size);
}

/* Compare a value with the literal of a filter like `_compare` in Python. Return 0 if Python must. */
static int compare_with_literal(Slice value, Slice literal) {
    char type = *literal.data == '\'' ? '"' : json_type(literal);
    bool is_integer;
    int64_t integer;
    double left = *value.data, right = *literal.data; /* 'f' is before 't' */
    if (json_type(value) != type) return IS_UNORDERED;
    if (type == '"') {
        if (memchr(value.data, '\\', value.size)) return 0;
        int order = memcmp(value.data + 1, literal.data + 1, (value.size < literal.size ? value.size : literal.size) - 2);
        left = order ? order : (double)value.size - (double)literal.size;
        right = 0;
    } else if (type == '0') {
        if (!json_parse_number(value, &is_integer, &integer, &left)
            || !json_parse_number(literal, &is_integer, &integer, &right))
            return 0;
        if (left == right && (left >= 0x1p53 || left <= -0x1p53)) return 0; /* integers may have been rounded */
    }
    return left < right ? IS_LESS : left > right ? IS_GREATER : IS_EQUAL;
}

/* Return the outcome of a filter's comparison for one value, or 0 if Python must compare. */
static int apply_filter(Slice value, const JsonStep *step) {
    if (!step->name.size) return compare_with_literal(value, step->literal);
    for (JsonChildren members = json_children(value); members.is_object && json_next_child(&members);)
        if (has_name(&members, step->name)) return compare_with_literal(members.value, step->literal);
    return IS_UNORDERED;
}

/* Add the children of `parent` that pass a filter. Return false if the search must be given up, as for a scalar. */
static bool select_filtered(Search *search, Slice parent, const JsonStep *step) {
    for (JsonChildren children = json_children(parent); json_next_child(&children);) {
        int outcome = apply_filter(children.value, step);
        search->bytes_left -= (int64_t)children.value.size + 2;
        if (!outcome || (outcome & step->outcomes && !add_match(search, extend_child(&children)))) return false;
    }
    return (*parent.data | 32) == '{' && search->bytes_left > 0;
}

/* Add the children of `parent` that a step selects. Return false if the search must be given up. */
static bool select_children(Search *search, Slice parent, const JsonStep *step) {
    JsonChildren children = json_children(parent);
    int64_t first = 0, stop = INT64_MAX;
    if (step->kind == STEP_FILTER) return select_filtered(search, parent, step);
    if (step->kind != STEP_WILDCARD && children.is_object != (step->kind == STEP_NAME)) return true;
    if (step->kind == STEP_INDEX || step->kind == STEP_SLICE) {
        int64_t count = step->start < 0 || step->stop < 0 ? json_count_children(parent) : INT64_MAX;
        first = json_clamp_index(step->start, count);
        stop = step->kind == STEP_INDEX ? first + 1 : json_clamp_index(step->stop, count);
    }
    for (int64_t index = 0; children.next && index < stop; index++) {
        begin_child(&children);
        if (step->kind == STEP_NAME) {
            if (has_name(&children, step->name)) return add_match(search, children.value);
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
        Slice child = extend_child(&children);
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
