"""A target that restarts during an atomic import, and stays the primary, ends the import on its replica too."""

import pytest

from hashslot.cluster.resharding.migration import ImportJob
from hashslot.cluster.slotmap import name_migration
from hashslot.cluster.slots import key_slot
from hashslot.node.migration.sender import ExportSender
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"a")


def start_shards(**settings):
    shards = Shards(appendonly="yes", appendfsync="always", repl_diskless_sync_delay="0", **settings)
    shards.advance(6000)
    shards.query(C, "SET", "a", 1)
    shards.query(ME, "SET", "b", 1)
    return shards


def restart_during_import(shards, slot):
    shards.nodes[ME].node.migrations._durability._have_candidates_reached = lambda _: False  # Keeps the import running.
    shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", ME)
    shards.until(lambda: slot in shards.nodes[D].node.databases[0].hidden, 5000)
    shards.query(ME, "BGREWRITEAOF")  # The AOF no longer has the start of the import.
    shards.advance(500)
    shards.nodes[ME] = shards.node(PORTS[ME], **shards.nodes[ME].settings)


def check_key_survives_migration_and_failover(shards):
    shards.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", C)
    shards.query(C, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", ME)
    shards.query(C, "MIGRATE", "127.0.0.1", PORTS[ME], "a", 0, 1000)
    shards.advance(500)
    shards.query(D, "CLUSTER", "FAILOVER")
    shards.advance(10_000)
    assert shards.nodes[D].node.cluster.myself.is_primary and not shards.nodes[D].node.databases[0].hidden
    assert [name for name in (ME, D, C) if (0, b"a") in shards.nodes[name].content()] == [ME, D]


@pytest.mark.parametrize("is_synchronous", ["no", "yes"])
def test_restarted_target_ends_the_import_on_its_replica(is_synchronous):
    shards = start_shards(sync_eligible=is_synchronous)
    restart_during_import(shards, SLOT)
    shards.advance(8000)
    assert shards.nodes[ME].node.cluster.myself.is_primary
    for name in (ME, D):
        node = shards.nodes[name].node
        assert not node.databases[0].hidden and not node.cluster.saved_state().imports
    check_key_survives_migration_and_failover(shards)


def test_import_that_was_never_ended_spares_keys_that_arrive_one_by_one():
    shards = start_shards()
    replica = shards.nodes[D].node
    replica.migrations.start_import(replica.replication.replica_side.client, "f" * 40, C, [(SLOT, SLOT)])
    check_key_survives_migration_and_failover(shards)


def test_import_that_only_nodes_conf_remembers_ends_when_the_target_returns_as_a_replica():
    """Safety rule: A replica whose nodes.conf lists an import that its AOF has not begun asks for a full sync
    (`jobs.py`). Otherwise its primary never ends that import, and a later failover deletes the slot's keys.

    A power loss has taken the start of the import from the AOF, and the target's successor never received it.
    """
    shards = start_shards()
    shards.advance(500)
    target = shards.nodes[ME].node
    grant = ImportJob(name_migration("f" * 40, 1), C, ME, [(SLOT, SLOT)], 0, timeout_ms=0).grant
    target.io.run_cluster(lambda now_ms: target.cluster.operations.record_import(grant, now_ms))
    shards.nodes[ME].loop.close()
    shards.until(lambda: shards.nodes[D].node.cluster.myself.is_primary, 10_000)
    shards.nodes[ME] = shards.node(PORTS[ME], **shards.nodes[ME].settings)
    shards.advance(6000)

    shards.query(D, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", C)
    shards.query(C, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", D)
    shards.query(C, "MIGRATE", "127.0.0.1", PORTS[D], "a", 0, 1000)
    shards.query(D, "CLUSTER", "SETSLOT", SLOT, "NODE", D)
    shards.advance(500)
    shards.query(ME, "CLUSTER", "FAILOVER")
    shards.advance(3000)
    assert [shards.query(ME, "GET", key) for key in "ab"] == [b"1", b"1"]


def test_restarted_target_reports_the_failure_only_once_its_offset_may_grow():
    shards = start_shards()
    restart_during_import(shards, SLOT + 1)  # An empty slot, so that no deletion has to wait.
    shards.nodes[D].loop.suspend()  # The primary is confirmed as soon as its replica answers.
    shards.later(500, shards.nodes[D].loop.resume)
    node, frozen_offsets = shards.nodes[ME].node, set()
    for _ in range(800):
        shards.advance(10)
        if node.flags.mask & SlowPathFlags.OFFSET_FROZEN and not node.flags.mask & SlowPathFlags.LOADING:
            frozen_offsets.add(node.replication.offset)
    assert len(frozen_offsets) == 1
    assert not shards.nodes[D].node.databases[0].hidden


@pytest.mark.parametrize("is_source_dead", [True, False], ids=["dead source", "unassigned slot"])
def test_restarted_target_hides_its_copy_until_the_grant_is_ruled_out(is_source_dead):
    shards = start_shards()
    shards.nodes[B].node.migrations._durability._have_candidates_reached = lambda offset: False
    shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    shards.until(shards.nodes[B].content, 5000)
    shards.nodes[B].loop.close()
    if is_source_dead:
        shards.nodes[C].loop.close()
    else:
        shards.query(C, "CLUSTER", "DELSLOTS", SLOT)
    shards.nodes[B] = shards.node(PORTS[B], **shards.nodes[B].settings)
    shards.advance(9000)
    assert shards.nodes[B].node.cluster.slotmap.owner_of(SLOT) != B and not shards.query(B, "KEYS", "*")
    replies = shards.pipeline(B, f"CLUSTER SETSLOT {SLOT} NODE {B}", f"CLUSTER COUNTKEYSINSLOT {SLOT}")
    assert replies == [b"OK", 0] and len(shards.query(B, "DISCARDED", "LIST")) == 1
    shards.advance(1000)
    assert not shards.nodes[B].node.databases[0].hidden and not shards.nodes[B].node.cluster.slotmap.imports


@pytest.mark.parametrize(("appendonly", "command"), [("yes", "BGREWRITEAOF"), ("no", "BGSAVE")])
def test_replica_that_restarts_during_an_import_needs_no_full_sync(appendonly, command, monkeypatch):
    """The snapshot has replaced the command that started the import."""
    shards = Shards(appendonly=appendonly, repl_diskless_sync_delay="0")
    shards.advance(5000)
    monkeypatch.setattr(ExportSender, "start_snapshot", lambda sender: None)
    shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", ME)
    shards.until(lambda: shards.nodes[D].node.cluster.slotmap.imports)
    shards.query(D, command)
    shards.advance(500)
    full_syncs = shards.nodes[ME].node.stats.sync_full
    shards.nodes[D].loop.close()
    shards.nodes[D] = shards.node(PORTS[D], **shards.nodes[D].settings)
    shards.until(lambda: shards.nodes[D].node.cluster.replication_link.connected, 5000)
    assert shards.nodes[ME].node.stats.sync_full == full_syncs
    shards.query(C, "CLUSTER", "CANCELSLOTMIGRATIONS")
    shards.until(lambda: not shards.nodes[D].node.cluster.slotmap.imports, 5000)
