/* The time and memory limits of a running script: the counterpart of node/scripts/lua/limits.lua. */
#include "lua/sandbox.h"
#include <time.h>

enum { TICKS_PER_POLL = 100, SLOW_TICK_NS = 100000000, INSTRUCTIONS_WHEN_SLOW = 16 };

static const int64_t DIRECT_NS_MAX = 5000000000; /* see `is_short` in node/scripts/script_cache.py */

static const char OUT_OF_MEMORY[] = "not enough memory"; /* Lua's own message for a failed allocation */

void raise_out_of_memory(lua_State *L) {
    lua.pushstring(L, OUT_OF_MEMORY);
    lua.error(L);
    __builtin_unreachable();
}

void raise_error_table(lua_State *L, const char *text) {
    lua.createtable(L, 0, 1);
    lua.pushstring(L, text);
    lua.setfield(L, -2, "err");
    lua.error(L);
    __builtin_unreachable();
}

void raise_too_many_values(lua_State *L) {
    luaL.error(L, "too many values to encode: tables that are repeated or contain themselves may add at most %d",
               SHARED_VALUES_MAX);
    __builtin_unreachable();
}

void raise_if_killed(lua_State *L, const Sandbox *sandbox) {
    if (!sandbox->kill_error[0]) return;
    if (!strcmp(sandbox->kill_error, OUT_OF_MEMORY)) raise_out_of_memory(L);
    raise_error_table(L, sandbox->kill_error);
}

char *grow_output(lua_State *L, Sandbox *sandbox, size_t size) {
    char *to = size < LUA_MEMORY_MAX - sandbox->output.size ? buffer_grow(&sandbox->output, size + 1) : NULL;
    if (!to) raise_out_of_memory(L);
    if (sandbox->output.capacity > LUA_MEMORY_MAX) sandbox->output.capacity = LUA_MEMORY_MAX;
    return to;
}

/* Call `ScriptRunner.poll`, which may suspend the script, and record its verdict. */
static void poll_runner(Sandbox *sandbox) {
    PyGILState_STATE gil = PyGILState_Ensure(); /* lupa releases the GIL while it loads a library */
    PyObject *verdict = !begin_python_call(sandbox)
                            ? NULL
                            : PyObject_CallMethod(sandbox->runner, "poll", "i", sandbox->running.state.has_written);
    if (!verdict) PyErr_WriteUnraisable(sandbox->runner);
    if (verdict != Py_None)
        snprintf(sandbox->kill_error, sizeof sandbox->kill_error, "%s",
                 verdict ? PyBytes_AS_STRING(verdict) : "ERR internal error, see the log of this node");
    Py_XDECREF(verdict);
    end_python_call(sandbox);
    PyGILState_Release(gil);
}

static int64_t read_clock_ns(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

/* Do the work of on_tick, except for raising the error. */
static void check_limits(lua_State *L, Sandbox *sandbox) {
    /* The limit of a direct script counts CPU time, so that a pause of the process cannot end the script halfway. */
    int64_t now_ns = read_clock_ns(sandbox->running.is_direct ? CLOCK_THREAD_CPUTIME_ID : CLOCK_MONOTONIC);
    sandbox->work = 0;
    if (!sandbox->started_ns) sandbox->started_ns = sandbox->polled_ns = now_ns;
    if (sandbox->memory.used > LUA_MEMORY_MAX) collect_garbage(L, &sandbox->memory);
    if (sandbox->memory.used > LUA_MEMORY_MAX) strcpy(sandbox->kill_error, OUT_OF_MEMORY);
    if (sandbox->running.is_direct) {
        if (sandbox->ticked_ns) sandbox->own_ns += now_ns - sandbox->ticked_ns;
        sandbox->ticked_ns = now_ns;
        if (sandbox->own_ns > DIRECT_NS_MAX)
            strcpy(sandbox->kill_error, "ERR a script without loops may compute for at most 5 s");
        return;
    }
    int is_slow = now_ns - sandbox->polled_ns >= SLOW_TICK_NS;
    if (sandbox->kill_error[0] || (++sandbox->ticks < TICKS_PER_POLL && !is_slow)) return;
    sandbox->running.elapsed_ns = now_ns - sandbox->started_ns;
    poll_runner(sandbox);
    sandbox->ticks = 0;
    sandbox->polled_ns = read_clock_ns(CLOCK_MONOTONIC);
    sandbox->hook_interval = is_slow ? INSTRUCTIONS_WHEN_SLOW : WORK_PER_TICK;
}

void on_tick(lua_State *L, Sandbox *sandbox) {
    check_limits(L, sandbox);
    raise_if_killed(L, sandbox);
}

static void limits_hook(lua_State *L, void *event) {
    Sandbox *sandbox = get_sandbox(L);
    if (!sandbox->is_running) return;
    on_tick(L, sandbox);
    lua.sethook(L, limits_hook, LUA_MASKCOUNT, sandbox->hook_interval);
}

/* Make the hook run at the next instruction, because instructions that handle large blocks are slow. */
static void on_large_block(LuaMemory *memory) {
    if (lua.gethook(memory->main) == limits_hook) lua.sethook(memory->main, limits_hook, LUA_MASKCOUNT, 1);
}

void reset_limits(Sandbox *sandbox) {
    lua_State *L = sandbox->memory.main;
    lua_Hook hook = lua.gethook(L);
    sandbox->work = sandbox->ticks = sandbox->started_ns = sandbox->kill_error[0] = 0;
    sandbox->ticked_ns = sandbox->own_ns = 0;
    sandbox->hook_interval = WORK_PER_TICK;
    sandbox->memory.on_large_block = on_large_block;
    if (!hook || hook == limits_hook) lua.sethook(L, limits_hook, LUA_MASKCOUNT, WORK_PER_TICK);
}
