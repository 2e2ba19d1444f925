/* The native side of a node's Lua state, and the helpers that its C functions share.
 *
 * node/scripts/lua defines everything in this directory: each library here must behave exactly like the Lua module of the
 * same name. A Lua error is a longjmp, so a C function must own no memory or Python reference while it calls into Lua. */
#ifndef HASHSLOT_LUA_SANDBOX_H
#define HASHSLOT_LUA_SANDBOX_H
#include "lua/api.h"
#include "lua/memory.h"
#include "net/dispatch.h"

/* The limits of node/scripts/limits.py, which explains them. */
enum { SHARED_VALUES_MAX = 1000000, SHIFT_MAX = 1 << 25, RESULTS_MAX = 7990 };

/* The work between two calls of on_tick, in VM instructions or steps of similar cost. */
enum { WORK_PER_TICK = 1000 };

/* Lua values that C code needs often. push_value pushes one. */
typedef enum {
    READ_ONLY_CONTENTS, /* the table behind each read-only proxy */
    JSON_NULL,
    SCRIPT_GLOBALS,
    SCRIPT_BODIES, /* compiled scripts and functions by index */
    ERROR_HANDLER,
    RUN_FUNCTION,
    LAST_COMMAND_ERROR, /* the table of the last failed command, which INFO has counted already */
    NAME_KEYS,
    NAME_ARGV,
    NAME_ERR, /* from here on: the fields of typed replies, in order of precedence */
    NAME_OK,
    NAME_DOUBLE,
    NAME_MAP,
    NAME_SET,
    NAME_BIG_NUMBER,
    NAME_VERBATIM_STRING,
    VALUE_COUNT
} SandboxValue;

/* The script that is running. */
typedef struct {
    int index;         /* in SCRIPT_BODIES */
    const Slice *args; /* the keys, then the other arguments; valid only until the script's first instruction */
    int key_count, arg_count;
    int client_resp;
    ScriptState state;
    Call *call;         /* NULL if Python started the script or has taken it over, so that its commands run there */
    PyObject *script;   /* its Python object if it was started natively; owned */
    int64_t elapsed_ns; /* as of the last poll */
    int is_direct;      /* whether it runs on its handler's stack, so that it cannot be suspended */
    int has_entered;    /* whether `ScriptRunner.enter_from_native` has been called */
    int is_counted;     /* whether it has ended with LAST_COMMAND_ERROR */
    PyObject *error;    /* the `Failure` (node/scripts/interpreter.py) that it has ended with, or NULL; owned */
    int is_suspended;   /* whether it was started natively and has exceeded busy-reply-threshold */
} RunningScript;

typedef struct {
    LuaMemory memory; /* first, because Lua hands out its address: see get_sandbox */
    int references[VALUE_COUNT];
    RunningScript running;

    Buffer output;  /* what an encoder is producing, and finally the script's reply */
    Buffer command; /* the arguments of a redis.call */
    Buffer command_reply;
    int64_t values_left; /* see count_value */
    uint64_t random;     /* the state of math.random */

    int is_running;                /* whether a script runs or a library loads, so that the limits apply */
    int hook_interval;             /* in instructions; short while they are slow, as on huge strings */
    int64_t work;                  /* since the last tick */
    int ticks;                     /* since the last poll */
    int64_t started_ns, polled_ns; /* 0 before the first tick */
    int64_t ticked_ns, own_ns;     /* the last tick (0 after a command in Python), and the time between ticks in total */
    char kill_error[128];          /* if not empty: the script must end with this error */

    size_t garbage_threshold; /* `Interpreter.garbage_threshold` */
    /* Borrowed from the `NativeLua` of lua/native_lua.pxi. */
    PyObject *runner, *worker, *switch_to_worker, *python_call;
} Sandbox;

static inline Sandbox *get_sandbox(lua_State *L) {
    void *sandbox;
    lua.getallocf(L, &sandbox);
    return sandbox;
}

static inline void push_value(lua_State *L, const Sandbox *sandbox, SandboxValue value) {
    lua.rawgeti(L, LUA_REGISTRYINDEX, sandbox->references[value]);
}

/* Pop the top of the stack and make it `value`. It must not be nil. */
static inline void store_sandbox_value(lua_State *L, const Sandbox *sandbox, SandboxValue value) {
    lua.rawseti(L, LUA_REGISTRYINDEX, sandbox->references[value]);
}

/* Limits (limits.c) ----------------------------------------------------------------------------------------------------- */

/* Reset the limits for a new script, and install the hook that enforces them unless the debugger has replaced it. */
void reset_limits(Sandbox *sandbox);

/* Let a long script yield to the event loop, and raise an error if it has been killed or holds too much memory. */
void on_tick(lua_State *L, Sandbox *sandbox);

/* Raise the error of a script that must end. Whatever catches errors calls this, so that the script cannot ignore it. */
void raise_if_killed(lua_State *L, const Sandbox *sandbox);

/* Account for work that a C function does, which the hook cannot see. */
static inline void count_work(lua_State *L, Sandbox *sandbox, int64_t work) {
    if ((sandbox->work += work) >= WORK_PER_TICK) on_tick(L, sandbox);
}

