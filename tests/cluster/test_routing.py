"""Request routing: MOVED, ASK, TRYAGAIN and CLUSTERDOWN, with Redis's exact messages."""

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership import claims
from hashslot.cluster.routing import KeyPresence, route
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.cluster.views import ClientProfile, EndpointType
from hashslot.gossip.ids import Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.members import PRIMARY, Member
from hashslot.gossip.messages import NodeFlag
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    THIRD,
    B,
    C,
    make_saved_state,
    primary,
    replica,
    three_shard_machine,
)
from tests.support.fakes.setslot import set_slot_importing, set_slot_migrating

IP = ClientProfile()
ALL, NONE, HALF, ONE_GONE = (
    KeyPresence(2, 0, True),
    KeyPresence(0, 2, True),
    KeyPresence(1, 1, True),
    KeyPresence(0, 1, False),
)
MINE, THEIRS, MOVED = 1, THIRD, f"MOVED {THIRD} 10.0.0.11:7000"


def ok_cluster(**settings: object) -> ClusterMachine:
    """Return a three-shard machine whose cluster state is ok."""
    cluster = three_shard_machine(**settings)
    cluster.step(Tick(), NOW)
    assert cluster.ok
    return cluster


def route_request(
    cluster: ClusterMachine,
    slot: int,
    keys: KeyPresence | None = None,
    viewer: ClientProfile = IP,
    *,
    writes: bool = False,
    readonly: bool = False,
    asking: bool = False,
    sharded: bool = False,
    moves: bool = False,
) -> str:
    """Route a request and return the error reply, or "here" if this node serves it."""

    def presence() -> KeyPresence:
        assert keys is not None, "keys must not be looked up"
        return keys

    redirect = route(
        cluster,
        slot,
        presence,
        viewer,
        writes=writes,
        readonly=readonly,
        asking=asking,
        sharded_pubsub=sharded,
        moves_keys=moves,
    )
    return "here" if redirect is None else redirect.text


def test_owner_serves_and_other_nodes_redirect() -> None:
    cluster = ok_cluster()
    assert route_request(cluster, MINE) == "here"
    assert route_request(cluster, THEIRS) == route_request(cluster, THEIRS, writes=True, readonly=True, asking=True) == MOVED
    cluster.operations.del_slots([THEIRS], NOW)
    assert route_request(cluster, THEIRS) == "CLUSTERDOWN Hash slot not served"


@pytest.mark.parametrize(
    ("keys", "reply"),
    [
        (ALL, "here"),
        (NONE, "ASK 1 10.0.0.11:7000"),
        (ONE_GONE, "ASK 1 10.0.0.11:7000"),
        (HALF, "TRYAGAIN Multiple keys request during rehashing of slot"),
    ],
)
def test_routing_of_a_migrating_slot(keys: KeyPresence, reply: str) -> None:
    cluster = ok_cluster()
    set_slot_migrating(cluster.operations, MINE, B, NOW)
    assert route_request(cluster, MINE, keys) == reply
    assert route_request(cluster, MINE, moves=True) == "here"
    assert route_request(cluster, MINE, sharded=True) == "here"


@pytest.mark.parametrize(
    ("keys", "reply"),
    [
        (ALL, "here"),
        (ONE_GONE, "here"),
        (HALF, "TRYAGAIN Multiple keys request during rehashing of slot"),
        (NONE, "TRYAGAIN Multiple keys request during rehashing of slot"),
    ],
)
def test_routing_of_an_importing_slot(keys: KeyPresence, reply: str) -> None:
    cluster = ok_cluster()
    set_slot_importing(cluster.operations, THEIRS, B, NOW)
    assert route_request(cluster, THEIRS, keys, asking=True) == reply
    assert route_request(cluster, THEIRS, keys) == MOVED
    assert route_request(cluster, THEIRS, moves=True) == "here"


def replica_with_open_slots(**open_slots: dict[int, NodeId]) -> ClusterMachine:
    """Return a replica of B, the owner of THEIRS, that has B's `open_slots` recorded."""
    state = replace(make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF)), **open_slots)
    cluster = ClusterMachine.from_saved(state, replace(SETTINGS, require_full_coverage=False), Random(1), now_ms=NOW)
    cluster.step(Tick(), NOW)
    return cluster


@pytest.mark.parametrize(("keys", "reply"), [(ALL, "here"), (NONE, "ASK {} 10.0.0.12:7000"), (HALF, "TRYAGAIN Mult")])
def test_replica_redirects_reads_of_a_migrating_slot_like_its_primary(keys: KeyPresence, reply: str) -> None:
    cluster = replica_with_open_slots(migrating={THEIRS: C})
    assert route_request(cluster, THEIRS, keys, readonly=True).startswith(reply.format(THEIRS))
    assert route_request(cluster, THEIRS, keys, writes=True, readonly=True) == route_request(cluster, THEIRS, keys) == MOVED
    assert route_request(cluster, THEIRS, sharded=True) == "here"


