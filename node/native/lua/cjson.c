/* The `cjson` library, with the options and errors of lua-cjson 2.1 (https://kyne.au/~mark/software/lua-cjson-manual.html).
 */
#include "lua/sandbox.h"
#include <math.h>
#include <strings.h>

enum { NESTING_MAX = 3000 /* whatever the options allow */, SWITCH_OFF = 0, SWITCH_ON = 1, SWITCH_NULL = 2 };

/* The options of one cjson library: the first upvalue of its functions. */
typedef struct {
    int sparse_convert, sparse_ratio, sparse_safe, encode_depth, decode_depth, precision;
    int encode_invalid, decode_invalid, keep_buffer, marks_arrays;
} JsonOptions;

static const char ARRAY_MARK[] = "__is_cjson_array";

typedef struct {
    lua_State *L;
    Sandbox *sandbox;
    const JsonOptions *options;
    const char *start, *next; /* when decoding: the text, which ends with a NUL, and the position in it */
} JsonCoder;

static JsonCoder begin_coding(lua_State *L) {
    if (lua.gettop(L) != 1) luaL.argerror(L, 1, "expected 1 argument");
    return (JsonCoder){.L = L, .sandbox = get_sandbox(L), .options = lua.touserdata(L, UPVALUE(1))};
}

/* Return whether any byte of `word` is below `limit`, which is at most 128. */
static inline uint64_t has_byte_below(uint64_t word, unsigned limit) {
    return (word - 0x0101010101010101u * limit) & ~word & 0x8080808080808080u;
}

static inline uint64_t has_byte(uint64_t word, unsigned byte) {
    return has_byte_below(word ^ 0x0101010101010101u * byte, 1);
}

/* Encoding -------------------------------------------------------------------------------------------------------------- */

static void raise_encode_error(JsonCoder *coder, int index, const char *reason) {
    luaL.error(coder->L, "Cannot serialise %s: %s", lua.typename(coder->L, lua.type(coder->L, index)), reason);
}

static inline void write_byte(JsonCoder *coder, char byte) { write_output_byte(coder->L, coder->sandbox, byte); }

static inline void write_text(JsonCoder *coder, const char *text) {
    write_output(coder->L, coder->sandbox, text, strlen(text));
}

/* Return the first byte from `text` on that must be escaped. The NUL at `end` is one. */
static inline const char *find_escaped_byte(const char *text, const char *end) {
    for (; end - text >= 8; text += 8) {
        uint64_t word = load8(text);
        if (has_byte_below(word, ' ') | has_byte(word, '"') | has_byte(word, '\\') | has_byte(word, '/')
            | has_byte(word, 127))
            break;
    }
    while ((uint8_t)*text >= ' ' && *text != '"' && *text != '\\' && *text != '/' && *text != 127) text++;
    return text;
}

static void encode_string(JsonCoder *coder, int index) {
    static const char ESCAPED[] = "\"\\/\b\t\n\f\r", LETTERS[] = "\"\\/btnfr";
    size_t size;
    const char *text = lua.tolstring(coder->L, index, &size), *end = text + size;
    write_byte(coder, '"');
    for (;;) {
        const char *special = find_escaped_byte(text, end);
        write_output(coder->L, coder->sandbox, text, (size_t)(special - text));
        if (special == end) break;
        const char *known = memchr(ESCAPED, *special, sizeof ESCAPED - 1);
        char escape[] = {'\\', 'u', '0', '0', (char)('0' + (*special >> 4)), "0123456789abcdef"[*special & 15]};
        if (known) escape[1] = LETTERS[known - ESCAPED];
        write_output(coder->L, coder->sandbox, escape, known ? 2 : sizeof escape);
        text = special + 1;
    }
    write_byte(coder, '"');
}

static void encode_number(JsonCoder *coder, int index) {
    double number = lua.tonumber(coder->L, index);
    if (isfinite(number)) {
        char *to = reserve_output(coder->L, coder->sandbox, NUMBER_TEXT_MAX);
        coder->sandbox->output.size += (size_t)format_lua_number(to, number, coder->options->precision);
    } else if (coder->options->encode_invalid == SWITCH_OFF) raise_encode_error(coder, index, "must not be NaN or Inf");
    else if (coder->options->encode_invalid == SWITCH_NULL) write_text(coder, "null");
    else write_text(coder, isnan(number) ? "nan" : number > 0 ? "inf" : "-inf");
}

