"""The debugger of scripts, in process: what it refuses, and that nothing of it is left behind.

What it says is compared in `tests/oracle/test_debugger.py`.
"""

from __future__ import annotations

import pytest

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.scripts.debugger import HELP, INPUT_BUFFER_MAX
from tests.commands.harness import Harness
from tests.scripts.debug_client import DebugClient

SCRIPT = "redis.call('set', 'k', 1)\nreturn redis.breakpoint()"


@pytest.fixture
def redis() -> Harness:
    return Harness()


def test_modes(redis: Harness) -> None:
    client = DebugClient(redis)
    for mode, apart in (("YES", True), ("sync", False)):
        client.run_session([["c"], ["c"]], "EVAL", SCRIPT, 0, mode=mode)
        assert client.apart is apart
    assert client.run_session([], "EVAL", SCRIPT, 0, mode="no") == b"$-1\r\n"
    assert not redis.client.slow_path_flags
    assert redis.error("SCRIPT", "DEBUG", "maybe") == "ERR Use SCRIPT DEBUG YES/SYNC/NO"


def test_what_can_not_be_debugged(redis: Harness) -> None:
    redis.run("SCRIPT", "DEBUG", "YES")
    assert redis.error("EVALSHA", "0" * 40, 0) == "ERR Please use EVAL instead of EVALSHA for debugging"
    assert redis.error("EVALSHA_RO", "0", 0) == "NOSCRIPT No matching script. Please use EVAL."
    redis.run("MULTI")
    assert "can not be debugged within MULTI" in redis.error("EVAL", SCRIPT, 0)
    assert redis.error("EXEC").startswith("EXECABORT")
    redis.run("MULTI")
    redis.run("SCRIPT", "DEBUG", "NO")
    assert str(redis.run("EXEC")) == "[CommandError('ERR SCRIPT DEBUG must be called outside a pipeline')]"


def test_functions_run_as_ever(redis: Harness) -> None:
    redis.run("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 5 end)")
    redis.run("SCRIPT", "DEBUG", "YES")
    assert redis.run("FCALL", "f", 0) == 5


def test_a_system_without_fork(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("os.fork")
    assert "has no fork" in redis.error("SCRIPT", "DEBUG", "YES")
    assert redis.run("SCRIPT", "DEBUG", "NO") == "OK"


def test_replicas_and_files_hear_nothing_of_a_copy(redis: Harness) -> None:
    redis.node.replication.is_feeding = True
    DebugClient(redis).run_session([["c"], ["c"]], "EVAL", SCRIPT, 0)
    assert not redis.node.replication.is_feeding


def test_help_names_each_word(redis: Harness) -> None:
    heard = DebugClient(redis).run_session([["HELP"], ["h"]], "EVAL", SCRIPT, 0)
    assert heard.count(HELP.replace(b"\n", b"\r\n+")) == 2


def test_words_may_come_in_any_pieces_or_as_lines(redis: Harness) -> None:
    heard = DebugClient(redis).run_session(
        [b"*1\r\n$1", b"\r\ns\r\n*1\r\n", b"$1\r\np\r\n\r\nlist 1 0\r\nc\r\n"], "EVAL", SCRIPT, 0
    )
    assert b"+No local variables in the current context.\r\n*1\r\n+   1   redis.call(" in heard
    assert heard.endswith(b"*1\r\n+<endsession>\r\n:1\r\n")


@pytest.mark.parametrize(
    ("sent", "error"),
    [
        (b"*1\r\n+s\r\n", b"protocol error"),
        (b"*1\r\n$%d\r\n" % INPUT_BUFFER_MAX + b"x" * INPUT_BUFFER_MAX, b"max client buffer reached"),
    ],
    ids=["no word", "too long"],
)
def test_what_is_no_word_ends_the_script(redis: Harness, sent: bytes, error: bytes) -> None:
    assert b"\r\n-ERR %b script: " % error in DebugClient(redis).run_session([sent], "EVAL", SCRIPT, 0)


def test_an_endless_script_stops() -> None:
    redis = Harness(settings={"busy-reply-threshold": "1"})
    heard = DebugClient(redis).run_session([["c"], ["a"]], "EVAL", "while true do\nend", 0)
    assert b"stop reason = timeout reached, infinite loop?" in heard
    heard = DebugClient(redis).run_session([["c"]], "EVAL", "while true do\nend", 0)
    assert b"-ERR timeout during Lua debugging with client closing connection script: " in heard


def test_time_goes_on_while_the_client_thinks(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis.io, "clock_ms", lambda: redis.advance(60))
    words = [["r", "set", "k", "v", "px", 100], ["s"], ["r", "get", "k"], ["s"], ["r", "get", "k"], ["c"]]
    heard = DebugClient(redis).run_session(words, "EVAL", "local a = 1\nlocal b = 2\nreturn 1", 0)
    assert heard.count(b'+<reply> "v"\r\n') == heard.count(b"+<reply> NULL\r\n") == 1


def test_code_that_is_tried_out_ends() -> None:
    redis = Harness(settings={"busy-reply-threshold": "1"})
    heard = DebugClient(redis).run_session(
        [["e", "while true do pcall(function() while true do end end) end"]], "EVAL", SCRIPT, 0
    )
    assert b"+<error> this takes too long\r\n" in heard


def test_the_next_script_knows_nothing_of_it(redis: Harness) -> None:
    DebugClient(redis).run_session([["b", "1", "2"], ["c"]], "EVAL", SCRIPT, 0)
    redis.run("SCRIPT", "DEBUG", "NO")
    assert not redis.client.slow_path_flags & SlowPathFlags.DEBUGGED
    assert redis.wire("EVAL", "return tostring(redis.breakpoint()) .. select('#', redis.debug(1))", 0) == b"$6\r\nfalse0\r\n"


def test_code_that_is_tried_out_sees_what_scripts_see(redis: Harness) -> None:
    heard = DebugClient(redis).run_session([["e", "debug"], ["e", "os.execute"], ["e", "\x1bLua"]], "EVAL", SCRIPT, 0)
    assert b"nonexistent global variable 'debug'" in heard
    assert b"+<retval> nil\r\n" in heard
    assert b"+<error> " in heard.rpartition(b"+<retval>")[2]
