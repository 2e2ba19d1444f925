/* Runs scripts. lua/runner.h documents the public functions, and node/scripts/runner.py defines the behaviour. */
#include "lua/runner.h"
#include "bridge/pyvalue.h"
#include "net/command_table.h"
#include "store/heap.h"

/* From `ScriptFlag` in node/scripts/source.py. */
enum { FLAG_NO_WRITES = 1, FLAG_NO_CLUSTER = 8 };

enum { FIRST_SCRIPT_ARG = 3 };

/* In Lua ---------------------------------------------------------------------------------------------------------------- */

/* Set a global in the table on top of the stack to a list of `count` strings. */
static void set_arguments(lua_State *L, Sandbox *sandbox, SandboxValue name, const Slice *args, int count) {
    push_value(L, sandbox, name);
    lua.createtable(L, count, 0);
    for (int i = 0; i < count; i++) {
        push_string(L, &sandbox->memory, args[i].data, args[i].size);
        lua.rawseti(L, -2, i + 1);
    }
    lua.rawset(L, -3);
}

static int is_last_command_error(lua_State *L, Sandbox *sandbox, int index) {
    if (lua.type(L, index) != LUA_TTABLE) return 0;
    push_value(L, sandbox, LAST_COMMAND_ERROR);
    int is_same = lua.rawequal(L, index, -1);
    pop_values(L, 1);
    return is_same;
}

int run_script_body(lua_State *L) {
    Sandbox *sandbox = get_sandbox(L);
    RunningScript *running = &sandbox->running;
    push_value(L, sandbox, SCRIPT_GLOBALS);
    set_arguments(L, sandbox, NAME_KEYS, running->args, running->key_count);
    set_arguments(L, sandbox, NAME_ARGV, running->args + running->key_count, running->arg_count);
    push_value(L, sandbox, SCRIPT_BODIES);
    lua.rawgeti(L, 2, running->index);
    lua.call(L, 0, 1);
    running->is_counted = is_last_command_error(L, sandbox, 3);
    write_reply(L, sandbox);
    return 0;
}

/* Return the `Failure` for the error at the top of the stack: a table from describe_error in sandbox.lua, or a message if
 * Lua could not call that. */
static PyObject *make_failure(lua_State *L, Sandbox *sandbox) {
    int top = lua.gettop(L);
    if (lua.type(L, top) != LUA_TTABLE)
        return Py_BuildValue("(NOii)", PyBytes_FromFormat("ERR %s", lua.tolstring(L, top, NULL)), Py_False, 0, 0);
    for (int field = 1; field <= 4; field++) lua.rawgeti(L, top, field);
    const char *text = lua.tolstring(L, top + 1, NULL), *source = lua.tolstring(L, top + 2, NULL);
    return Py_BuildValue("(yyii)", text, source, (int)lua.tonumber(L, top + 3), is_last_command_error(L, sandbox, top + 4));
}

/* Run the script that `running` describes. Afterwards its reply is in `output`, unless `running.error` is set. */
static void run_script(Sandbox *sandbox) {
    lua_State *L = sandbox->memory.main;
    RunningScript *running = &sandbox->running;
    const Buffer *reply = &sandbox->output;
    int top = lua.gettop(L);
    reset_limits(sandbox);
    push_value(L, sandbox, ERROR_HANDLER);
    push_value(L, sandbox, RUN_FUNCTION);
    sandbox->is_running = 1;
    int failed = lua.pcall(L, 0, 0, top + 1);
    sandbox->is_running = 0;
    if (failed || *reply->data == '-') {
        running->error =
            failed ? make_failure(L, sandbox)
                   : Py_BuildValue("(NOii)", PyBytes_FromStringAndSize(reply->data + 1, (Py_ssize_t)reply->size - 3),
                                   Py_False, 0, running->is_counted);
        if (!running->error) running->error = Py_BuildValue(""); /* Python takes None for a failed allocation */
        PyErr_Clear();
    }
    lua.settop(L, top);
    buffer_release_if_large(&sandbox->command);
    buffer_release_if_large(&sandbox->command_reply);
}

