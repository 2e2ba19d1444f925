/* Converts between RESP and Lua: a command's reply becomes a Lua value, and a script's result becomes a reply. */
#include "lua/sandbox.h"
#include "algorithms/doubles.h"

enum { REPLY_DEPTH_MAX = 4000, HEADER_MAX = 24, SHORT_LIST_MAX = 6 };

/* Reading --------------------------------------------------------------------------------------------------------------- */

/* Replace the value on top of the stack with a table that holds it in the field `name`. */
static void wrap_in_table(lua_State *L, Sandbox *sandbox, SandboxValue name) {
    lua.createtable(L, 0, 1);
    push_value(L, sandbox, name);
    lua.pushvalue(L, -3);
    lua.rawset(L, -3);
    lua.replace(L, -2);
}

/* Push a reply that consists of one line, other than an integer. */
static const char *push_line(lua_State *L, Sandbox *sandbox, char kind, const char *line) {
    const char *end = line;
    while (*end != '\r') end++;
    if (kind == '_') lua.pushnil(L);
    else if (kind == '#') lua.pushboolean(L, *line == 't');
    else {
        if (kind == ',') lua.pushnumber(L, strtod(line, NULL));
        else push_string(L, &sandbox->memory, line, (size_t)(end - line));
        wrap_in_table(L, sandbox,
                      kind == '+'   ? NAME_OK
                      : kind == '-' ? NAME_ERR
                      : kind == ',' ? NAME_DOUBLE
                                    : NAME_BIG_NUMBER);
    }
    return end + 2;
}

/* Push a RESP3 map or set with `count` entries. */
static const char *push_mapping(lua_State *L, Sandbox *sandbox, const char *text, int64_t count, int is_set) {
    lua.createtable(L, 0, 0);
    while (count--) {
        text = push_reply(L, sandbox, text);
        if (is_set) lua.pushboolean(L, 1);
        else text = push_reply(L, sandbox, text);
        if (lua.type(L, -2) == LUA_TNIL) pop_values(L, 2);
        else lua.rawset(L, -3);
    }
    wrap_in_table(L, sandbox, is_set ? NAME_SET : NAME_MAP);
    return text;
}

const char *push_reply(lua_State *L, Sandbox *sandbox, const char *text) {
    char kind = *text++;
    if (kind == '+' || kind == '-' || kind == '_' || kind == '#' || kind == ',' || kind == '(')
        return push_line(L, sandbox, kind, text);
    int is_negative = *text == '-';
    uint64_t number = 0;
    for (text += is_negative; *text != '\r'; text++) number = number * 10 + (uint64_t)(*text - '0');
    text += 2;
    if (kind == ':') lua.pushnumber(L, is_negative ? -(double)number : (double)number);
    else if (is_negative) lua.pushboolean(L, 0);
    else if (kind == '$') {
        push_string(L, &sandbox->memory, text, (size_t)number);
        text += number + 2;
    } else if (kind == '=') {
        lua.createtable(L, 0, 2);
        lua.pushlstring(L, text, 3);
        lua.setfield(L, -2, "format");
        lua.pushlstring(L, text + 4, (size_t)number - 4);
        lua.setfield(L, -2, "string");
        wrap_in_table(L, sandbox, NAME_VERBATIM_STRING);
        text += number + 2;
    } else {
        luaL.checkstack(L, 8, "reply is nested too deeply");
        if (kind == '~' || kind == '%') return push_mapping(L, sandbox, text, (int64_t)number, kind == '~');
        if (kind == '|') { /* attributes, which scripts do not see */
            text = push_mapping(L, sandbox, text, (int64_t)number, 0);
            pop_values(L, 1);
            return push_reply(L, sandbox, text);
        }
        push_array(L, sandbox->running.state.resp == 2 ? (int64_t)number : 0); /* in RESP3 there may be nils */
        for (uint64_t i = 1; i <= number; i++) {
            text = push_reply(L, sandbox, text);
            lua.rawseti(L, -2, (int)i);
        }
    }
    return text;
}

/* Writing --------------------------------------------------------------------------------------------------------------- */

static inline int format_header(char *to, char kind, int64_t number) {
    *to = kind;
    int size = 1 + format_int64(to + 1, number);
    memcpy(to + size, "\r\n", 2);
    return size + 2;
}

