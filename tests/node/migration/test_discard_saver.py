"""Keys that a node drops because of another node's claim are saved first. Those that it hands over are not."""

import errno
import os
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from hashslot.cluster.discarded_keys import FOOTER_BYTES, DiscardedSet
from hashslot.cluster.slots import key_slot
from hashslot.node.engine.executor import Postponed
from hashslot.node.migration import discard_saver, slot_cleaner
from hashslot.node.migration.discard_files import DiscardDirectory
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.protocol.errors import CommandError
from hashslot.node.replication.discarded import has_files_set_aside, set_files_aside
from hashslot.node.settings.config import Config
from tests.support.fakes.disk_model import DiskModel
from tests.support.fakes.machines import ME, SLOTS, B, C, D
from tests.support.generators.value_shapes import SHAPES
from tests.support.simulated.shards import PORTS, Shards
from tests.support.simulated.world import plain

SLOT = key_slot(b"b")
KEYS = {b"{b}%d" % number for number in range(200)}
ALL_MINE = (SLOTS[ME][0], SLOTS[ME][-1])
AOF = {"appendonly": "yes", "appendfsync": "always"}


@pytest.fixture(autouse=True)
def slow_saves(monkeypatch):
    """A save of `KEYS` takes 200 ms, so that a test can act in the middle of it."""
    monkeypatch.setattr(discard_saver, "_COST_PER_SLICE", 1)
    monkeypatch.setattr(discard_saver, "_FLUSH_BYTES", 100)


def start_shards(**settings):
    world = Shards(**settings)
    world.advance(3000)
    world.query(ME, "MSET", *(part for key in KEYS for part in (key, b"old")))
    world.advance(50)
    return world


def override(world, first=SLOT, last=SLOT, by=B):
    """Make `by` take the slots as an operator can, without their keys."""
    world.query(by, "CLUSTER", "DELSLOTSRANGE", first, last)
    world.query(by, "CLUSTER", "ADDSLOTSRANGE", first, last)
    world.query(by, "CLUSTER", "BUMPEPOCH")


def list_sets(world, node_id):
    return [msgspec.json.decode(text, type=DiscardedSet) for text in world.query(node_id, "DISCARDED", "LIST")]


def summarize(world):
    """Return the node, cause, state and number of saved keys of each set on the running nodes."""
    running = [node_id for node_id, member in world.nodes.items() if not member.loop.is_closed()]
    return [(node_id, each.cause, each.state, each.saved_count) for node_id in running for each in list_sets(world, node_id)]


def read_keys(world, node_id):
    """Return the content of the node's only set, in the form of `WorldNode.content`."""
    [record], data = list_sets(world, node_id), b""
    while piece := world.query(node_id, "DISCARDED", "READ", record.name, len(data)):
        data += piece
    assert len(data) == record.size
    reader = RdbReader()
    records = reader.feed(data if record.state == "saved" else data[:-FOOTER_BYTES])
    assert reader.finished == (record.state == "saved")
    return {(0, each.key): (plain(each.value), each.expire_ms) for each in records if isinstance(each, KeyRecord)}


def count_keys(world, node_id):
    return len(world.nodes[node_id].node.databases[0].slots[SLOT])


def until_saving(world, node_id=ME):
    world.until(lambda: world.nodes[node_id].node.discard_saver, 10_000)
    world.advance(60)
    assert world.nodes[node_id].node.discard_saver


def get_directory(world, node_id=ME):
    return world.nodes[node_id].node.discard_saver.directory.path


def kill(world, node_id):
    world.nodes[node_id].loop.close()


def restart(world, node_id):
    world.nodes[node_id] = world.node(PORTS[node_id], **world.nodes[node_id].settings)


def migrate(world, first=SLOT, last=SLOT, source=ME, target=B):
    world.query(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target)


