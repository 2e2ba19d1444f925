"""Each reply that can wait, and what ends the wait when its reason disappears.

A case prepares a scene, sends its requests, checks that the last one gets no reply, and applies a change. A step is a
function of the scene, or a request for the scene's primary.
"""

import errno
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import count

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.native.choice import NATIVE
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards, connect_wire_client
from tests.support.simulated.world import World, follow

CLOSED = "the connection is closed"
SLOT = key_slot(b"b")
"""A slot of ME."""
PRIMARY, REPLICA, OTHER = PORTS[ME], PORTS[D], PORTS[B]
AOF, SYNCHRONOUS = {"appendonly": "yes"}, {"sync_eligible": "yes"}


class Scene:
    """A primary with a replica and another primary, which are standalone servers or nodes of a cluster."""

    def __init__(self, case, is_native, monkeypatch):
        self.monkeypatch = monkeypatch
        monkeypatch.setattr(World, "is_native", is_native)
        if case.is_cluster:
            self.world = Shards(**case.settings)
            self.world.advance(3000)
        else:
            self.world = World()
            for port in (PRIMARY, REPLICA, OTHER):
                self.world.node(port, **case.settings)
            follow(self.world.members[REPLICA], PRIMARY)
        self.world.settle()
        self.client = connect_wire_client(self.world, case.port)

    def apply(self, steps):
        for step in steps:
            (on(PRIMARY, step) if isinstance(step, str) else step)(self)


Step = str | Callable[[Scene], object]


def on(port, request, *, waits=False):
    """Send `request` from a new client. It must succeed, or with `waits`, get no reply for now."""

    def step(scene):
        client = connect_wire_client(scene.world, port)
        client.send(request)
        scene.world.advance(30) if waits else scene.world.until(lambda: client.replies, 5000)
        assert not client.replies if waits else not str(client.replies[0]).startswith("-"), client.replies

    return step


def kill(port):
    """End the process on `port`, which resets its connections, even the stalled ones."""

    def step(scene):
        loop = scene.world.members[port].loop
        stalled = [link for link in scene.world.links if link.up.is_stalled or link.down.is_stalled]
        for link in stalled:
            if loop in (link.up.loop, link.down.loop):
                link.cut()
        loop.close()

    return step


def silence_other(scene):
    """Keep the other primary's replies on its client port from arriving."""

    def stall(link):
        link.down.is_stalled |= link.up.remote[1] == OTHER

    scene.world.network.on_connect = stall
    for link in scene.world.links:
        stall(link)


def reset_stalled_links(scene):
    scene.world.network.on_connect = lambda link: None
    for link in scene.world.links:
        if link.down.is_stalled:
            link.cut()


def stall_replica(scene):
    """Keep the replica's acknowledgements from arriving."""
    for link in scene.world.links:
        if link.up.loop is scene.world.members[REPLICA].loop and link.up.remote[1] == PRIMARY:
            link.up.is_stalled = True


def fill_disk(scene):
    error = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    scene.write = IncrementFile.write
    scene.monkeypatch.setattr(IncrementFile, "write", lambda *_: (0, error))
    for member in scene.world.members.values():
        member.node.aof.writer.delay_writes(1)  # The native engine then leaves the writes to Python.


def free_disk(scene):
    scene.monkeypatch.setattr(IncrementFile, "write", scene.write)


def hang_disk(scene):
    """Keep the primary's fsyncs from ending."""
    member = scene.world.members[PRIMARY]
    run_in_thread = member.io.run_in_thread
    member.io.run_in_thread = lambda work, then: getattr(work, "data", b"") is None or run_in_thread(work, then)
    member.node.aof.writer.delay_writes(1)


def take_slot(scene):
    """Have another primary claim the slot."""
    scene.apply([on(OTHER, f"CLUSTER {request}") for request in (f"DELSLOTS {SLOT}", f"ADDSLOTS {SLOT}", "BUMPEPOCH")])


def resync_replica_with(request):
    """Run `request` on the primary, and have the replica learn of it only through a full sync."""

    def step(scene):
        primary = scene.world.members[PRIMARY]
        primary.run("CLIENT", "KILL", "TYPE", "replica")
        primary.run(*request.split())
        primary.run("DEBUG", "CHANGE-REPL-ID")

    return step


