"""The Lua debugger in process: what it rejects, and that it leaves no state behind.

Its output is compared with real servers in `tests/system/oracle/test_debugger.py`.
"""

import pytest

from hashslot.node.scripts.debugger import HELP, INPUT_BUFFER_MAX
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.debug_client import DebugClient
from tests.support.harness import Harness

SCRIPT = "redis.call('set', 'k', 1)\nreturn redis.breakpoint()"


@pytest.fixture
def redis() -> Harness:
    return Harness()


def test_script_debug_selects_forked_sync_or_no_debugging(redis: Harness) -> None:
    client = DebugClient(redis)
    for mode, apart in (("YES", True), ("sync", False)):
        client.run_session([["c"], ["c"]], "EVAL", SCRIPT, 0, mode=mode)
        assert client.apart is apart
    assert client.run_session([], "EVAL", SCRIPT, 0, mode="no") == b"$-1\r\n"
    assert not redis.client.slow_path_flags
    assert redis.error("SCRIPT", "DEBUG", "maybe") == "ERR Use SCRIPT DEBUG YES/SYNC/NO"


def test_evalsha_and_transactions_cannot_be_debugged(redis: Harness) -> None:
    redis.run("SCRIPT", "DEBUG", "YES")
    assert redis.error("EVALSHA", "0" * 40, 0) == "ERR Please use EVAL instead of EVALSHA for debugging"
    assert redis.error("EVALSHA_RO", "0", 0) == "NOSCRIPT No matching script. Please use EVAL."
    redis.run("MULTI")
    assert "Cannot debug a script inside MULTI" in redis.error("EVAL", SCRIPT, 0)
    assert redis.error("EXEC").startswith("EXECABORT")
    redis.run("MULTI")
    redis.run("SCRIPT", "DEBUG", "NO")
    assert str(redis.run("EXEC")) == "[CommandError('ERR SCRIPT DEBUG must be called outside a pipeline')]"


def test_functions_run_without_the_debugger(redis: Harness) -> None:
    redis.run("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 5 end)")
    redis.run("SCRIPT", "DEBUG", "YES")
    assert redis.run("FCALL", "f", 0) == 5


def test_debugging_is_rejected_on_a_system_without_fork(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr("os.fork")
    assert "has no fork" in redis.error("SCRIPT", "DEBUG", "YES")
    assert redis.run("SCRIPT", "DEBUG", "NO") == "OK"


def test_forked_session_does_not_propagate(redis: Harness) -> None:
    replication, script = redis.node.replication, "redis.call('set', 'k', 'v')"
    replication.open_backlog()
    DebugClient(redis).run_session([["c"]], "EVAL", script, 0)
    assert redis.run("GET", "k") == b"v" and replication.offset == 0
    DebugClient(redis).run_session([["c"]], "EVAL", script, 0, mode="sync")
    assert replication.offset > 0


def test_help_lists_every_command(redis: Harness) -> None:
    output = DebugClient(redis).run_session([["HELP"], ["h"]], "EVAL", SCRIPT, 0)
    assert output.count(HELP.replace(b"\n", b"\r\n+")) == 2


def test_commands_may_be_fragmented_or_inline(redis: Harness) -> None:
    output = DebugClient(redis).run_session(
        [b"*1\r\n$1", b"\r\ns\r\n*1\r\n", b"$1\r\np\r\n\r\nlist 1 0\r\nc\r\n"], "EVAL", SCRIPT, 0
    )
    assert b"+No local variables in the current context.\r\n*1\r\n+   1   redis.call(" in output
    assert output.endswith(b"*1\r\n+<endsession>\r\n:1\r\n")


@pytest.mark.parametrize(
    ("sent", "error"),
    [
        (b"*1\r\n+s\r\n", b"protocol error"),
        (b"*1\r\n$%d\r\n" % INPUT_BUFFER_MAX + b"x" * INPUT_BUFFER_MAX, b"max client buffer reached"),
    ],
    ids=["no word", "too long"],
)
def test_protocol_error_ends_the_script(redis: Harness, sent: bytes, error: bytes) -> None:
    assert b"\r\n-ERR %b script: " % error in DebugClient(redis).run_session([sent], "EVAL", SCRIPT, 0)


def test_infinite_loop_stops_at_the_timeout() -> None:
    redis = Harness(settings={"busy-reply-threshold": "1"})
    output = DebugClient(redis).run_session([["c"], ["a"]], "EVAL", "while true do\nend", 0)
    assert b"stop reason = timeout reached, infinite loop?" in output
    output = DebugClient(redis).run_session([["c"]], "EVAL", "while true do\nend", 0)
    assert b"-ERR timeout during Lua debugging with client closing connection script: " in output


def test_time_advances_while_the_script_is_stopped(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis.io, "clock_ms", lambda: redis.advance(60))
    commands = [["r", "set", "k", "v", "px", 100], ["s"], ["r", "get", "k"], ["s"], ["r", "get", "k"], ["c"]]
    output = DebugClient(redis).run_session(commands, "EVAL", "local a = 1\nlocal b = 2\nreturn 1", 0)
    assert output.count(b'+<reply> "v"\r\n') == output.count(b"+<reply> NULL\r\n") == 1


def test_evaluated_code_has_a_time_limit() -> None:
    redis = Harness(settings={"busy-reply-threshold": "1"})
    output = DebugClient(redis).run_session(
        [["e", "while true do pcall(function() while true do end end) end"]], "EVAL", SCRIPT, 0
    )
    assert b"+<error> evaluation timed out\r\n" in output


def test_debugger_leaves_no_state_for_the_next_script(redis: Harness) -> None:
    DebugClient(redis).run_session([["b", "1", "2"], ["c"]], "EVAL", SCRIPT, 0)
    redis.run("SCRIPT", "DEBUG", "NO")
    assert not redis.client.slow_path_flags & SlowPathFlags.DEBUGGED
    assert redis.wire("EVAL", "return tostring(redis.breakpoint()) .. select('#', redis.debug(1))", 0) == b"$6\r\nfalse0\r\n"


def test_evaluated_code_runs_in_the_sandbox(redis: Harness) -> None:
    output = DebugClient(redis).run_session([["e", "debug"], ["e", "os.execute"], ["e", "\x1bLua"]], "EVAL", SCRIPT, 0)
    assert b"nonexistent global variable 'debug'" in output
    assert b"+<retval> nil\r\n" in output
    assert b"+<error> " in output.rpartition(b"+<retval>")[2]