/* Return the length of the table on top of the stack if it is encoded as an array, or -1 if it is encoded as an object. */
static int64_t measure_array(JsonCoder *coder, int top) {
    lua_State *L = coder->L;
    const JsonOptions *options = coder->options;
    if (lua.getmetatable(L, top)) {
        lua.pushstring(L, ARRAY_MARK);
        lua.rawget(L, -2);
        int is_marked = lua.toboolean(L, -1);
        lua.settop(L, top);
        if (is_marked) return (int64_t)lua.objlen(L, top);
    }
    int64_t count = 0, largest = 0;
    for (lua.pushnil(L); lua.next(L, top); count++) {
        double key = lua.type(L, -2) == LUA_TNUMBER ? lua.tonumber(L, -2) : 0;
        int is_index = key >= 1 && key <= INT32_MAX && key == (double)(int)key;
        lua.settop(L, top + is_index);
        if (!is_index) return -1;
        if (key > (double)largest) largest = (int64_t)key;
    }
    if (!options->sparse_ratio || largest <= count * options->sparse_ratio || largest <= options->sparse_safe)
        return count ? largest : -1;
    if (!options->sparse_convert) raise_encode_error(coder, top, "excessively sparse array");
    return -1;
}

static void encode_value(JsonCoder *coder, int top, int depth);

static void encode_table(JsonCoder *coder, int top, int depth) {
    lua_State *L = coder->L;
    if (depth > coder->options->encode_depth || depth > NESTING_MAX || !lua.checkstack(L, 5))
        luaL.error(L, "Cannot serialise, excessive nesting (%d)", depth);
    int64_t length = measure_array(coder, top);
    write_byte(coder, length < 0 ? '{' : '[');
    for (int64_t i = 1; i <= length; i++) {
        if (i > 1) write_byte(coder, ',');
        lua.rawgeti(L, top, (int)i);
        encode_value(coder, top + 1, depth);
        lua.settop(L, top);
    }
    if (length < 0) lua.pushnil(L);
    for (int count = 0; length < 0 && lua.next(L, top); count++) {
        int type = lua.type(L, -2);
        if (count) write_byte(coder, ',');
        if (type == LUA_TSTRING) encode_string(coder, -2);
        else if (type == LUA_TNUMBER) {
            write_byte(coder, '"');
            encode_number(coder, -2);
            write_byte(coder, '"');
        } else raise_encode_error(coder, -2, "table key must be a number or string");
        write_byte(coder, ':');
        encode_value(coder, top + 2, depth);
        lua.settop(L, top + 1);
    }
    write_byte(coder, length < 0 ? '}' : ']');
}

/* Write the value on top of the stack, at the absolute position `top`. */
static void encode_value(JsonCoder *coder, int top, int depth) {
    lua_State *L = coder->L;
    int type = lua.type(L, top);
    count_value(L, coder->sandbox);
    if (type == LUA_TSTRING) encode_string(coder, top);
    else if (type == LUA_TNUMBER) encode_number(coder, top);
    else if (type == LUA_TTABLE) encode_table(coder, top, depth + 1);
    else if (type == LUA_TBOOLEAN) write_text(coder, lua.toboolean(L, top) ? "true" : "false");
    else if (type == LUA_TNIL || lua.rawequal(L, top, UPVALUE(2))) write_text(coder, "null");
    else raise_encode_error(coder, top, "type not supported");
}

static int cjson_encode(lua_State *L) {
    JsonCoder coder = begin_coding(L);
    begin_output(coder.sandbox);
    encode_value(&coder, 1, 0);
    return push_output(L, coder.sandbox);
}

/* Decoding -------------------------------------------------------------------------------------------------------------- */

