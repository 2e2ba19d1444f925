"""A script's effects: atomic propagation, keyspace events, slot restrictions in a cluster, and use inside MULTI."""

from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.scripts.libraries import LibrarySet
from hashslot.node.scripts.script_cache import EVICTABLE_MAX
from hashslot.node.state.client import SlowPathFlags
from tests.node.scripts.libraries import start_lua
from tests.support.harness import Harness, RecordingObserver
from tests.support.oracle.oracle import PropagationRecorder


@pytest.fixture
def redis() -> Harness:
    return Harness()


def test_several_writes_are_propagated_as_a_transaction(redis: Harness) -> None:
    propagated = PropagationRecorder(redis)
    script = b"redis.call('set', KEYS[1], 1) redis.call('incr', KEYS[1]) return redis.call('get', KEYS[1])"
    assert propagated.capture(b"EVAL", script, b"1", b"k") == [[b"MULTI"], [b"set", b"k", b"1"], [b"incr", b"k"], [b"EXEC"]]


def test_single_write_is_propagated_without_multi(redis: Harness) -> None:
    assert PropagationRecorder(redis).capture(b"EVAL", b"return redis.call('set', KEYS[1], 1)", b"1", b"k") == [
        [b"set", b"k", b"1"]
    ]


def test_writes_before_an_error_persist_and_are_propagated(redis: Harness) -> None:
    propagated = PropagationRecorder(redis)
    assert propagated.capture(b"EVAL", b"redis.call('set', 'k', 1) error('x')", b"0") == [[b"set", b"k", b"1"]]
    assert redis.run("GET", "k") == b"1"


def test_set_repl_suppresses_propagation(redis: Harness) -> None:
    propagated = PropagationRecorder(redis)
    script = b"redis.set_repl(redis.REPL_NONE) redis.call('set', 'a', 1) %b redis.call('set', 'b', 1)"
    assert propagated.capture(b"EVAL", script % b"redis.set_repl(redis.REPL_ALL)", b"0") == [[b"set", b"b", b"1"]]
    assert propagated.capture(b"EVAL", script % b"", b"0") == []
    assert propagated.capture(b"EVAL", b"redis.set_repl(redis.REPL_AOF) redis.call('set', 'a', 1)", b"0") == []
    assert propagated.capture(b"SET", b"c", b"1") == [[b"SET", b"c", b"1"]]


def test_time_is_frozen_during_a_script(redis: Harness) -> None:
    redis.run("SET", "k", "v", "PX", 5)
    redis.io.clock = lambda: redis.node.now_ms + 1000
    assert redis.run("EVAL", "for i = 1, 1e5 do local x = i end return redis.call('get', 'k')", 0) == b"v"


def test_script_writes_emit_events(redis: Harness) -> None:
    observer = RecordingObserver()
    redis.node.observers.append(observer)
    redis.run("EVAL", "redis.call('set', 'a', 1) redis.call('del', 'a')", 0)
    assert observer.seen == [("set", b"a"), ("del", b"a")]


def test_blocked_clients_are_served_after_the_script(redis: Harness) -> None:
    other = redis.connect()
    waiting = redis.node.run(other, [b"BLPOP", b"l", b"0"])
    assert redis.run("EVAL", "redis.call('rpush', 'l', 'a', 'b') return redis.call('llen', 'l')", 0) == 2
    assert waiting.value == [b"l", b"a"]


def test_blocked_clients_are_served_after_a_script_that_fails(redis: Harness) -> None:
    waiting = redis.node.run(redis.connect(), [b"BLPOP", b"l", b"0"])
    redis.error("EVAL", "redis.call('rpush', 'l', 'a') error('x')", 0)
    assert waiting.value == [b"l", b"a"]


def test_each_subcommand_runs_its_own_handler(redis: Harness) -> None:
    redis.run("EVAL", "return redis.call('xgroup', 'create', 's', 'g', '0', 'mkstream')", 0)
    assert redis.error("EVAL", "return redis.call('xgroup', 'setid', 's', 'other', '0')", 0).startswith("NOGROUP")


def test_register_function_works_only_while_loading(redis: Harness) -> None:
    library = "#!lua name=l\nlocal add = redis.register_function add('f', function() add('g', function() end) end)"
    redis.run("FUNCTION", "LOAD", library)
    assert "can only be called on FUNCTION LOAD" in redis.error("FCALL", "f", 0)


def test_cjson_can_keep_empty_arrays(redis: Harness) -> None:
    script = "cjson.decode_array_with_array_mt(ARGV[1] == 'on') return cjson.encode(cjson.decode('{\"a\":[]}'))"
    assert redis.run("EVAL", script, 0, "on") == b'{"a":[]}'
    assert redis.run("EVAL", script, 0, "off") == b'{"a":{}}'


