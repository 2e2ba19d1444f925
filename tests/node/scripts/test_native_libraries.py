"""The libraries written in C give the same bytes as those written in Lua, for generated calls and damaged input.

`HASHSLOT_LUA_EXAMPLES` sets the number of examples per test, and `HASHSLOT_FUZZ_SEED` repeats a run.
"""

import os
import random
from collections.abc import Iterator

import pytest

from hashslot.node.native.choice import NATIVE
from tests.node.scripts import random_calls
from tests.node.scripts.libraries import start_lua
from tests.support.harness import Harness
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")

EXAMPLES = int(os.environ.get("HASHSLOT_LUA_EXAMPLES", "1500"))


@pytest.fixture
def rng() -> random.Random:
    return random.Random(FUZZ_SEED)


@pytest.fixture
def nodes() -> Iterator[list[Harness]]:
    pair = [start_lua(Harness(), kind) for kind in ("c", "lua")]
    yield pair
    for harness in pair:
        harness.node.script_runner.close()


def compare(nodes: list[Harness], script: str, *args: bytes) -> bytes:
    in_c, in_lua = (harness.wire("EVAL", script, 0, *args) for harness in nodes)
    assert in_c == in_lua, (script.removeprefix(random_calls.DESCRIBE), args)
    assert b"Error compiling" not in in_c and b"hashslot:" not in in_c, in_c
    return in_c


@pytest.mark.parametrize("generate", [random_calls.generate_library_call, random_calls.generate_pattern_call])
def test_generated_calls_agree(nodes, rng, generate):
    for _ in range(EXAMPLES):
        compare(nodes, f"{random_calls.DESCRIBE} return report(function() {generate(rng)} end)")


@pytest.mark.parametrize("protocol", [2, 3])
def test_generated_results_give_the_same_reply(nodes, rng, protocol):
    for harness in nodes:
        harness.client.set_protocol(protocol)
    for _ in range(EXAMPLES // 2):
        compare(nodes, f"redis.setresp({rng.choice([2, 3])}) return {random_calls.generate_value(rng)}")


@pytest.mark.parametrize(
    ("generate", "code"),
    [
        (random_calls.generate_json, "local value = cjson.decode(ARGV[1]) return value, {pcall(cjson.encode, value)}"),
        (random_calls.generate_msgpack, "return {cmsgpack.unpack(ARGV[1])}"),
    ],
    ids=["json", "msgpack"],
)
def test_fuzzed_decoders_agree(nodes, rng, generate, code):
    script = f"{random_calls.DESCRIBE} return report(function() {code} end)"
    accepted = sum(b"1=true" in compare(nodes, script, generate(rng))[:30] for _ in range(EXAMPLES))
    assert EXAMPLES / 10 < accepted < EXAMPLES * 0.9


def test_similar_long_strings_stay_unique(nodes, rng):
    """Strings from arguments, decoders and `..` are the same objects, while the collector frees and moves others."""
    script = """
        local seen, wrong, padding = {}, 0, string.rep('z', 400)
        for _, text in ipairs(ARGV) do seen[text] = true end
        for index, text in ipairs(ARGV) do
          local id = text:match('%d+')
          local garbage = cjson.decode('"{' .. id + 1e5 .. padding .. '"')
          if index % 50 == 0 then collectgarbage('step', 20) end
          if not seen['{' .. id .. padding] or cmsgpack.unpack(cmsgpack.pack(text)) ~= text then wrong = wrong + 1 end
          if garbage ~= '{' .. id + 1e5 .. padding then wrong = wrong + 1 end
        end
        return wrong
    """
    for _ in range(max(EXAMPLES // 100, 5)):
        args = [b"{%d%b" % (rng.randrange(100_000, 101_000), b"z" * 400) for _ in range(rng.choice([5, 50, 600]))]
        assert nodes[0].run("EVAL", script, 0, *args) == 0


def test_many_similar_long_strings_are_accepted(nodes):
    """With Lua's own search this takes several minutes, which exceeds the time limit of a test."""
    args = [b'{"id": %d, "text": "%b"}' % (100_000 + number, b"z" * 400) for number in range(200_000)]
    assert nodes[0].node.run(nodes[0].client, [b"EVAL", b"return #ARGV", b"0", *args]) == len(args)