def test_replica_serves_an_importing_slot_only_to_reads_after_readonly_and_asking() -> None:
    cluster = replica_with_open_slots(importing={2 * THIRD: B})
    assert route_request(cluster, 2 * THIRD, ALL, asking=True).startswith("MOVED ")
    assert route_request(cluster, 2 * THIRD, ALL, readonly=True).startswith("MOVED ")
    assert route_request(cluster, 2 * THIRD, ALL, readonly=True, asking=True, writes=True).startswith("MOVED ")
    assert route_request(cluster, 2 * THIRD, ALL, readonly=True, asking=True) == "here"
    assert route_request(cluster, 2 * THIRD, HALF, readonly=True, asking=True).startswith("TRYAGAIN ")


@pytest.mark.parametrize("way", ["importing", "migrating"])
def test_open_slots_follow_a_failover_of_the_other_end(way: str) -> None:
    cluster = ok_cluster()
    slot = THEIRS if way == "importing" else MINE
    begin = set_slot_importing if way == "importing" else set_slot_migrating
    begin(cluster.operations, slot, B, NOW)
    successor = Member(NodeId("e" * 40), Address("10.0.0.14", 7000, 17000), PRIMARY, NOW, shard_id=ShardId("7" * 40))
    cluster.members[B].shard_id = successor.shard_id
    cluster.gossip.members.add(successor)
    successor.config_epoch = 9
    claims.apply_claim(cluster, successor, 9, cluster.slotmap.bits(B), ALL_SLOTS, NOW)
    assert cluster.slotmap.owner_of(THEIRS) == successor.id
    assert getattr(cluster.slotmap, way) == {slot: successor.id}


def test_importing_slot_follows_a_third_partys_claim_and_stays_open() -> None:
    cluster = ok_cluster()
    set_slot_importing(cluster.operations, THEIRS, B, NOW)
    claims.apply_claim(cluster, cluster.members[C], 9, cluster.slotmap.bits(B), ALL_SLOTS, NOW)
    assert cluster.slotmap.owner_of(THEIRS) == cluster.slotmap.owner_of(THEIRS + 1) == C
    assert cluster.slotmap.importing == {THEIRS: B}
    assert route_request(cluster, THEIRS, ALL, asking=True) == "here", "the imported keys can still be reached"


def test_routing_while_the_cluster_is_down() -> None:
    cluster = ok_cluster()
    cluster.operations.del_slots([THEIRS + 1], NOW)
    assert not cluster.ok
    assert route_request(cluster, MINE) == route_request(cluster, MINE, writes=True) == "CLUSTERDOWN The cluster is down"
    assert route_request(cluster, MINE, sharded=True) == "here"
    cluster.reconfigure(replace(cluster.settings, allow_reads_when_down=True, allow_pubsubshard_when_down=False), NOW)
    assert route_request(cluster, MINE) == "here" and route_request(cluster, THEIRS) == MOVED
    assert route_request(cluster, MINE, writes=True) == "CLUSTERDOWN The cluster is down and only accepts read commands"
    assert route_request(cluster, MINE, sharded=True) == "CLUSTERDOWN The cluster is down"


def test_a_replica_serves_readers_of_its_primarys_slots() -> None:
    state = make_saved_state(primary(B, 2), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, replace(SETTINGS, require_full_coverage=False), Random(1), now_ms=NOW)
    cluster.step(Tick(), NOW)
    assert route_request(cluster, THEIRS) == MOVED
    assert route_request(cluster, THEIRS, readonly=True) == route_request(cluster, THEIRS, sharded=True) == "here"
    assert route_request(cluster, THEIRS, readonly=True, writes=True) == MOVED
    assert not any(cluster.served_slots) and cluster.readable_slots[THEIRS]


def test_redirect_uses_the_clients_endpoint_type_and_tls_port() -> None:
    cluster = ok_cluster()
    other = cluster.members[B]
    other.address = Address("10.0.0.11", 7000, 17000, 7443)
    assert route_request(cluster, THEIRS, viewer=ClientProfile(tls=True)) == f"MOVED {THIRD} 10.0.0.11:7443"
    assert route_request(cluster, THEIRS, viewer=ClientProfile(EndpointType.HOSTNAME)) == f"MOVED {THIRD} ?:7000"
    assert route_request(cluster, THEIRS, viewer=ClientProfile(EndpointType.UNKNOWN)) == f"MOVED {THIRD} :7000"
    other.hostname, other.client_address = "b.example", ClientAddress("192.0.2.11", "2001:db8::b", 8000)
    assert route_request(cluster, THEIRS, viewer=ClientProfile(EndpointType.HOSTNAME)) == f"MOVED {THIRD} b.example:8000"
    assert route_request(cluster, THEIRS) == f"MOVED {THIRD} 192.0.2.11:8000"
    assert route_request(cluster, THEIRS, viewer=ClientProfile(ipv6=True)) == f"MOVED {THIRD} 2001:db8::b:8000"


def test_redirect_ports_are_correct_with_tls_cluster() -> None:
    cluster = ok_cluster(tls_cluster=True, tls_port=7443)
    cluster.members[B].address = Address("10.0.0.11", 7443, 17000, 7000)
    assert route_request(cluster, THEIRS) == MOVED
    assert route_request(cluster, THEIRS, viewer=ClientProfile(tls=True)) == f"MOVED {THIRD} 10.0.0.11:7443"
