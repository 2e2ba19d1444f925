"""CLUSTER and related commands on one node: replies, errors, saving before the reply, and redirects."""

import pytest

from hashslot.cluster.events import Persist, RoleChanged, Tick
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import ClientAddress
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.errors import NOT_CLUSTERED, CommandError
from hashslot.node.protocol.resp import OK
from hashslot.node.state.client import Client, SlowPathFlags
from tests.support.fakes.cluster_members import (
    FAR,
    HALF,
    HERE,
    ME,
    OTHER,
    THERE,
    make_half_owner,
    make_replica,
)
from tests.support.harness import START_MS, Harness, RecordingObserver, encode_argument
from tests.support.oracle.oracle import PropagationRecorder


def execute_as(redis: Harness, client: Client, *args: object) -> object:
    """Run a command as `client` and return its reply, or the text of its error."""
    try:
        return redis.node.executor.execute(client, [encode_argument(arg) for arg in args])
    except CommandError as error:
        return error.text


def was_saved_before_reply(redis: Harness) -> bool:
    """Return whether nodes.conf was written since the last call."""
    calls, redis.io.calls = redis.io.calls, []
    return any(call in (("apply_effects", Persist()), ("apply_effects", Persist(durable=False))) for call in calls)


# Metadata and replies -------------------------------------------------------------------------------------------------


def test_test_keys_hash_to_the_expected_halves() -> None:
    assert key_slot(HERE.encode()) < HALF <= key_slot(THERE.encode())


@pytest.mark.parametrize(
    "name",
    sorted(["asking", "readonly", "readwrite"] + [one.name for one in COMMANDS.by_name[b"cluster"].subcommands.values()]),
)
def test_standalone_node_rejects_cluster_commands(name: str) -> None:
    redis = Harness()
    command = COMMANDS.find_by_full_name(name.encode())
    assert command is not None
    args = command.name.upper().split("|")
    args += ["1"] * (abs(command.arity) - len(args))
    assert redis.error(*args) == NOT_CLUSTERED


def test_info_and_nodes_are_verbatim_strings_in_resp3() -> None:
    redis = Harness(clustered=True)
    assert redis.wire("CLUSTER", "INFO", protocol=3).startswith(b"=")
    assert b"\r\ntxt:cluster_state:ok\r\ncluster_slots_assigned:16384\r\n" in redis.wire("CLUSTER", "INFO", protocol=3)
    assert redis.wire("CLUSTER", "INFO").startswith(b"$")
    nodes = redis.run("CLUSTER", "NODES").text.decode()
    myid = redis.run("CLUSTER", "MYID").decode()
    assert nodes == f"{myid} 127.0.0.1:7000@17000 myself,master - 0 0 0 connected 0-16383\n"


def test_shapes_of_slots_shards_and_links() -> None:
    redis = Harness(clustered=True)
    me = redis.run("CLUSTER", "MYID")
    assert redis.run("CLUSTER", "SLOTS") == [[0, 16383, [b"127.0.0.1", 7000, me, {}]]]
    assert redis.wire("CLUSTER", "SLOTS").endswith(me + b"\r\n*0\r\n")
    assert redis.wire("CLUSTER", "SLOTS", protocol=3).endswith(me + b"\r\n%0\r\n")
    (shard,) = redis.run("CLUSTER", "SHARDS")
    assert shard[b"slots"] == [0, 16383]
    assert shard[b"nodes"][0][b"id"] == me
    assert redis.run("CLUSTER", "LINKS") == []
    assert len(redis.run("CLUSTER", "MYSHARDID")) == 40


def test_help_lists_every_subcommand() -> None:
    lines = Harness(clustered=True).run("CLUSTER", "HELP")
    assert all(type(line) is str for line in lines)
    named = {line.split()[0].lower() for line in lines if not line.startswith(" ")} - {"cluster"}
    assert named == {name.decode() for name in COMMANDS.by_name[b"cluster"].subcommands}


def test_replicas_are_listed_for_primaries_only() -> None:
    redis = make_replica()
    (line,) = redis.run("CLUSTER", "REPLICAS", OTHER)
    assert line.startswith(ME.encode() + b" 127.0.0.1:7000@17000 myself,slave " + OTHER.encode())
    assert redis.run("CLUSTER", "SLAVES", OTHER) == [line]
    assert redis.error("CLUSTER", "REPLICAS", ME) == "ERR The specified node is not a master"
    assert redis.error("CLUSTER", "REPLICAS", FAR) == f"ERR Unknown node {FAR}"