static void write_header(lua_State *L, Sandbox *sandbox, char kind, int64_t number) {
    char *to = reserve_output(L, sandbox, HEADER_MAX);
    sandbox->output.size += (size_t)format_header(to, kind, number);
}

static void write_bulk(lua_State *L, Sandbox *sandbox, const char *text, size_t size) {
    write_header(L, sandbox, '$', (int64_t)size);
    write_output(L, sandbox, text, size);
    write_output(L, sandbox, "\r\n", 2);
}

/* Write a reply of the type `kind` whose text must not contain line breaks. */
static void write_line(lua_State *L, Sandbox *sandbox, char kind, const char *text, size_t size) {
    if (kind == '$') write_header(L, sandbox, kind, (int64_t)size);
    else write_output_byte(L, sandbox, kind);
    char *to = reserve_output(L, sandbox, size);
    for (size_t i = 0; i < size; i++) to[i] = text[i] == '\r' || text[i] == '\n' ? ' ' : text[i];
    sandbox->output.size += size;
    write_output(L, sandbox, "\r\n", 2);
}

static void write_double(lua_State *L, Sandbox *sandbox, double number) {
    char text[DOUBLE_TEXT_MAX] = "nan";
    size_t size = number == number ? (size_t)format_double(text, number) : strlen(text);
    write_line(L, sandbox, sandbox->running.client_resp == 3 ? ',' : '$', text, size);
}

/* Write the verbatim string that the table on top of the stack describes. Return false if it lacks a field. */
static int write_verbatim(lua_State *L, Sandbox *sandbox) {
    lua.pushstring(L, "format");
    lua.rawget(L, -2);
    lua.pushstring(L, "string");
    lua.rawget(L, -3);
    if (lua.type(L, -1) != LUA_TSTRING || lua.type(L, -2) != LUA_TSTRING) return 0;
    size_t size, format_size;
    const char *text = lua.tolstring(L, -1, &size), *format = lua.tolstring(L, -2, &format_size);
    int is_typed = sandbox->running.client_resp == 3;
    char prefix[] = "   :";
    memcpy(prefix, format, format_size < 3 ? format_size : 3);
    write_header(L, sandbox, is_typed ? '=' : '$', (int64_t)size + 4 * is_typed);
    if (is_typed) write_output(L, sandbox, prefix, 4);
    write_output(L, sandbox, text, size);
    write_output(L, sandbox, "\r\n", 2);
    return 1;
}

static void write_value(lua_State *L, Sandbox *sandbox, int top, int depth);

/* Write the entries of the table on top of the stack as a map, or its keys as a set. */
static void write_mapping(lua_State *L, Sandbox *sandbox, int top, int depth, int is_set) {
    int64_t count = 0;
    for (lua.pushnil(L); lua.next(L, top); count++) pop_values(L, 1);
    if (sandbox->running.client_resp == 3) write_header(L, sandbox, is_set ? '~' : '%', count);
    else write_header(L, sandbox, '*', is_set ? count : 2 * count);
    /* The collector may remove entries of a weak table meanwhile, but the reply must have the announced length. */
    int has_next = 1;
    for (lua.pushnil(L); count--; lua.settop(L, top + 1)) {
        has_next = has_next && lua.next(L, top);
        lua.settop(L, top + 2);
        lua.pushvalue(L, top + 1);
        write_value(L, sandbox, top + 3, depth + 3);
        lua.settop(L, top + 2);
        if (!is_set) write_value(L, sandbox, top + 2, depth + 3);
    }
}

/* Write the table on top of the stack if its field `name` gives it a type. Return whether it does. */
static int write_typed_table(lua_State *L, Sandbox *sandbox, int top, int depth, SandboxValue name) {
    push_value(L, sandbox, name);
    lua.rawget(L, top);
    int type = lua.type(L, -1), is_typed = 1;
    if (type == LUA_TSTRING && (name == NAME_ERR || name == NAME_OK || name == NAME_BIG_NUMBER)) {
        size_t size;
        const char *text = lua.tolstring(L, -1, &size);
        while (name == NAME_ERR && size && (text[size - 1] == '\r' || text[size - 1] == '\n')) size--;
        char big_number = sandbox->running.client_resp == 3 ? '(' : '$';
        write_line(L, sandbox, name == NAME_ERR ? '-' : name == NAME_OK ? '+' : big_number, text, size);
    } else if (type == LUA_TNUMBER && name == NAME_DOUBLE) write_double(L, sandbox, lua.tonumber(L, -1));
    else if (type == LUA_TTABLE && (name == NAME_MAP || name == NAME_SET)) {
        lua.replace(L, top);
        write_mapping(L, sandbox, top, depth, name == NAME_SET);
    } else is_typed = type == LUA_TTABLE && name == NAME_VERBATIM_STRING && write_verbatim(L, sandbox);
    lua.settop(L, top);
    return is_typed;
}

