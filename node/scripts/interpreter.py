"""The embedded Lua interpreter. Performs I/O: reads its own Lua source files, once.

lupa provides Lua 5.1. `lua/sandbox.lua` builds the scripts' environment from functions and plain values only, because a
script could reach every Python object through any one of them.

Memory has two limits. When Lua allocates more than `MEMORY_MAX + MEMORY_RESERVE`, the allocation fails and so does the
script. But if an allocation failed while Python passes a value to Lua, the process would abort. The lower limit
prevents that: a script that holds more than `MEMORY_MAX` gets an error at its next `redis.call` or clock check.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from lupa import lua51

from hashslot.node.engine.errors import CommandError
from hashslot.node.scripts.calls import MEMORY_MAX, OUT_OF_MEMORY

MEMORY_RESERVE = 1 << 30
ARGS_ON_STACK = 1000

Outcome = Any
"""The result of a script: bytes, int, float, bool or None; (bytes, True) for a RESP-encoded reply; or (message, source
or False, line) for an error.
"""

_LUA_DIRECTORY = Path(__file__).parent / "lua"
_LUA_MODULES = ("replies", "random", "bit", "cjson", "cmsgpack", "struct")


def _deny_attribute_access(*_: object) -> None:
    """Reject every attempt by Lua code to read or write an attribute of a Python object."""
    raise AttributeError("scripts cannot access attributes of Python objects")


def _read_lua_source(name: str) -> bytes:
    """Return the contents of `lua/<name>.lua`."""
    return (_LUA_DIRECTORY / f"{name}.lua").read_bytes()


class Interpreter:
    """One sandboxed Lua state. `host` maps names to the Python functions and constants that implement the Lua API."""

    def __init__(self, host: Mapping[str, object]) -> None:
        """Start a sandboxed Lua 5.1 interpreter with a memory limit and Redis's script libraries.

        `host` maps names to the Python functions and constants that implement the `redis` API.
        """
        self._lua = lua = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_handlers=(_deny_attribute_access, _deny_attribute_access),
            max_memory=MEMORY_MAX + MEMORY_RESERVE,
        )
        self.memory_used: Callable[[], int] = lua.get_memory_used
        self.make_table: Callable[[Sequence[object]], object] = lua.table_from
        modules = {module.encode(): lua.compile(_read_lua_source(module), name="=hashslot") for module in _LUA_MODULES}
        functions = lua.table_from({name.encode(): value for name, value in host.items()})
        build = lua.compile(_read_lua_source("sandbox"), name="=hashslot")
        exports = build(functions, lua.table_from(modules))
        self._compile, self.run_on_stack, self._run_on_tables, self._load_library, self._end_loading = exports[:5]
        """`run_on_stack(body, protocol, count, *args)` is `run` for few arguments, without the memory check."""
        self.run_with_reused_tables, self._write_reply, self._set_debugger = exports[5:]
        """`run_with_reused_tables(body, count, *args)` avoids allocating KEYS and ARGV; see `lua/sandbox.lua`."""
        # Replace the thread's global environment, so that code that inherits it finds only an empty table.
        lua.execute(b"setfenv(0, {})")

    def compile(self, text: bytes) -> Any:
        """Compile a script. Return the function to pass to `run`, or the error message as bytes."""
        return self._compile(text)

    def set_debugger(self, functions: Mapping[str, object]) -> None:
        """Run all later scripts under the debugger whose callbacks are `functions` (see `lua/debugger.lua`).

        An empty mapping removes the debugger.
        """
        if functions:
            setup = self._lua.compile(_read_lua_source("debugger"), name="=hashslot")
            self._set_debugger(
                setup, self._lua.table_from({name.encode(): function for name, function in functions.items()})
            )
        else:
            self._set_debugger(None)

    def load_library(self, text: bytes) -> tuple[Any, ...]:
        """Run the code of a library, which registers its functions.

        Returns: on success True, followed by four values per function: name, body, description or False, and flags. On
            failure (False, whether it is a compile error, message).
        """
        try:
            loaded = self._load_library(text)
        except lua51.LuaError as error:
            self._end_loading()
            return False, False, str(error).partition("\n")[0].encode()
        return loaded if type(loaded) is tuple else (loaded,)

    def encode_reply(self, value: object, protocol: int) -> bytes | None:
        """Encode a Lua table or userdata as a reply in RESP version `protocol`. Return None for any other `value`."""
        return self._write_reply(value, protocol) if lua51.lua_type(value) in ("table", "userdata") else None

    def convert_exception(self, error: Exception) -> Outcome:
        """Return the Python exception `error` that ended a script as the (message, source, line) tuple of a Lua error.

        The source is False and the line is 0, which mean unknown.
        """
        text = OUT_OF_MEMORY if isinstance(error, MemoryError) else str(error).partition("\n")[0].encode()
        return text, False, 0

    def is_out_of_memory(self) -> bool:
        """Return whether Lua holds more than `MEMORY_MAX` bytes even after a garbage collection."""
        if self.memory_used() <= MEMORY_MAX:
            return False
        self._lua.gccollect()
        return self.memory_used() > MEMORY_MAX

    def collect_garbage(self) -> None:
        """Run a full Lua garbage collection."""
        self._lua.gccollect()

    def run(self, body: Any, protocol: int, count: int, args: Sequence[bytes]) -> Outcome:
        """Run the compiled script `body` and return its result.

        The first `count` of `args` are KEYS and the rest are ARGV. `protocol` is the RESP version of the client.

        Returns: a plain value, (RESP bytes, True) for a table, or (message, source, line) if the script raised an
            error.

        Raises: CommandError if the script was killed or ran out of memory.
        """
        try:
            if len(args) <= ARGS_ON_STACK:
                outcome = self.run_on_stack(body, protocol, count, *args)
            else:
                outcome = self._run_on_tables(body, protocol, self.make_table(args[:count]), self.make_table(args[count:]))
        except lua51.LuaError as error:
            raise CommandError(self.convert_exception(error)[0].decode("utf-8", "replace")) from None
        if self.memory_used() > MEMORY_MAX:
            self._lua.gccollect()
        return outcome