/* Return the `Outcome` of the script that has ended, or NULL with an exception set. */
static PyObject *make_outcome(Sandbox *sandbox) {
    if (!sandbox->running.error) return PyBytes_FromStringAndSize(sandbox->output.data, (Py_ssize_t)sandbox->output.size);
    Py_INCREF(sandbox->running.error);
    return sandbox->running.error;
}

static void forget_script(Sandbox *sandbox) {
    RunningScript *running = &sandbox->running;
    Py_CLEAR(running->script);
    Py_CLEAR(running->error);
    running->call = NULL;
    running->is_direct = 0;
    buffer_release_if_large(&sandbox->output);
}

/* Scripts that Python starts -------------------------------------------------------------------------------------------- */

PyObject *run_script_for_python(Sandbox *sandbox, int index, int resp, int key_count, PyObject *request) {
    int count = (int)PyList_GET_SIZE(request) - FIRST_SCRIPT_ARG;
    Slice *args = malloc(sizeof(Slice) * ((size_t)count + 1));
    if (!args) return PyErr_NoMemory();
    for (int i = 0; i < count; i++) {
        PyObject *arg = PyList_GET_ITEM(request, FIRST_SCRIPT_ARG + i);
        args[i] = (Slice){PyBytes_AsString(arg), (size_t)PyBytes_Size(arg)};
    }
    PyObject *outcome = NULL;
    if (!PyErr_Occurred()) {
        sandbox->running = (RunningScript){
            .index = index, .args = args, .key_count = key_count, .arg_count = count - key_count, .client_resp = resp};
        sandbox->running.state.resp = 2;
        run_script(sandbox);
        outcome = make_outcome(sandbox);
        forget_script(sandbox);
    }
    free(args);
    return outcome;
}

/* Calling Python from scripts that a handler starts --------------------------------------------------------------------- */

bool announce_script(Sandbox *sandbox) {
    RunningScript *running = &sandbox->running;
    if (!running->call || running->has_entered) return true;
    const Slice *name = running->args - FIRST_SCRIPT_ARG;
    PyObject *result = PyObject_CallMethod(sandbox->runner, "enter_from_native", "ONOiiL", running->call->client,
                                           PyBytes_FromStringAndSize(name->data, (Py_ssize_t)name->size), running->script,
                                           running->state.slot, running->state.read_only, (long long)running->elapsed_ns);
    running->has_entered = result != NULL;
    Py_XDECREF(result);
    return result;
}

bool begin_python_call(Sandbox *sandbox) {
    if (sandbox->running.call) enter_python(sandbox->running.call);
    return announce_script(sandbox);
}

void end_python_call(Sandbox *sandbox) {
    if (sandbox->running.call) leave_python(sandbox->running.call);
}

/* Return what `BusyScript` expects from the greenlet of a suspended script that has ended, or NULL with an exception set. */
static PyObject *finish_suspended_script(Sandbox *sandbox) {
    if (sandbox->running.call) enter_python(sandbox->running.call);
    PyObject *outcome = make_outcome(sandbox);
    PyErr_Clear();
    PyObject *result =
        PyObject_CallMethod(sandbox->runner, "finish_suspended", "OO", sandbox->running.script, outcome ? outcome : Py_None);
    Py_XDECREF(outcome);
    forget_script(sandbox);
    return result;
}

PyObject *serve_scripts(Sandbox *sandbox, PyObject *switch_back) {
    for (;;) {
        run_script(sandbox);
        PyObject *result = NULL;
        if (sandbox->running.is_suspended && !(result = finish_suspended_script(sandbox))) return NULL;
        PyObject *resumed = result ? PyObject_CallOneArg(switch_back, result) : PyObject_CallNoArgs(switch_back);
        Py_XDECREF(result);
        if (!resumed) return NULL;
        Py_DECREF(resumed);
    }
}

/* Handlers -------------------------------------------------------------------------------------------------------------- */

static const char INTERNAL_ERROR[] = "ERR internal error, see the log of this node";

