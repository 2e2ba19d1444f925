/* A validating pass over JSON text. algorithms/json_text.h documents the public function.
 *
 * Each scan_ function takes the position of a token, and returns the position after it or NULL on failure. */
#include "algorithms/json_text.h"
#include <math.h>

enum {
    DEPTH_MAX = 128, /* TEXT_DEPTH_MAX of node/types/documents/json.py */
    NAMES_MAX = 256, /* in all objects that are open at one time; each name is compared with those of its object */
    INTEGER_DIGITS_MAX = 18,
    EXACT_DIGITS_MAX = 15, /* a decimal with so few digits is the shortest form of its nearest double */
    NUMBER_TEXT_MAX = 40,
};

/* The output is the input with some parts replaced. Input from `copied` on has yet to be copied to `to`. */
typedef struct {
    const char *end, *copied;
    char *to;
    int name_count;
    Slice names[NAMES_MAX];
} JsonScan;

/* Output `size` bytes of `text` in place of the input from `from` up to `until`. */
static void replace(JsonScan *scan, const char *from, const char *until, const char *text, size_t size) {
    memcpy(scan->to, scan->copied, (size_t)(from - scan->copied));
    scan->to += from - scan->copied;
    memcpy(scan->to, text, size);
    scan->to += size;
    scan->copied = until;
}

static inline int is_space(char c) { return c == ' ' || c == '\n' || c == '\r' || c == '\t'; }

static inline int is_digit(char c) { return c >= '0' && c <= '9'; }

/* Leave out any whitespace at `ptr`, and return the position after it. */
static inline const char *drop_space(JsonScan *scan, const char *ptr) {
    if (ptr == scan->end || *ptr > ' ') return ptr;
    const char *from = ptr;
    while (ptr < scan->end && is_space(*ptr)) ptr++;
    replace(scan, from, ptr, "", 0);
    return ptr;
}

/* Strings --------------------------------------------------------------------------------------------------------------- */

/* Return the UTF-16 code unit of the escape \uXXXX at `ptr`, or -1 if there is none. */
static int32_t read_code_unit(const JsonScan *scan, const char *ptr) {
    int32_t unit = 0;
    if (scan->end - ptr < 6 || ptr[0] != '\\' || ptr[1] != 'u') return -1;
    for (int i = 2; i < 6; i++) {
        char lower = ptr[i] | 32;
        if (!is_digit(ptr[i]) && (lower < 'a' || lower > 'f')) return -1;
        unit = unit << 4 | (is_digit(ptr[i]) ? ptr[i] - '0' : lower - 'a' + 10);
    }
    return unit;
}

/* Scan an escape sequence. Those that are not needed are replaced with their character in UTF-8. */
static const char *scan_escape(JsonScan *scan, const char *ptr) {
    if (scan->end - ptr < 2) return NULL;
    if (ptr[1] && strchr("\"\\bfnrt", ptr[1])) return ptr + 2;
    int32_t code = ptr[1] == '/' ? '/' : read_code_unit(scan, ptr);
    const char *after = ptr + (ptr[1] == '/' ? 2 : 6);
    if (code < ' ' || code == '"' || code == '\\' || (code >= 0xdc00 && code < 0xe000)) return NULL;
    if (code >= 0xd800 && code < 0xdc00) {
        int32_t low = read_code_unit(scan, after);
        if (low < 0xdc00 || low >= 0xe000) return NULL;
        code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        after += 6;
    }
    char bytes[4];
    size_t size = code < 0x80 ? 1 : code < 0x800 ? 2 : code < 0x10000 ? 3 : 4;
    for (size_t i = size - 1; i; i--, code >>= 6) bytes[i] = (char)(0x80 | (code & 63));
    bytes[0] = (char)(size == 1 ? code : 0xff00 >> size | code);
    replace(scan, ptr, after, bytes, size);
    return after;
}