# Claims ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_synchronous", ["no", "yes"])
def test_claimed_keys_of_every_type_are_logged_and_saved(is_synchronous, caplog, monkeypatch):
    monkeypatch.setattr(discard_saver, "_COST_PER_SLICE", 512)
    world = start_shards(sync_eligible=is_synchronous)
    for name, shape in SHAPES.items():
        for request in shape.create(b"{b}" + name.encode()):
            world.query(ME, *request)
    world.query(ME, "PEXPIRE", "{b}1", 900_000)
    expected = world.nodes[ME].content()
    world.query(ME, "SET", "{f}stays", 1)
    override(world)
    world.advance(3000)
    assert summarize(world) == [(ME, "claim", "saved", len(expected))]
    assert read_keys(world, ME) == expected
    [record] = list_sets(world, ME)
    assert (record.slots, record.claimants, record.key_count) == (((SLOT, SLOT),), (B,), len(expected))
    assert f"Discarding {len(expected)} keys" in caplog.text and f"slots {SLOT} are claimed by {B}" in caplog.text
    assert [list(world.nodes[node_id].content()) for node_id in (ME, D)] == [[(0, b"{f}stays")]] * 2


@pytest.mark.parametrize("slots", [(SLOT, SLOT), ALL_MINE], ids=["one slot", "last slots"])
def test_set_would_survive_a_power_loss_before_the_first_key_goes(slots, monkeypatch):
    world = start_shards(**AOF)
    disk = DiskModel(Path(world.nodes[ME].settings["dir"]))
    monkeypatch.setattr(os, "fsync", disk.fsync)
    override(world, *slots)
    world.until(lambda: count_keys(world, ME) < len(KEYS), 10_000)
    files = disk.read_after_power_loss(lambda: False)
    disk.close()
    [record] = list_sets(world, ME)
    assert record.saved_count == len(KEYS)
    for path in get_directory(world).iterdir():
        assert files[path.relative_to(world.nodes[ME].settings["dir"])] == path.read_bytes()


def test_keys_are_hidden_and_other_slots_are_served_during_the_save():
    world = start_shards()
    override(world)
    until_saving(world)
    assert world.query(ME, "SET", "{f}x", 1) == b"OK" and world.query(ME, "KEYS", "*") == [b"{f}x"]
    assert summarize(world) == [(ME, "claim", "saving", 0)] and count_keys(world, D) == len(KEYS)
    with pytest.raises(CommandError, match="still being saved"):
        world.query(ME, "DISCARDED", "DELETE", list_sets(world, ME)[0].name)


@pytest.mark.parametrize(
    "request_",
    [("FLUSHALL",), ("CLUSTER", "FLUSHSLOT", SLOT), ("TRIMSLOTS", "RANGES", 1, SLOT, SLOT), ("DEBUG", "RELOAD")],
    ids=lambda request: " ".join(map(str, request[:2])),
)
def test_set_is_complete_although_the_keys_are_removed_during_the_save(request_):
    world = start_shards(enable_debug_command="yes")
    world.query(ME, "RPUSH", "{b}list", *range(5000))
    expected = world.nodes[ME].content()
    override(world)
    until_saving(world)
    world.query(ME, *request_)
    world.advance(3000)
    assert read_keys(world, ME) == expected and not count_keys(world, ME)


def test_keys_that_a_key_by_key_migration_has_left_behind_are_saved():
    world = start_shards()
    world.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
    world.query(ME, "MIGRATE", "127.0.0.1", PORTS[B], "{b}0", 0, 1000)
    world.pipeline(B, "MULTI", f"CLUSTER SETSLOT {SLOT} NODE {B}", "EXEC")  # An override, which does not ask the source.
    world.advance(3000)
    assert summarize(world) == [(ME, "claim", "saved", len(KEYS) - 1)]


def test_slot_that_was_handed_over_once_is_saved_when_it_is_lost_after_its_return():
    world = start_shards()
    for source, target in ((ME, B), (B, ME)):
        migrate(world, source=source, target=target)
        world.advance(1000)
    override(world)
    world.advance(3000)
    assert summarize(world) == [(ME, "claim", "saved", len(KEYS))]


# The last slots -------------------------------------------------------------------------------------------------------


def test_primary_and_replica_that_lose_their_last_slots_save_them_and_then_sync():
    world = start_shards()
    world.query(B, "SET", "c", 1)
    override(world, *ALL_MINE)
    world.advance(3000)
    assert summarize(world) == [(ME, "claim", "saved", len(KEYS)), (D, "replica", "saved", len(KEYS))]
    assert [list(world.nodes[node_id].content()) for node_id in (ME, D)] == [[(0, b"c")]] * 2
    for node_id in (ME, D):
        restart(world, node_id)
    world.advance(3000)
    assert len(summarize(world)) == 2