/* Hand the script of the request `r`, which has exceeded busy-reply-threshold, over to Python. */
static int suspend_request(Call *call, const Request *r, Sandbox *sandbox) {
    RunningScript *running = &sandbox->running;
    running->call = NULL;
    running->is_suspended = 1;
    PyObject *request = slices_to_list(r->argv, r->argc);
    if (!request) { /* it is needed only for FUNCTION STATS, apart from the command's name */
        PyErr_Clear();
        request = slices_to_list(r->argv, 1);
    }
    PyObject *deferred =
        PyObject_CallMethod(sandbox->runner, "suspend_native", "OON", sandbox->worker, running->script, request);
    if (!deferred)
        Py_FatalError("cannot suspend a script"); /* half of it has run, and it can be neither undone nor resumed */
    return suspend_script(call, deferred);
}

/* Write the reply of the script that has ended. Python is needed only after an error, to undo what the script has done
 * there, or to collect much garbage. */
static int finish_request(Call *call, Sandbox *sandbox) {
    RunningScript *running = &sandbox->running;
    PyObject *error = NULL;
    int failed = 0;
    if (running->has_entered || running->error || sandbox->memory.used > sandbox->garbage_threshold) {
        if (begin_python_call(sandbox))
            error = PyObject_CallMethod(sandbox->runner, "finish_native", "OO", running->script,
                                        running->error ? running->error : Py_False);
        if ((failed = !error)) PyErr_WriteUnraisable(sandbox->runner);
        end_python_call(sandbox);
    }
    int status = DECLINED;
    if (running->error && !failed) status = reply_error(call, PyBytes_AS_STRING(error), (size_t)PyBytes_GET_SIZE(error));
    else if (!failed) status = reply_raw(call, sandbox->output.data, sandbox->output.size);
    if (status == DECLINED) reply_error(call, INTERNAL_ERROR, sizeof INTERNAL_ERROR - 1);
    Py_XDECREF(error);
    forget_script(sandbox);
    return DONE;
}

/* Return an attribute of a script that is an integer, or -1 if it is None. *name caches the attribute's name. */
static long get_integer_attribute(PyObject *script, PyObject **name, const char *text) {
    if (!*name) *name = PyUnicode_InternFromString(text);
    PyObject *value = *name ? PyObject_GetAttr(script, *name) : NULL;
    long number = value && value != Py_None ? PyLong_AsLong(value) : -1;
    Py_XDECREF(value);
    return number;
}

/* Run `script`, a `Script` or `LibraryFunction`. Declines if it is NULL or if its flags forbid the request. */
static int run_request(Call *call, Request *r, PyObject *script) {
    static PyObject *flags_name, *index_name, *short_name;
    int64_t key_count;
    if (!script || !parse_int_arg(r, 2, &key_count) || key_count < 0 || key_count > r->argc - FIRST_SCRIPT_ARG)
        return DECLINED;
    long flags = get_integer_attribute(script, &flags_name, "flags"),
         index = get_integer_attribute(script, &index_name, "index");
    int is_short = get_integer_attribute(script, &short_name, "is_short") > 0;
    int is_clustered = call->slots->count > 1, read_only = !(r->command->flags & CMD_WRITE);
    if (PyErr_Occurred()) {
        PyErr_Clear();
        return DECLINED;
    }
    if (flags >= 0 && ((read_only && !(flags & FLAG_NO_WRITES)) || (is_clustered && flags & FLAG_NO_CLUSTER)))
        return DECLINED;
    Sandbox *sandbox = ((ScriptTables *)call->scripting)->sandbox;
    if (!sandbox) return DECLINED;
    Py_INCREF(script);
    sandbox->running = (RunningScript){
        .index = (int)index,
        .args = r->argv + FIRST_SCRIPT_ARG,
        .key_count = (int)key_count,
        .arg_count = r->argc - FIRST_SCRIPT_ARG - (int)key_count,
        .client_resp = call->resp,
        .state = {.slot = r->table ? (int)(r->table - call->slots->tables) : -is_clustered,
                  .read_only = read_only || (flags >= 0 && flags & FLAG_NO_WRITES),
                  .resp = 2,
                  .python_call = sandbox->python_call},
        .call = call,
        .script = script,
        .is_direct = is_short,
    };
    if (is_short) {
        run_script(sandbox);
        return finish_request(call, sandbox);
    }
    PyObject *result = PyObject_CallNoArgs(sandbox->switch_to_worker);
    if (!result) Py_FatalError("cannot switch to the greenlet that runs scripts");
    int has_ended = PyTuple_Check(result); /* a switch without arguments gives an empty tuple */
    Py_DECREF(result);
    return has_ended ? finish_request(call, sandbox) : suspend_request(call, r, sandbox);
}

