"""Replication as clients and operators see it: refusals, WAIT, lag, ROLE, INFO, REPLICAOF."""

import pytest

from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import MASTER_DOWN, NO_REPLICAS, READ_ONLY, CommandError
from hashslot.node.replication import full_sync
from hashslot.node.replication.info_fields import build_info_fields
from hashslot.node.replication.sync_session import HandshakeInfo, SyncSession
from tests.support.fakes.machines import ME, D
from tests.support.harness import Harness
from tests.support.simulated.shards import PORTS, Shards
from tests.support.simulated.world import IP, World, follow, pair


def test_writes_are_refused_on_a_replica() -> None:
    world = World()
    _, replica = pair(world)
    follow(replica, 7000)
    assert replica.error("SET", "k", "v") == READ_ONLY
    replica.node.config.set_many({"replica-read-only": "no"})
    assert replica.run("SET", "k", "v") == resp.OK
    replica.run("REPLICAOF", "NO", "ONE")
    assert replica.run("SET", "k", "v") == resp.OK


@pytest.mark.parametrize("kind", ["WRITE", "ALL"])
def test_client_pause_on_a_replica_holds_the_stream(kind: str) -> None:
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    replica.run("CLIENT", "PAUSE", 5000, kind)
    primary.run("SET", "key:1", "new")
    world.advance(3000)
    assert (
        replica.node.databases[0].get_mapping(b"key:1")[b"key:1"] == b"value:1"
        and replica.info("master_link_status") == "up"
    )
    world.advance(2000)
    replica.node.pause.end_expired_pauses(replica.node.io.monotonic_ms())
    world.settle()
    assert replica.run("GET", "key:1") == b"new"


def test_replica_promoted_during_a_pause_applies_all_it_received() -> None:
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    replica.run("CLIENT", "PAUSE", 5000, "WRITE")
    primary.run("SET", "key:1", "new")
    world.advance(100)
    replica.run("REPLICAOF", "NO", "ONE")
    assert replica.run("GET", "key:1") == b"new"


def test_stale_data_may_be_refused() -> None:
    world = World()
    world.network.unreachable.add(7000)
    _, replica = pair(world)
    follow(replica, 7000)
    assert replica.run("GET", "k") is None
    replica.node.config.set_many({"replica-serve-stale-data": "no"})
    assert replica.error("GET", "k") == MASTER_DOWN
    assert replica.run("ROLE")[0] == b"slave"
    world.network.unreachable.clear()
    world.settle()
    assert replica.run("GET", "key:1") == b"value:1"
    replica.run("REPLICAOF", "NO", "ONE")
    assert replica.run("GET", "key:1") == b"value:1"


def test_wait_counts_acknowledgements() -> None:
    world = World()
    primary, replica = pair(world)
    assert primary.run("WAIT", 0, 0) == 0
    follow(replica, 7000)
    world.settle()
    world.advance(1200)
    primary.run("SET", "k", "v")
    waits = primary.run_deferred("WAIT", 1, 5000)
    begun_ms = world.now_ms
    world.until(lambda: waits.ready)
    assert waits.value == 1
    assert world.now_ms - begun_ms < 50
    assert primary.run("WAIT", 1, 0) == 1
    primary.run("SET", "k", "w")
    waits = primary.run_deferred("WAIT", 2, 300)
    world.advance(450)
    assert waits.ready and waits.value == 1
    assert "cannot be used with replica" in replica.error("WAIT", 0, 0)
    assert primary.error("WAIT", 1, -1) == "ERR timeout is negative"
    assert primary.error("WAIT", 1, "x") == "ERR timeout is not an integer or out of range"


def test_wait_is_for_the_clients_own_writes() -> None:
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    reader = primary.node.new_client()
    primary.run("SET", "k", "v")
    assert primary.run("WAIT", 1, 0, client=reader) == 1


def test_getack_reply_excludes_the_getack_itself() -> None:
    world = World()
    _, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    replica_side = replica.node.replication.replica_side
    assert replica_side is not None and replica_side.client is not None
    sent: list[bytes] = []
    replica_side._send = sent.append
    offset = replica.node.replication.offset
    getack = resp.encode_request([b"REPLCONF", b"GETACK", b"*"])
    replica_side.on_data(resp.encode_request([b"PING"]) + getack + resp.encode_request([b"PING"]))
    assert sent == [resp.encode_request([b"REPLCONF", b"ACK", b"%d" % (offset + 14)])]
    assert replica.node.replication.offset == offset + 14 + len(getack) + 14