/* Skip white space and return the next byte. */
static inline char peek_byte(JsonCoder *coder) {
    while (*coder->next == ' ' || *coder->next == '\n' || *coder->next == '\r' || *coder->next == '\t') coder->next++;
    return *coder->next;
}

/* Return the value of the four hexadecimal digits after "\u" at `text`, or -1 if that is not what is there. */
static int32_t parse_code_unit(const char *text) {
    if (text[0] != '\\' || text[1] != 'u') return -1;
    int32_t unit = 0;
    for (int i = 2; i < 6; i++) {
        unsigned digit = (unsigned)(text[i] - '0'), letter = (unsigned)((text[i] | 0x20) - 'a');
        if (digit > 9 && letter > 5) return -1;
        unit = unit * 16 + (int32_t)(digit <= 9 ? digit : letter + 10);
    }
    return unit;
}

/* Consume a \u escape, or a pair of surrogates, and write it as UTF-8. Return false if it is invalid. */
static int decode_unicode_escape(JsonCoder *coder) {
    int32_t code = parse_code_unit(coder->next);
    if (code < 0 || (code >= 0xdc00 && code < 0xe000)) return 0;
    if (code >= 0xd800 && code < 0xdc00) {
        int32_t low = parse_code_unit(coder->next + 6);
        if (low < 0xdc00 || low >= 0xe000) return 0;
        code = 0x10000 + (code - 0xd800) * 1024 + low - 0xdc00;
        coder->next += 6;
    }
    coder->next += 6;
    int continuations = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    write_byte(coder, (char)((continuations ? 0xff80 >> continuations : 0) | code >> 6 * continuations));
    while (continuations--) write_byte(coder, (char)(0x80 | (code >> 6 * continuations & 63)));
    return 1;
}

/* Consume and push the string whose opening quote is next. Return NULL, or what is wrong at the position reached. */
static const char *decode_string(JsonCoder *coder) {
    static const char LETTERS[] = "\"\\/btnfr", ESCAPED[] = "\"\\/\b\t\n\f\r";
    Sandbox *sandbox = coder->sandbox;
    sandbox->output.size = 0;
    for (coder->next++;;) {
        const char *text = coder->next, *end = text;
        while (end - text < 24 && *end != '"' && *end != '\\' && *end) end++;
        if (end - text == 24) end += strcspn(end, "\"\\");
        coder->next = end;
        if (!*end) return "unexpected end of string";
        if (*end == '"' && !sandbox->output.size) push_string(coder->L, &sandbox->memory, text, (size_t)(end - text));
        else {
            write_output(coder->L, sandbox, text, (size_t)(end - text));
            if (*end == '"') push_output(coder->L, sandbox);
        }
        if (*end == '"') break;
        const char *letter = memchr(LETTERS, end[1], sizeof LETTERS - 1);
        if (letter) {
            write_byte(coder, ESCAPED[letter - LETTERS]);
            coder->next += 2;
        } else if (end[1] != 'u') return "invalid escape code";
        else if (!decode_unicode_escape(coder)) return "invalid unicode escape code";
    }
    coder->next++;
    return NULL;
}

/* Return whether `text` starts like a number that C accepts and JSON does not. */
static int is_nonstandard_number(const char *text) {
    if (*text == '+') return 1;
    text += *text == '-';
    if (*text == '0') return (text[1] | 0x20) == 'x' || (unsigned)(text[1] - '0') <= 9;
    return *text > '9' && (!strncasecmp(text, "inf", 3) || !strncasecmp(text, "nan", 3));
}

/* Consume and push the number that is next. Return NULL, or what is wrong with it. */
static const char *decode_number(JsonCoder *coder) {
    const char *text = coder->next;
    int is_allowed = coder->options->decode_invalid;
    if (*text != '-' && (unsigned)(*text - '0') > 9) {
        if (!is_allowed || !is_nonstandard_number(text)) return "invalid token";
    } else if (!is_allowed && is_nonstandard_number(text)) return "invalid number";
    double number;
    const char *end = parse_short_number(text, &number);
    if (!end) number = strtod(text, (char **)&end);
    if (end == text) return "invalid number";
    coder->next = end;
    lua.pushnumber(coder->L, number == number ? number : copysign(NAN, number));
    return NULL;
}