/* Return whether the table on top of the stack has only a few keys, none of them a string. For such a table, that is
 * cheaper to find out than looking up each field that could give it a type. */
static int is_short_list(lua_State *L, int top) {
    lua.pushnil(L);
    for (int count = 0; lua.next(L, top); count++) {
        int is_plain = count < SHORT_LIST_MAX && lua.type(L, -2) != LUA_TSTRING;
        lua.settop(L, top + is_plain);
        if (!is_plain) return 0;
    }
    return 1;
}

static void write_table(lua_State *L, Sandbox *sandbox, int top, int depth) {
    static const char TOO_DEEP[] = "-ERR reached lua stack limit\r\n";
    if (depth > REPLY_DEPTH_MAX || !lua.checkstack(L, 6)) return write_output(L, sandbox, TOO_DEEP, sizeof TOO_DEEP - 1);
    int64_t length = (int64_t)lua.objlen(L, top), count = 0;
    if (length > SHORT_LIST_MAX || !is_short_list(L, top))
        for (SandboxValue name = NAME_ERR; name < VALUE_COUNT; name++)
            if (write_typed_table(L, sandbox, top, depth, name)) return;
    size_t start = sandbox->output.size;
    write_header(L, sandbox, '*', length);
    size_t elements = sandbox->output.size;
    for (; lua.rawgeti(L, top, (int)count + 1), lua.type(L, -1) != LUA_TNIL; count++) {
        write_value(L, sandbox, top + 1, depth + 1);
        lua.settop(L, top);
    }
    if (count == length) return;
    char header[HEADER_MAX]; /* the array ends at its first nil, so the header must be corrected */
    size_t size = (size_t)format_header(header, '*', count), moved = sandbox->output.size - elements;
    reserve_output(L, sandbox, size);
    memmove(sandbox->output.data + start + size, sandbox->output.data + elements, moved);
    memcpy(sandbox->output.data + start, header, size);
    sandbox->output.size = start + size + moved;
}

/* Write the value on top of the stack, at the absolute position `top`. It may be overwritten, and more may be pushed. */
static void write_value(lua_State *L, Sandbox *sandbox, int top, int depth) {
    int type = lua.type(L, top), is_resp3 = sandbox->running.client_resp == 3;
    count_value(L, sandbox);
    if (type == LUA_TSTRING) {
        size_t size;
        const char *text = lua.tolstring(L, top, &size);
        write_bulk(L, sandbox, text, size);
    } else if (type == LUA_TNUMBER) write_header(L, sandbox, ':', truncate_number(lua.tonumber(L, top)));
    else if (type == LUA_TTABLE) write_table(L, sandbox, top, depth);
    else if (type == LUA_TBOOLEAN && sandbox->running.state.resp == 3 && is_resp3)
        write_output(L, sandbox, lua.toboolean(L, top) ? "#t\r\n" : "#f\r\n", 4);
    else if (type == LUA_TBOOLEAN && (sandbox->running.state.resp == 3 || lua.toboolean(L, top)))
        write_header(L, sandbox, ':', lua.toboolean(L, top));
    else write_output(L, sandbox, is_resp3 ? "_\r\n" : "$-1\r\n", is_resp3 ? 3 : 5);
}

void write_reply(lua_State *L, Sandbox *sandbox) {
    int top = lua.gettop(L);
    begin_output(sandbox);
    if (lua.type(L, top) == LUA_TUSERDATA) { /* a read-only table has no elements */
        push_value(L, sandbox, READ_ONLY_CONTENTS);
        lua.pushvalue(L, top);
        lua.rawget(L, -2);
        if (lua.type(L, -1) == LUA_TTABLE) write_header(L, sandbox, '*', 0);
    }
    if (!sandbox->output.size) write_value(L, sandbox, top, 1);
    lua.settop(L, top - 1);
}
