"""The string.format and tonumber for systems with a 32-bit `long` agree with Lua's own on a system with a 64-bit one."""

import itertools
import platform
from collections.abc import Iterator
from unittest.mock import patch

import pytest

from hashslot.node.scripts import interpreter
from tests.node.scripts.libraries import start_lua
from tests.support.harness import Harness

pytestmark = pytest.mark.skipif(platform.machine() != "x86_64", reason="other processors convert large numbers differently")

NUMBERS = "0, -0.5, 1, -1, 255.9, 2^31, -2^31 - 1, 1700000000000, 2^53 + 2, -2^63, 2^63, 2^64 - 2^11, 2^64, -1e30, 0/0, '12'"


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Harness]]:
    """A node with Lua's own functions, and one with their replacements."""
    with patch.dict(interpreter._CONSTANTS, LONG_BITS=32):
        replaced = start_lua(Harness(), "lua")
    pair = [start_lua(Harness(), "lua"), replaced]
    yield pair
    for harness in pair:
        harness.node.script_runner.close()


def compare(nodes: list[Harness], script: str, *args: object) -> None:
    original, replaced = (harness.wire("EVAL", script, 0, *args) for harness in nodes)
    assert replaced == original, (script, args)


def test_only_a_short_long_replaces_the_functions(nodes):
    is_written_in_lua = "return {(pcall(string.dump, string.format)), (pcall(string.dump, tonumber))}"
    assert [harness.wire("EVAL", is_written_in_lua, 0) for harness in nodes] == [
        b"*2\r\n$-1\r\n$-1\r\n",
        b"*2\r\n:1\r\n:1\r\n",
    ]


@pytest.mark.parametrize("letter", "diouxX")
def test_integer_conversions_agree_for_all_flags_widths_and_precisions(nodes, letter):
    script = f"local out = {{}} for i, n in ipairs({{{NUMBERS}}}) do out[i] = string.format(ARGV[1], n) end return out"
    all_flags = ("", "-", "+", " ", "#", "0", "-0", "+ 0", "#0", "-#")
    for flags, width, precision in itertools.product(all_flags, ("", "3", "25"), ("", ".", ".1", ".24", ".99")):
        compare(nodes, script, f"<%{flags}{width}{precision}{letter}>")


@pytest.mark.parametrize(
    "arguments",
    [
        "'%d%% %s %5.1f %q %c %x', 2^40, 'a', 0.25, 'b', 65, 2^33", "12", "", "nil", "{}", "'%d'", "'%d %d', 1", "'%d', nil",
        "'%s %d', 'a', {}", "'%d', 'x'", "'%s', {}", "'%y', 1", "'%', 1", "'%ld', 1", "'%100d', 1", "'%.100d', 1",
        "'%------d', 1", "'%5%', 1", "'a\\0%d', 2^40",
    ],
)  # fmt: skip
def test_format_agrees_for_other_conversions_and_errors(nodes, arguments):
    compare(nodes, f"return string.format({arguments})")
    compare(nodes, f"return {{pcall(string.format, {arguments})}}")


def test_format_as_a_method_counts_its_arguments_without_the_string(nodes):
    compare(nodes, "return {('%d'):format(2^40)}")
    compare(nodes, "return {('%d'):format({})}")


@pytest.mark.parametrize("base", [2, 8, 10, 16, 36])
def test_tonumber_agrees_in_each_base(nodes, base):
    script = "local n = tonumber(ARGV[1], ARGV[2]) return n and string.format('%.17g', n)"
    texts = [
        "",
        " ",
        "0",
        "-0",
        "-1",
        "+7",
        "- 1",
        " 11\t",
        "1 1",
        "1.5",
        "12\0x",
        "0x",
        "0xFf",
        "0x0x1",
        "zZzzzzzz",
        "1" * 64,
    ]
    texts += ["1" * 65, "z" * 300, "f" * 10, "f" * 16, "-" + "f" * 16, "-1" + "0" * 16, "20000000000001", "-100000000"]
    for text in texts:
        compare(nodes, script, text, base)


@pytest.mark.parametrize(
    "arguments", ["", "nil", "{}", "'1e3'", "11, 2", "nil, 16", "{}, 16", "'1', 1", "'1', 37", "'1', {}"]
)
def test_tonumber_agrees_for_other_arguments_and_errors(nodes, arguments):
    compare(nodes, f"return tonumber({arguments})")