__attribute__((noreturn)) void raise_out_of_memory(lua_State *L);
__attribute__((noreturn)) void raise_too_many_values(lua_State *L);

/* Raise the error table {err = text}, which becomes an error reply as it is. */
__attribute__((noreturn)) void raise_error_table(lua_State *L, const char *text);

/* Empty `output` and start counting the values that are encoded into it. A value takes at least 16 bytes of Lua's memory,
 * so only tables that are reached more than once can exceed the count. */
static inline void begin_output(Sandbox *sandbox) {
    sandbox->output.size = 0;
    sandbox->values_left = SHARED_VALUES_MAX + (int64_t)(sandbox->memory.used / 16);
}

static inline void count_value(lua_State *L, Sandbox *sandbox) {
    if (--sandbox->values_left < 0) raise_too_many_values(L);
    count_work(L, sandbox, 4);
}

/* The slow part of reserve_output. */
char *grow_output(lua_State *L, Sandbox *sandbox, size_t size);

/* Ensure space for `size` more bytes in `output` and return where they go. Raises an error at the memory limit. */
static inline char *reserve_output(lua_State *L, Sandbox *sandbox, size_t size) {
    Buffer *output = &sandbox->output;
    return output->capacity - output->size > size ? output->data + output->size : grow_output(L, sandbox, size);
}

static inline void write_output(lua_State *L, Sandbox *sandbox, const char *text, size_t size) {
    copy_bytes(reserve_output(L, sandbox, size), text, size);
    sandbox->output.size += size;
}

static inline void write_output_byte(lua_State *L, Sandbox *sandbox, int byte) {
    *reserve_output(L, sandbox, 1) = (char)byte;
    sandbox->output.size++;
}

/* Push the contents of `output` as a string and return 1. */
static inline int push_output(lua_State *L, Sandbox *sandbox) {
    push_string(L, &sandbox->memory, reserve_output(L, sandbox, 0) - sandbox->output.size, sandbox->output.size);
    return 1;
}

/* Numbers --------------------------------------------------------------------------------------------------------------- */

/* Truncate a number as x86 does, on every platform: NaN and numbers beyond 64 bits become INT64_MIN. */
static inline int64_t truncate_number(double number) {
    return number >= -0x1p63 && number < 0x1p63 ? (int64_t)number : INT64_MIN;
}

static inline int64_t check_integer(lua_State *L, int arg) { return truncate_number(luaL.checknumber(L, arg)); }

static inline int64_t optional_integer(lua_State *L, int arg, int64_t fallback) {
    return lua.type(L, arg) <= LUA_TNIL ? fallback : check_integer(L, arg);
}

enum { NUMBER_TEXT_MAX = 32 };

/* Write a number like printf's "%.*g" and return its length (numbers.c). */
int format_lua_number(char *to, double number, int precision);

/* Parse a short decimal number without an exponent at the start of `text`, which ends with a NUL. Return the position
 * after it, or NULL if strtod must parse it. */
const char *parse_short_number(const char *text, double *number);

/* Decode an IEEE 754 number of `size` bytes, 4 or 8. A NaN keeps only its sign. */
double bits_to_float(uint64_t bits, int size);

/* Libraries ------------------------------------------------------------------------------------------------------------- */

typedef struct {
    const char *name;
    lua_CFunction function;
} LibraryFunction;

/* Push a new table of `functions`, which ends with {0}. The top `upvalues` values become their upvalues, and are popped. */
void push_library(lua_State *L, const LibraryFunction *functions, int upvalues);

/* Each pushes the table of a library, or of the functions that replace those of a standard library. */
void push_base_library(lua_State *L);
void push_table_library(lua_State *L);
void push_string_library(lua_State *L);
void push_math_library(lua_State *L);
void push_bit_library(lua_State *L);
void push_cmsgpack_library(lua_State *L);
void push_struct_library(lua_State *L);
void push_redis_library(lua_State *L);

/* cjson.new: return a cjson library with the default options. */
int new_cjson(lua_State *L);

/* Replies (replies.c) --------------------------------------------------------------------------------------------------- */

/* Push the Lua value of the well-formed RESP reply at `text`, and return the position after it. */
const char *push_reply(lua_State *L, Sandbox *sandbox, const char *text);

/* Pop a script's result and write its reply to `output`. */
void write_reply(lua_State *L, Sandbox *sandbox);

/* Push a table with space for `count` elements, which has the layout that appending them one by one would give it. */
static inline void push_array(lua_State *L, int64_t count) {
    lua.createtable(L, count < 2 || count > SHIFT_MAX ? count > 0 : 1 << (64 - __builtin_clzll((uint64_t)count - 1)), 0);
}

/* Running scripts (runner.c) -------------------------------------------------------------------------------------------- */

/* The Lua function that sets KEYS and ARGV, calls the running script and writes its reply to `output`. */
int run_script_body(lua_State *L);

/* Prepare for running Python code on behalf of the script. Return false with an exception set if that fails. Call
 * end_python_call afterwards in either case. */
bool begin_python_call(Sandbox *sandbox);
void end_python_call(Sandbox *sandbox);

#endif
