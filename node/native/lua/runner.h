/* Runs scripts: the handlers of EVAL, EVALSHA, FCALL and their read-only forms, and the entry points for Python.
 *
 * A handler runs its script in a greenlet, so that `BusyScript` (node/scripts/busy.py) can take over one that is slow.
 * Switching to a greenlet moves the handler's C stack out of the way, so the script must not use pointers into it. A short
 * script without loops runs directly instead, because the switch would be a quarter of its cost. */
#ifndef HASHSLOT_LUA_RUNNER_H
#define HASHSLOT_LUA_RUNNER_H
#include "lua/sandbox.h"

/* What `Call.scripting` points to. The dicts are those of `ScriptCache` and `Libraries`. All are
 * borrowed. */
typedef struct {
    Sandbox *sandbox; /* NULL until Python has started Lua, or if it uses the libraries written in Lua */
    PyObject *scripts_by_name, *scripts_by_text, *functions;
    PyObject *load_script; /* compiles and caches a source, and returns its `Script`, or None if it is invalid */
} ScriptTables;

/* Run the script with the given index for Python. `request` is the EVAL or FCALL request, a list of bytes. Return its
 * `Outcome`, or NULL with an exception set. */
PyObject *run_script_for_python(Sandbox *sandbox, int index, int resp, int key_count, PyObject *request);

/* The body of the greenlet: run one script each time a handler switches to it. Return NULL when the greenlet is killed. */
PyObject *serve_scripts(Sandbox *sandbox, PyObject *switch_back);

/* Report the running script to Python, if a handler has started it and Python does not know yet.
 * Return false on failure. */
bool announce_script(Sandbox *sandbox);

#endif
