/* Looks up Lua's C API in lupa's module. lua/api.h documents it. */
#include "lua/api.h"
#include <dlfcn.h>

LuaFunctions lua;
LuaAuxiliaryFunctions luaL;

int resolve_lua_api(const char *path) {
    void *module = dlopen(path, RTLD_LAZY | RTLD_NOLOAD);
    if (!module) return 0;
    int missing = 0;
#define RESOLVE(result, name, parameters) missing |= !(*(void **)&lua.name = dlsym(module, "lua_" #name));
#define RESOLVE_AUXILIARY(result, name, parameters) missing |= !(*(void **)&luaL.name = dlsym(module, "luaL_" #name));
    LUA_FUNCTIONS(RESOLVE)
    LUA_AUXILIARY_FUNCTIONS(RESOLVE_AUXILIARY)
    dlclose(module); /* Python keeps it loaded */
    return !missing;
}