def test_replica_saves_the_slots_that_were_taken_from_its_dead_primary():
    world = start_shards(cluster_replica_no_failover="yes")
    kill(world, ME)
    override(world, *ALL_MINE)
    world.advance(3000)
    assert {key for _, key in read_keys(world, D)} == KEYS and not count_keys(world, D)


def test_replica_that_moves_away_from_a_working_shard_saves_nothing():
    world = start_shards()
    world.query(D, "CLUSTER", "REPLICATE", B)
    world.advance(2000)
    assert not summarize(world) and not count_keys(world, D)


# Handovers ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_synchronous", ["no", "yes"])
@pytest.mark.parametrize("slots", [(SLOT, SLOT), ALL_MINE], ids=["one slot", "last slots"])
def test_exported_keys_are_not_saved(slots, is_synchronous):
    world = start_shards(sync_eligible=is_synchronous)
    migrate(world, *slots)
    world.advance(3000)
    assert count_keys(world, B) == len(KEYS) and not summarize(world)
    assert not any(get_directory(world, node_id).parent.exists() for node_id in world.nodes)


@pytest.mark.parametrize("is_atomic", [True, False], ids=["atomic", "key by key"])
def test_migrated_keys_in_an_older_rdb_file_are_not_saved_at_startup(is_atomic):
    world = start_shards(cluster_replica_no_failover="yes")
    world.query(ME, "SAVE")
    if is_atomic:
        migrate(world)
    else:
        world.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
        world.query(ME, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", B)
        world.query(ME, "MIGRATE", "127.0.0.1", PORTS[B], "", 0, 1000, "KEYS", *KEYS)
        world.query(B, "CLUSTER", "SETSLOT", SLOT, "NODE", B)
    world.until(lambda: world.nodes[ME].node.cluster.slotmap.owner_of(SLOT) == B)
    kill(world, D)
    restart(world, ME)
    assert world.nodes[ME].node.rdb_saver.loaded_keys == len(KEYS)
    world.advance(10_000)
    assert not summarize(world) and not count_keys(world, ME)


def test_promoted_replica_does_not_save_the_rest_of_an_export(monkeypatch):
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 0)
    world = start_shards()
    migrate(world)
    world.advance(500)
    kill(world, ME)
    monkeypatch.setattr(slot_cleaner, "_KEYS_PER_SLICE", 512)
    assert count_keys(world, D) == len(KEYS)
    world.advance(6000)
    assert not summarize(world) and not count_keys(world, D)


def test_export_that_failed_after_its_announcement_does_not_excuse_a_later_claim():
    world = start_shards()
    migrate(world)
    world.until(lambda: world.nodes[ME].node.migrations.pauses.slots)
    world.query(ME, "CLUSTER", "CANCELSLOTMIGRATIONS")
    world.advance(1000)
    assert not summarize(world) and not count_keys(world, B)
    override(world, *ALL_MINE)
    world.advance(3000)
    assert [node_id for node_id, *_ in summarize(world)] == [ME, D]