def test_too_few_replicas_refuse_writes() -> None:
    world = World()
    primary, replica = pair(world)
    primary.node.config.set_many({"min-replicas-to-write": "1", "min-replicas-max-lag": "3"})
    assert primary.error("SET", "k", "v") == NO_REPLICAS
    follow(replica, 7000)
    world.settle()
    assert primary.run("SET", "k", "v") == resp.OK
    assert primary.info("min_slaves_good_slaves") == 1
    world.network.unreachable.add(7000)
    world.links[0].cut()
    world.advance(0)
    assert primary.error("SET", "k", "v") == NO_REPLICAS
    primary.node.config.set_many({"min-replicas-to-write": "0"})
    assert primary.run("SET", "k", "v") == resp.OK


def test_silent_replica_is_disconnected() -> None:
    world = World()
    primary, replica = pair(world, repl_timeout="5")
    follow(replica, 7000)
    world.settle()
    link = world.links[0]
    link.up.is_stalled = True
    world.advance(5500)
    assert primary.info("connected_slaves") == 1
    world.advance(1500)
    assert not link.open


def test_replica_disconnects_from_a_silent_primary() -> None:
    world = World()
    _, replica = pair(world, repl_ping_replica_period="3600")
    replica.node.config.set_many({"repl-timeout": "5"})
    follow(replica, 7000)
    world.settle()
    world.advance(7500)
    assert len(world.network.links) == 2


def test_the_primary_pings_and_the_replica_acknowledges() -> None:
    world = World()
    primary, replica = pair(world, repl_ping_replica_period="2")
    follow(replica, 7000)
    world.settle()
    offset = primary.node.replication.offset
    world.advance(10_000)
    assert primary.node.replication.offset - offset in (4 * 14, 5 * 14)
    world.advance(1100)
    acked = str(primary.info("slave0")).split("offset=")[1].split(",")[0]
    assert int(acked) >= primary.node.replication.offset - 14
    assert str(primary.info("slave0")).endswith(("lag=0", "lag=1"))
    assert int(replica.info("master_last_io_seconds_ago")) <= 2


def test_backlog_is_freed_after_repl_backlog_ttl() -> None:
    world = World()
    primary, replica = pair(world, repl_backlog_ttl="3")
    follow(replica, 7000)
    world.settle()
    replid = primary.node.replication.id
    replica.run("REPLICAOF", "NO", "ONE")
    world.advance(2000)
    assert primary.info("repl_backlog_active") == 1
    world.advance(3000)
    assert primary.info("repl_backlog_active") == 0
    assert primary.info("master_replid") != replid
    assert not primary.node.replication.is_feeding
    follow(replica, 7000)
    world.settle()
    assert replica.content() == primary.content()
    assert primary.node.stats.sync_full == 2


def test_writable_replica_expires_keys_set_by_its_own_clients() -> None:
    """The primary does not know of those keys. Its own keys expire only when it says so."""
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    replica.run("CONFIG", "SET", "replica-read-only", "no")
    primary.run("SET", "theirs", 1, "PX", 500)
    replica.run("SET", "own", 1, "PX", 500)
    replica.run("SET", "taken back", 1, "PX", 500)
    replica.run("PERSIST", "taken back")
    replica.run("SELECT", 1)
    replica.run("HSET", "other", "field", 1)
    replica.run("PEXPIRE", "other", 5000)
    world.settle()
    primary.run("SET", "given", 1)
    replica.run("PEXPIRE", "given", 700)
    primary.run("SET", "given", 2, "PX", 100_000)
    world.settle()
    primary.node.debug.active_expire = False
    world.advance(1000)
    names = {key for _, key in replica.content()}
    assert b"own" not in names and {b"theirs", b"taken back", b"other", b"given"} <= names
    assert len(replica.node.replication.writable_replica_expiry) == 1 and replica.node.stats.expired_keys == 1
    world.advance(5000)
    assert b"other" not in {key for _, key in replica.content()}
    assert replica.info("slave_repl_offset") == primary.info("master_repl_offset")
    replica.run("SET", "last", 1, "PX", 500)
    replica.run("REPLICAOF", "NO", "ONE")
    assert len(replica.node.replication.writable_replica_expiry) == 0 and not replica.node.observers


