"""Slow scripts: other clients get BUSY, nothing else changes, and the script can be killed."""

import pytest

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client
from tests.node.scripts.libraries import start_lua
from tests.support.harness import Harness, encode_argument
from tests.support.oracle.oracle import PropagationRecorder

FOREVER = "while true do end"
SLOW = "for i = 1, 2e6 do local x = i end"


class FastClockHarness(Harness):
    """A node whose clock advances a millisecond per reading, with a `busy-reply-threshold` of one millisecond."""

    def __init__(self, *, clustered: bool = False, **settings: str) -> None:
        super().__init__(settings={"busy-reply-threshold": "1", **settings}, clustered=clustered)
        self.ticks = 0
        self.io.ticks_ns = self._advance_ticks  # type: ignore[method-assign]
        self.other = self.connect()

    def _advance_ticks(self) -> int:
        self.ticks += 1_000_000
        return self.ticks

    def start(self, *request: object, client: Client | None = None) -> Deferred:
        """Run a request that must be suspended, and return its deferred reply."""
        reply = self.node.run(client or self.client, [encode_argument(arg) for arg in request])
        assert isinstance(reply, Deferred), reply
        assert not reply.ready
        return reply

    def run_as_other(self, *request: object) -> Reply:
        """Run a request as another client, and return its reply or the text of its error."""
        reply = self.node.run(self.other, [encode_argument(arg) for arg in request])
        return reply.text if isinstance(reply, CommandError) else reply

    def run_loop_iteration(self) -> None:
        """Run the callbacks of one event-loop iteration."""
        callbacks, self.io.pending_callbacks[:] = list(self.io.pending_callbacks), []
        for action in callbacks:
            action()

    def finish(self, reply: Deferred) -> Reply:
        while not reply.ready:
            self.run_loop_iteration()
        return reply.value.text if isinstance(reply.value, CommandError) else reply.value


@pytest.fixture
def redis(libraries: str) -> FastClockHarness:
    return start_lua(FastClockHarness(), libraries)


def test_other_clients_get_busy_while_the_script_continues(redis: FastClockHarness) -> None:
    reply = redis.start("EVAL", f"redis.call('set', 'k', 1) {SLOW} return redis.call('incr', 'k')", 0)
    iterations = 0
    while not reply.ready:
        assert redis.run_as_other("GET", "k").startswith(
            "BUSY Redis is busy running a script. You can only call SCRIPT KILL"
        )
        redis.run_loop_iteration()
        iterations += 1
    assert iterations > 2
    assert reply.value == 2
    assert redis.run_as_other("GET", "k") == b"2"


def test_a_short_script_is_not_interrupted(redis: FastClockHarness) -> None:
    assert redis.run("EVAL", "local n = 0 for i = 1, 100 do n = n + i end return n", 0) == 5050


def test_zero_threshold_disables_suspension() -> None:
    redis = FastClockHarness(**{"busy-reply-threshold": "0"})
    assert redis.run("EVAL", f"{SLOW} return 1", 0) == 1


@pytest.mark.parametrize(
    "script",
    [
        FOREVER,
        f"pcall(function() {FOREVER} end) {FOREVER}",
        f"while true do pcall(function() {FOREVER} end) end",
        f"while true do xpcall(function() {FOREVER} end, function() {FOREVER} end) end",
        f"while true do coroutine.wrap(function() {FOREVER} end)() end",
        f"while true do pcall(coroutine.wrap(function() {FOREVER} end)) end",
        f"while true do coroutine.resume(coroutine.create(function() {FOREVER} end)) end",
        "local t = {} for i = 1, 1e5 do t[i] = i end while true do pcall(cjson.encode, t) end",
        "local function f() pcall(f) f() end f() while true do end",
        "while true do pcall(loadstring('while true do end')) end",
        "while true do pcall(table.sort, {3, 2, 1}, function() while true do end end) end",
        "while true do pcall(loadstring('while true do end', '=hashslot')) end",
        "local function f() string.gsub('x', 'x', function() pcall(f) while true do end end) end while true do pcall(f) end",
        "return string.find(string.rep('a', 60), string.rep('a*', 30) .. 'b')",
        "return string.rep('a', 1e6):gsub('.-b', '')",
        "for _ in string.gmatch(string.rep('(', 1e6), '%b()') do end",
        "return string.find(string.rep('a', 2e6), string.rep('a', 1e6) .. 'b', 1, true)",
        "local t = {} for i = 1, 1e5 do t[i] = 1 end while true do table.insert(t, 1, table.remove(t, 1)) end",
    ],
)
def test_any_script_can_be_killed(redis: FastClockHarness, script: str) -> None:
    reply = redis.start("EVAL", script, 0)
    assert redis.run_as_other("FUNCTION", "KILL").startswith("BUSY")
    assert redis.run_as_other("SCRIPT", "KILL") == "OK"
    assert "Script killed by user with SCRIPT KILL..." in redis.finish(reply)
    assert redis.run_as_other("SCRIPT", "KILL") == "NOTBUSY No scripts in execution right now."
    assert redis.run("EVAL", "local n = 0 for i = 1, 1e3 do n = n + 1 end return n", 0) == 1000


def test_script_that_has_written_cannot_be_killed(redis: FastClockHarness) -> None:
    reply = redis.start("EVAL", f"redis.call('set', 'k', 1) {SLOW} return 5", 0)
    assert redis.run_as_other("SCRIPT", "KILL").startswith("UNKILLABLE")
    assert redis.run_as_other("SHUTDOWN").startswith("BUSY")
    assert redis.finish(reply) == 5


