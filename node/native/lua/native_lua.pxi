# The Python side of lua/: the native libraries of a Lua state, and the fast path for the commands that run scripts.

cdef extern from "lua/runner.h":
    ctypedef struct LuaMemory:
        void *main
        size_t used

    ctypedef struct ScriptState:
        int slot, resp, has_written

    ctypedef struct RunningScript:
        ScriptState state
        Call *call
        bint is_suspended

    ctypedef struct Sandbox:
        LuaMemory memory
        RunningScript running
        int64_t ticked_ns
        size_t garbage_threshold
        PyObject *runner
        PyObject *worker
        PyObject *switch_to_worker
        PyObject *python_call

    ctypedef struct ScriptTables:
        Sandbox *sandbox
        PyObject *scripts_by_name
        PyObject *scripts_by_text
        PyObject *functions
        PyObject *load_script

    bint resolve_lua_api(const char *path)
    void collect_garbage(void *state, LuaMemory *memory)
    object run_script_for_python(Sandbox *sandbox, int index, int resp, int key_count, object request)
    object serve_scripts(Sandbox *sandbox, object switch_back)
    bint announce_script(Sandbox *sandbox) except 0

cdef extern from "algorithms/doubles.h":
    bint load_powers_of_ten "init_double_formatting"()


def prepare_native_lua(bytes path):
    """Look up Lua's C API in lupa's module at `path`. Return whether the native libraries can be used."""
    return resolve_lua_api(path) and load_powers_of_ten()


cdef Sandbox *unpack_sandbox(bytes address) noexcept:
    cdef Sandbox *sandbox
    memcpy(&sandbox, PyBytes_AS_STRING(address), sizeof(sandbox))
    return sandbox


def _serve_scripts(bytes address):
    """Run the greenlet of a `NativeLua`. It holds no reference to that, because a waiting greenlet is never collected."""
    from greenlet import getcurrent
    serve_scripts(unpack_sandbox(address), getcurrent().parent.switch)


cdef class NativeLua:
    """The native side of a Lua state. `address` comes from hashslot_open_lua, and is valid as long as `runtime` exists."""

    cdef Sandbox *sandbox
    cdef object runtime, runner, worker, switch_to_worker, python_call

    def __cinit__(self, runtime, bytes address, runner):
        from functools import partial
        from greenlet import getcurrent, greenlet
        root = getcurrent()
        while root.parent is not None:
            root = root.parent
        self.runtime, self.runner, self.sandbox = runtime, runner, unpack_sandbox(address)
        self.worker = greenlet(partial(_serve_scripts, address), root)
        self.switch_to_worker, self.python_call = self.worker.switch, self._call_python
        self.sandbox.runner, self.sandbox.python_call = <PyObject *>runner, <PyObject *>self.python_call
        self.sandbox.worker, self.sandbox.switch_to_worker = <PyObject *>self.worker, <PyObject *>self.switch_to_worker

    def _call_python(self, args):
        """Run a command of the running script in Python, and return its encoded reply."""
        cdef ScriptState *state = &self.sandbox.running.state
        announce_script(self.sandbox)
        calls = self.runner.calls
        reply = calls.call_encoded(args, state.resp, state.has_written)
        state.slot, self.sandbox.ticked_ns = calls.slot, 0
        return reply

    def run(self, int index, int resp, int key_count, request):
        return run_script_for_python(self.sandbox, index, resp, key_count, list(request))

    def get_memory_used(self):
        return self.sandbox.memory.used

    def collect_garbage(self):
        collect_garbage(self.sandbox.memory.main, &self.sandbox.memory)

    def set_garbage_threshold(self, size_t size):
        self.sandbox.garbage_threshold = size


cdef class ScriptFastPath:
    """Gives the handlers of lua/runner.c the node's Lua state, scripts and functions."""

    cdef NativeService service
    cdef NativeLua lua
    cdef object cache, load_script
    cdef tuple dicts
    cdef NativeTransport slice_link  # the client of a suspended script, while a time slice of it runs on the fast path
    cdef ScriptTables tables

    def __cinit__(self, NativeService service, node):
        self.service, self.cache, self.load_script = service, node.scripts, self._load_script
        self.dicts = by_name, by_text, functions = node.scripts.by_name, node.scripts.by_text, node.libraries.functions
        self.tables.scripts_by_name, self.tables.scripts_by_text = <PyObject *>by_name, <PyObject *>by_text
        self.tables.functions, self.tables.load_script = <PyObject *>functions, <PyObject *>self.load_script
        service.engine.call.scripting = &self.tables
        node.script_runner.attach_fast_path(self.set_lua)
        node.script_runner.busy.attach_native(self)

    def set_lua(self, NativeLua lua):
        """Run scripts in `lua`, or leave them to Python if it is None."""
        self.lua = lua
        self.tables.sandbox = NULL if lua is None else lua.sandbox

    def begin_slice(self, client):
        """Let the suspended script of `client` use the fast path until `end_slice`, if a native handler started it."""
        cdef NativeService service = self.service
        cdef Engine *engine = service.engine
        if self.lua is None or not self.lua.sandbox.running.is_suspended or client.native_transport is None:
            return
        service.refresh()
        self.slice_link = client.native_transport
        service.select_client(self.slice_link)
        engine.atomic_depth, engine.is_atomic_in_python, engine.call.may_block = 1, True, False
        self.lua.sandbox.running.call = &engine.call

    def end_slice(self):
        """Undo `begin_slice`. The script has passed all its effects to Python before it yielded or ended."""
        cdef Engine *engine = self.service.engine
        if self.slice_link is None:
            return
        self.lua.sandbox.running.call = NULL
        engine.atomic_depth, engine.is_atomic_in_python, engine.has_ready_keys = 0, False, False
        self.service.release_empty_output(self.slice_link)
        self.slice_link = None

    def _load_script(self, bytes text):
        """Compile and cache the source of an EVAL. This reads no counters or data, so nothing needs to be flushed."""
        self.service.needs_event_loop = True  # it may schedule a garbage collection
        return self.cache.load_if_valid(text)
