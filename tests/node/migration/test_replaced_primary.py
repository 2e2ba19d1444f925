"""A node that has missed a failover can return and be elected, so its shard imports no slot without it until then."""

from unittest.mock import Mock

import pytest

from hashslot.cluster.failover.write_confirmation import list_present_and_future_candidates
from hashslot.cluster.ownership import claims
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import BUS_PORT_OFFSET
from tests.support.fakes.machines import ME, C, D
from tests.support.simulated.shards import PORTS, E, Shards
from tests.support.simulated.world import IP

TOO_OLD_MS = 24_000
"""More than the validity of a replica's data with the settings below."""


def partition(shards, *isolated):
    """Separate the `isolated` nodes from the others on the bus."""
    for node in shards.nodes:
        unreachable = [other for other in shards.nodes if (node in isolated) != (other in isolated)]
        shards.nodes[node].run("REHEARSE", "CUT", "BUS", *unreachable)


def is_primary(shards, node):
    return shards.nodes[node].info("role") == "master"


def start_with_replaced_primary():
    shards = Shards(enable_rehearse_command="yes", cluster_replica_validity_factor="5")
    shards.advance(6000)
    shards.query(C, "SET", "a", 1)
    partition(shards, ME)
    shards.until(lambda: is_primary(shards, D))
    shards.advance(1000)
    return shards


def test_import_waits_for_a_replaced_primary_until_it_is_too_old_to_be_elected():
    """Safety rule: The target requests the grant once its replicas have the keys, and have fsynced them if they are
    hashslot nodes (`migration.py`). Every node of the shard that could return and be elected counts as a replica. One
    that is flagged as FAIL counts for the validity of its data after that flag, and for twice as long after its last
    request on a replication link. That assumes that at most one batch of the stream arrives after the last
    acknowledgement that returns. A proxy that forwards in only one direction breaks this assumption. Otherwise the slots
    are lost with the target.
    """
    shards, slot = start_with_replaced_primary(), key_slot(b"a")
    for owner in (C, D):
        shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", D)
        shards.advance(TOO_OLD_MS)
        assert shards.query(owner, "GET", "a") == b"1"


@pytest.mark.parametrize("absence_ms", [0, TOO_OLD_MS])
def test_replaced_primary_succeeds_its_successor_only_while_its_data_is_recent(absence_ms):
    """Safety rule: The data of a replaced primary is as old as its last confirmation by a majority (`elections.py`).
    Otherwise after any absence it is elected, without the slots that its shard has imported meanwhile.
    """
    shards = start_with_replaced_primary()
    shards.advance(absence_ms)
    partition(shards, D)
    shards.advance(12_000)
    assert is_primary(shards, ME) is (absence_ms == 0)
    partition(shards)
    shards.until(lambda: all(node.node.cluster.ok for node in shards.nodes.values()))


def test_operator_can_raise_the_validity_so_that_old_data_is_elected():
    shards = start_with_replaced_primary()
    shards.advance(TOO_OLD_MS)
    partition(shards, D)
    shards.advance(12_000)
    assert not is_primary(shards, ME)
    shards.nodes[ME].run("CONFIG", "SET", "cluster-replica-validity-factor", 1000)
    shards.until(lambda: is_primary(shards, ME))


def test_replaced_primary_is_not_too_old_because_of_its_earlier_time_as_a_replica():
    shards = start_with_replaced_primary()
    partition(shards)
    shards.advance(2 * TOO_OLD_MS)
    shards.nodes[D].run("CONFIG", "SET", "masteruser", "unknown", "masterauth", "wrong")  # So that it cannot sync.
    shards.nodes[ME].run("CLUSTER", "FAILOVER")
    shards.until(lambda: not is_primary(shards, D))
    shards.advance(1000)
    partition(shards, ME)
    shards.advance(12_000)
    assert is_primary(shards, D)


def start_with_two_replicas(validity_factor):
    shards = Shards(
        enable_rehearse_command="yes", cluster_replica_validity_factor=validity_factor, repl_ping_replica_period="1"
    )
    shards.advance(3000)
    shards.query(E, "CLUSTER", "REPLICATE", ME)
    shards.advance(7000)
    shards.query(C, "SET", "a", 1)
    return shards


def kill(shards, node):
    del shards.members[PORTS[node]]
    shards.nodes.pop(node).loop.close()


def query(shards, node, *request):
    """Like `Shards.query`, which needs the first primary to run."""
    return shards.nodes[node].finish(shards.start(node, *request))