def test_blocking_commands_do_not_wait(redis: Harness) -> None:
    assert redis.run("EVAL", "return redis.call('blpop', 'l', 0)", 0) is None
    assert redis.run("EVAL", "return type(redis.call('xread', 'block', 0, 'streams', 's', '$'))", 0) == b"boolean"


def test_scripts_run_inside_a_transaction(redis: Harness) -> None:
    propagated = PropagationRecorder(redis)
    redis.run("MULTI")
    redis.run("SET", "k", 5)
    redis.run("EVAL", "return redis.call('incr', 'k')", 0)
    redis.run("EVAL", "for i = 1, 3 do redis.call('incr', 'k') end return redis.call('get', 'k')", 0)
    redis.run("EVAL", "return redis.call('lpush', 'k', 1)", 0)
    replies = propagated.capture(b"EXEC") and propagated.reply
    assert replies.startswith(b"*4\r\n+OK\r\n:6\r\n$1\r\n9\r\n-WRONGTYPE")
    assert propagated.capture(b"GET", b"k") == []


def test_select_in_a_script_does_not_affect_the_client(redis: Harness) -> None:
    redis.run("EVAL", "redis.call('select', 3) return redis.call('set', 'k', 'in 3')", 0)
    assert redis.run("GET", "k") is None
    assert redis.client.database.index == 0
    redis.run("SELECT", 3)
    assert redis.run("GET", "k") == b"in 3"


def test_many_arguments(redis: Harness) -> None:
    many = [f"a{number}" for number in range(20_000)]
    assert redis.run("EVAL", "return #KEYS .. ARGV[#ARGV]", 3, *many) == b"3a19999"
    assert redis.run("EVAL", "return ARGV[#ARGV] .. #ARGV", 0, *many[:500]) == b"a499500"
    assert len(redis.run("EVAL", "redis.call('rpush', KEYS[1], unpack(ARGV)) return redis.call('lrange', KEYS[1], 0, -1)", 1,
                         "l", *many[:5000])) > 20_000  # fmt: skip


@pytest.mark.parametrize("count", range(7995, 8000))
def test_call_takes_as_many_arguments_as_lua_can_unpack(libraries: str, count: int) -> None:
    redis = start_lua(Harness(), libraries)
    assert redis.run("EVAL", "return redis.call('rpush', KEYS[1], unpack(ARGV))", 1, "l", *range(count)) == count


def test_replica_runs_only_scripts_that_read(redis: Harness) -> None:
    redis.run("SET", "k", "v")
    redis.node.flags.set(SlowPathFlags.REPLICA, True)
    assert redis.run("EVAL", "return redis.call('get', 'k')", 0) == b"v"
    assert redis.error("EVAL", "return redis.call('set', 'k', 1)", 0).startswith("READONLY You can't write")
    assert redis.error("EVAL", "#!lua\nreturn 1", 0) == "READONLY You can't write against a read only replica."
    assert redis.run("EVAL", "#!lua flags=no-writes\nreturn redis.call('get', 'k')", 0) == b"v"


def test_monitor_shows_a_scripts_commands(redis: Harness) -> None:
    watcher, seen = redis.connect(), []
    watcher.send = seen.append
    redis.node.run(watcher, [b"MONITOR"])
    redis.run("EVAL", "return redis.call('get', 'k')", 0)
    assert [line.partition(b" [")[2] for line in seen] == [
        b"""0 ] "EVAL" "return redis.call('get', 'k')" "0"\r\n""",
        b'0 lua] "get" "k"\r\n',
    ]


class TestCluster:
    @pytest.fixture
    def redis(self) -> Harness:
        return Harness(clustered=True)

    def test_keys_of_one_slot_are_allowed(self, redis: Harness) -> None:
        assert redis.run("EVAL", "return redis.call('set', KEYS[1], 1)", 1, "{a}1") == b"+OK\r\n"
        assert redis.run("EVAL", "return redis.call('get', '{a}1')", 1, "{a}2") == b"1"
        assert redis.run("EVAL", "return redis.call('get', '{a}1')", 0) == b"1"

    def test_declared_keys_of_two_slots_are_rejected(self, redis: Harness) -> None:
        assert redis.error("EVAL", "return 1", 2, "a", "b").startswith("CROSSSLOT")

    def test_undeclared_keys_of_two_slots_are_rejected_only_with_a_shebang(self, redis: Harness) -> None:
        wrong, both = "keys that do not hash to the same slot", "redis.call('incr', 'a') return redis.call('incr', 'b')"
        assert wrong in redis.error("EVAL", "#!lua\nreturn redis.call('get', 'b')", 1, "a")
        assert wrong in redis.error("EVAL", f"#!lua\n{both}", 0)
        assert redis.run("EVAL", both, 0) == 1  # Scripts without a shebang keep the older, permissive behaviour.
        assert redis.run("EVAL", both, 1, "a") == 2
        assert redis.run("GET", "a") == b"3"
        assert "don't hash to the same slot" in redis.error("EVAL", "return redis.call('mget', 'a', 'b')", 0)

    def test_allow_cross_slot_keys_flag_permits_several_slots(self, redis: Harness) -> None:
        script = "#!lua flags=allow-cross-slot-keys\nredis.call('mset', 'b', 2) return redis.call('incr', 'a')"
        assert redis.run("EVAL", script, 0) == 1

    def test_no_cluster_flag_rejects_the_script(self, redis: Harness) -> None:
        assert "no-cluster" in redis.error("EVAL", "#!lua flags=no-cluster\nreturn 1", 0)

    def test_unserved_slots_are_rejected(self, redis: Harness) -> None:
        cluster = redis.node.cluster
        assert cluster is not None
        redis.run("CLUSTER", "DELSLOTS", key_slot(b"b"))
        wrong = redis.error("EVAL", "return redis.call('get', 'b')", 0)
        assert "Script attempted to access a slot not served" in wrong
        assert redis.error("EVAL", "return 1", 1, "b").startswith("CLUSTERDOWN")


