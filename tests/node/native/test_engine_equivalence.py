"""Random requests, split at random positions, get the same bytes from the Python engine and the native engine.

`random_scripts.py` defines what is sent, and `player.py` what is compared. HASHSLOT_FUZZ_SEED sets the random seed,
HASHSLOT_ENGINE_REQUESTS the minimum number of requests, and HASHSLOT_ENGINE_MINUTES the minimum duration:

    HASHSLOT_ENGINE_REQUESTS=10000000 python -m pytest tests/node/native/test_engine_equivalence.py --timeout 0

The test goes on until every compiled or native handler has completed a request. If the engines differ, it reports the
shortest script on which they do.
"""

import inspect
import os
import time
from ast import literal_eval

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.engine.direct_calls import DirectCall, choose_direct_call
from hashslot.node.protocol import resp
from tests.node.native.engine_pair import REQUESTS, EnginePair, engine_pair
from tests.support.engines.random_scripts import Script, generate_script
from tests.support.seeds import FUZZ_SEED

core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")

BLOCKS_MAX = 500
"""How many more blocks than the Python engine the native engine may retain after ten scripts of a thousand requests.

Python itself retains a few thousand on either.
"""
BYTES_MAX = 200_000
MINUTES = float(os.environ.get("HASHSLOT_ENGINE_MINUTES", "0"))
COVERAGE_REQUESTS_MAX = 400_000
"""Each such handler must have completed one of this many requests. Usually a tenth of them is enough."""
SCRIPTS_PER_CHECK = 10
OBJECTS_MAX = 200
"""How many more objects than the Python engine the native engine may retain, however much it has served:
a few per command.
"""