def test_replaced_primary_does_not_save_what_its_successor_has_handed_over():
    world = start_shards(**AOF)
    kill(world, ME)
    world.until(lambda: world.nodes[D].node.cluster.myself.is_primary)
    world.advance(3000)
    world.query(D, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", B)
    world.advance(1000)
    world.nodes[D].loop.suspend()  # The other claim arrives first.
    restart(world, ME)
    world.advance(500)
    world.nodes[D].loop.resume()
    world.advance(5000)
    assert count_keys(world, B) == len(KEYS) and not summarize(world) and not count_keys(world, ME)


# Restarts and failovers -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("slots", [(SLOT, SLOT), ALL_MINE], ids=["one slot", "last slots"])
@pytest.mark.parametrize("settings", [AOF, {}], ids=["AOF", "RDB"])
def test_save_starts_again_after_a_crash_and_only_once(slots, settings):
    world = start_shards(**settings)
    world.query(ME, "SAVE")
    kill(world, D)
    override(world, *slots)
    until_saving(world)
    for _ in range(2):
        restart(world, ME)
        world.advance(8000)
        assert summarize(world) == [(ME, "startup", "saved", len(KEYS))] and not count_keys(world, ME)
    assert sorted(path.suffix for path in get_directory(world).iterdir()) == [".json", ".rdb"]


@pytest.mark.parametrize("slots", [(SLOT, SLOT), ALL_MINE], ids=["one slot", "last slots"])
def test_slots_that_were_claimed_while_the_node_was_down_are_saved(slots):
    world = start_shards(**AOF)
    for node_id in (ME, D):
        kill(world, node_id)
    override(world, *slots)
    restart(world, ME)
    world.advance(10_000)
    assert summarize(world) == [(ME, "claim", "saved", len(KEYS))] and not count_keys(world, ME)


def test_shutdown_completes_the_save_of_a_node_without_persistence():
    world = start_shards()
    override(world)
    until_saving(world)
    member = world.nodes[ME]
    member.loop.create_task(member.io.run())
    member.run("SHUTDOWN", "NOW")
    world.advance(5)
    restart(world, ME)
    assert {key for _, key in read_keys(world, ME)} == KEYS


def test_promoted_replica_saves_what_its_primary_could_not():
    world = start_shards()
    override(world)
    until_saving(world)
    kill(world, ME)
    world.advance(8000)
    assert summarize(world) == [(D, "promotion", "saved", len(KEYS))] and not count_keys(world, D)


def test_primary_that_is_demoted_during_the_save_completes_it_and_replicates():
    world = start_shards()
    override(world)
    until_saving(world)
    world.query(D, "CLUSTER", "FAILOVER", "TAKEOVER")
    world.advance(3000)
    assert {key for _, key in read_keys(world, ME)} == KEYS
    world.query(D, "SET", "{f}x", 1)
    world.settle(1000)
    assert world.query(ME, "KEYS", "*") == [b"{f}x"] and not count_keys(world, ME)


# Slots that return ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("action", [("IMPORTING", B), ("NODE", ME)], ids=lambda action: action[0])
def test_request_that_brings_the_slot_back_waits_for_the_cleanup(action):
    world = start_shards()
    override(world)
    until_saving(world)
    with pytest.raises(Postponed):
        world.nodes[ME].run("CLUSTER", "SETSLOT", SLOT, *action)
    world.advance(1000)
    assert world.query(ME, "CLUSTER", "SETSLOT", SLOT, *action) == b"OK"


def test_slot_that_returns_in_a_transaction_is_saved_and_emptied_at_once():
    world = start_shards()
    override(world)
    until_saving(world)
    for request in (["MULTI"], ["CLUSTER", "DELSLOTS", SLOT], ["CLUSTER", "ADDSLOTS", SLOT], ["EXEC"]):
        world.nodes[ME].run(*request)
    assert summarize(world) == [(ME, "claim", "saved", len(KEYS))] and not count_keys(world, ME)
    world.query(ME, "CLUSTER", "BUMPEPOCH")
    world.query(ME, "SET", "{b}new", 1)
    world.advance(1000)
    assert [world.query(node_id, "KEYS", "*") for node_id in (ME, D)] == [[b"{b}new"]] * 2


def test_atomic_import_waits_for_the_save_and_keeps_only_the_new_keys():
    world = start_shards()
    override(world)
    until_saving(world)
    world.query(B, "SET", "{b}0", "new")
    migrate(world, source=B, target=ME)
    world.advance(20)
    assert summarize(world) == [(ME, "claim", "saving", 0)]
    world.advance(2000)
    assert world.query(ME, "MGET", "{b}0", "{b}1") == [b"new", None] and count_keys(world, D) == 1
    assert set(read_keys(world, ME).values()) == {(b"old", None)}


def test_stray_keys_are_saved_before_an_atomic_import():
    world = start_shards()
    world.query(B, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", ME)
    for request in (["ASKING"], ["SET", "{b}stray", 1]):
        world.nodes[B].run(*request)
    world.nodes[B].node.cluster.slotmap.close_slot(SLOT)  # As if a failover had lost the mark.
    migrate(world)
    world.advance(2000)
    assert summarize(world) == [(B, "stray", "saved", 1)] and set(world.query(B, "KEYS", "*")) == KEYS


# Imports that fail ----------------------------------------------------------------------------------------------------


def test_copy_of_a_target_that_restarted_just_after_its_grant_is_saved_if_another_node_has_the_slot():
    world = start_shards(**AOF)
    migrate(world, target=C)
    world.until(lambda: world.nodes[ME].node.cluster.handovers.pending)
    kill(world, C)
    world.advance(200)
    override(world)
    world.advance(200)
    restart(world, C)
    world.advance(15_000)
    assert (C, "import", "saved", len(KEYS)) in summarize(world) and not count_keys(world, C)


def test_copy_of_an_import_is_not_saved_after_a_failover_if_the_source_has_kept_the_slots():
    world = start_shards()
    world.query(C, "SET", "a", 1)
    world.nodes[ME].node.migrations._durability._have_candidates_reached = lambda _: False  # Keeps the import running.
    migrate(world, key_slot(b"a"), key_slot(b"a"), C, ME)
    world.until(lambda: (0, b"a") in world.nodes[D].content(), 5000)
    kill(world, ME)
    world.advance(10_000)
    assert (0, b"a") not in world.nodes[D].content() and not summarize(world)


# Limits and disk errors -----------------------------------------------------------------------------------------------


def assert_slot_is_emptied_and_node_serves(world):
    world.advance(3000)
    assert not count_keys(world, ME) and not count_keys(world, D) and world.query(ME, "SET", "{f}x", 1) == b"OK"


def test_set_stops_at_the_size_limit_and_spares_earlier_sets():
    world = start_shards(cluster_discarded_max_size="1000")
    world.query(ME, "SET", "{f}second", "x" * 50)
    override(world)
    assert_slot_is_emptied_and_node_serves(world)
    [first] = list_sets(world, ME)
    assert first.state == "partial" and 950 < first.size <= 1000 and "cluster-discarded-max-size" in first.error
    assert len(read_keys(world, ME)) == first.saved_count > 50
    override(world, key_slot(b"f"), key_slot(b"f"))
    world.advance(3000)
    assert [(each.state, each.size) for each in list_sets(world, ME)] == [("partial", first.size), ("unsaved", 0)]
    assert sorted(path.suffix for path in get_directory(world).iterdir()) == [".json", ".json", ".rdb"]


def test_set_that_ends_within_a_large_value_has_its_complete_keys():
    world = start_shards(cluster_discarded_max_size="100kb")
    world.query(ME, "SET", "{f}small", 1)
    world.query(ME, "RPUSH", "{b}list", *(world.random.randbytes(100) for _ in range(5000)))
    override(world, key_slot(b"f"), SLOT)
    world.advance(3000)
    [record], saved = list_sets(world, ME), read_keys(world, ME)
    assert record.state == "partial" and record.saved_count == len(saved) and (0, b"{b}list") not in saved


def test_set_leaves_half_of_the_free_disk_space(monkeypatch):
    world = start_shards()
    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=(16 << 20) + 2000))
    override(world)
    assert_slot_is_emptied_and_node_serves(world)
    [record] = list_sets(world, ME)
    assert 0 < record.size <= 1000 and record.error == "the disk is nearly full"