def test_disallowed_command_is_counted_as_rejected(redis: Harness) -> None:
    command = redis.node.commands.by_name[b"set"]
    before = command.calls, command.rejected
    redis.error("EVAL", "return redis.call('SET', 'a')", 0)
    redis.error("EVAL_RO", "return redis.call('SET', 'a', 1)", 0)
    assert (command.calls, command.rejected) == (before[0], before[1] + 2)


def test_pcall_error_is_counted_once(redis: Harness) -> None:
    redis.run("SET", "a", 1)
    stats = redis.node.stats
    for script, count in (
        ("return redis.pcall('LPUSH', 'a', 1)", 1),
        ("redis.pcall('LPUSH', 'a', 1) return 1", 1),
        ("redis.pcall('LPUSH', 'a', 1) return {err = 'WRONGTYPE of its own'}", 2),
        ("redis.pcall('LPUSH', 'a', 1) return redis.pcall('LPUSH', 'a', 1)", 2),
        ("return {err = 'WRONGTYPE of its own'}", 1),
        ("redis.call('LPUSH', 'a', 1)", 1),
        ("pcall(redis.call, 'LPUSH', 'a', 1)", 1),
    ):
        stats.reset()
        redis.wire("EVAL", script, 1, "a")
        assert (stats.errors, stats.total_error_replies) == ({"WRONGTYPE": count}, count), script


def test_eval_scripts_are_evicted_for_newer_ones(redis: Harness) -> None:
    """Applications that embed values in their scripts send a new script each time."""
    kept, loaded_later, used, forgotten = (redis.run("SCRIPT", "LOAD", f"return {name!r}") for name in "abcd")
    redis.run("SCRIPT", "FLUSH")
    redis.run("SCRIPT", "LOAD", "return 'a'")
    for name in "bcd":
        redis.run("EVAL", f"return {name!r}", 0)
    redis.run("SCRIPT", "LOAD", "return 'b'")
    for number in range(2 * EVICTABLE_MAX):
        redis.run("EVAL", f"return {number}", 0)
        if number % 100 == 0:
            assert redis.run("EVALSHA", used, 0) == b"c"
    assert redis.run("SCRIPT", "EXISTS", kept, loaded_later, used, forgotten) == [1, 1, 1, 0]
    assert len(redis.node.scripts.by_name) == 2 + EVICTABLE_MAX
    assert redis.node.stats.evicted_scripts == EVICTABLE_MAX + 2


def test_loading_a_library_leaves_the_others_alone() -> None:
    """Adding them all to a new set would make each FUNCTION LOAD slower than the last."""
    redis, source = Harness(), "#!lua name={}\nredis.register_function('{}', function() return 1 end)"
    with patch.object(LibrarySet, "add", autospec=True, side_effect=LibrarySet.add) as add:
        for name in "abc":
            redis.run("FUNCTION", "LOAD", source.format(name, name))
        redis.run("FUNCTION", "LOAD", "REPLACE", source.format("a", "new"))
        redis.run("FUNCTION", "DELETE", "c")
    assert add.call_count == 4
    assert redis.error("FUNCTION", "LOAD", "REPLACE", source.format("a", "B")) == "ERR Function B already exists"
    assert set(redis.node.libraries.functions) == {b"new", b"b"} and redis.run("FCALL", "new", 0) == 1


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("1e15", "1000000000000000"),
        ("-2^63", "-9223372036854776000"),
        ("1e-7", "1e-7"),
        ("0.1", "0.1"),
        ("tonumber('-0')", "-0"),
        ("-1/0", "-inf"),
        ("0/0", "nan"),
    ],
)
def test_returned_double_is_spelled_as_in_any_reply(libraries: str, source: str, text: str) -> None:
    redis = start_lua(Harness(), libraries)
    assert redis.wire("EVAL", f"return {{double = {source}}}", 0) == f"${len(text)}\r\n{text}\r\n".encode()