def test_both_engines_give_the_same_bytes() -> None:
    number = 0
    ends = time.monotonic() + 60 * MINUTES
    with engine_pair() as engines:
        while True:
            for _ in range(SCRIPTS_PER_CHECK):
                script = generate_script(f"{FUZZ_SEED} {number}")
                if engines.is_failing(script):
                    story = f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}, script {number}"
                    pytest.fail(f"{story}:\n{engines.describe_failure(script)}", pytrace=False)
                number += 1
            calls, native_calls = literal_eval(engines.play([("calls", 0, [])], verbose=True)[1][0][0])
            executed = sum(calls.values())
            untested = [name for name in _list_native_commands() if not native_calls.get(name)]
            if executed >= REQUESTS and time.monotonic() >= ends and (not untested or executed > COVERAGE_REQUESTS_MAX):
                break
        plain, native = _measure_leaks(engines)
    print(f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {executed} commands in {number} scripts, {sum(native_calls.values())} native")
    print(f"left: {plain}, natively {native}")
    assert not [name for name in untested if name not in calls], "never generated: add them to request_templates.py"
    assert not untested, "they always left the fast path"
    assert not plain["leaks"] and not native["leaks"]
    assert native["bytes"] == 0 and native["objects"] <= plain["objects"] + OBJECTS_MAX


def test_leak_check_detects_leaked_references() -> None:
    """Under the sanitizers, this prints a report of 399 deliberate leaks per engine."""
    with engine_pair() as engines:
        before, _ = _measure_leaks(engines)
        engines.play([("leak", 2 * OBJECTS_MAX, [])])
        after, _ = _measure_leaks(engines)
    assert after["objects"] > before["objects"] + OBJECTS_MAX
    assert (before["leaks"], after["leaks"]) == ((0, 1) if "asan" in os.environ.get("LD_PRELOAD", "") else (None, None))


def test_multi_key_requests_with_common_prefixes_get_the_same_slot_check() -> None:
    """The native engine decides from a common prefix, where it can, whether keys share a slot."""
    keys = [b"{a}", b"{a}x", b"x{a}", b"{a", b"a", b"{ab}", b"{}{a}", b"{}{a}x", b"{{a}}", b"{{a}x", b"}{a}", b""]
    keys += [b"p" * size + tag for size in (1, 5, 13, 14, 40) for tag in (b"{b}", b"{c}", b"{b}x")]
    requests = [
        request
        for one in keys
        for other in keys
        for request in ([b"MSET", one, other, other, one], *([name, one, other] for name in (b"MGET", b"EXISTS", b"DEL")))
    ]
    many = [b"{b}%d" % number for number in range(1200)]
    requests += [[b"MSET", *many], [b"MGET", *many], [b"MGET", *many, b"{c}"], *[[b"MGET", *many[:99]]] * 40]
    with engine_pair() as engines:
        plain, native = engines.play(
            [("cluster", 1 << 20, []), ("send", 0, list(map(resp.encode_request, requests)))], verbose=True
        )
    assert plain == native and "CROSSSLOT" in plain[0][1] and "{b}1199" in plain[0][1]


def test_zadd_that_adds_nothing_still_applies_a_lowered_limit() -> None:
    requests = [b"ZADD z 1 \0", b"CONFIG SET zset-max-listpack-entries 0", b"ZADD z XX 1 none", b"OBJECT ENCODING z"]
    sent = [resp.encode_request(request.split()) for request in requests]
    with engine_pair() as engines:
        for outputs, errors in engines.play([("standalone", 1 << 20, []), ("send", 0, sent)], verbose=True):
            assert "skiplist" in outputs[1] and not errors


def test_requests_after_quit_are_not_executed() -> None:
    """This holds even while the last replies are held, here until nodes.conf has been written."""
    requests = [b"CLUSTER SETSLOT 11298 IMPORTING " + b"b" * 40, b"QUIT", *[b"INCR s1{b}"] * 40]
    sent = b"".join(resp.encode_request(request.split()) for request in requests)
    with engine_pair() as engines:
        for outputs, errors in engines.play([("cluster", 1 << 20, []), ("send", 0, [sent])], verbose=True):
            assert literal_eval(outputs[1]) == {0: b"+OK\r\n+OK\r\n"} and not errors


@pytest.mark.parametrize("number", range(3))
def test_serving_requests_leaks_no_memory(number: int) -> None:
    """This would detect one leaked reference per hundred requests.

    A leak grows in every round. A table of the interpreter that is resized grows in one, so such a round is repeated.
    """
    script = generate_script(f"{FUZZ_SEED} {number}")
    with engine_pair() as engines:
        after = _measure_memory(engines, script, 10)
        for _ in range(3):
            before, after = after, _measure_memory(engines, script, 10)
            (plain, plain_size), (native, native_size) = [
                (blocks_after - blocks, size_after - size)
                for (blocks, size), (blocks_after, size_after) in zip(before, after, strict=True)
            ]
            if max(plain_size, native_size) < BYTES_MAX:
                break
    story = f"HASHSLOT_FUZZ_SEED={FUZZ_SEED}: {before}, {after}"
    assert plain < 4 * BLOCKS_MAX and native < plain + BLOCKS_MAX, story
    assert max(plain_size, native_size) < BYTES_MAX, story


def _list_native_commands() -> list[str]:
    """Return the commands that run other code on the native engine: a native handler, or a compiled one."""
    direct = [command for command in COMMANDS.iter_with_subcommands() if choose_direct_call(command) is not DirectCall.NEVER]
    compiled = [command.name for command in direct if inspect.isbuiltin(command.handler)]
    compiled.remove("keys")  # The order of its reply differs between the engines, so it is not generated.
    compiled.remove("move")  # It needs the node, so Python completes it (test_coverage.py).
    return [*core.list_native_commands(), *compiled]


def _measure_leaks(engines: EnginePair) -> list[dict[str, int]]:
    return [literal_eval(outputs[0]) for outputs, _ in engines.play([("leaks", 0, [])], verbose=True)]


def _measure_memory(engines: EnginePair, script: Script, times: int) -> list[tuple[int, int]]:
    """Play `script` `times` times and return each engine's allocated blocks and bytes."""
    for _ in range(times):
        engines.play(script)
    return [literal_eval(outputs[0]) for outputs, _ in engines.play([("memory", 0, [])], verbose=True)]
