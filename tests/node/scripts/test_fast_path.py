"""Scripts that the native engine starts: they stay on the fast path, and can still be suspended and killed."""

import hashlib
from collections.abc import Iterator
from unittest.mock import patch

import pytest

from hashslot.node.scripts.runner import ScriptRunner
from tests.support.engines.connections import ClientConnection, ServedNode

LOOP = "local function add(i) return redis.call('hincrby', KEYS[1], 'f', i) end for i = 1, 9 do add(i) end return add(0)"
SLOW = "for i = 1, 2e6 do local x = i end"


class ScriptNode(ServedNode):
    """A native node on which a script is suspended as soon as it polls for the second time."""

    def __init__(self) -> None:
        super().__init__(native=True, settings={"busy-reply-threshold": "1"})
        io = self.harness.io
        io.ticks_ns = iter(range(0, 1 << 62, 1_000_000)).__next__  # type: ignore[method-assign]
        self.client, self.other = self.connect(), self.connect()

    def load(self, script: str) -> str:
        self.client.execute(["SCRIPT", "LOAD", script])
        return hashlib.sha1(script.encode()).hexdigest()

    def finish_script(self, client: ClientConnection) -> bytes:
        """Run the suspended script to its end, and return the replies of `client`."""
        callbacks = self.harness.io.pending_callbacks
        while callbacks:
            callbacks.pop(0)()
        self.run_pending()
        return client.take()


@pytest.fixture
def served() -> Iterator[ScriptNode]:
    node = ScriptNode()
    yield node
    node.client.close()
    node.other.close()
    node.node.script_runner.close()


def test_every_form_runs_without_python(served):
    reader = "return cjson.encode(cmsgpack.unpack(cmsgpack.pack({redis.call('hget', KEYS[1], 'f'):match('%d')})))"
    library = f"""#!lua name=l
        redis.register_function('Add', function(KEYS) {LOOP} end)
        redis.register_function{{function_name = 'read', callback = function(KEYS) {reader} end, flags = {{'no-writes'}}}}"""
    served.client.execute(["FUNCTION", "LOAD", library])
    writes = [["EVAL", LOOP], ["EVALSHA", served.load(LOOP)], ["FCALL", "aDD"]]
    reads = [["EVAL_RO", reader], ["EVALSHA_RO", served.load(reader)], ["FCALL_RO", "read"]]
    with patch.object(ScriptRunner, "run") as run, patch.object(ScriptRunner, "enter_from_native") as enter:
        replies = served.client.execute(*([*request, "1", "h"] for request in writes + reads))
    assert replies == b":45\r\n:90\r\n:135\r\n" + b'$5\r\n["1"]\r\n' * 3
    assert not run.called and not enter.called


def test_numbers_as_arguments_stay_on_the_fast_path(served):
    calls = "redis.call('incrby', 'n', 1) redis.call('expire', 'n', 60) redis.call('sadd', 's', 1.5) redis.call('time')"
    with patch.object(ScriptRunner, "run") as run, patch.object(ScriptRunner, "enter_from_native") as enter:
        assert served.client.execute(["EVAL", calls, "0"], "SMEMBERS s") == b"$-1\r\n*1\r\n$3\r\n1.5\r\n"
    assert not run.called and not enter.called


def test_new_script_is_compiled_and_then_runs_natively(served):
    with patch.object(ScriptRunner, "run") as run:
        assert served.client.execute(["EVAL", LOOP, "1", "h"]) == b":45\r\n"
    assert not run.called
    assert served.client.execute(["EVAL", "x x", "0"]).startswith(b"-ERR Error compiling script")


def test_script_continues_natively_after_a_command_in_python(served):
    name = served.load("redis.call('select', 2) redis.call('set', 'k', 1) return redis.call('incr', 'k')")
    assert served.client.execute("CONFIG RESETSTAT") == b"+OK\r\n"  # All nodes in a process share the counters.
    assert served.client.execute(f"EVALSHA {name} 0", "GET k", "SELECT 2", "GET k") == b":2\r\n$-1\r\n+OK\r\n$1\r\n2\r\n"
    assert b"slowpath_incr" not in served.client.execute("INFO slowpath")


