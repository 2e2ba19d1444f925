/* Replacements for functions of Lua's base, `table` and `math` libraries. Most of them add a check and then call the
 * original directly, so that it sees the same arguments and its errors name the same caller. */
#include "lua/sandbox.h"

enum { SORT_UNWATCHED_MAX = 2000, SORT_UNWATCHED_MEMORY = 8 << 20 };

/* The original functions. None of them has upvalues. */
static struct {
    lua_CFunction next, rawget, rawset, setmetatable, tonumber, tostring, unpack, foreachi, insert, remove, sort;
} original;

static lua_CFunction get_function(lua_State *L, int table, const char *name) {
    lua.getfield(L, table, name);
    lua_CFunction function = lua.tocfunction(L, -1);
    pop_values(L, 1);
    return function;
}

/* Read-only tables ------------------------------------------------------------------------------------------------------ */

/* If the first argument is a read-only proxy, replace it with the table behind it and return true. */
static int unwrap_proxy(lua_State *L) {
    if (lua.type(L, 1) != LUA_TUSERDATA) return 0;
    push_value(L, get_sandbox(L), READ_ONLY_CONTENTS);
    lua.pushvalue(L, 1);
    lua.rawget(L, -2);
    int is_proxy = lua.type(L, -1) == LUA_TTABLE;
    if (is_proxy) lua.replace(L, 1);
    pop_values(L, 2 - is_proxy);
    return is_proxy;
}

static void reject_proxy(lua_State *L) {
    if (!unwrap_proxy(L)) return;
    lua.pushstring(L, "Attempt to modify a readonly table");
    lua.error(L);
}

/* Its upvalues are the names of the types. */
static int base_type(lua_State *L) {
    int type = lua.type(L, 1);
    if (type == LUA_TNONE) luaL.checkany(L, 1);
    lua.pushvalue(L, UPVALUE(1 + (type == LUA_TUSERDATA && unwrap_proxy(L) ? LUA_TTABLE : type)));
    return 1;
}

static int base_next(lua_State *L) {
    unwrap_proxy(L);
    return original.next(L);
}

/* Its upvalues are Lua's `next` and base_next. */
static int base_pairs(lua_State *L) {
    int type = lua.type(L, 1);
    lua.pushvalue(L, UPVALUE(type == LUA_TTABLE ? 1 : 2));
    lua.pushvalue(L, 1);
    if (type == LUA_TNONE) lua.settop(L, 0);
    if (type != LUA_TTABLE && !unwrap_proxy(L)) luaL.checktype(L, 1, LUA_TTABLE);
    lua.pushnil(L);
    return 3;
}

static int base_rawget(lua_State *L) {
    unwrap_proxy(L);
    return original.rawget(L);
}

static int base_rawset(lua_State *L) {
    reject_proxy(L);
    return original.rawset(L);
}

static int base_setmetatable(lua_State *L) {
    reject_proxy(L);
    return original.setmetatable(L);
}

/* The rest of the base library ------------------------------------------------------------------------------------------ */

/* As in Redis, the error table of a failed command is replaced by its message. */
static int base_pcall(lua_State *L) {
    luaL.checkany(L, 1);
    lua.pushboolean(L, 1);
    lua.insert(L, 1);
    if (!lua.pcall(L, lua.gettop(L) - 2, LUA_MULTRET, 0)) return lua.gettop(L);
    raise_if_killed(L, get_sandbox(L));
    lua.pushboolean(L, 0);
    lua.replace(L, 1);
    if (lua.type(L, 2) == LUA_TTABLE) {
        lua.getfield(L, 2, "err");
        if (lua.type(L, 3) == LUA_TSTRING || lua.type(L, 3) == LUA_TNUMBER) lua.replace(L, 2);
    }
    lua.settop(L, 2);
    return 2;
}

/* Lua's own count of the results overflows. */
static int base_unpack(lua_State *L) {
    if (lua.gettop(L) > 1) {
        luaL.checktype(L, 1, LUA_TTABLE);
        int64_t first = (int)optional_integer(L, 2, 1), last = (int)optional_integer(L, 3, (int64_t)lua.objlen(L, 1));
        if (last - first >= SHIFT_MAX) luaL.error(L, "too many results to unpack");
    }
    return original.unpack(L);
}

static int base_tonumber(lua_State *L) {
    if (lua.type(L, 1) != LUA_TSTRING || lua.gettop(L) != 1) return original.tonumber(L);
    size_t size;
    double number;
    const char *text = lua.tolstring(L, 1, &size);
    if (parse_short_number(text, &number) != text + size) return original.tonumber(L);
    lua.pushnumber(L, number);
    return 1;
}

static int base_tostring(lua_State *L) {
    if (lua.type(L, 1) != LUA_TNUMBER) return original.tostring(L);
    char text[NUMBER_TEXT_MAX];
    lua.pushlstring(L, text, (size_t)format_lua_number(text, lua.tonumber(L, 1), 14));
    return 1;
}