# Changes are on disk before the reply ---------------------------------------------------------------------------------


def test_cluster_changes_are_saved_before_the_reply() -> None:
    redis = make_half_owner()
    redis.io.calls.clear()
    for request in (
        ("DELSLOTS", 0, 1),
        ("DELSLOTSRANGE", 2, 4, 6, 6),
        ("ADDSLOTS", 0),
        ("ADDSLOTSRANGE", 2, 4),
        ("SETSLOT", 2, "MIGRATING", OTHER),
        ("SETSLOT", 2, "STABLE"),
        ("SETSLOT", HALF, "IMPORTING", OTHER),
        ("SETSLOT", HALF, "STABLE"),
        ("SETSLOT", HALF, "NODE", ME),
        ("SAVECONFIG",),
        ("FLUSHSLOTS",),
        ("FORGET", OTHER),
        ("RESET",),
    ):
        assert redis.run("CLUSTER", *request) == OK, request
        assert was_saved_before_reply(redis), request


def test_failure_to_save_is_reported_to_the_client() -> None:
    redis = Harness(clustered=True)

    def refuse(effects: object) -> None:
        raise OSError(28, "No space left on device")

    redis.io.apply_effects = refuse  # type: ignore[method-assign]
    assert redis.error("CLUSTER", "SAVECONFIG") == ("ERR error saving the cluster node config: No space left on device")


def test_bumpepoch_and_set_config_epoch() -> None:
    redis = make_half_owner()
    assert redis.run("CLUSTER", "BUMPEPOCH") == "BUMPED 7"
    assert was_saved_before_reply(redis)
    assert redis.run("CLUSTER", "BUMPEPOCH") == "STILL 7"
    assert redis.error("CLUSTER", "SET-CONFIG-EPOCH", 9) == (
        "ERR The user can assign a config epoch only when the node does not know any other node."
    )
    alone = Harness(clustered=True)
    assert alone.run("CLUSTER", "SET-CONFIG-EPOCH", 9) == OK
    assert was_saved_before_reply(alone)
    assert b"cluster_my_epoch:9\r\n" in alone.run("CLUSTER", "INFO").text


# A node that holds keys -----------------------------------------------------------------------------------------------


def test_node_with_keys_rejects_changes_that_would_orphan_them() -> None:
    redis = make_half_owner()
    redis.run("SET", HERE, "v")
    slot = key_slot(HERE.encode())
    assert redis.error("CLUSTER", "REPLICATE", OTHER) == (
        "ERR To set a master the node must be empty and without assigned slots."
    )
    assert redis.error("CLUSTER", "RESET") == "ERR CLUSTER RESET can't be called with master nodes containing keys"
    assert redis.error("CLUSTER", "FLUSHSLOTS") == "ERR DB must be empty to perform CLUSTER FLUSHSLOTS."
    assert redis.error("CLUSTER", "SETSLOT", slot, "NODE", OTHER) == (
        f"ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
    )
    assert redis.run("CLUSTER", "COUNTKEYSINSLOT", slot) == 1
    assert redis.run("CLUSTER", "GETKEYSINSLOT", slot, 10) == [HERE.encode()]
    assert redis.run("CLUSTER", "GETKEYSINSLOT", slot, 0) == []


def test_flushslot_deletes_the_keys_of_a_slot() -> None:
    redis = make_half_owner()
    propagated = PropagationRecorder(redis)
    for name in ("{b}1", "{b}2", HERE):
        redis.run("SET", name, 1)
    slot = key_slot(b"b")
    observer = RecordingObserver()
    redis.node.observers.append(observer)
    ((name, *keys),) = propagated.capture(b"CLUSTER", b"FLUSHSLOT", b"%d" % slot, b"sync")
    assert (name, sorted(keys)) == (b"DEL", [b"{b}1", b"{b}2"])
    assert sorted(observer.seen) == [("del", b"{b}1"), ("del", b"{b}2")]
    assert redis.run("KEYS", "*") == [HERE.encode()] and redis.run("CLUSTER", "FLUSHSLOT", slot) == "OK"