def test_nodes_that_save_to_one_disk_at_once_each_keep_a_part(monkeypatch):
    """If each took half of the space that was free at its start, the primary and its replica would fill the disk."""
    world, reserved, free = start_shards(), 16 << 20, 3000

    def count_used():
        paths = [path for node_id in (ME, D) for path in get_directory(world, node_id).glob("*") if path.suffix != ".json"]
        return sum(path.stat().st_size for path in paths)

    monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(free=reserved + free - count_used()))
    override(world, *ALL_MINE)
    world.advance(3000)
    for node_id in (ME, D):
        [record] = list_sets(world, node_id)
        assert (record.state, record.error) == ("partial", "the disk is nearly full")
        assert len(read_keys(world, node_id)) == record.saved_count > 0
    assert count_used() < 0.8 * free


def test_number_of_sets_is_limited(monkeypatch, caplog):
    monkeypatch.setattr(discard_saver, "SETS_MAX", 0)
    world = start_shards()
    override(world)
    assert_slot_is_emptied_and_node_serves(world)
    assert not summarize(world) and "Discarding 200 keys" in caplog.text and "They are not saved" in caplog.text


def test_disk_that_fills_up_during_the_save_gets_its_space_back(monkeypatch):
    def fail(*args):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    world = start_shards()
    override(world)
    until_saving(world)
    with monkeypatch.context() as patch:
        for name in ("write", "fsync"):  # nodes.conf cannot be written either.
            patch.setattr(os, name, fail)
        world.until(lambda: not count_keys(world, ME), 1000)
    assert_slot_is_emptied_and_node_serves(world)
    [record] = list_sets(world, ME)
    assert record.state == "unsaved" and "No space left" in record.error
    assert not list(get_directory(world).iterdir()) and not world.nodes[ME].io.exit_status