void push_base_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"next", base_next},
        {"rawget", base_rawget},
        {"rawset", base_rawset},
        {"setmetatable", base_setmetatable},
        {"pcall", base_pcall},
        {"unpack", base_unpack},
        {"tonumber", base_tonumber},
        {"tostring", base_tostring},
        {0},
    };
    original.next = get_function(L, LUA_GLOBALSINDEX, "next");
    original.rawget = get_function(L, LUA_GLOBALSINDEX, "rawget");
    original.rawset = get_function(L, LUA_GLOBALSINDEX, "rawset");
    original.setmetatable = get_function(L, LUA_GLOBALSINDEX, "setmetatable");
    original.tonumber = get_function(L, LUA_GLOBALSINDEX, "tonumber");
    original.tostring = get_function(L, LUA_GLOBALSINDEX, "tostring");
    original.unpack = get_function(L, LUA_GLOBALSINDEX, "unpack");
    push_library(L, FUNCTIONS, 0);
    for (int type = LUA_TNIL; type <= LUA_TTHREAD; type++) lua.pushstring(L, lua.typename(L, type));
    lua.pushcclosure(L, base_type, LUA_TTHREAD + 1);
    lua.setfield(L, -2, "type");
    lua.getfield(L, LUA_GLOBALSINDEX, "next");
    lua.getfield(L, -2, "next");
    lua.pushcclosure(L, base_pairs, 2);
    lua.setfield(L, -2, "pairs");
}

/* table ----------------------------------------------------------------------------------------------------------------- */

/* Account for visiting the elements of the first argument from `first` on. A position far below 1, or the length of a
 * table with large gaps, can make that billions. */
static void check_range(lua_State *L, int64_t first) {
    int64_t count = (int64_t)lua.objlen(L, 1) - first;
    if (count > SHIFT_MAX) luaL.error(L, "table range is too large: at most %d elements", SHIFT_MAX);
    if (count > 0) count_work(L, get_sandbox(L), count);
}

static int guarded_insert(lua_State *L) {
    if (lua.gettop(L) == 3 && lua.type(L, 1) == LUA_TTABLE) check_range(L, (int)check_integer(L, 2));
    return original.insert(L);
}

static int guarded_remove(lua_State *L) {
    if (lua.type(L, 2) > LUA_TNIL && lua.type(L, 1) == LUA_TTABLE) {
        int position = (int)check_integer(L, 2);
        if (position > 0) check_range(L, position);
    }
    return original.remove(L);
}

static int guarded_foreachi(lua_State *L) {
    if (lua.type(L, 1) == LUA_TTABLE && lua.type(L, 2) == LUA_TFUNCTION) check_range(L, 1);
    return original.foreachi(L);
}

/* A comparison function that counts its calls. Its upvalue is the script's function, or nil. */
static int compare_watched(lua_State *L) {
    count_work(L, get_sandbox(L), 10);
    if (lua.type(L, UPVALUE(1)) == LUA_TNIL) lua.pushboolean(L, lua.lessthan(L, 1, 2));
    else {
        lua.pushvalue(L, UPVALUE(1));
        lua.insert(L, 1);
        lua.call(L, 2, 1);
    }
    return 1;
}

/* Lua's quicksort can take quadratic time, and the hook interrupts it only inside a comparison function written in Lua. */
static int guarded_sort(lua_State *L) {
    if (lua.type(L, 1) == LUA_TTABLE && (lua.type(L, 2) <= LUA_TNIL || lua.tocfunction(L, 2))
        && (lua.objlen(L, 1) > SORT_UNWATCHED_MAX || get_sandbox(L)->memory.used > SORT_UNWATCHED_MEMORY)) {
        lua.settop(L, 2);
        lua.pushcclosure(L, compare_watched, 1);
    }
    return original.sort(L);
}

void push_table_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"insert", guarded_insert}, {"remove", guarded_remove}, {"foreachi", guarded_foreachi}, {"sort", guarded_sort}, {0}};
    lua.getfield(L, LUA_GLOBALSINDEX, "table");
    original.foreachi = get_function(L, -1, "foreachi");
    original.insert = get_function(L, -1, "insert");
    original.remove = get_function(L, -1, "remove");
    original.sort = get_function(L, -1, "sort");
    pop_values(L, 1);
    push_library(L, FUNCTIONS, 0);
}

/* math: the drand48 generator, which gives the same numbers for the same seed on every machine -------------------------- */

static void seed_random(lua_State *L, uint32_t seed) { get_sandbox(L)->random = (uint64_t)seed << 16 | 0x330e; }

static int math_random(lua_State *L) {
    uint64_t *state = &get_sandbox(L)->random;
    *state = (*state * 0x5deece66d + 11) & 0xffffffffffff;
    double result = (double)((*state >> 17) % INT32_MAX) / INT32_MAX;
    int count = lua.gettop(L);
    if (count > 2) luaL.error(L, "wrong number of arguments");
    if (count) {
        double low = count == 2 ? (int)check_integer(L, 1) : 1, high = (int)check_integer(L, count);
        if (low > high) luaL.argerror(L, count, "interval is empty");
        result = (double)(int64_t)(result * (high - low + 1)) + low;
    }
    lua.pushnumber(L, result);
    return 1;
}

static int math_randomseed(lua_State *L) {
    seed_random(L, (uint32_t)check_integer(L, 1));
    return 0;
}

void push_math_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {{"random", math_random}, {"randomseed", math_randomseed}, {0}};
    seed_random(L, 0x1234abcd);
    push_library(L, FUNCTIONS, 0);
}