@pytest.mark.parametrize("script", ["while true do pcall(error) end", "return ('a'):rep(60):find(('a*'):rep(30) .. 'b')"])
def test_slow_script_can_be_killed(served, script):
    assert served.client.execute(f"EVALSHA {served.load(script)} 0", "PING") == b""
    assert served.other.execute("GET k").startswith(b"-BUSY")
    assert served.other.execute("SCRIPT KILL") == b"+OK\r\n"
    error, pong = served.finish_script(served.client).splitlines()
    assert error.startswith(b"-ERR Script killed by user") and pong == b"+PONG"
    assert served.client.execute(f"EVALSHA {served.load(LOOP)} 1 h") == b":45\r\n"


def test_slow_script_that_has_written_finishes_inside_its_transaction(served):
    name = served.load(f"redis.call('incr', KEYS[1]) {SLOW} return {{redis.call('incr', KEYS[1]), ARGV[1]}}")
    queued = served.client.execute("MULTI", "SET k 1", f"EVALSHA {name} 1 k x", "INCR k", "EXEC", "GET k")
    assert queued == b"+OK\r\n" + b"+QUEUED\r\n" * 3
    assert served.other.execute("SCRIPT KILL").startswith(b"-UNKILLABLE")
    assert served.finish_script(served.client) == b"*3\r\n+OK\r\n*2\r\n:3\r\n$1\r\nx\r\n:4\r\n$1\r\n4\r\n"


def test_suspended_script_stays_on_the_fast_path_and_is_propagated_as_one_transaction(served):
    replication = served.node.replication
    replication.open_backlog()
    name = served.load(f"redis.call('incr', 'a') {SLOW} redis.call('incr', 'b') {SLOW} return redis.call('incr', 'c')")
    assert served.client.execute("CONFIG RESETSTAT", f"EVALSHA {name} 0") == b"+OK\r\n"
    assert served.finish_script(served.client) == b":1\r\n"
    assert b"slowpath_incr" not in served.other.execute("INFO slowpath")
    stream = [line for line in replication.backlog.read_from(1).split() if line[:1] not in b"*$"]
    assert b" ".join(stream) == b"SELECT 0 MULTI incr a incr b incr c EXEC"


def test_script_that_hides_slow_work_is_stopped(served):
    name = served.load("return string['fi' .. 'nd'](('a'):rep(60), ('a*'):rep(30) .. 'b')")
    assert b"may compute for at most 5 s" in served.client.execute(f"EVALSHA {name} 0")


def test_flushed_scripts_and_functions_are_not_run(served):
    name = served.load("return 1")
    served.client.execute(["FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 2 end)"])
    assert served.client.execute(f"EVALSHA {name} 0", "FCALL f 0") == b":1\r\n:2\r\n"
    replies = served.client.execute("SCRIPT FLUSH", "FUNCTION FLUSH", f"EVALSHA {name} 0", "FCALL f 0").splitlines()
    assert [reply[:9] for reply in replies[2:]] == [b"-NOSCRIPT", b"-ERR Func"]


def test_time_stands_still_in_a_script_although_it_enters_python(served):
    name = served.load("local a = redis.call('time') redis.call('info') return redis.call('time')[2] == a[2]")
    served.client.execute("TIME")
    assert served.client.execute(f"EVALSHA {name} 0") == b":1\r\n"


def test_script_gets_the_members_of_an_unsorted_set_in_order(served):
    name = served.load("return redis.call('sort', 's', 'by', 'nosort', 'limit', 0, 2)")
    served.client.execute("SADD s " + " ".join(f"m{number}" for number in range(200, 0, -1)))
    assert served.client.execute(f"EVALSHA {name} 0") == b"*2\r\n$2\r\nm1\r\n$3\r\nm10\r\n"
