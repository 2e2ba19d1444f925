"""FAILOVER in simulated time: roles swap at an exact offset, writes wait, and every abort restores the primary."""

from unittest.mock import Mock

import pytest

from hashslot.node.engine.executor import Postponed
from hashslot.node.state.client import SlowPathFlags
from tests.support.harness import Harness
from tests.support.simulated.world import World, WorldNode, follow, pair


def synced_pair(world: World) -> tuple[WorldNode, WorldNode]:
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    world.until(
        lambda: primary.info("slave0") and f"offset={primary.info('master_repl_offset')}" in str(primary.info("slave0"))
    )  # type: ignore[arg-type,return-value]
    return primary, replica


def is_primary(member: WorldNode) -> bool:
    return member.info("role") == "master"


@pytest.mark.parametrize("target", [(), ("TO", "127.0.0.1", 7001)])
def test_failover_swaps_the_roles(target: tuple[object, ...]) -> None:
    world = World()
    primary, replica = synced_pair(world)
    primary.run("SET", "last", "write")
    resume = primary.io.resume_clients = Mock(wraps=primary.io.resume_clients)
    before = primary.node.replication.id
    assert primary.run("FAILOVER", *target, "TIMEOUT", 60_000) == "OK"
    assert primary.info("master_failover_state") == "waiting-for-sync"
    with pytest.raises(Postponed):
        primary.run("SET", "too", "late")
    offset = primary.node.replication.offset
    world.until(lambda: is_primary(replica))
    world.settle()
    assert not is_primary(primary) and primary.info("master_failover_state") == "no-failover"
    assert resume.call_count == 1 and not primary.node.flags.mask & SlowPathFlags.PAUSED
    assert primary.error("SET", "too", "late").startswith("READONLY")
    assert replica.node.replication.second_id == before and replica.node.replication.second_offset == offset + 1
    assert replica.node.stats.sync_full == 0 and replica.node.stats.sync_partial_ok == 1
    replica.run("SET", "k", "v")
    world.settle()
    assert primary.content() == replica.content()


def test_failover_is_aborted_if_the_replica_does_not_catch_up() -> None:
    world = World()
    primary, replica = synced_pair(world)
    primary.run("SET", "k", "v")
    for link in world.links:
        link.up.is_stalled = link.down.is_stalled = True
    assert primary.run("FAILOVER", "TIMEOUT", 500) == "OK"
    world.advance(300)
    assert primary.info("master_failover_state") == "waiting-for-sync"
    world.advance(400)
    assert primary.info("master_failover_state") == "no-failover" and is_primary(primary) and not is_primary(replica)
    assert primary.run("SET", "k", "v2") == "OK"


def test_stream_is_frozen_while_failover_waits() -> None:
    """Even a PING would keep the replica from ever being seen at the primary's exact offset."""
    world = World()
    primary, _ = synced_pair(world)
    for link in world.links:
        link.up.is_stalled = link.down.is_stalled = True
    primary.run("SET", "k", "v")
    primary.run("FAILOVER")
    offset = primary.node.replication.offset
    world.advance(30_000)
    assert primary.node.replication.offset == offset
    assert primary.run("FAILOVER", "ABORT") == "OK"
    world.advance(12_000)
    assert primary.node.replication.offset > offset


def test_failover_is_aborted_if_the_target_was_promoted_meanwhile() -> None:
    """The target rejects the PSYNC, and the node stays a primary."""
    world = World()
    primary, replica = synced_pair(world)
    assert primary.run("FAILOVER", "TO", "127.0.0.1", 7001, "FORCE", "TIMEOUT", 1) == "OK"
    replica.run("REPLICAOF", "NO", "ONE")
    world.advance(3000)
    assert is_primary(primary) and is_primary(replica)
    assert primary.info("master_failover_state") == "no-failover"
    assert primary.run("SET", "k", "v") == "OK"


def test_psync_failover_requires_a_replica_with_the_same_replid() -> None:
    world = World()
    primary, replica = synced_pair(world)
    assert primary.error("PSYNC", "x", 1, "FAILOVER") == "ERR PSYNC FAILOVER can't be sent to a master."
    assert replica.error("PSYNC", "x", 1, "FAILOVER") == "ERR PSYNC FAILOVER replid must match my replid."
    assert not is_primary(replica)


def test_failover_command_is_refused_in_cluster_mode() -> None:
    for args in ((), ("ABORT",), ("TO", "127.0.0.1", 1)):
        expected = "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead."
        assert Harness(clustered=True).error("FAILOVER", *args) == expected
