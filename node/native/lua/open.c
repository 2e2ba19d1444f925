/* Attaches a Sandbox to a Lua state, and gives node/scripts/lua/sandbox.lua the native libraries. */
#include "lua/sandbox.h"

void push_library(lua_State *L, const LibraryFunction *functions, int upvalues) {
    lua.createtable(L, 0, 0);
    for (; functions->name; functions++) {
        for (int i = 0; i < upvalues; i++) lua.pushvalue(L, -1 - upvalues);
        lua.pushcclosure(L, functions->function, upvalues);
        lua.setfield(L, -2, functions->name);
    }
    lua.insert(L, -1 - upvalues);
    pop_values(L, upvalues);
}

/* configure(globals, bodies, error_handler): store what running a script needs. */
static int configure(lua_State *L) {
    for (SandboxValue value = ERROR_HANDLER; value >= SCRIPT_GLOBALS; value--) store_sandbox_value(L, get_sandbox(L), value);
    return 0;
}

/* set_running(is_running): start or stop enforcing the limits. */
static int set_running(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    sandbox->is_running = lua.toboolean(L, 1);
    reset_limits(sandbox);
    return 0;
}

static int check_killed(lua_State *L) {
    raise_if_killed(L, get_sandbox(L));
    return 0;
}

static int is_killed(lua_State *L) {
    lua.pushboolean(L, get_sandbox(L)->kill_error[0] != 0);
    return 1;
}

/* Call the first upvalue, a Lua function that calls Python. */
static int call_with_python(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    int is_native = sandbox->running.call != NULL; /* otherwise Python is prepared, and the GIL may not be held */
    on_tick(L, sandbox);
    lua.pushvalue(L, UPVALUE(1));
    lua.insert(L, 1);
    if (is_native && !begin_python_call(sandbox)) {
        PyErr_Clear();
        end_python_call(sandbox);
        raise_out_of_memory(L);
    }
    int failed = lua.pcall(L, lua.gettop(L) - 1, LUA_MULTRET, 0);
    if (is_native) end_python_call(sandbox);
    return failed ? lua.error(L) : lua.gettop(L);
}

/* with_python(function): return a function that calls `function` while Python may see the node's state. */
static int with_python(lua_State *L) {
    lua.pushcclosure(L, call_with_python, 1);
    return 1;
}

static void free_sandbox(LuaMemory *memory) {
    Sandbox *sandbox = (Sandbox *)memory;
    free(sandbox->output.data);
    free(sandbox->command.data);
    free(sandbox->command_reply.data);
    free(sandbox);
}

/* Create the references to the values that C code needs. The two arguments on the stack are the first of them. */
static void create_references(lua_State *L, Sandbox *sandbox) {
    static const char *const NAMES[] = {"KEYS",       "ARGV",           "err", "ok", "double", "map", "set",
                                        "big_number", "verbatim_string"};
    for (SandboxValue value = 0; value < VALUE_COUNT; value++) {
        if (value <= JSON_NULL) lua.pushvalue(L, (int)value + 1);
        else if (value >= NAME_KEYS) lua.pushstring(L, NAMES[value - NAME_KEYS]);
        else if (value == RUN_FUNCTION) lua.pushcclosure(L, run_script_body, 0);
        else lua.createtable(L, 0, 0);
        sandbox->references[value] = luaL.ref(L, LUA_REGISTRYINDEX);
    }
}

/* The entry point for Lua's package.loadlib. Takes the contents of the read-only tables and cjson.null. Returns the table
 * that libraries.lua describes, and the address of the Sandbox, which lives as long as the Lua state. */
__attribute__((visibility("default"))) int hashslot_open_lua(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"configure", configure},
        {"set_running", set_running},
        {"check_killed", check_killed},
        {"is_killed", is_killed},
        {"with_python", with_python},
        {"new_cjson", new_cjson},
        {0},
    };

    static const struct {
        const char *name;
        void (*push)(lua_State *);
    } LIBRARIES[] = {
        {"base", push_base_library}, {"table", push_table_library},       {"string", push_string_library},
        {"math", push_math_library}, {"cmsgpack", push_cmsgpack_library}, {"struct", push_struct_library},
        {"bit", push_bit_library},   {"redis", push_redis_library},
    };

    Sandbox *sandbox = calloc(1, sizeof *sandbox);
    if (!sandbox) raise_out_of_memory(L);
    sandbox->memory.on_close = free_sandbox;
    install_allocator(L, &sandbox->memory);
    reset_limits(sandbox);
    create_references(L, sandbox);
    push_library(L, FUNCTIONS, 0);
    for (size_t i = 0; i < sizeof LIBRARIES / sizeof *LIBRARIES; i++) {
        LIBRARIES[i].push(L);
        lua.setfield(L, -2, LIBRARIES[i].name);
    }
    lua.pushlstring(L, (const char *)&sandbox, sizeof sandbox);
    return 2;
}
