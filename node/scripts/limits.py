"""The limits of a script. `native/lua/` repeats those that it enforces."""

from typing import Final

from hashslot.node.native.boundary import shared_constant

MEMORY_MAX: Final = shared_constant("LUA_MEMORY_MAX", 512 << 20)
"""The most that Lua may hold after a garbage collection. It is checked every few thousand instructions, and before each call
to Python. It also bounds a reply, and the arguments of a command.
"""

ALLOCATION_MAX: Final = shared_constant("LUA_ALLOCATION_MAX", 768 << 20)
"""The most that Lua may hold at any moment, garbage included. An allocation beyond it fails.

Lua 5.1 does not collect garbage before it gives up, and lupa aborts the process if an allocation fails while Python passes
a value to Lua. The distance from `MEMORY_MAX` is the reserve for both.
"""

SOURCE_MAX: Final = 64 << 20
"""The longest source of a script or library. Compiling cannot be interrupted."""

SHARED_VALUES_MAX: Final = 1_000_000
"""How many more values than Lua's memory could hold may be encoded into a reply, JSON or MessagePack.

A few small tables that refer to each other twice would otherwise expand without bound.
"""

SHIFT_MAX: Final = 1 << 25
"""The most elements that one call of the `table` library may move or visit. No table without gaps can be longer."""

RESULTS_MAX: Final = 7990
"""The most values that `struct` and `cmsgpack` unpack at once. Lua gives a C function a stack of 8,000 values."""

OUT_OF_MEMORY: Final = f"ERR not enough memory: a script may use at most {MEMORY_MAX >> 20} MB"
SOURCE_TOO_LONG: Final = f"the source of a script may be at most {SOURCE_MAX >> 20} MB long"
