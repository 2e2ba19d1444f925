"""Whole nodes keep a shard's best copy while it loads, after it has restarted, and beside a restored directory."""

import shutil
from pathlib import Path

import pytest

from hashslot.node.replication.disk_load import DiskLoad
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import E, Shards

TIMEOUT_MS = 2000
SYNCHRONOUS = {"sync_eligible": "yes", "appendfsync": "always"}
in_both_modes = pytest.mark.parametrize("mode", [{}, SYNCHRONOUS], ids=["asynchronous", "synchronous"])


def start_shards(**settings) -> Shards:
    shards = Shards(**settings)
    shards.advance(2 * TIMEOUT_MS)
    write(shards, ME, "old")
    return shards


def write(shards, node_id, value) -> None:
    assert shards.pipeline(node_id, f"RPUSH b {value}")[0] > 0
    shards.advance(200)


def add_replica(shards, node_id, primary_id) -> None:
    assert shards.pipeline(node_id, f"CLUSTER REPLICATE {primary_id}") == [b"OK"]
    shards.advance(4 * TIMEOUT_MS)


def copy_directory(shards, node_id) -> str:
    return str(shutil.copytree(shards.nodes[node_id].settings["dir"], shards.create_directory(), dirs_exist_ok=True))


def assert_shard_keeps(shards, node_ids, *values) -> None:
    shards.advance(6 * TIMEOUT_MS)
    for node_id in node_ids:
        assert shards.pipeline(node_id, "READONLY", "LRANGE b 0 -1")[1] == [value.encode() for value in values]


def test_replica_that_is_loading_a_full_sync_replaces_a_primary_with_an_older_snapshot(monkeypatch):
    """Safety rule: A restarted primary waits for a node that is loading, and for a replica that only other nodes know.
    Otherwise it overwrites a copy that it has never compared.
    """
    shards = start_shards()
    shards.pipeline(ME, "SAVE")
    write(shards, ME, "new")
    with monkeypatch.context() as patch:
        patch.setattr(DiskLoad, "_load_slice", lambda load: 100)
        shards.nodes[D].node.replication.change_id()  # This forces a full sync.
        shards.pipeline(ME, "CLIENT KILL TYPE replica")
        shards.until(lambda: shards.nodes[D].node.replication.replica_side.is_loading)
        load = shards.nodes[D].node.replication.replica_side._disk_load
        shards.start_again(ME)
        shards.advance(3 * TIMEOUT_MS)
    shards.nodes[D].io.scheduler.start(load._load_slice)
    assert_shard_keeps(shards, [ME, D], "old", "new")


@pytest.mark.parametrize("load_s", [0, 5 * TIMEOUT_MS / 1000])
def test_restarted_replica_replaces_a_failed_primary_if_it_outranks_an_electable_sibling(monkeypatch, load_s):
    """Safety rule: A copy that outranks an electable copy is electable (`elections.py`). Otherwise a stale replica
    overwrites a sibling that has restarted.
    """
    shards = start_shards(appendonly="yes")
    add_replica(shards, E, ME)
    shards.nodes[E].loop.suspend()
    shards.pipeline(ME, "CLIENT KILL TYPE replica")
    shards.advance(200)
    write(shards, ME, "new")
    shards.kill(ME, D)
    shards.nodes[E].loop.resume()
    monkeypatch.setattr(type(shards.nodes[D].io), "load_delay_s", load_s)
    shards.start_again(D)
    assert_shard_keeps(shards, [D, E], "old", "new")


@in_both_modes
@pytest.mark.parametrize("former_primary", [ME, B], ids=["same shard", "another shard"])
def test_node_whose_directory_predates_its_promotion_gives_way_to_its_replica(mode, former_primary):
    """Safety rule: A node whose nodes.conf is older than the cluster's record of it is not believed, and takes its role
    from a majority (`inquiry.py`). Otherwise two nodes replicate each other, or a shard follows a restored node into
    another.
    """
    shards = start_shards(appendonly="yes", **mode)
    add_replica(shards, E, former_primary)
    old_directory = copy_directory(shards, E)
    add_replica(shards, E, ME)
    shards.pipeline(E, "CLUSTER FAILOVER")
    shards.advance(TIMEOUT_MS)
    write(shards, E, "new")
    shards.kill(*shards.nodes)
    shards.nodes[E].settings["dir"] = old_directory
    shards.start_again(E, ME, B, C, D)
    assert_shard_keeps(shards, [ME, D, E], "old", "new")


@in_both_modes
def test_restored_primary_waits_for_a_replica_that_only_the_other_nodes_know(mode):
    """Safety rule: see `test_replica_that_is_loading_a_full_sync_replaces_a_primary_with_an_older_snapshot`."""
    shards = Shards(appendonly="yes", cluster_node_timeout="5000", **mode)
    shards.advance(6000)
    shards.pipeline(D, "CLUSTER REPLICATE NO ONE")
    write(shards, ME, "old")
    shards.pipeline(ME, *(f"SET {{b}}{number} value EX 60" for number in range(50)))
    shards.advance(TIMEOUT_MS)
    old_directory = copy_directory(shards, ME)
    nodes_conf = Path(old_directory, "nodes.conf")
    nodes_conf.write_text("".join(line for line in nodes_conf.read_text().splitlines(True) if not line.startswith(D)))
    add_replica(shards, D, ME)
    write(shards, ME, "new")
    shards.kill(*shards.nodes)
    shards.nodes[ME].settings["dir"] = old_directory
    shards.advance(60_000)  # Expiry, eviction or a write would make the restored copy seem the longer one.
    shards.start_again(ME)
    shards.advance(1000)
    (refusal,) = shards.pipeline(ME, "FUNCTION FLUSH")
    assert "CLUSTERDOWN" in str(refusal)
    shards.advance(10_000)  # The other primaries are flagged, so that this one may be the last.
    shards.pipeline(ME, "CONFIG SET maxmemory-policy allkeys-random maxmemory 1")
    shards.advance(1000)
    shards.pipeline(ME, "CONFIG SET maxmemory 0")
    shards.start_again(B, C, E)
    shards.advance(3000)
    shards.start_again(D)
    assert_shard_keeps(shards, [ME, D], "old", "new")


@in_both_modes
def test_restored_primary_waits_for_a_replica_that_is_loading_its_files(monkeypatch, mode):
    """Safety rule: see `test_replica_that_is_loading_a_full_sync_replaces_a_primary_with_an_older_snapshot`."""
    shards = start_shards(appendonly="yes", **mode)
    old_directory = copy_directory(shards, ME)
    write(shards, ME, "new")
    shards.kill(ME, D)
    shards.nodes[ME].settings["dir"] = old_directory
    with monkeypatch.context() as patch:
        patch.setattr(type(shards.nodes[D].io), "load_delay_s", 3 * TIMEOUT_MS / 1000)
        shards.start_again(D)
    shards.start_again(ME)
    assert_shard_keeps(shards, [ME, D], "old", "new")