def test_trimslots_deletes_the_keys_of_the_given_slots() -> None:
    redis = Harness(clustered=True)
    redis.run("SET", "a", "1")
    redis.run("RPUSH", "{a}b", "1")
    redis.run("SET", "b", "1")
    slot = redis.run("CLUSTER", "KEYSLOT", "a")
    assert redis.wire("TRIMSLOTS", "RANGES", 1, slot, slot) == b"-ERR the slot %d is served by this node\r\n" % slot
    redis.client.is_primary = True
    assert redis.wire("TRIMSLOTS", "RANGES", 2, slot, slot, 0, 1) == b"+OK\r\n"
    assert (redis.run("DBSIZE"), redis.run("GET", "b")) == (1, b"1")


def test_replicate_an_empty_node() -> None:
    redis = make_half_owner()
    assert redis.error("CLUSTER", "REPLICATE", OTHER) == (
        "ERR To set a master the node must be empty and without assigned slots."
    )
    redis.run("CLUSTER", "FLUSHSLOTS")
    redis.io.calls.clear()
    assert redis.run("CLUSTER", "REPLICATE", OTHER) == OK
    followed = [effect for _, effect in redis.io.calls if isinstance(effect, RoleChanged)]
    assert [(one.primary, one.address and one.address.port) for one in followed] == [(OTHER, 7001)]
    assert redis.error("CLUSTER", "SETSLOT", 1, "STABLE") == "ERR Please use SETSLOT only with masters."


# Redirects ------------------------------------------------------------------------------------------------------------


def test_moved_and_crossslot() -> None:
    redis = make_half_owner()
    there = key_slot(THERE.encode())
    assert redis.run("SET", HERE, "v") == OK
    assert redis.run("GET", HERE) == b"v"
    assert redis.error("GET", THERE) == f"MOVED {there} 127.0.0.1:7001"
    assert redis.error("SET", THERE, 1) == f"MOVED {there} 127.0.0.1:7001"
    assert redis.error("DEL", HERE, THERE) == "CROSSSLOT Keys in request don't hash to the same slot"


def test_unassigned_slot_is_not_served() -> None:
    redis = make_half_owner()
    slot = key_slot(HERE.encode())
    redis.run("CLUSTER", "DELSLOTS", slot)
    assert redis.error("GET", HERE) == "CLUSTERDOWN Hash slot not served"
    for step in range(1, 3):
        redis.node.cluster.step(Tick(), START_MS + step * 100)  # type: ignore[union-attr]
    assert redis.error("GET", HERE) == "CLUSTERDOWN Hash slot not served"
    assert redis.error("GET", THERE) == "CLUSTERDOWN The cluster is down"


def test_migrating_slot_redirects_missing_keys_with_ask() -> None:
    redis = make_half_owner()
    slot = key_slot(b"2")
    redis.run("SET", "a{2}", 1)
    redis.run("SET", "b{2}", 1, "PX", 10)
    redis.run("CLUSTER", "SETSLOT", slot, "MIGRATING", OTHER)
    assert redis.run("GET", "a{2}") == b"1"
    assert redis.run("SET", "a{2}", 2) == OK
    assert redis.error("SET", "c{2}", 2) == f"ASK {slot} 127.0.0.1:7001"
    assert redis.run("DEL", "a{2}", "b{2}") == 2
    redis.run("CLUSTER", "SETSLOT", slot, "STABLE")
    assert redis.run("SET", "c{2}", 2) == OK


def test_migrating_slot_with_some_keys_gone() -> None:
    redis = make_half_owner()
    slot = key_slot(b"2")
    redis.run("SET", "a{2}", 1)
    redis.run("SET", "b{2}", 1, "PX", 10)
    redis.run("CLUSTER", "SETSLOT", slot, "MIGRATING", OTHER)
    assert redis.run("EXISTS", "a{2}", "b{2}") == 2
    redis.advance(10)
    assert redis.error("EXISTS", "a{2}", "b{2}") == "TRYAGAIN Multiple keys request during rehashing of slot"
    assert redis.error("EXISTS", "b{2}", "c{2}") == f"ASK {slot} 127.0.0.1:7001"


