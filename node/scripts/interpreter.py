"""The embedded Lua interpreter. Performs I/O: reads its own Lua source files, once.

lupa provides Lua 5.1. `lua/sandbox.lua` builds the scripts' environment from functions and plain values only, because a
script could reach every Python object through any one of them. The libraries in that environment are C functions on the
native engine (`native/lua/`). On the Python engine, or if lupa does not export Lua's C API, they are the modules
that `lua/libraries.lua` lists.
"""

import os
import struct
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from lupa import lua51

from hashslot.node.base.installation import read_lua_file
from hashslot.node.base.logs import log
from hashslot.node.native.choice import prefer_native
from hashslot.node.protocol.registry import Args
from hashslot.node.scripts import limits
from hashslot.node.scripts.rewriting import prepare_source
from hashslot.node.text.numbers import format_double

if TYPE_CHECKING:
    from hashslot.node.native.core import NativeLua

_NativeLua: type[NativeLua] | None = prefer_native("NativeLua", None)


Failure = tuple[bytes, bytes | None, int, bool]
"""The error that has ended a script: its text, the source name (if known) and line, and whether INFO has counted it."""
Outcome = bytes | Failure
"""The result of a script: its RESP-encoded reply, or its error."""

LUA_OUT_OF_MEMORY = b"ERR not enough memory"
"""The text of the `Failure` after Lua has reached a memory limit."""

_ARGS_ON_STACK = 1000
_GARBAGE_MIN = 8 << 20
_LIBRARY_MODULES = (
    "libraries", "limits", "standard", "patterns", "replies", "random", "binary", "bit", "cjson", "cmsgpack", "struct",
    "long_integers",
)  # fmt: skip
_CONSTANTS = {
    "LONG_BITS": 8 * struct.calcsize("l"),
    "MEMORY_MAX": limits.MEMORY_MAX,
    "RESULTS_MAX": limits.RESULTS_MAX,
    "SHARED_VALUES_MAX": limits.SHARED_VALUES_MAX,
    "SHIFT_MAX": limits.SHIFT_MAX,
    "SOURCE_MAX": limits.SOURCE_MAX,
    "SOURCE_TOO_LONG": limits.SOURCE_TOO_LONG.encode(),
}


class CompileError(Exception):
    """A script or library is not valid Lua, or exceeds a limit."""


class RegistrationError(Exception):
    """The code of a library has raised an error."""


class RegisteredFunction(NamedTuple):
    """A function that a library has registered. `body` keeps it alive, and `body_index` identifies it for `run`."""

    name: bytes
    body: Any
    body_index: int
    description: bytes | bool
    flags: bytes


def _deny_attribute_access(*_: object) -> None:
    """Reject every attempt by Lua code to read or write an attribute of a Python object."""
    raise AttributeError("scripts cannot access attributes of Python objects")


def _decode_message(message: bytes) -> str:
    """Return an error message from Lua as text."""
    return limits.OUT_OF_MEMORY if message == LUA_OUT_OF_MEMORY else message.decode("utf-8", "surrogateescape")