/* Scan a character of several bytes, which must be the shortest UTF-8 form of a code point other than a surrogate. */
static const char *scan_multibyte(const JsonScan *scan, const char *ptr) {
    static const int32_t LOWEST[] = {[2] = 0x80, [3] = 0x800, [4] = 0x10000};
    unsigned char first = (unsigned char)*ptr;
    int size = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
    if (first < 0xc0 || first > 0xf4 || scan->end - ptr < size) return NULL;
    int32_t code = first & 0x7f >> size;
    for (int i = 1; i < size; i++) {
        if ((ptr[i] & 0xc0) != 0x80) return NULL;
        code = code << 6 | (ptr[i] & 63);
    }
    return code < LOWEST[size] || code > 0x10ffff || (code >= 0xd800 && code < 0xe000) ? NULL : ptr + size;
}

/* Return the position of the first quote, backslash, control character or non-ASCII byte, or the end. */
static inline const char *skip_plain_text(const char *ptr, const char *end) {
    const uint64_t ones = 0x0101010101010101ull;
    for (; end - ptr >= 8; ptr += 8) {
        uint64_t bytes = load8(ptr);
        /* A subtraction sets a byte's top bit if the byte is too small. Borrows affect only the bytes after that one. */
        uint64_t found = (bytes | (bytes - ones * ' ') | ((bytes ^ ones * '"') - ones) | ((bytes ^ ones * '\\') - ones));
        if (found & ones * 128) return ptr + (__builtin_ctzll(found & ones * 128) >> 3);
    }
    while (ptr < end && (signed char)*ptr >= ' ' && *ptr != '"' && *ptr != '\\') ptr++;
    return ptr;
}

/* Scan a string. Escapes fail unless `allows_escapes`. */
static inline const char *scan_string(JsonScan *scan, const char *ptr, int allows_escapes) {
    for (ptr++; ptr && (ptr = skip_plain_text(ptr, scan->end)) < scan->end;) {
        if (*ptr == '"') return ptr + 1;
        if (*ptr == '\\') ptr = allows_escapes ? scan_escape(scan, ptr) : NULL;
        else ptr = scan_multibyte(scan, ptr);
    }
    return NULL;
}

/* Numbers --------------------------------------------------------------------------------------------------------------- */

int json_format_float(char *to, double number) {
    if (number != 0 && !(fabs(number) >= 1e-4 && fabs(number) < 1e15)) return 0;
    char *shortest = PyOS_double_to_string(number, 'r', 0, Py_DTSF_ADD_DOT_0, NULL);
    if (!shortest) {
        PyErr_Clear();
        return 0;
    }
    size_t size = strlen(shortest);
    memcpy(to, shortest, size);
    PyMem_Free(shortest);
    return (int)size;
}

/* Replace the decimal from `from` up to `until` with the shortest form of its nearest double, unless that may need an
 * exponent. */
static const char *shorten_decimal(JsonScan *scan, const char *from, const char *until) {
    char digits[NUMBER_TEXT_MAX + 1] = {0};
    if (until - from > NUMBER_TEXT_MAX) return NULL;
    memcpy(digits, from, (size_t)(until - from));
    double number = PyOS_string_to_double(digits, NULL, NULL);
    int size = PyErr_Occurred() ? 0 : json_format_float(digits, number);
    PyErr_Clear();
    if (!size) return NULL;
    replace(scan, from, until, digits, (size_t)size);
    return until;
}

/* Scan a number. The caller fails at an exponent, as at any other unexpected byte. */
static const char *scan_number(JsonScan *scan, const char *from) {
    const char *first = from + (*from == '-'), *ptr = first;
    while (ptr < scan->end && is_digit(*ptr)) ptr++;
    if (ptr == first || (*first == '0' && ptr - first > 1)) return NULL;
    if (ptr == scan->end || *ptr != '.')
        return ptr - first > INTEGER_DIGITS_MAX || (*first == '0' && first > from) ? NULL : ptr;
    const char *fraction = ++ptr;
    while (ptr < scan->end && is_digit(*ptr)) ptr++;
    if (ptr == fraction) return NULL;
    int is_tiny = *first == '0' && ptr - fraction > 4 && !memcmp(fraction, "0000", 4);
    int is_shortest = ptr - first - 1 <= EXACT_DIGITS_MAX && (ptr[-1] != '0' || ptr - fraction == 1) && !is_tiny;
    return is_shortest ? ptr : shorten_decimal(scan, from, ptr);
}

