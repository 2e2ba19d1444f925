"""The Lua that scripts run in. I/O: it reads its own sources, once.

lupa gives Lua 5.1. What scripts see is built by `lua/sandbox.lua`, from functions and plain values alone: an object of
Python in a script's hands would lead to all others.

Memory is bounded in two steps. Where Lua asks for more than `MEMORY_MAX + RESERVE`, its request fails, and the script with
it. But Python hands values to Lua where a failure would end the process: therefore nobody gets that far on the way there.
A script that holds more than `MEMORY_MAX` is told so at its next call or look at the clock.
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
"""bytes, int, float, bool or None as they are; (bytes, True) for an encoded reply; (text, source or False, line) for an
error."""

_LUA_DIRECTORY = Path(__file__).parent / "lua"
_LUA_MODULES = ("replies", "random", "bit", "cjson", "cmsgpack", "struct")


def _deny_attribute_access(*_: object) -> None:
    raise AttributeError("scripts have no objects")


def _read_lua_source(name: str) -> bytes:
    return (_LUA_DIRECTORY / f"{name}.lua").read_bytes()


class Interpreter:
    """One state of Lua with what scripts may reach. host: the functions of Python behind the API, by name."""

    def __init__(self, host: Mapping[str, object]) -> None:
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
        parts = {part.encode(): lua.compile(_read_lua_source(part), name="=hashslot") for part in _LUA_MODULES}
        functions = lua.table_from({name.encode(): value for name, value in host.items()})
        build = lua.compile(_read_lua_source("sandbox"), name="=hashslot")
        built = build(functions, lua.table_from(parts))
        self._compile, self.run_on_stack, self._run_on_tables, self._load_library, self._end_loading = built[:5]
        """`run_few(body, protocol, count, *args)` is what `run` does, for few arguments and without looking at memory."""
        self.run_with_reused_tables, self._write_reply, self._set_debugger = built[5:]
        """`run_plain(body, count, *args)`: see `lua/sandbox.lua`."""
        # What Lua itself looks up for whoever calls it is found in an empty table from here on.
        lua.execute(b"setfenv(0, {})")

    def compile(self, text: bytes) -> Any:
        """A script as something to `run`, or bytes that say what is wrong with it."""
        return self._compile(text)

    def set_debugger(self, functions: Mapping[str, object]) -> None:
        """Let scripts run under a debugger from here on, whose functions these are (`lua/debugger.lua`); without any when
        there are none."""
        if functions:
            begin = self._lua.compile(_read_lua_source("debugger"), name="=hashslot")
            self._set_debugger(begin, self._lua.table_from({name.encode(): one for name, one in functions.items()}))
        else:
            self._set_debugger(None)

    def load_library(self, text: bytes) -> tuple[Any, ...]:
        """Run the text of a library, which registers its functions.

        (True, and for each its name, body, description or False, flags), or (False, whether it is no Lua, what is wrong).
        """
        try:
            loaded = self._load_library(text)
        except lua51.LuaError as error:
            self._end_loading()
            return False, False, str(error).partition("\n")[0].encode()
        return loaded if type(loaded) is tuple else (loaded,)

    def encode_reply(self, value: object, protocol: int) -> bytes | None:
        """The reply that a table of Lua stands for; None for what has no reply, such as a function."""
        return self._write_reply(value, protocol) if lua51.lua_type(value) in ("table", "userdata") else None

    def convert_exception(self, error: Exception) -> Outcome:
        """The outcome of a script that ended by this exception."""
        text = OUT_OF_MEMORY if isinstance(error, MemoryError) else str(error).partition("\n")[0].encode()
        return text, False, 0

    def is_out_of_memory(self) -> bool:
        """Whether scripts hold more than they may."""
        if self.memory_used() <= MEMORY_MAX:
            return False
        self._lua.gccollect()
        return self.memory_used() > MEMORY_MAX

    def collect_garbage(self) -> None:
        """Free what nothing refers to."""
        self._lua.gccollect()

    def run(self, body: Any, protocol: int, count: int, args: Sequence[bytes]) -> Outcome:
        """Run a script. count: of the keys, which come first. protocol: of the client that gets the reply.

        CommandError when it ends without an outcome: it was killed, or had no memory left.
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