static inline int starts_with(const char *text, const char *word) {
    return *text == *word && !strncmp(text, word, strlen(word));
}

/* Raise the error for finding the next token instead of `expected`. */
static void raise_expected(JsonCoder *coder, const char *expected) {
    static const char PUNCTUATION[] = "{}[]:,";
    static const char *const NAMES[] = {"T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END",
                                        "T_COLON",     "T_COMMA",   "T_END"};
    const char *known = strchr(PUNCTUATION, peek_byte(coder)), *position = coder->next, *found;
    if (known) found = NAMES[known - PUNCTUATION];
    else if (starts_with(position, "true") || starts_with(position, "false")) found = "T_BOOLEAN";
    else if (starts_with(position, "null")) found = "T_NULL";
    else if ((found = *position == '"' ? decode_string(coder) : decode_number(coder))) position = coder->next;
    else found = *position == '"' ? "T_STRING" : "T_NUMBER";
    luaL.error(coder->L, "Expected %s but found %s at character %d", expected, found, (int)(position - coder->start) + 1);
}

/* Consume and push a string or a number with `decode`, or raise the error for not finding `expected`. */
static inline void decode_scalar(JsonCoder *coder, const char *(*decode)(JsonCoder *), const char *expected) {
    const char *start = coder->next;
    if (!decode(coder)) return;
    coder->next = start;
    raise_expected(coder, expected);
}

static void decode_value(JsonCoder *coder, int depth);

/* Tables are not presized, because their layout decides the order of `pairs`. Stack position 2 is the metatable for arrays.
 */
static void decode_table(JsonCoder *coder, int depth) {
    lua_State *L = coder->L;
    char closing = *coder->next++ == '{' ? '}' : ']';
    if (depth > coder->options->decode_depth || depth > NESTING_MAX || !lua.checkstack(L, 5))
        luaL.error(L, "Found too many nested data structures (%d) at character %d", depth,
                   (int)(coder->next - coder->start));
    lua.createtable(L, 0, 0);
    if (closing == ']' && coder->options->marks_arrays) {
        lua.pushvalue(L, 2);
        lua.setmetatable(L, -2);
    }
    for (int count = 1; count > 1 || peek_byte(coder) != closing; count++, coder->next++) {
        if (closing == '}') {
            if (peek_byte(coder) != '"') raise_expected(coder, "object key string");
            decode_scalar(coder, decode_string, "object key string");
            if (peek_byte(coder) != ':') raise_expected(coder, "colon");
            coder->next++;
        }
        decode_value(coder, depth);
        if (closing == '}') lua.rawset(L, -3);
        else lua.rawseti(L, -2, count);
        if (peek_byte(coder) == closing) break;
        if (*coder->next != ',') raise_expected(coder, closing == '}' ? "comma or object end" : "comma or array end");
    }
    coder->next++;
}

/* Consume and push the next value. */
static void decode_value(JsonCoder *coder, int depth) {
    char first = peek_byte(coder);
    count_work(coder->L, coder->sandbox, 8);
    if (first == '"') decode_scalar(coder, decode_string, "value");
    else if (first == '{' || first == '[') decode_table(coder, depth + 1);
    else if (starts_with(coder->next, "true") || starts_with(coder->next, "false")) {
        lua.pushboolean(coder->L, first == 't');
        coder->next += first == 't' ? 4 : 5;
    } else if (starts_with(coder->next, "null")) {
        lua.pushvalue(coder->L, UPVALUE(2));
        coder->next += 4;
    } else decode_scalar(coder, decode_number, "value");
}

static int cjson_decode(lua_State *L) {
    JsonCoder coder = begin_coding(L);
    size_t size;
    coder.start = coder.next = luaL.checklstring(L, 1, &size);
    if (size >= 2 && (!coder.start[0] || !coder.start[1])) luaL.error(L, "JSON parser does not support UTF-16 or UTF-32");
    if (coder.options->marks_arrays) { /* a new metatable, so that a script that changes it affects no other */
        lua.createtable(L, 0, 1);
        lua.pushboolean(L, 1);
        lua.setfield(L, 2, ARRAY_MARK);
    }
    decode_value(&coder, 0);
    if (peek_byte(&coder)) raise_expected(&coder, "the end");
    return 1;
}