/* Values ---------------------------------------------------------------------------------------------------------------- */

/* Scan an object member's name and the colon after it. The object's earlier names start at index `first_name`. */
static inline const char *scan_name(JsonScan *scan, const char *ptr, int first_name) {
    const char *after = ptr < scan->end && *ptr == '"' ? scan_string(scan, ptr, 0) : NULL;
    if (!after || scan->name_count == NAMES_MAX) return NULL;
    Slice name = {ptr, (size_t)(after - ptr)};
    for (const Slice *other = scan->names + first_name; other < scan->names + scan->name_count; other++)
        if (other->size == name.size && bytes_equal(other->data, name.data, name.size)) return NULL;
    scan->names[scan->name_count++] = name;
    after = drop_space(scan, after);
    return after < scan->end && *after == ':' ? after + 1 : NULL;
}

static const char *scan_container(JsonScan *scan, const char *ptr, int depth);

/* Scan the `size` bytes of `word`. */
static inline const char *scan_word(const JsonScan *scan, const char *ptr, const char *word, ptrdiff_t size) {
    return scan->end - ptr >= size && !memcmp(ptr, word, (size_t)size) ? ptr + size : NULL;
}

/* Scan a value inside `depth` containers, with the whitespace around it. */
static inline const char *scan_value(JsonScan *scan, const char *ptr, int depth) {
    ptr = drop_space(scan, ptr);
    if (ptr == scan->end) return NULL;
    switch (*ptr) {
    case '"': ptr = scan_string(scan, ptr, 1); break;
    case '[':
    case '{': ptr = depth < DEPTH_MAX ? scan_container(scan, ptr, depth + 1) : NULL; break;
    case 't': ptr = scan_word(scan, ptr, "true", 4); break;
    case 'f': ptr = scan_word(scan, ptr, "false", 5); break;
    case 'n': ptr = scan_word(scan, ptr, "null", 4); break;
    default: ptr = scan_number(scan, ptr);
    }
    return ptr ? drop_space(scan, ptr) : NULL;
}

/* Scan an array or object, which is the innermost of `depth` containers. */
static const char *scan_container(JsonScan *scan, const char *ptr, int depth) {
    int is_object = *ptr == '{', first_name = scan->name_count;
    char closer = is_object ? '}' : ']';
    ptr = drop_space(scan, ptr + 1);
    if (ptr < scan->end && *ptr == closer) return ptr + 1;
    for (;; ptr++) {
        if (is_object && !(ptr = scan_name(scan, drop_space(scan, ptr), first_name))) return NULL;
        if (!(ptr = scan_value(scan, ptr, depth)) || ptr == scan->end) return NULL;
        if (*ptr != ',') break;
    }
    scan->name_count = first_name;
    return *ptr == closer ? ptr + 1 : NULL;
}

int json_compact(const Slice *text, Slice *compact) {
    static Buffer output = SCRATCH_BUFFER;
    static JsonScan scan;
    if (!buffer_reserve(&output, text->size + NUMBER_TEXT_MAX)) return 0;
    scan.copied = text->data;
    scan.end = text->data + text->size;
    scan.to = output.data;
    scan.name_count = 0;
    if (scan_value(&scan, text->data, 0) != scan.end) return 0;
    *compact = *text;
    if (scan.copied == text->data) return 1;
    replace(&scan, scan.end, scan.end, "", 0);
    *compact = (Slice){output.data, (size_t)(scan.to - output.data)};
    return 1;
}