class Interpreter:
    """One sandboxed Lua state."""

    def __init__(self, host: Mapping[str, object], runner: object) -> None:
        """Start a sandboxed Lua 5.1 interpreter with a memory limit and Redis's script libraries.

        `host` maps names to the Python functions and constants that implement the `redis` API. The native libraries also
        call `runner`, the node's `ScriptRunner`.
        """
        self._lua = lua = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_handlers=(_deny_attribute_access, _deny_attribute_access),
            max_memory=limits.ALLOCATION_MAX,
        )
        open_native = self._find_native_libraries() if _NativeLua else None
        names = ("checks",) if open_native else ("checks", *_LIBRARY_MODULES)
        modules = self._make_table({name: self._compile_module(name) for name in names})
        functions = {"prepare_source": prepare_source, "format_double": lambda number: format_double(float(number))}
        values = self._make_table({**host, **_CONSTANTS, **functions})
        self._exports = exports = self._compile_module("sandbox")(values, modules, open_native)
        self._run, self._run_with_tables = exports[b"run"], exports[b"run_with_tables"]
        self.native = _NativeLua(lua, exports[b"native_address"], runner) if _NativeLua and open_native else None
        """The native side of the state, or None if the libraries are those written in Lua."""
        self.get_memory_used = self.native.get_memory_used if self.native else lua.get_memory_used
        # Replace the thread's global environment, so that code that inherits it finds only an empty table.
        lua.execute(b"setfenv(0, {})")
        self.garbage_threshold = 0
        """The memory use above which much of it is probably the garbage of a large script."""
        self.set_garbage_threshold(_GARBAGE_MIN)

    def _find_native_libraries(self) -> Any:
        """Return the Lua function that opens the native libraries, or None if they cannot be used."""
        from hashslot.node.native import core

        if core.prepare_native_lua(os.fsencode(lua51.__file__)):
            found = self._lua.execute(b"return (package.loadlib(..., 'hashslot_open_lua'))", os.fsencode(core.__file__))
            if found is not None:
                return found
        log.warning("This build of lupa does not give access to Lua's C API, so scripts take the slow path")
        return None

    def _compile_module(self, name: str) -> Any:
        """Return the compiled `lua/<name>.lua`."""
        return self._lua.compile(read_lua_file(f"{name}.lua"), name="=hashslot")

    def _make_table(self, values: Mapping[str, object]) -> Any:
        """Return a Lua table with the given fields."""
        return self._lua.table_from({name.encode(): value for name, value in values.items()})

    # Loading ----------------------------------------------------------------------------------------------------------

    def _prepare(self, text: bytes) -> bytes:
        """Check the size of the Lua source `text`, and return it with the workarounds of `prepare_source` applied.

        Raises: CompileError if it is too long, or does not fit into Lua's memory.
        """
        if len(text) > limits.SOURCE_MAX:
            raise CompileError(limits.SOURCE_TOO_LONG)
        text = prepare_source(text, keep_callers=self.native is None)
        if not self.has_space(len(text)):
            raise CompileError(limits.OUT_OF_MEMORY)
        return text

    def compile(self, text: bytes) -> tuple[Any, int]:
        """Compile a script. Return an object that keeps it alive, and the index to pass to `run`.

        Raises: CompileError.
        """
        try:
            compiled: tuple[Any, int] | bytes = self._exports[b"compile"](self._prepare(text))
        except lua51.LuaMemoryError:
            raise CompileError(limits.OUT_OF_MEMORY) from None
        if isinstance(compiled, bytes):
            raise CompileError(_decode_message(compiled))
        return compiled

    def load_library(self, text: bytes) -> list[RegisteredFunction]:
        """Run the code of a library, and return the functions that it has registered.

        Raises: CompileError, or RegistrationError if the code fails.
        """
        try:
            ok, *result = self._exports[b"load_library"](self._prepare(text))
        except lua51.LuaError as error:
            raise RegistrationError(_decode_message(self._recover_from(error))) from None
        if not ok:
            raise (CompileError if result[0] else RegistrationError)(_decode_message(result[1]))
        values = [result[0][index] for index in range(1, len(result[0]) + 1)]
        return [RegisteredFunction(*values[start : start + 5]) for start in range(0, len(values), 5)]

    # Running ----------------------------------------------------------------------------------------------------------

    def set_debugger(self, functions: Mapping[str, object]) -> None:
        """Run all later scripts under the debugger whose callbacks are `functions` (see `lua/debugger.lua`).

        An empty mapping removes the debugger.
        """
        self._exports[b"set_debugger"](self._compile_module("debugger") if functions else None, self._make_table(functions))

    def run(self, index: int, protocol: int, count: int, request: Args) -> Outcome | None:
        """Run the script with the given `index` for a client that uses RESP version `protocol`.

        From index 3, `request` holds `count` keys and then the other arguments. Returns None if out of memory.
        """
        if self.native is not None:
            return self.native.run(index, protocol, count, request)
        args = request[3:]
        if not self.has_space(sum(map(len, args)) + 64 * len(args)):
            return None
        outcome: Outcome
        try:
            if len(args) <= _ARGS_ON_STACK:
                outcome = self._run(index, protocol, count, *args)
            else:
                keys, others = self._lua.table_from(args[:count]), self._lua.table_from(args[count:])
                outcome = self._run_with_tables(index, protocol, keys, others)
        except lua51.LuaError as error:
            outcome = self._recover_from(error), None, 0, False
        return outcome

    def _recover_from(self, error: Exception) -> bytes:
        """Reset the Lua sandbox after a limit has raised `error` in the sandbox's own code, and return the error message."""
        self._exports[b"stop"]()
        return LUA_OUT_OF_MEMORY if isinstance(error, MemoryError) else b"ERR Script aborted"

    # Memory -----------------------------------------------------------------------------------------------------------

    def has_space(self, size: int) -> bool:
        """Return whether Lua may hold `size` more bytes, collecting garbage if necessary."""
        if self.get_memory_used() + size > limits.MEMORY_MAX:
            self._collect_once()
        return bool(self.get_memory_used() + size <= limits.MEMORY_MAX)

    def _collect_once(self) -> None:
        """Run one full garbage collection. The collector allocates too, and that must not fail outside Lua code."""
        if self.native is not None:
            self.native.collect_garbage()
        else:
            self._lua.set_max_memory(0)
            self._lua.gccollect()
            self._lua.set_max_memory(limits.ALLOCATION_MAX)

    def collect_garbage(self) -> None:
        """Free everything that earlier scripts have left behind. Call this only between scripts."""
        self._exports[b"clear_arguments"]()
        before = 2 * self.get_memory_used()
        while self.get_memory_used() < before * 0.9:  # Each collection only halves Lua's string table and buffer.
            before = self.get_memory_used()
            self._collect_once()
        self.set_garbage_threshold(2 * self.get_memory_used() + _GARBAGE_MIN)

    def set_garbage_threshold(self, size: int) -> None:
        """Set Lua's memory use, in bytes, above which garbage is collected after a script. The native engine gets it too."""
        self.garbage_threshold = size
        if self.native is not None:
            self.native.set_garbage_threshold(size)