def begin_handover(scene):
    """Migrate the slot until its writes are paused, and then keep the target's replies from arriving."""
    primary = scene.world.members[PRIMARY]
    primary.run("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    scene.world.until(lambda: primary.node.migrations.pauses.slots)
    silence_other(scene)


def slow_down_scripts(scene):
    """Make a script exceed `busy-reply-threshold` at once, and let the simulated time pass while it runs."""
    scene.world.members[PRIMARY].io.ticks_ns = partial(next, count(step=10**10))
    scene.world.scheduler.callback_ns = 500_000


def assert_no_reply(scene):
    assert not scene.client.replies


def pass_time(ms):
    return lambda scene: scene.world.advance(ms)


DEMOTE = f"REPLICAOF 127.0.0.1 {OTHER}"
TAKE_OVER = on(REPLICA, "CLUSTER FAILOVER TAKEOVER")
ADD_USER, LOG_IN, DELETE_USER = "ACL SETUSER ann on nopass ~* &* +@all", "AUTH ann x", "ACL DELUSER ann"
CREATE_GROUP, READ_GROUP = "XGROUP CREATE b g $ MKSTREAM", "XREADGROUP GROUP g c BLOCK 0 STREAMS b >"
PAUSE_WRITES = "CLIENT PAUSE 3600000 WRITE"
MIGRATE = f"MIGRATE 127.0.0.1 {OTHER} b 0 3600000"
START_MIGRATE = ["SET b 1", silence_other, on(PRIMARY, MIGRATE, waits=True)]
LAG = [stall_replica, "SET b 1"]
SETSLOT = f"CLUSTER SETSLOT {SLOT} MIGRATING {B} TIMEOUT 0"
QUERY = "TS.QUERYINDEX a=1"
AFTER_HANDOVER = ("b'OK'", "-MOVED", "-CLUSTERDOWN")
WAIT_BY_TIME = "local function now() local t = redis.call('TIME') return t[1] + t[2] / 1e6 end local t = now() "
WAIT_BY_TIME += "while now() - t < 0.1 do end return 1"
DEBUG = {"enable_debug_command": "yes"}


@dataclass
class Case:
    """`expected` is the last reply, one or several possible beginnings of its text, or `CLOSED`."""

    before: Sequence[Step]
    requests: Sequence[str]
    change: Sequence[Step]
    expected: object
    settings: dict[str, str] = field(default_factory=dict)
    is_cluster: bool = False
    port: int = PRIMARY


def in_cluster(*fields, **settings):
    return Case(*fields, settings=settings, is_cluster=True)


CASES = {
    # Blocking commands
    "BLPOP, demoted": Case([], ["BLPOP b 0"], [DEMOTE], "-UNBLOCKED"),
    "BLPOP, FAILOVER": Case([], ["BLPOP b 0"], ["FAILOVER"], "-UNBLOCKED"),
    "BLPOP, user deleted": Case([ADD_USER], [LOG_IN, "BLPOP b 0"], [DELETE_USER], CLOSED),
    "BLPOP, key forbidden": Case([ADD_USER], [LOG_IN, "BLPOP b 0"], ["ACL SETUSER ann resetkeys", "LPUSH b 1"], "-NOPERM"),
    "BLPOP, swapped in": Case(["LPUSH b 1"], ["SELECT 1", "BLPOP b 0"], ["SWAPDB 0 1"], [b"b", b"1"]),
    "BLPOP, reloaded": Case(
        ["LPUSH b 1", "SAVE", "DEL b"], ["BLPOP b 0"], ["DEBUG RELOAD NOSAVE"], [b"b", b"1"], DEBUG
    ),
    "BLPOP, slot taken": in_cluster([], ["BLPOP b 0"], [take_slot], "-MOVED"),
    "BLPOP, slot migrated": in_cluster(
        [], ["BLPOP b 0"], [f"CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {B}"], "-MOVED"
    ),
    "BLPOP, slot deleted": in_cluster(
        [], ["BLPOP b 0"], [f"CLUSTER DELSLOTS {SLOT}"], "-CLUSTERDOWN", cluster_require_full_coverage="no"
    ),
    "BLPOP, cluster reset": in_cluster([], ["BLPOP b 0"], ["CLUSTER RESET"], "-CLUSTERDOWN"),
    "BLPOP, cluster down": in_cluster([], ["BLPOP b 0"], [kill(OTHER), kill(PORTS[C])], "-CLUSTERDOWN"),
    "BLPOP, replaced": in_cluster([], ["BLPOP b 0"], [TAKE_OVER], ("-UNBLOCKED", "-MOVED")),
    "XREADGROUP, key deleted": Case([CREATE_GROUP], [READ_GROUP], ["DEL b"], "-NOGROUP"),
    "XREADGROUP, key expired": Case([CREATE_GROUP], [READ_GROUP], ["PEXPIRE b 10"], "-NOGROUP"),
    "XREADGROUP, group destroyed": Case([CREATE_GROUP], [READ_GROUP], ["XGROUP DESTROY b g"], "-NOGROUP"),
    "XREADGROUP, flushed": Case([CREATE_GROUP], [READ_GROUP], ["FLUSHALL"], "-UNBLOCKED"),
    **{
        f"XREAD on a replica, full sync with {mode}": Case(
            ["SET old 1"], ["XREAD BLOCK 0 STREAMS b 0"], [resync_replica_with("XADD b 1-1 f v")],
            [[b"b", [[b"1-1", [b"f", b"v"]]]]], {**DEBUG, "repl_diskless_load": mode}, port=REPLICA,
        )
        for mode in ("disabled", "swapdb")
    },
    # WAIT and WAITAOF
    "WAIT, demoted": Case([], ["SET b 1", "WAIT 2 0"], [DEMOTE], "-UNBLOCKED"),
    "WAIT, replaced": in_cluster([], ["SET b 1", "WAIT 2 0"], [TAKE_OVER], "-UNBLOCKED"),
    "WAIT, user deleted": Case([ADD_USER], [LOG_IN, "SET b 1", "WAIT 2 0"], [DELETE_USER], CLOSED),
    "WAIT, replica replaced": Case(
        [stall_replica], ["SET b 1", "WAIT 1 0"], [kill(REPLICA), on(OTHER, f"REPLICAOF 127.0.0.1 {PRIMARY}")], 1
    ),
    "WAITAOF, AOF off": Case([hang_disk], ["SET b 1", "WAITAOF 1 0 0"], ["CONFIG SET appendonly no"], "-ERR WAITAOF", AOF),
    "WAITAOF with replicas, AOF off": Case(
        [], ["SET b 1", "WAITAOF 1 2 0"], ["CONFIG SET appendonly no"], "-ERR WAITAOF", AOF
    ),
    "WAITAOF, demoted": Case([], ["SET b 1", "WAITAOF 1 2 0"], [DEMOTE], "-UNBLOCKED", AOF),
    "WAITAOF, replica's AOF on": Case(
        [], ["SET b 1", "WAITAOF 0 1 0"], [on(REPLICA, "CONFIG SET appendonly yes")], [0, 1]
    ),
    # Replies that are held for the AOF, or for synchronous replicas
    "full disk, freed": Case([fill_disk], ["SET b 1"], [free_disk], b"OK", AOF),
    "full disk, AOF off": Case([fill_disk], ["SET b 1"], ["CONFIG SET appendonly no"], b"OK", AOF),
    "full disk, user deleted": Case([ADD_USER, fill_disk], [LOG_IN, "SET b 1"], [DELETE_USER], CLOSED, AOF),
    "full disk, demoted": Case([fill_disk], ["SET b 1"], [DEMOTE], CLOSED, AOF),
    "hung fsync, policy relaxed": Case(
        [hang_disk], ["SET b 1"], ["CONFIG SET appendfsync no"], b"OK", {**AOF, "appendfsync": "always"}
    ),
    "synchronous, replica gone": in_cluster([stall_replica], ["SET b 1"], [kill(REPLICA)], b"OK", **SYNCHRONOUS),
    "synchronous, replaced": in_cluster(
        [stall_replica], ["SET b 1"], [on(REPLICA, "CLUSTER FAILOVER FORCE")], "-UNCOMMITTED", **SYNCHRONOUS
    ),
    "synchronous, majority gone": in_cluster(
        [stall_replica], ["SET b 1"], [kill(OTHER), kill(PORTS[C])], "-UNCOMMITTED", **SYNCHRONOUS
    ),
    # Pauses
    "CLIENT PAUSE, ended": Case([PAUSE_WRITES], ["SET b 1"], ["CLIENT UNPAUSE"], b"OK"),
    "CLIENT PAUSE, user deleted": Case([ADD_USER, PAUSE_WRITES], [LOG_IN, "SET b 1"], [DELETE_USER], CLOSED),
    "CLIENT PAUSE, longer than the idle timeout": Case(["CLIENT PAUSE 4000"], ["GET b"], [], None, {"timeout": "1"}),
    "CLIENT PAUSE, slot taken": in_cluster(
        [PAUSE_WRITES], ["SET b 1"], [take_slot, pass_time(1000), "CLIENT UNPAUSE"], "-MOVED"
    ),
    "CLIENT PAUSE, outlasts FAILOVER": Case(
        [stall_replica, "SET b 0", f"FAILOVER TO 127.0.0.1 {REPLICA} TIMEOUT 1000 FORCE", PAUSE_WRITES],
        ["SET b 1"], [pass_time(3000), assert_no_reply, "CLIENT UNPAUSE"], "-READONLY",
    ),
    "CLIENT PAUSE, outlasts CLUSTER FAILOVER": in_cluster(
        [PAUSE_WRITES], ["SET b 1"], [on(REPLICA, "CLUSTER FAILOVER"), pass_time(3000), assert_no_reply, "CLIENT UNPAUSE"],
        "-MOVED",
    ),
    "FAILOVER, aborted": Case([*LAG, "FAILOVER"], ["SET b 2"], ["FAILOVER ABORT"], b"OK"),
    "FAILOVER, replica gone": Case([*LAG, "FAILOVER TIMEOUT 2000"], ["SET b 2"], [kill(REPLICA)], b"OK"),
    "CLUSTER FAILOVER, replica gone": in_cluster(
        [on(REPLICA, "CLIENT PAUSE 3600000 WRITE"), "SET b 1", on(REPLICA, "CLUSTER FAILOVER"), pass_time(50)],
        ["SET b 2"], [kill(REPLICA)], b"OK",
    ),
    "SHUTDOWN, aborted": Case(LAG, ["SHUTDOWN"], ["SHUTDOWN ABORT"], "-ERR Errors trying to SHUTDOWN"),
    "write during SHUTDOWN, aborted": Case(
        [*LAG, on(PRIMARY, "SHUTDOWN", waits=True)], ["SET b 2"], ["SHUTDOWN ABORT"], b"OK"
    ),
    "SHUTDOWN SAFE, replica gone": in_cluster(
        [on(REPLICA, "CLIENT PAUSE 3600000 WRITE"), "SET b 1"], ["SHUTDOWN SAFE"], [kill(REPLICA)],
        "-ERR Errors trying to SHUTDOWN", shutdown_timeout="3600",
    ),
    # Migrations
    "MIGRATE, target gone": Case(["SET b 1", silence_other], [MIGRATE], [kill(OTHER)], "-IOERR"),
    "write during MIGRATE, target gone": Case(START_MIGRATE, ["SET b 2"], [kill(OTHER)], b"OK"),
    "FLUSHALL during MIGRATE, target gone": Case(START_MIGRATE, ["FLUSHALL"], [kill(OTHER)], b"OK"),
    "SETSLOT, replica gone": in_cluster([stall_replica], [SETSLOT], [kill(REPLICA)], b"OK"),
    "SETSLOT, replaced": in_cluster([stall_replica], [SETSLOT], [TAKE_OVER], "-"),
    "synchronous SETSLOT, replica gone": in_cluster([stall_replica], [SETSLOT], [kill(REPLICA)], b"OK", **SYNCHRONOUS),
    "write during a handover, target gone": in_cluster([begin_handover], ["SET b 2"], [kill(OTHER)], AFTER_HANDOVER),
    "write during a handover, replaced": in_cluster([begin_handover], ["SET b 2"], [TAKE_OVER], "-MOVED"),
    # Scripts
    "busy script, killed": Case([slow_down_scripts], ["EVAL 'while true do end' 0"], ["SCRIPT KILL"], "-ERR Script killed"),
    "script that waits by TIME": Case([slow_down_scripts], [f'EVAL "{WAIT_BY_TIME}" 0'], [], 1),
    # Queries that wait for other shards
    "query, peer gone": in_cluster([silence_other], [QUERY], [kill(OTHER)], "-CLUSTERDOWN"),
    "query, link reset": in_cluster([silence_other], [QUERY], [reset_stalled_links], []),
    "query, user deleted": in_cluster([ADD_USER, silence_other], [LOG_IN, QUERY], [DELETE_USER], CLOSED),
}  # fmt: skip


@pytest.mark.parametrize("is_native", [False, True][: 1 + NATIVE], ids=lambda is_native: "fast" if is_native else "slow")
@pytest.mark.parametrize("name", CASES)
def test_wait_ends_when_its_reason_disappears(name, is_native, monkeypatch):
    case = CASES[name]
    scene = Scene(case, is_native, monkeypatch)
    world, client = scene.world, scene.client
    scene.apply(case.before)
    for request in case.requests:
        client.send(request)
        world.advance(30)
    assert len(client.replies) == len(case.requests) - 1, "the last request must wait"

    def has_ended():
        return len(client.replies) == len(case.requests) or client.transport.is_closing()

    scene.apply(case.change)
    world.until(has_ended, 20_000)
    outcome = client.replies[-1] if len(client.replies) == len(case.requests) else CLOSED
    if isinstance(case.expected, str | tuple):
        assert str(outcome).startswith(case.expected)
    else:
        assert outcome == case.expected
