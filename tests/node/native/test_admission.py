"""Admission, blocking and statistics in cases that need control of the node, on both engines."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.state.client import SlowPathFlags
from tests.support.engines.connections import ServedNode

SLOW = "for i = 1, 2e6 do local x = i end"


class Scene:
    """A node and three of its clients."""

    def __init__(self, stack: ExitStack, **options) -> None:
        self.served = served = ServedNode(**options)
        self.node = served.node
        stack.callback(self.node.script_runner.close)
        self.client, self.other, self.admin = (stack.enter_context(closing(served.connect())) for _ in range(3))
        self.admin.execute("CONFIG RESETSTAT")  # All nodes in a process share the counters.

    def get_info(self, field: str) -> str:
        text = self.admin.execute("INFO everything").decode()
        return text.partition(f"\n{field}:")[2].partition("\r")[0]

    def run_callbacks(self) -> None:
        callbacks = self.served.harness.io.pending_callbacks
        while callbacks:
            callbacks.pop(0)()
        self.served.run_pending()

    def get_slot_stats(self, key: bytes) -> list[int]:
        """Return the CPU time in ns, the bytes in and the bytes out of the slot of `key`."""
        self.admin.execute("INFO clients")
        return [counters[key_slot(key)] for counters in self.node.slot_stats.counters]


@pytest.fixture(params=[False, True], ids=["python", "native"])
def make_scene(request: pytest.FixtureRequest) -> Iterator[Callable[..., Scene]]:
    with ExitStack() as stack:
        yield lambda **options: Scene(stack, native=request.param, **options)


@pytest.fixture
def scene(make_scene) -> Scene:
    return make_scene()


# Scripts --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("first", ["decrby", "getrange"])
@pytest.mark.parametrize("state", [SlowPathFlags.TOO_FEW_REPLICAS, SlowPathFlags.SAVE_FAILED, SlowPathFlags.AOF_FAILED])
def test_state_that_begins_during_a_script_refuses_only_its_first_write(make_scene, state, first):
    scene = make_scene(settings={"busy-reply-threshold": "1"})
    scene.served.harness.io.ticks_ns = iter(range(0, 1 << 62, 1_000_000)).__next__
    call = "redis.call('decrby', 'a', 5)" if first == "decrby" else "redis.call('getrange', 'a', 0, 1)"
    assert scene.client.execute(["EVAL", f"{call} {SLOW} return redis.call('incrby', 'b', 5)", "0"]) == b""
    scene.node.aof.write_error = "MISCONF Errors writing to the AOF file"
    scene.node.flags.set(state, True)
    scene.run_callbacks()
    assert scene.client.take().startswith(b":5\r\n" if first == "decrby" else (b"-NOREPLICAS", b"-MISCONF"))


@pytest.mark.parametrize("call", ["'publish', 'a', 'b'", "'spublish', 'a', 'b'", "'pfcount', 'a'"])
def test_read_only_script_cannot_call_a_command_that_may_be_replicated(scene, call):
    for request in (
        ["EVAL_RO", f"return redis.call({call})"],
        ["EVAL", f"#!lua flags=no-writes\nreturn redis.call({call})"],
    ):
        assert scene.client.execute([*request, "0"]).startswith(b"-ERR Write commands are not allowed from read-only")


def test_debug_switch_lets_scripts_call_noscript_commands_that_change_nothing(make_scene):
    scene = make_scene(settings={"enable-debug-command": "yes"})

    def call(*args: str) -> bytes:
        return scene.client.execute(["EVAL", "return redis.call(unpack(ARGV))", "0", *args])

    refusal = b"-ERR This Redis command is not allowed from script"
    assert call("client", "id").startswith(refusal)
    scene.admin.execute("DEBUG SET-DISABLE-DENY-SCRIPTS 1")
    assert call("client", "id") == scene.client.execute("CLIENT ID")
    assert call("debug", "protocol", "integer") == b":12345\r\n"
    for request in (("eval", "return 1", "0"), ("multi",), ("subscribe", "c"), ("debug", "reload"), ("hello", "3")):
        assert call(*request).startswith(refusal)
    scene.admin.execute("DEBUG SET-DISABLE-DENY-SCRIPTS 0")
    assert call("client", "id").startswith(refusal)


def test_info_attributes_lua_memory_to_loaded_libraries(scene):
    library = "#!lua name=l\nlocal kept = ('x'):rep(1e6) for i = 1, 9 do local garbage = kept .. i end "
    scene.admin.execute(["FUNCTION", "LOAD", library + "redis.register_function('f', function() return #kept end)"])
    functions, scripts, total = (int(scene.get_info(f"used_memory_vm_{name}")) for name in ("functions", "eval", "total"))
    assert 900_000 < functions < 1_500_000 and functions + scripts == total
    scene.admin.execute("FUNCTION FLUSH")
    assert scene.get_info("used_memory_vm_functions") == "0"


# ACL ------------------------------------------------------------------------------------------------------------------


def test_acl_log_names_the_request_that_the_client_has_sent(scene):
    scene.admin.execute("ACL SETUSER app on nopass +@all ~* -incr")
    scene.client.execute("AUTH app x", ["EVAL", "return redis.call('incr', 'k')", "0"])
    assert b" cmd=eval " in scene.admin.execute("ACL LOG 1")
    scene.client.execute("MULTI", "GET k")
    scene.admin.execute("ACL SETUSER app -get")
    scene.client.execute("EXEC")
    assert b" cmd=exec " in scene.admin.execute("ACL LOG 1")


def test_blocked_request_that_the_acl_now_denies_counts_as_rejected(scene):
    scene.admin.execute("ACL SETUSER app on nopass +@all ~*")
    scene.client.execute("AUTH app x", "BLPOP l 0")
    scene.admin.execute("ACL SETUSER app -blpop", "RPUSH l x")
    assert scene.client.take().startswith(b"-NOPERM")
    assert scene.get_info("cmdstat_blpop") == "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0"


# Blocking -------------------------------------------------------------------------------------------------------------


def test_info_counts_the_keys_whose_deletion_unblocks_a_client(scene):
    scene.admin.execute("XGROUP CREATE s g $ MKSTREAM")
    scene.client.execute("XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
    scene.other.execute("XREAD BLOCK 0 STREAMS s t $ $")
    assert (scene.get_info("total_blocking_keys"), scene.get_info("total_blocking_keys_on_nokey")) == ("2", "1")
    scene.admin.execute("DEL s")
    assert scene.get_info("total_blocking_keys_on_nokey") == "0"


INVALIDATION = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nd\r\n"


@pytest.mark.parametrize(("options", "expected"), [("", INVALIDATION), (" NOLOOP", b"")])
def test_woken_client_gets_its_reply_before_its_own_invalidation(scene, options, expected):
    scene.client.execute("HELLO 3", f"CLIENT TRACKING ON{options}", "LLEN d", "BLMOVE s d LEFT LEFT 0")
    scene.other.execute("RPUSH s x")
    assert scene.client.take() == b"$1\r\nx\r\n" + expected


@pytest.mark.parametrize("options", ["", " NOLOOP"])
def test_client_is_told_after_its_reply_what_a_client_that_it_woke_has_changed(scene, options):
    scene.client.execute("BLMOVE s d LEFT LEFT 0")
    scene.other.execute("HELLO 3", f"CLIENT TRACKING ON{options}")
    assert scene.other.execute("LLEN d", "RPUSH s x") == b":0\r\n:1\r\n" + INVALIDATION


# CLUSTER SLOT-STATS ---------------------------------------------------------------------------------------------------

SLOT_STATS = {"clustered": True, "settings": {"cluster-slot-stats-enabled": "yes"}}


def test_blocking_command_that_times_out_is_charged_to_its_slot(make_scene):
    scene = make_scene(**SLOT_STATS)
    scene.client.execute("BLPOP k 1")
    assert scene.get_slot_stats(b"k") == [0, 0, 0]
    scene.served.harness.advance(1001)
    ns, received, sent = scene.get_slot_stats(b"k")
    assert ns == scene.node.commands.by_name[b"blpop"].nsec > 0
    assert (received, sent) == (len(b"*3\r\n$5\r\nBLPOP\r\n$1\r\nk\r\n$1\r\n1\r\n"), len(b"*-1\r\n"))


def test_script_is_charged_only_if_it_declares_and_uses_one_slot(make_scene):
    scene = make_scene(**SLOT_STATS)
    script = "#!lua flags=allow-cross-slot-keys\nredis.call('set', 'a', 1) redis.call('set', ARGV[1], 1)"
    scene.client.execute(["EVAL", script, "1", "a", "b"], ["EVAL", "return 1", "0"], ["EVAL", "return 1", "0"])
    assert not any(map(any, scene.node.slot_stats.counters))
    scene.client.execute(["EVAL", script, "1", "a", "{a}2"])
    assert all(scene.get_slot_stats(b"a"))