def test_importing_slot_serves_requests_after_asking() -> None:
    redis = make_half_owner()
    slot = key_slot(THERE.encode())
    redis.run("CLUSTER", "SETSLOT", slot, "IMPORTING", OTHER)
    moved = f"MOVED {slot} 127.0.0.1:7001"
    assert redis.error("SET", THERE, 1) == moved
    assert redis.run("ASKING") == OK
    assert redis.run("SET", THERE, 1) == OK
    assert redis.error("GET", THERE) == moved, "ASKING holds for one request"
    redis.run("ASKING")
    assert redis.error("EXISTS", THERE, "x{1}") == "TRYAGAIN Multiple keys request during rehashing of slot"
    redis.run("ASKING")
    other = redis.connect()
    assert execute_as(redis, other, "GET", THERE) == moved, "nor for other clients"
    assert redis.run("GET", THERE) == b"1"


def test_asking_does_not_open_slots_that_are_not_imported() -> None:
    redis = make_half_owner()
    redis.run("ASKING")
    assert redis.error("GET", THERE).startswith("MOVED ")


def test_replica_serves_reads_after_readonly() -> None:
    redis = make_replica()
    redis.node.databases[0].store(HERE.encode(), b"v", None)
    slot = key_slot(HERE.encode())
    moved = f"MOVED {slot} 127.0.0.1:7001"
    assert redis.error("GET", HERE) == moved
    assert redis.error("SET", HERE, 1) == moved
    assert redis.run("READONLY") == OK
    assert redis.run("GET", HERE) == b"v"
    assert redis.error("SET", HERE, 1) == moved
    assert redis.run("READWRITE") == OK
    assert redis.error("GET", HERE) == moved


def test_redirects_use_the_preferred_endpoint_type() -> None:
    redis = make_half_owner()
    assert redis.node.cluster is not None
    redis.node.config.set_many({"cluster-preferred-endpoint-type": "unknown-endpoint"})
    slot = key_slot(THERE.encode())
    assert redis.error("GET", THERE) == f"MOVED {slot} :7001"
    assert redis.run("CLUSTER", "SLOTS")[0][2][0] is None


def test_internal_clients_are_given_bus_addresses() -> None:
    redis = make_half_owner()
    assert redis.node.cluster is not None
    redis.node.cluster.members[OTHER].client_address = ClientAddress("203.0.113.7", "2001:db8::7", 9001)
    redis.node.config.set_many({"cluster-internal-networks": "10.0.0.0/8 !10.0.0.1"})
    slot = key_slot(THERE.encode())
    for ip, propagated, port in (
        ("198.51.100.1", "203.0.113.7", 9001),
        ("10.0.0.9", "127.0.0.1", 7001),
        ("::ffff:10.0.0.9", "127.0.0.1", 7001),
        ("10.0.0.1", "203.0.113.7", 9001),
        ("::ffff:198.51.100.1", "203.0.113.7", 9001),
        ("2001:db8::1", "2001:db8::7", 9001),
    ):
        redis.client.ip = ip
        assert redis.error("GET", THERE) == f"MOVED {slot} {propagated}:{port}"
        assert redis.run("CLUSTER", "SLOTS")[1][2][:2] == [propagated.encode(), port]


def test_refused_requests_are_counted() -> None:
    redis = make_half_owner()
    command = COMMANDS.by_name[b"get"]
    before = command.calls, command.rejected
    redis.error("GET", THERE)
    assert (command.calls, command.rejected) == (before[0], before[1] + 1)


@pytest.mark.parametrize(
    "state",
    [
        SlowPathFlags.LOADING,
        SlowPathFlags.STALE | SlowPathFlags.REPLICA,
        SlowPathFlags.TOO_FEW_REPLICAS,
        SlowPathFlags.SAVE_FAILED,
    ],
)
@pytest.mark.parametrize("line", ["GET", "SET"])
def test_redirect_takes_precedence_over_node_state_errors(state: SlowPathFlags, line: str) -> None:
    """A primary that was just replaced is loading its successor's data, and clients with a stale map need the redirect."""
    redis = make_half_owner()
    redis.node.flags.set(state, True)
    value = ["v"] if line == "SET" else []
    assert redis.error(line, THERE, *value).startswith(f"MOVED {key_slot(THERE.encode())} ")
    if state & (SlowPathFlags.LOADING | SlowPathFlags.STALE) or line == "SET":
        assert not redis.error(line, HERE, *value).startswith("MOVED")