def test_syncing_replica_is_disconnected_at_the_output_buffer_limit() -> None:
    world = World(chunk=1)
    primary, replica = pair(world, repl_backlog_size="16kb")
    primary.node.config.set_many({"client-output-buffer-limit": "replica 4096 0 0"})
    follow(replica, 7000)
    world.until(lambda: primary.node.stats.sync_full == 1)
    link = world.links[0]
    for _ in range(10):
        primary.run("SET", "big", "x" * 1000)
    assert link.open, "a replica may miss as much as the backlog holds"
    for _ in range(10):
        primary.run("SET", "big", "x" * 1000)
    assert not link.open
    assert primary.node.stats.output_buffer_limit_disconnections == 1


def test_snapshot_waits_for_a_slow_replica() -> None:
    world = World(chunk=100)
    primary, replica = world.node(7000), world.node(7001)
    for number in range(400):
        primary.run("SET", f"key:{number}", "x" * 2000)
    follow(replica, 7000)
    most = 0
    for _ in range(3000):
        world.step()
        most = max([most, *(link.down.undelivered_bytes for link in world.links)])
    assert most < 4 * full_sync.BYTES_PER_SLICE
    world.network.chunk = 1 << 16
    world.settle()
    assert replica.content() == primary.content()


def test_replica_authenticates_with_masterauth() -> None:
    world = World()
    primary, replica = pair(world)
    primary.node.config.set_many({"requirepass": "secret"})
    follow(replica, 7000)
    world.advance(500)
    assert replica.info("master_link_status") == "down"
    replica.node.config.set_many({"masterauth": "secret"})
    world.settle()
    assert replica.content() == primary.content()


def test_refusal_of_an_acknowledgement_stays_out_of_the_replication_stream() -> None:
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    primary.run("ACL", "SETUSER", "default", "-replconf")
    world.advance(1500)
    primary.run("ACL", "SETUSER", "default", "+replconf")
    primary.run("SET", "later", "1")
    world.settle()
    assert replica.content() == primary.content()
    assert replica.info("master_repl_offset") == primary.info("master_repl_offset")


def test_sub_replicas_of_a_node_that_is_not_in_sync_are_refused() -> None:
    world = World()
    world.network.unreachable.add(7000)
    _, replica = pair(world)
    follow(replica, 7000)
    assert replica.error("PSYNC", "?", -1) == "NOMASTERLINK Can't SYNC while not connected with my master"


def test_role_and_info() -> None:
    world = World()
    primary, replica = pair(world)
    assert primary.run("ROLE") == [b"master", 0, []]
    world.network.unreachable.add(7000)
    follow(replica, 7000)
    assert replica.run("ROLE") == [b"slave", b"127.0.0.1", 7000, b"connect", -1]
    assert replica.info("master_link_down_since_seconds") == -1
    world.network.unreachable.clear()
    world.settle()
    world.advance(1500)
    offset = primary.node.replication.offset
    assert primary.run("ROLE") == [b"master", offset, [[b"127.0.0.1", b"7001", b"%d" % offset]]]
    assert replica.run("ROLE") == [b"slave", b"127.0.0.1", 7000, b"connected", offset]
    assert list(build_info_fields(replica.node.replication, replica.node.core)) == [
        "role", "master_host", "master_port", "master_link_status", "master_last_io_seconds_ago",
        "master_sync_in_progress", "slave_read_repl_offset", "slave_repl_offset", "slave_priority", "slave_read_only",
        "replica_announced", "connected_slaves", "replicas_waiting_psync", "master_failover_state", "master_replid",
        "master_replid2", "master_repl_offset", "second_repl_offset", "repl_backlog_active", "repl_backlog_size",
        "repl_backlog_first_byte_offset", "repl_backlog_histlen",
    ]  # fmt: skip


