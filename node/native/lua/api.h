/* The part of Lua 5.1's C API that the engine uses (https://www.lua.org/manual/5.1/manual.html#3).
 *
 * The functions are those inside lupa's extension module, which installs no headers and cannot be linked against. So they
 * are looked up at run time and called through a table: `lua.gettop(L)` is lua_gettop, and `luaL.error` is luaL_error. */
#ifndef HASHSLOT_LUA_API_H
#define HASHSLOT_LUA_API_H
#include <Python.h>
#include <stddef.h>
#include <stdio.h>

typedef struct lua_State lua_State;
typedef int (*lua_CFunction)(lua_State *L);
typedef void (*lua_Hook)(lua_State *L, void *event);
typedef void *(*lua_Alloc)(void *data, void *block, size_t old_size, size_t size);

/* A string that is built on the Lua stack. Only Lua accesses the fields; `space` is larger than any platform needs. */
typedef struct {
    void *fields[3];
    char space[BUFSIZ > 8192 ? BUFSIZ : 8192];
} luaL_Buffer;

enum { LUA_TNONE = -1, LUA_TNIL, LUA_TBOOLEAN, LUA_TLIGHTUSERDATA, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE, LUA_TFUNCTION };

enum { LUA_TUSERDATA = 7, LUA_TTHREAD = 8 };

enum { LUA_REGISTRYINDEX = -10000, LUA_GLOBALSINDEX = -10002, LUA_MULTRET = -1, LUA_MASKCOUNT = 8 };

enum { LUA_GCCOLLECT = 2, LUA_GCCOUNT = 3, LUA_GCCOUNTB = 4 };

#define UPVALUE(number) (LUA_GLOBALSINDEX - (number))

/* clang-format off */
#define LUA_FUNCTIONS(F) \
    F(void, call, (lua_State *, int, int)) \
    F(int, checkstack, (lua_State *, int)) \
    F(void, createtable, (lua_State *, int, int)) \
    F(int, error, (lua_State *)) \
    F(int, gc, (lua_State *, int, int)) \
    F(lua_Alloc, getallocf, (lua_State *, void **)) \
    F(void, getfield, (lua_State *, int, const char *)) \
    F(lua_Hook, gethook, (lua_State *)) \
    F(int, getmetatable, (lua_State *, int)) \
    F(void, gettable, (lua_State *, int)) \
    F(int, gettop, (lua_State *)) \
    F(void, insert, (lua_State *, int)) \
    F(int, isnumber, (lua_State *, int)) \
    F(int, lessthan, (lua_State *, int, int)) \
    F(void *, newuserdata, (lua_State *, size_t)) \
    F(int, next, (lua_State *, int)) \
    F(size_t, objlen, (lua_State *, int)) \
    F(int, pcall, (lua_State *, int, int, int)) \
    F(void, pushboolean, (lua_State *, int)) \
    F(void, pushcclosure, (lua_State *, lua_CFunction, int)) \
    F(void, pushlstring, (lua_State *, const char *, size_t)) \
    F(void, pushnil, (lua_State *)) \
    F(void, pushnumber, (lua_State *, double)) \
    F(void, pushstring, (lua_State *, const char *)) \
    F(void, pushvalue, (lua_State *, int)) \
    F(int, rawequal, (lua_State *, int, int)) \
    F(void, rawget, (lua_State *, int)) \
    F(void, rawgeti, (lua_State *, int, int)) \
    F(void, rawset, (lua_State *, int)) \
    F(void, rawseti, (lua_State *, int, int)) \
    F(void, replace, (lua_State *, int)) \
    F(void, setallocf, (lua_State *, lua_Alloc, void *)) \
    F(void, setfield, (lua_State *, int, const char *)) \
    F(int, sethook, (lua_State *, lua_Hook, int, int)) \
    F(int, setmetatable, (lua_State *, int)) \
    F(void, settop, (lua_State *, int)) \
    F(int, toboolean, (lua_State *, int)) \
    F(lua_CFunction, tocfunction, (lua_State *, int)) \
    F(const char *, tolstring, (lua_State *, int, size_t *)) \
    F(double, tonumber, (lua_State *, int)) \
    F(void *, touserdata, (lua_State *, int)) \
    F(int, type, (lua_State *, int)) \
    F(const char *, typename, (lua_State *, int))

#define LUA_AUXILIARY_FUNCTIONS(F) \
    F(void, addlstring, (luaL_Buffer *, const char *, size_t)) \
    F(void, addvalue, (luaL_Buffer *)) \
    F(int, argerror, (lua_State *, int, const char *)) \
    F(void, buffinit, (lua_State *, luaL_Buffer *)) \
    F(void, checkany, (lua_State *, int)) \
    F(const char *, checklstring, (lua_State *, int, size_t *)) \
    F(double, checknumber, (lua_State *, int)) \
    F(int, checkoption, (lua_State *, int, const char *, const char *const *)) \
    F(void, checkstack, (lua_State *, int, const char *)) \
    F(void, checktype, (lua_State *, int, int)) \
    F(int, error, (lua_State *, const char *, ...)) \
    F(void, pushresult, (luaL_Buffer *)) \
    F(int, ref, (lua_State *, int))

#define DECLARE_LUA_FUNCTION(result, name, parameters) result (*name) parameters;
typedef struct { LUA_FUNCTIONS(DECLARE_LUA_FUNCTION) } LuaFunctions;
typedef struct { LUA_AUXILIARY_FUNCTIONS(DECLARE_LUA_FUNCTION) } LuaAuxiliaryFunctions;
/* clang-format on */

extern LuaFunctions lua;
extern LuaAuxiliaryFunctions luaL;

/* Fill `lua` and `luaL` from the loaded module at `path`. Return false if it does not export all functions. */
int resolve_lua_api(const char *path);

static inline void pop_values(lua_State *L, int count) { lua.settop(L, -count - 1); }

#endif