def test_busy_function_appears_in_stats_and_can_be_killed(redis: FastClockHarness) -> None:
    redis.run("FUNCTION", "LOAD", f"#!lua name=a\nredis.register_function('f', function() {FOREVER} end)")
    reply = redis.start("FCALL", "f", 0)
    stats = redis.run_as_other("FUNCTION", "STATS")[b"running_script"]
    assert (stats[b"name"], stats[b"command"]) == (b"f", [b"FCALL", b"f", b"0"])
    assert stats[b"duration_ms"] > 0
    assert redis.run_as_other("SCRIPT", "KILL").startswith("BUSY")
    assert redis.run_as_other("FUNCTION", "KILL") == "OK"
    assert "script: f, on @user_function:2." in redis.finish(reply)


def test_replica_ignores_its_primary_during_a_busy_function(redis: FastClockHarness) -> None:
    """CVE-2026-23631: a full sync must not replace the library of the function that is running."""
    function = f"function_name = 'f', callback = function() {SLOW} return 1 end, flags = {{'no-writes'}}"
    redis.run("FUNCTION", "LOAD", f"#!lua name=a\nredis.register_function{{{function}}}")
    redis.run("REPLICAOF", "127.0.0.1", 1)
    replica_side = redis.node.replication.replica_side
    reply = redis.start("FCALL_RO", "f", 0)
    assert replica_side.is_paused
    assert redis.finish(reply) == 1
    assert not replica_side.is_paused


def test_function_load_has_a_time_limit(redis: FastClockHarness) -> None:
    assert "FUNCTION LOAD timeout" in redis.error("FUNCTION", "LOAD", f"#!lua name=a\n{FOREVER}")
    assert redis.run("EVAL", "return 1", 0) == 1


def test_transaction_is_suspended_as_a_whole(redis: FastClockHarness) -> None:
    propagated = PropagationRecorder(redis)
    for request in (["MULTI"], ["SET", "a", 1], ["EVAL", f"{SLOW} return redis.call('incr', 'a')", 0], ["INCR", "a"]):
        redis.run(*request)
    reply = redis.start("EXEC")
    assert redis.run_as_other("GET", "a").startswith("BUSY")
    propagated.capture(b"PING")  # Discards what was propagated so far.
    assert redis.finish(reply) == ["OK", 2, 3]
    assert redis.run_as_other("GET", "a") == b"3"


def test_step_runs_to_its_end_although_the_cluster_goes_down(libraries: str) -> None:
    redis = start_lua(FastClockHarness(clustered=True), libraries)
    script = f"{SLOW} return redis.call('incr', 'a')"
    for request in (["MULTI"], ["SET", "a", 1], ["EVAL", script, 1, "a"], ["INCR", "a"]):
        redis.run(*request)
    reply = redis.start("EXEC")
    redis.node.cluster.ok = False
    redis.node.cluster.refresh_slot_tables()
    assert redis.run_as_other("WATCH", "a").startswith("CLUSTERDOWN")
    assert redis.finish(reply) == ["OK", 2, 3]
    assert redis.run_as_other("INCR", "a").startswith("CLUSTERDOWN")
    assert "while the cluster is down" in redis.finish(redis.start("EVAL", script, 0))


def test_busy_error_aborts_another_clients_transaction(redis: FastClockHarness) -> None:
    assert redis.run_as_other("MULTI") == "OK"
    reply = redis.start("EVAL", FOREVER, 0)
    assert redis.run_as_other("SET", "k", 1).startswith("BUSY")
    assert redis.run_as_other("EXEC").startswith("EXECABORT Transaction discarded because of: BUSY")
    assert redis.run_as_other("SCRIPT", "KILL") == "OK"
    redis.finish(reply)


def test_writes_of_a_busy_script_are_propagated_atomically(redis: FastClockHarness) -> None:
    sent: list[list[bytes]] = []
    replication = redis.node.replication
    replication.is_feeding = True
    replication.feed = lambda database, args: sent.append(list(args))  # type: ignore[method-assign]
    reply = redis.start("EVAL", f"redis.call('set', 'a', 1) {SLOW} redis.call('set', 'b', 1)", 0)
    redis.run_loop_iteration()
    assert sent == []
    redis.finish(reply)
    assert sent == [[b"MULTI"], [b"set", b"a", b"1"], [b"set", b"b", b"1"], [b"EXEC"]]


def test_keys_do_not_expire_during_a_busy_script(redis: FastClockHarness) -> None:
    redis.run("SET", "k", "v", "PX", 50)
    reply = redis.start("EVAL", f"{SLOW} return redis.call('get', 'k')", 0)
    redis.advance(100)
    assert redis.node.expiry.expire_keys(100) == 0
    assert redis.finish(reply) == b"v"
    assert redis.run_as_other("GET", "k") is None


def test_script_continues_after_its_client_disconnects(redis: FastClockHarness) -> None:
    client = redis.connect()
    reply = redis.start("EVAL", f"redis.call('set', 'k', 1) {SLOW} redis.call('incr', 'k')", 0, client=client)
    redis.node.remove_client(client)
    redis.finish(reply)
    assert redis.run_as_other("GET", "k") == b"2"


def test_shutdown_aborts_a_script_that_has_not_written(redis: FastClockHarness) -> None:
    reply = redis.start("EVAL", FOREVER, 0)
    redis.node.script_runner.busy.abort_for_shutdown()
    assert "Script aborted because the node is shutting down" in redis.finish(reply)


def test_threshold_change_takes_effect_immediately(redis: FastClockHarness) -> None:
    redis.run("CONFIG", "SET", "lua-time-limit", 1_000_000)
    assert redis.run("EVAL", f"{SLOW} return 1", 0) == 1
