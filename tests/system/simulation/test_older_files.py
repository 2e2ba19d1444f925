"""Nodes of a synchronous shard that restart on an older copy of their directory (`synchronous/positions.py`)."""

import pytest

from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.outage_advice import Reason
from hashslot.cluster.outages import find_outage
from hashslot.cluster.synchronous.sync_state import MAX_OFFSET
from tests.system.simulation.shards import LONG_MS, TIMEOUT_MS, Shard, serves

WARNING = "older than the cluster's record"


def create_shard(**options) -> Shard:
    shard = Shard(**options)
    for host in shard.world.hosts:
        host.durable = True
    return shard


def copy_directory(host):
    return host.saved, list(host.writes)


def restore_directory(host, copy) -> None:
    host.saved, host.writes = copy
    host.start()


def write_and_announce(shard: Shard) -> None:
    assert shard.write(shard.primary)
    shard.world.run(TIMEOUT_MS)


def stop_in_order(*hosts) -> None:
    for host in hosts:
        host.apply_effects(host.cluster.on_stopping(host.now_ms))
        host.kill()


def kill_shard(shard: Shard) -> None:
    for host in (shard.primary, shard.replica, *shard.siblings):
        host.kill()


def run_without_service(shard: Shard) -> None:
    for _ in range(LONG_MS // 20):
        shard.world.run(20)
        assert not any(map(serves, shard.world.hosts))


def assert_recovers(shard: Shard) -> None:
    world = shard.world
    world.run_until(lambda: any(map(serves, world.hosts)), LONG_MS)
    (owner,) = filter(serves, world.hosts)
    assert shard.has_all_acknowledged(owner)
    world.run_until(world.are_all_replicas_in_sync, LONG_MS)
    assert shard.write(owner, TIMEOUT_MS)


def has_warned(host) -> bool:
    return any(WARNING in line for line in host.logs)


@pytest.mark.parametrize("load_ms", [0, 2 * TIMEOUT_MS])
@pytest.mark.parametrize("do_others_restart", [False, True])
def test_primary_with_older_files_waits_for_its_stopped_replica(do_others_restart, load_ms):
    """Safety rule: A node that restarts with less than it has announced gives up its sync epoch (`positions.py`). Otherwise
    a primary whose directory was restored serves it, and its replica copies that.
    """
    shard = create_shard()
    copy = copy_directory(shard.primary)
    write_and_announce(shard)
    kill_shard(shard)
    if do_others_restart:
        stop_in_order(*shard.others)
        for host in shard.others:
            host.start()
    shard.primary.load_ms = load_ms
    restore_directory(shard.primary, copy)
    run_without_service(shard)
    outage = find_outage(shard.primary.cluster, shard.primary.now_ms)
    assert (outage.reason, [node.id for node in outage.awaited]) == (Reason.LACKS_DATA, [shard.replica.id])
    shard.replica.start()
    assert_recovers(shard)


def test_replica_with_older_files_does_not_replace_its_stopped_primary():
    shard = create_shard()
    copy = copy_directory(shard.replica)
    write_and_announce(shard)
    kill_shard(shard)
    restore_directory(shard.replica, copy)
    run_without_service(shard)
    shard.primary.start()
    assert_recovers(shard)


def test_files_of_an_inherited_epoch_are_noticed_although_they_pass_the_fence():
    shard = create_shard()
    copy = copy_directory(shard.primary)
    write_and_announce(shard)
    kill_shard(shard)
    shard.primary.start()
    shard.world.run_until(lambda: serves(shard.primary), LONG_MS)
    shard.world.run(TIMEOUT_MS)
    assert shard.primary.cluster.sync.inheritance is not None
    shard.primary.kill()
    restore_directory(shard.primary, copy)
    run_without_service(shard)
    shard.replica.start()
    assert_recovers(shard)


def test_takeover_serves_the_older_files_also_after_another_restart():
    shard = create_shard()
    copy = copy_directory(shard.primary)
    write_and_announce(shard)
    kill_shard(shard)
    stop_in_order(bystander := shard.list_replicas()[1][0])
    restore_directory(shard.primary, copy)
    run_without_service(shard)
    assert has_warned(shard.primary) and any("CLUSTER FAILOVER TAKEOVER" in line for line in shard.primary.logs)
    shard.fail_over(shard.primary, FailoverMode.TAKEOVER)
    shard.world.run_until(lambda: serves(shard.primary), LONG_MS)
    shard.primary.kill()
    bystander.start()  # It remembers the position that was given up.
    shard.primary.start()
    shard.world.run_until(lambda: serves(shard.primary), LONG_MS)
    assert not shard.has_all_acknowledged(shard.primary)


@pytest.mark.parametrize("survivor", ["primary", "replica"])
def test_node_that_loses_only_its_unstored_writes_serves_without_the_other(survivor):
    """Liveness rule: A node announces only what its files have, and never an offset within a transaction (`positions.py`).
    Otherwise a crash looks like a restore, and the shard waits for a node that it does not need.
    """
    shard = create_shard()
    host = getattr(shard, survivor)
    write_and_announce(shard)
    stored_count = len(host.writes)
    host._host_state.get_stored_offset = lambda: stored_count + 1
    shard.primary.writes.extend([-1, -1])  # One transaction, of which half is on the disk.
    shard.world.run(TIMEOUT_MS)
    assert len(host.writes) == stored_count + 2
    assert {each.cluster.sync.positions[host.id].offset for each in shard.others} == {stored_count}
    kill_shard(shard)
    del host.writes[stored_count:]
    host._host_state.get_stored_offset = lambda: MAX_OFFSET
    host.start()
    shard.world.run_until(lambda: serves(host), LONG_MS)
    assert not has_warned(host)


def test_position_advances_although_the_disk_never_catches_up():
    shard = create_shard()
    primary = shard.primary
    primary._host_state.get_stored_offset = lambda: len(primary.writes) - 1
    for _ in range(20):
        shard.write(primary)
    assert all(each.cluster.sync.positions[primary.id].offset > 10 for each in shard.voters)


def test_positions_cause_no_saves():
    shard = create_shard()
    shard.world.run(2 * TIMEOUT_MS)
    saved = [host.saved for host in shard.world.hosts]
    for _ in range(3):
        write_and_announce(shard)
    assert all(host.saved is state for host, state in zip(shard.world.hosts, saved, strict=True))