/* Options --------------------------------------------------------------------------------------------------------------- */

/* Check that there are at most `count` arguments, fill up the missing ones with nil, and return the options. */
static JsonOptions *begin_option(lua_State *L, int count) {
    if (lua.gettop(L) > count) luaL.argerror(L, count + 1, "found too many arguments");
    lua.settop(L, count);
    return lua.touserdata(L, UPVALUE(1));
}

/* Set an option to the argument `arg` unless that is nil, and push the option's value. Return 1. */
static int integer_option(lua_State *L, int arg, int *option, int low, int high) {
    int value = (int)optional_integer(L, arg, *option);
    if (value < low || value > high) {
        char message[64];
        snprintf(message, sizeof message, "expected integer between %d and %d", low, high);
        luaL.argerror(L, 1, message);
    }
    lua.pushnumber(L, *option = value);
    return 1;
}

/* Like integer_option, for a first argument that is a boolean, "on", "off", or "null" if `allows_null`. */
static int switch_option(lua_State *L, int *option, int allows_null) {
    const char *const names[] = {"off", "on", allows_null ? "null" : NULL, NULL};
    int type = lua.type(L, 1);
    if (type != LUA_TNIL) *option = type == LUA_TBOOLEAN ? lua.toboolean(L, 1) : luaL.checkoption(L, 1, NULL, names);
    if (*option == SWITCH_NULL) lua.pushstring(L, "null");
    else lua.pushboolean(L, *option);
    return 1;
}

static int encode_max_depth(lua_State *L) { return integer_option(L, 1, &begin_option(L, 1)->encode_depth, 1, INT32_MAX); }

static int decode_max_depth(lua_State *L) { return integer_option(L, 1, &begin_option(L, 1)->decode_depth, 1, INT32_MAX); }

static int encode_number_precision(lua_State *L) { return integer_option(L, 1, &begin_option(L, 1)->precision, 1, 14); }

static int encode_keep_buffer(lua_State *L) { return switch_option(L, &begin_option(L, 1)->keep_buffer, 0); }

static int encode_invalid_numbers(lua_State *L) { return switch_option(L, &begin_option(L, 1)->encode_invalid, 1); }

static int decode_invalid_numbers(lua_State *L) { return switch_option(L, &begin_option(L, 1)->decode_invalid, 0); }

static int decode_array_with_array_mt(lua_State *L) { return switch_option(L, &begin_option(L, 1)->marks_arrays, 0); }

static int encode_sparse_array(lua_State *L) {
    JsonOptions *options = begin_option(L, 3);
    switch_option(L, &options->sparse_convert, 0);
    integer_option(L, 2, &options->sparse_ratio, 0, INT32_MAX);
    integer_option(L, 3, &options->sparse_safe, 0, INT32_MAX);
    return 3;
}

int new_cjson(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"encode", cjson_encode},
        {"decode", cjson_decode},
        {"encode_max_depth", encode_max_depth},
        {"decode_max_depth", decode_max_depth},
        {"encode_number_precision", encode_number_precision},
        {"encode_keep_buffer", encode_keep_buffer},
        {"encode_invalid_numbers", encode_invalid_numbers},
        {"decode_invalid_numbers", decode_invalid_numbers},
        {"decode_array_with_array_mt", decode_array_with_array_mt},
        {"encode_sparse_array", encode_sparse_array},
        {0},
    };
    *(JsonOptions *)lua.newuserdata(L, sizeof(JsonOptions)) = (JsonOptions){
        .sparse_ratio = 2,
        .sparse_safe = 10,
        .encode_depth = 1000,
        .decode_depth = 1000,
        .precision = 14,
        .decode_invalid = SWITCH_ON,
        .keep_buffer = SWITCH_ON,
    };
    push_value(L, get_sandbox(L), JSON_NULL);
    push_library(L, FUNCTIONS, 2);
    return 1;
}
