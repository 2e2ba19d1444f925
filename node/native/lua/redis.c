/* The functions of the `redis` library that scripts call often: call, pcall, setresp and sha1hex. */
#include "lua/sandbox.h"
#include "bridge/pyvalue.h"
#include "algorithms/doubles.h"

enum { WORK_PER_CALL = 30 };

/* redis.call and redis.pcall -------------------------------------------------------------------------------------------- */

/* Return the arguments on the stack as those of a command. Return NULL unless all are strings or numbers. */
static Slice *collect_arguments(lua_State *L, Sandbox *sandbox, int argc) {
    Slice *argv = (Slice *)buffer_reserve(&sandbox->command, (size_t)argc * (sizeof(Slice) + DOUBLE_TEXT_MAX) + 1);
    if (!argv) raise_out_of_memory(L);
    char *digits = (char *)(argv + argc);
    size_t total = 0;
    for (int i = 0; i < argc; total += argv[i++].size) {
        int type = lua.type(L, i + 1);
        if (type == LUA_TSTRING) argv[i].data = lua.tolstring(L, i + 1, &argv[i].size);
        else if (type == LUA_TNUMBER) {
            double number = lua.tonumber(L, i + 1) + 0.0; /* the sum turns -0 into 0 */
            argv[i] = number == number ? (Slice){digits, (size_t)format_double(digits, number)} : (Slice){"nan", 3};
            digits += DOUBLE_TEXT_MAX;
        } else return NULL;
    }
    if (total > LUA_MEMORY_MAX) raise_out_of_memory(L); /* Lua stores a string only once, however often it is passed */
    return argv;
}

/* Run a command without the dispatcher, and append its reply to `out`. Return false if that fails. Without `argv`, Python
 * replies that the arguments have the wrong type. */
static bool call_in_python(Sandbox *sandbox, int argc, const Slice *argv, Buffer *out) {
    PyObject *args = !begin_python_call(sandbox) ? NULL : argv ? slices_to_list(argv, argc) : Py_BuildValue("");
    PyObject *reply = args ? PyObject_CallOneArg(sandbox->python_call, args) : NULL;
    if (!reply) PyErr_WriteUnraisable(sandbox->python_call);
    bool ok = reply && buffer_append(out, PyBytes_AS_STRING(reply), (size_t)PyBytes_GET_SIZE(reply));
    Py_XDECREF(args);
    Py_XDECREF(reply);
    end_python_call(sandbox);
    return ok;
}

/* Run the command on the stack and push its reply. Return whether that is an error. */
static int run_command(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    RunningScript *running = &sandbox->running;
    Buffer *reply = &sandbox->command_reply;
    count_work(L, sandbox, sandbox->memory.used > LUA_MEMORY_MAX ? WORK_PER_TICK : WORK_PER_CALL);
    raise_if_killed(L, sandbox);
    int argc = lua.gettop(L);
    Slice *argv = collect_arguments(L, sandbox, argc);
    reply->size = 0;
    if (running->call && argv && argc ? !dispatch_script_call(running->call, &running->state, argc, argv, reply)
                                      : !call_in_python(sandbox, argc, argv, reply))
        raise_out_of_memory(L);
    if (running->state.has_called_python) sandbox->ticked_ns = running->state.has_called_python = 0;
    lua.settop(L, 0); /* the arguments may fill the whole stack */
    push_reply(L, sandbox, reply->data);
    sandbox->work += (int64_t)(reply->size / 8);
    if (*reply->data != '-') return 0;
    lua.pushvalue(L, 1);
    store_sandbox_value(L, sandbox, LAST_COMMAND_ERROR);
    return 1;
}

static int redis_call(lua_State *L) { return run_command(L) ? lua.error(L) : 1; }

static int redis_pcall(lua_State *L) {
    run_command(L);
    return 1;
}

static int redis_setresp(lua_State *L) {
    if (lua.gettop(L) != 1) raise_error_table(L, "ERR redis.setresp() requires one argument.");
    double version = lua.tonumber(L, 1);
    if (version != 2 && version != 3) raise_error_table(L, "ERR RESP version must be 2 or 3.");
    get_sandbox(L)->running.state.resp = (int)version;
    return 0;
}

/* redis.sha1hex: SHA-1 as defined in FIPS 180-4 ------------------------------------------------------------------------- */

static inline uint32_t rotate_left(uint32_t word, int count) { return word << count | word >> (32 - count); }

static void hash_block(uint32_t digest[5], const uint8_t *block) {
    uint32_t schedule[80], a = digest[0], b = digest[1], c = digest[2], d = digest[3], e = digest[4];
    for (int i = 0; i < 80; i++, block += i < 16 ? 4 : 0) {
        schedule[i] = i < 16 ? (uint32_t)block[0] << 24 | (uint32_t)block[1] << 16 | (uint32_t)block[2] << 8 | block[3]
                             : rotate_left(schedule[i - 3] ^ schedule[i - 8] ^ schedule[i - 14] ^ schedule[i - 16], 1);
        uint32_t mixed = i < 20   ? ((b & c) | (~b & d)) + 0x5a827999
                         : i < 40 ? (b ^ c ^ d) + 0x6ed9eba1
                         : i < 60 ? ((b & c) | (b & d) | (c & d)) + 0x8f1bbcdc
                                  : (b ^ c ^ d) + 0xca62c1d6;
        uint32_t next = rotate_left(a, 5) + mixed + e + schedule[i];
        e = d, d = c, c = rotate_left(b, 30), b = a, a = next;
    }
    digest[0] += a, digest[1] += b, digest[2] += c, digest[3] += d, digest[4] += e;
}

static int redis_sha1hex(lua_State *L) {
    if (lua.gettop(L) != 1) raise_error_table(L, "ERR wrong number of arguments");
    Sandbox *sandbox = get_sandbox(L);
    size_t size, done = 0;
    const char *text = lua.tolstring(L, 1, &size); /* any other type than string or number counts as empty */
    uint32_t digest[5] = {0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0};
    for (; size - done >= 64; done += 64) {
        hash_block(digest, (const uint8_t *)text + done);
        count_work(L, sandbox, 64);
    }
    uint8_t tail[128] = {0};
    size_t tail_size = size - done < 56 ? 64 : 128;
    if (size) memcpy(tail, text + done, size - done);
    tail[size - done] = 0x80;
    for (size_t i = 0; i < 8; i++) tail[tail_size - 1 - i] = (uint8_t)((uint64_t)size * 8 >> 8 * i);
    for (done = 0; done < tail_size; done += 64) hash_block(digest, tail + done);
    char hex[40];
    for (int i = 0; i < 40; i++) hex[i] = "0123456789abcdef"[digest[i / 8] >> (28 - i % 8 * 4) & 15];
    lua.pushlstring(L, hex, sizeof hex);
    return 1;
}

void push_redis_library(lua_State *L) {
    static const LibraryFunction FUNCTIONS[] = {
        {"call", redis_call}, {"pcall", redis_pcall}, {"setresp", redis_setresp}, {"sha1hex", redis_sha1hex}, {0}};
    push_library(L, FUNCTIONS, 0);
}