def test_replicaof_error_replies() -> None:
    world = World()
    primary, replica = pair(world)
    assert replica.error("REPLICAOF", "127.0.0.1", "99999") == "ERR Invalid master port"
    assert replica.run("REPLICAOF", "no", "one") == resp.OK
    follow(replica, 7000)
    assert replica.run("SLAVEOF", "127.0.0.1", 7000) == "OK Already connected to specified master"
    world.settle()
    link = world.links[0]
    with pytest.raises(CommandError, match="not valid when client is a replica"):
        primary.run("REPLICAOF", "127.0.0.1", 7005, client=link.client)
    assert replica.node.config.format_value("replicaof") == "127.0.0.1 7000"


def test_replconf_error_replies() -> None:
    world = World()
    primary, _ = pair(world)
    assert primary.error("REPLCONF", "listening-port") == "ERR syntax error"
    assert primary.error("REPLCONF", "listening-port", "x") == "ERR value is not an integer or out of range"
    assert primary.error("REPLCONF", "wings", "yes") == "ERR Unrecognized REPLCONF option: wings"
    assert primary.error("REPLCONF", "rdb-filter-only", "keys") == "ERR Unsupported rdb-filter-only option: keys"
    assert primary.error("REPLCONF", "ip-address", "x" * 300).startswith("ERR REPLCONF ip-address")
    assert primary.run("REPLCONF") == resp.OK
    assert primary.run("REPLCONF", "capa", "eof", "capa", "wings") == resp.OK
    assert primary.run("REPLCONF", "ack", 5) is resp.NO_REPLY


def test_following_the_same_primary_again_changes_nothing() -> None:
    world = World()
    _, replica = pair(world)
    replica.node.replication.follow("127.0.0.1", 7000)
    world.settle()
    replica.node.replication.follow("127.0.0.1", 7000)
    world.advance(100)
    assert len(world.network.links) == 1
    assert replica.info("master_link_status") == "up"


def test_replica_switching_primaries_takes_the_new_data() -> None:
    world = World()
    _, replica = pair(world)
    other = world.node(7005)
    other.run("SET", "of", "the other")
    follow(replica, 7000)
    world.settle()
    follow(replica, 7005)
    world.settle()
    assert replica.content() == other.content()


def test_only_a_silent_link_is_replaced_and_no_full_sync_follows() -> None:
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    replica_side, stats = replica.node.replication.replica_side, primary.node.stats
    replica_side.disconnect_if_silent(replica_side.last_contact_ms)
    assert replica_side.is_connected
    replica_side.disconnect_if_silent(replica_side.last_contact_ms + 1)
    assert not replica_side.is_connected
    world.settle()
    assert replica_side.is_connected and (stats.sync_full, stats.sync_partial_ok) == (1, 1)


def test_psync_is_refused_if_the_replica_expects_another_shard() -> None:
    (setup,) = SyncSession(HandshakeInfo(port=7001, shard_id="a" * 40)).feed(b"+PONG\r\n")
    assert b"\r\nshard:" + b"a" * 40 in setup.data
    primary = Harness(clustered=True)
    primary.run("REPLCONF", "capa", "shard:" + "a" * 40)
    assert "not in the replica's shard" in primary.error("PSYNC", "?", -1)


def test_replica_that_is_no_member_keeps_its_data_until_it_is_one_again():
    shards = Shards()
    shards.until(lambda: all(each.node.cluster.ok for each in shards.nodes.values()))
    assert shards.pipeline(ME, "SET b old", "WAIT 1 0") == [b"OK", 1]
    for node in shards.nodes.keys() - {D}:
        shards.query(node, "CLUSTER", "FORGET", D)
    shards.nodes[ME].node.replication.id = "f" * 40  # As after a start without files.
    assert shards.pipeline(ME, "CLIENT KILL TYPE replica", "DEL b") == [1, 1]
    shards.advance(61_000)
    assert shards.pipeline(D, "INFO keyspace")[0].count(b"keys=1") == 1
    assert not shards.nodes[ME].node.replication.primary_side.replicas
    shards.query(ME, "CLUSTER", "MEET", IP, PORTS[D])
    shards.until(lambda: shards.nodes[ME].node.replication.primary_side.online_replicas)