/* Return the value (borrowed) of the request's first argument in `scripts`, or NULL. */
static PyObject *find_script(PyObject *scripts, const Request *r, int ignores_case) {
    const Slice *name = &r->argv[1];
    PyObject *key = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)name->size), *script = NULL;
    if (key) {
        char *text = PyBytes_AS_STRING(key);
        memcpy(text, name->data, name->size);
        for (size_t i = 0; ignores_case && i < name->size; i++) text[i] = (char)Py_TOLOWER(text[i]);
        script = PyDict_GetItem(scripts, key);
        Py_DECREF(key);
    } else PyErr_Clear();
    return script;
}

/* Like find_script for the script cache, which must know that the script has been used. */
static PyObject *find_cached_script(PyObject *scripts, const Request *r) {
    static PyObject *used_name;
    PyObject *script = find_script(scripts, r, 0);
    if (!used_name) used_name = PyUnicode_InternFromString("recently_used");
    if (!script || (used_name && !PyObject_SetAttr(script, used_name, Py_True))) return script;
    PyErr_Clear();
    return NULL;
}

/* Compiles a new script in Python, but still runs it here: one that is sent only once may call many commands. */
static int eval_command(Call *call, Request *r) {
    const ScriptTables *tables = call->scripting;
    if (!tables) return DECLINED;
    PyObject *script = find_cached_script(tables->scripts_by_text, r);
    if (script) return run_request(call, r, script);
    script = PyObject_CallFunction(tables->load_script, "N",
                                   PyBytes_FromStringAndSize(r->argv[1].data, (Py_ssize_t)r->argv[1].size));
    if (!script) PyErr_Clear();
    int status = run_request(call, r, script == Py_None ? NULL : script);
    Py_XDECREF(script);
    return status;
}

/* Also gives the error by which clients learn that they must send a script's source. */
static int evalsha_command(Call *call, Request *r) {
    static const char NO_SCRIPT[] = "NOSCRIPT No matching script. Please use EVAL.";
    const ScriptTables *tables = call->scripting;
    if (!tables) return DECLINED;
    uint64_t failures = heap_failures;
    PyObject *script = find_cached_script(tables->scripts_by_name, r);
    if (script) return run_request(call, r, script);
    int64_t key_count;
    if (!parse_int_arg(r, 2, &key_count) || key_count < 0 || key_count > r->argc - FIRST_SCRIPT_ARG) return DECLINED;
    if (find_script(tables->scripts_by_name, r, 1) || heap_failures != failures) return DECLINED;
    return reply_error(call, NO_SCRIPT, sizeof NO_SCRIPT - 1);
}

static int fcall_command(Call *call, Request *r) {
    const ScriptTables *tables = call->scripting;
    return tables ? run_request(call, r, find_script(tables->functions, r, 1)) : DECLINED;
}

static const HandlerSpec SCRIPT_HANDLERS[] = {
    {"EVAL", eval_command, CMD_SCRIPT | CMD_WRITE},
    {"EVALSHA", evalsha_command, CMD_SCRIPT | CMD_WRITE},
    {"FCALL", fcall_command, CMD_SCRIPT | CMD_WRITE},
    {"EVAL_RO", eval_command, CMD_SCRIPT},
    {"EVALSHA_RO", evalsha_command, CMD_SCRIPT},
    {"FCALL_RO", fcall_command, CMD_SCRIPT},
    {0},
};
REGISTER_HANDLERS(SCRIPT_HANDLERS)