def import_into_successor(shards, delay_ms):
    shards.until(lambda: is_primary(shards, D))
    shards.advance(delay_ms)
    slot = key_slot(b"a")
    query(shards, C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", D)
    shards.advance(3000)


@pytest.mark.parametrize("is_with_primary", [False, True])
def test_replica_that_missed_a_failover_is_not_elected_without_a_later_import(is_with_primary):
    """Safety rule: A replica's data keeps its age when the replica follows a new primary, and is no newer than its last
    answer from a majority (`roles.py`). Otherwise after any absence it is elected, without the slots that its shard has
    imported meanwhile, for a replica that has missed a failover.
    """
    shards = start_with_two_replicas("2")
    if is_with_primary:
        partition(shards, ME, E)
    else:
        partition(shards, E)
        kill(shards, ME)
    import_into_successor(shards, 9000)
    assert query(shards, D, "GET", "a") == b"1"
    kill(shards, D)
    partition(shards)
    shards.advance(10_000)
    assert not any(is_primary(shards, node) for node in (ME, E) if node in shards.nodes)


def test_replica_that_never_fails_over_does_not_stand_in_for_a_replaced_primary():
    shards = start_with_two_replicas("10")
    shards.query(E, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    shards.advance(1500)
    partition(shards, ME)
    import_into_successor(shards, 2000)
    assert shards.query(C, "GET", "a") == b"1"


def test_import_does_not_wait_for_a_redis_primary_that_has_kept_the_shard_id():
    shards = Shards()
    shards.advance(3000)
    cluster = shards.nodes[ME].node.cluster
    cluster.members[E].shard_id = cluster.myself.shard_id
    cluster.members[E].lacks_numbers = True
    assert [member.id for member in list_present_and_future_candidates(cluster, 0)] == [D]


def test_answers_that_precede_the_news_of_a_failover_do_not_refresh_old_data(monkeypatch):
    """Safety rule: The data of a node that follows a successor is no newer than the successor's last answer that named
    the same primary (`roles.py`). Otherwise the PONGs of Redis voters, which precede their UPDATEs, make old data count
    as recent.
    """
    # Like Redis, the voters send UPDATEs only on the links that they have opened, after their PONGs.
    monkeypatch.setattr(claims, "correct_unverified_claim", Mock())
    shards = start_with_two_replicas("2")
    partition(shards, ME, E)
    import_into_successor(shards, 9000)
    shards.make_unreachable(D)
    kill(shards, ME)
    partition(shards)
    shards.nodes[E].run("REHEARSE", "CUT", "BUS", D)
    shards.advance(1000)
    partition(shards)
    shards.until(lambda: shards.nodes[E].node.cluster.myself.primary.id == D)
    partition(shards, D)
    shards.advance(10_000)
    assert not is_primary(shards, E)
    shards.network.unreachable.clear()
    partition(shards)
    shards.advance(10_000)
    owner = shards.nodes[C].node.cluster.slotmap.owner_of(key_slot(b"a"))
    assert query(shards, owner, "GET", "a") == b"1"


def import_key(shards, target):
    """Try to move the slot of the key "a" from C to `target`, and return whether it has moved."""
    slot = key_slot(b"a")
    query(shards, C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target)
    shards.advance(11_000)
    return shards.nodes[C].node.cluster.slotmap.owner_of(slot) == target


def restart_replica_that_stays_flagged():
    """Return a cluster, and the replica that has just returned after a long time, but whose bus port is unreachable."""
    shards = Shards(enable_rehearse_command="yes", cluster_replica_validity_factor="6", repl_ping_replica_period="1")
    shards.advance(3000)
    shards.query(C, "SET", "a", 1)
    settings = shards.nodes[D].settings
    kill(shards, D)
    shards.advance(TOO_OLD_MS)
    shards.network.unreachable.add(PORTS[D] + BUS_PORT_OFFSET)
    shards.nodes[D] = shards.node(PORTS[D], **settings)
    return shards, shards.nodes[D]


@pytest.mark.parametrize("link", ["silent", "closed"])
def test_import_waits_for_a_replica_that_failed_long_ago_until_its_last_contact_is_too_old(link):
    """Safety rule: see `test_import_waits_for_a_replaced_primary_until_it_is_too_old_to_be_elected`."""
    shards, replica = restart_replica_that_stays_flagged()
    shards.until(lambda: replica.info("master_link_status") == "up")
    if link == "closed":
        kill(shards, D)
    else:
        replica.loop.suspend()
    assert not import_key(shards, ME)
    shards.advance(20_000)
    assert shards.nodes[ME].info("connected_slaves") == (1 if link == "silent" else 0)
    assert import_key(shards, ME)


def test_snapshot_that_a_suspended_replica_loads_is_as_old_as_its_sync():
    shards, replica = restart_replica_that_stays_flagged()
    shards.until(lambda: shards.nodes[ME].info("connected_slaves") == 1)
    replica.loop.suspend()
    shards.advance(2 * TOO_OLD_MS)
    assert import_key(shards, ME)
    kill(shards, ME)
    shards.network.unreachable.clear()
    replica.loop.resume()
    shards.advance(10_000)
    assert not is_primary(shards, D)
    assert replica.node.replication.replica_side.full_sync_ms is not None


@pytest.mark.parametrize("is_link_closed", [False, True])
def test_import_waits_while_late_input_could_make_a_partitioned_replica_electable(is_link_closed):
    """Safety rule: see `test_import_waits_for_a_replaced_primary_until_it_is_too_old_to_be_elected`."""
    shards = Shards(cluster_replica_validity_factor="6", repl_ping_replica_period="1")
    shards.advance(3000)
    shards.query(C, "SET", "a", 1)
    stalled = []

    def stall(link):
        if link.up.loop is shards.nodes[D].loop or link.up.remote[1] == PORTS[D] + BUS_PORT_OFFSET:
            link.up.is_stalled = link.down.is_stalled = True
            stalled.append(link)

    for link in shards.links:
        stall(link)
    (replication,) = (link for link in stalled if link.up.remote[1] == PORTS[ME])
    stream = replication.down
    shards.network.on_connect = stall
    shards.advance(12_000)
    stream.is_stalled = False
    stream._deliver_chunk()
    shards.advance(30)
    stream.is_stalled = True
    assert not import_key(shards, ME)
    if is_link_closed:
        replication.cut()  # That is no contact.
    assert import_key(shards, ME)
    kill(shards, ME)
    shards.network.on_connect = shards.links.append
    for link in stalled:
        link.cut()
    shards.advance(8000)
    assert not is_primary(shards, D)


def test_restarted_replica_is_elected_right_after_a_full_sync_during_which_its_primary_wrote():
    shards = Shards()
    shards.advance(3000)
    primary, settings = shards.nodes[ME], shards.nodes[D].settings
    for number in range(4000):
        primary.run("SET", f"{{b}}{number}", shards.random.randbytes(1000))
    kill(shards, D)
    replica = shards.nodes[D] = shards.node(PORTS[D], **settings)
    while replica.info("master_link_status") != "up":
        primary.run("INCR", "b")
        shards.step()
    assert replica.node.replication.offset < replica.node.cluster.members[ME].offset
    kill(shards, ME)
    shards.until(lambda: is_primary(shards, D))


@pytest.mark.parametrize("stand_in", ["no member", "never fails over"])
def test_other_link_does_not_stand_in_for_a_replica_that_announces_another_address(stand_in):
    """Safety rule: Each node of the target's shard that could be elected acknowledges on its own link, which its node ID
    or else its address identifies. Links with neither are only counted, for reachable replicas (`import_durability.py`).
    Otherwise a replication client that cannot be elected stands in for a missing replica.
    """
    shards = Shards(replica_announce_ip="10.1.1.1")
    shards.advance(3000)
    if stand_in == "no member":
        shards.node(7100).run("REPLICAOF", IP, PORTS[ME])
    else:
        shards.query(E, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
        shards.query(E, "CLUSTER", "REPLICATE", ME)
    shards.advance(7000)
    shards.query(C, "SET", "a", 1)
    shards.query(D, "CONFIG", "SET", "masterauth", "wrong", "masteruser", "unknown")
    shards.query(ME, "CLIENT", "KILL", "TYPE", "replica")
    shards.advance(3000)
    assert len(shards.nodes[ME].node.replication.primary_side.online_replicas) == 1
    assert not import_key(shards, ME)
    shards.query(D, "CONFIG", "SET", "masterauth", "", "masteruser", "")
    shards.advance(7000)
    assert import_key(shards, ME)


def test_replica_without_a_node_id_counts_although_it_announces_another_address():
    shards = Shards(replica_announce_ip="10.1.1.1")
    shards.advance(7000)
    (replica,) = shards.nodes[ME].node.replication.primary_side.online_replicas
    replica.capabilities.node_id = None
    assert import_key(shards, ME)


def test_import_that_waits_for_a_dead_primary_without_a_limit_gives_advice_that_works():
    shards = start_with_two_replicas("0")
    kill(shards, ME)
    shards.until(lambda: is_primary(shards, D) or is_primary(shards, E))
    successor = D if is_primary(shards, D) else E
    shards.advance(TOO_OLD_MS)
    assert not import_key(shards, successor)
    error = str(query(shards, successor, "CLUSTER", "GETSLOTMIGRATIONS"))
    assert "former primary" in error and "CLUSTER FORGET" in error
    query(shards, C, "CLUSTER", "FORGET", ME)
    shards.advance(3000)
    assert import_key(shards, successor)
    assert query(shards, successor, "GET", "a") == b"1"