@pytest.mark.parametrize("slots", [(SLOT, SLOT), ALL_MINE], ids=["one slot", "last slots"])
def test_loss_is_reported_if_the_directory_cannot_be_created(slots):
    world = start_shards()
    get_directory(world).parent.touch()
    override(world, *slots)
    world.advance(3000)
    [record] = list_sets(world, ME)
    assert (record.state, record.key_count, count_keys(world, ME)) == ("unsaved", len(KEYS), 0)
    assert [world.query(ME, "DISCARDED", "DELETE", record.name) for _ in range(2)] == [1, 0]


# The files ------------------------------------------------------------------------------------------------------------


def test_files_set_aside_before_a_full_sync_spare_the_earlier_ones_and_the_sets():
    world = start_shards(**AOF)
    override(world)
    world.advance(3000)
    world.query(ME, "SAVE")
    config, discarded = world.nodes[ME].node.config, get_directory(world).parent
    set_files_aside(config, 1)
    assert {path.name for path in discarded.iterdir()} == {"appendonlydir", "dump.rdb", "nodes.conf.slots"}
    shutil.rmtree(discarded.parent / "appendonlydir")
    set_files_aside(config, 2)
    set_files_aside(config, 3)
    assert {path.name for path in discarded.iterdir()} == {"dump.rdb", "earlier-1", "earlier-2", "nodes.conf.slots"}
    assert {path.name for path in (discarded / "earlier-1").iterdir()} == {"appendonlydir", "dump.rdb"}
    assert len(read_keys(world, ME)) == len(KEYS)
    (discarded / "dump.rdb").unlink()
    assert has_files_set_aside(config)


def test_files_are_set_aside_on_a_file_system_without_hard_links(monkeypatch):
    world = start_shards()
    world.query(ME, "SAVE")
    config = world.nodes[ME].node.config
    monkeypatch.setattr(os, "link", Mock(side_effect=PermissionError))
    set_files_aside(config, 1)
    assert Path(config.dir, "discarded", "dump.rdb").read_bytes() == Path(config.dir, "dump.rdb").read_bytes()


def test_only_the_disk_limits_the_sets_by_default(monkeypatch, tmp_path):
    monkeypatch.setattr(shutil, "disk_usage", lambda path: Mock(free=100 << 30))
    config = Config(str(tmp_path))
    assert DiscardDirectory(config).measure_room(config.cluster_discarded_max_size)[0] > 49 << 30


def test_file_with_a_damaged_record_is_still_listed_and_can_be_deleted():
    world = start_shards()
    override(world)
    world.advance(3000)
    next(get_directory(world).glob("*.json")).write_bytes(b'{"name": "\xff')
    restart(world, ME)
    [record] = list_sets(world, ME)
    assert record.cause == "unknown" and len(read_keys(world, ME)) == len(KEYS)
    assert world.query(ME, "DISCARDED", "DELETE", record.name) == 1 and not list(get_directory(world).iterdir())


def test_only_the_files_of_listed_sets_can_be_read():
    world = start_shards()
    override(world)
    world.advance(3000)
    world.query(ME, "SAVE")
    name = list_sets(world, ME)[0].name
    for args, error in ((("../../dump", 0), "No discarded set"), ((name, -1), "offset"), ((name, "x"), "offset")):
        with pytest.raises(CommandError, match=error):
            world.query(ME, "DISCARDED", "READ", *args)
    assert world.query(ME, "DISCARDED", "READ", name, 2**63 - 1) == b""
    assert world.query(ME, "DISCARDED", "DELETE", "../../dump") == 0


def test_reset_between_tests_deletes_the_sets():
    world = start_shards(enable_rehearse_command="yes")
    override(world)
    until_saving(world)
    world.query(ME, "REHEARSE", "RESET")
    assert not summarize(world) and not list(get_directory(world).iterdir())
