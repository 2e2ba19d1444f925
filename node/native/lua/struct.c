/* The `struct` library. Its formats are defined at http://www.inf.puc-rio.br/~roberto/struct/. */
#include "lua/sandbox.h"

enum { INTEGER_SIZE_MAX = 32, DEFAULT_ALIGNMENT = 8 };

/* A position in a format string, and the field that was read last. */
typedef struct {
    const char *next;
    int is_big_endian, alignment;
    char letter;
    size_t size, padding;
} Format;

static Format check_format(lua_State *L) { return (Format){.next = luaL.checklstring(L, 1, NULL), .alignment = 1}; }

/* Read the digits that come next in the format, or return `fallback` if there are none. */
static int read_size(lua_State *L, Format *format, int fallback) {
    if ((unsigned)(*format->next - '0') > 9) return fallback;
    int64_t size = 0;
    while ((unsigned)(*format->next - '0') <= 9)
        if ((size = size * 10 + (*format->next++ - '0')) > INT32_MAX) luaL.error(L, "integral size overflow");
    return (int)size;
}

/* Read the next field, which starts at `offset` unless it needs padding. Return false at the end of the format. */
static int read_field(lua_State *L, Sandbox *sandbox, Format *format, size_t offset) {
    for (int size;;) {
        count_work(L, sandbox, 2);
        switch (format->letter = *format->next++) {
        case 0: return 0;
        case ' ': continue;
        case '<':
        case '>': format->is_big_endian = format->letter == '>'; continue;
        case '!':
            size = format->alignment = read_size(L, format, DEFAULT_ALIGNMENT);
            if (!size || size & (size - 1)) luaL.error(L, "alignment %d is not a power of 2", size);
            continue;
        case 'i':
        case 'I':
            size = read_size(L, format, 4);
            if (size > INTEGER_SIZE_MAX)
                luaL.error(L, "integral size %d is larger than limit of %d", size, INTEGER_SIZE_MAX);
            break;
        case 'c': size = read_size(L, format, 1); break;
        case 's': size = 0; break;
        case 'b':
        case 'B':
        case 'x': size = 1; break;
        case 'h':
        case 'H': size = 2; break;
        case 'f': size = 4; break;
        case 'l':
        case 'L':
        case 'T':
        case 'd': size = 8; break;
        default: {
            char message[32];
            snprintf(message, sizeof message, "invalid format option '%c'", format->letter);
            return luaL.argerror(L, 1, message);
        }
        }
        size_t alignment = (size_t)(size < format->alignment ? size : format->alignment);
        format->size = (size_t)size;
        format->padding = size && format->letter != 'c' ? (alignment - (offset & (alignment - 1))) & (alignment - 1) : 0;
        return 1;
    }
}

/* Return the bits that encode a number in a field of the type `letter`. */
static uint64_t number_to_bits(double number, char letter) {
    float single = (float)number;
    if (letter == 'd') return load8(&number);
    if (letter == 'f') return load4(&single);
    return number >= 0x1p63 && number < 0x1p64 ? (uint64_t)number : (uint64_t)truncate_number(number);
}

static double bits_to_number(uint64_t bits, char letter, size_t size) {
    if (letter == 'd' || letter == 'f') return bits_to_float(bits, (int)size);
    if (letter <= 'Z' || !size) return (double)bits;
    int unused = size < 8 ? 64 - 8 * (int)size : 0;
    return (double)((int64_t)(bits << unused) >> unused);
}

static int struct_pack(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    Format format = check_format(L);
    lua.pushnil(L); /* a missing argument is reported as nil */
    begin_output(sandbox);
    for (int arg = 2; read_field(L, sandbox, &format, sandbox->output.size);) {
        size_t zeros = format.padding + (format.letter == 'x'), size;
        memset(reserve_output(L, sandbox, zeros), 0, zeros);
        sandbox->output.size += zeros;
        if (format.letter == 'c' || format.letter == 's') {
            const char *text = luaL.checklstring(L, arg++, &size);
            if (size < format.size) luaL.argerror(L, arg, "string too short");
            write_output(L, sandbox, text, format.size ? format.size : size + (format.letter == 's'));
        } else if (format.letter != 'x') {
            uint64_t bits = number_to_bits(luaL.checknumber(L, arg++), format.letter);
            char *to = reserve_output(L, sandbox, format.size);
            for (size_t i = 0; i < format.size; i++, bits >>= 8)
                to[format.is_big_endian ? format.size - 1 - i : i] = (char)bits;
            sandbox->output.size += format.size;
        }
    }
    return push_output(L, sandbox);
}

static int struct_unpack(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    Format format = check_format(L);
    size_t total;
    const char *data = luaL.checklstring(L, 2, &total);
    int64_t start = optional_integer(L, 3, 1);
    if (start < 1) luaL.argerror(L, 3, "offset must be 1 or greater");
    size_t offset = (size_t)start - 1;
    int count = 0;
    lua.settop(L, 2);
    for (; read_field(L, sandbox, &format, offset); offset += format.size) {
        offset += format.padding;
        if (offset > total || format.size > total - offset) luaL.argerror(L, 2, "data string too short");
        if (format.letter == 'c' && !format.size) {
            if (!count || !lua.isnumber(L, -1)) luaL.error(L, "format 'c0' needs a previous size");
            format.size = (size_t)truncate_number(lua.tonumber(L, -1));
            if (format.size > total - offset) luaL.argerror(L, 2, "data string too short");
            pop_values(L, 1);
            count--;
        }
        if (format.letter == 'x') continue;
        if (++count > RESULTS_MAX || !lua.checkstack(L, 4)) luaL.error(L, "stack overflow (too many results)");
        if (format.letter == 's') {
            format.size = strlen(data + offset) + 1;
            if (format.size > total - offset) luaL.error(L, "unfinished string in data");
        }
        if (format.letter == 'c' || format.letter == 's') {
            push_string(L, &sandbox->memory, data + offset, format.size - (format.letter == 's'));
            continue;
        }
        uint64_t bits = 0;
        for (size_t i = 0; i < format.size; i++)
            bits = bits << 8 | (uint8_t)data[offset + (format.is_big_endian ? i : format.size - 1 - i)];
        lua.pushnumber(L, bits_to_number(bits, format.letter, format.size));
    }
    lua.pushnumber(L, (double)offset + 1);
    return count + 1;
}

static int struct_size(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    Format format = check_format(L);
    size_t size = 0;
    for (; read_field(L, sandbox, &format, size); size += format.padding + format.size) {
        if (format.letter == 's') luaL.argerror(L, 1, "option 's' has no fixed size");
        if (format.letter == 'c' && !format.size) luaL.argerror(L, 1, "option 'c0' has no fixed size");
    }
    lua.pushnumber(L, (double)size);
    return 1;
}

void push_struct_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"pack", struct_pack}, {"unpack", struct_unpack}, {"size", struct_size}, {0}};
    push_library(L, FUNCTIONS, 0);
}
