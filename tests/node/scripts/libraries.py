"""Start a node's Lua with the libraries written in C or with those written in Lua."""

from unittest.mock import patch

from hashslot.node.native.choice import NATIVE
from tests.support.harness import Harness

LIBRARY_KINDS = ("c", "lua") if NATIVE else ("lua",)


def start_lua[AnyHarness: Harness](harness: AnyHarness, kind: str) -> AnyHarness:
    """Start Lua on `harness` and return it. The native engine falls back to the kind "lua" without Lua's C API."""
    runner = harness.node.script_runner
    if NATIVE and kind == "lua":
        with patch("hashslot.node.native.core.prepare_native_lua", return_value=False):
            assert runner.interpreter.native is None
    assert (runner.interpreter.native is not None) == (kind == "c")
    return harness
