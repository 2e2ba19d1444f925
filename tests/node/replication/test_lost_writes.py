"""A node that sets its files aside marks them if its shard has gone on without writes that may have been acknowledged."""

import shutil
from pathlib import Path

import pytest

from hashslot.cluster.failover.copies import Gap
from hashslot.node.replication.discarded import has_lost_writes_set_aside, set_files_aside
from hashslot.node.replication.history import format_gap, parse_gap
from hashslot.node.settings.config import Config
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import Shards

KEY = "b"
"""In slot 3300, which ME owns and D replicates."""


def start_shards(*, is_synchronous):
    shards = Shards(appendonly="yes", sync_eligible="yes" if is_synchronous else "no", repl_diskless_sync_delay="0")
    wait_for_replica(shards, D, is_synchronous=is_synchronous)
    assert shards.pipeline(ME, f"SET {KEY} old") == [b"OK"]
    shards.advance(3000)
    return shards


def wait_for_replica(shards, node_id, *, is_synchronous=True):
    replica = shards.nodes[node_id]
    shards.until(lambda: replica.node.replication.is_replica and replica.info("master_link_status") == "up", 60_000)
    shards.until(lambda: not is_synchronous or replica.info("sync_state") == "in-sync")


def wait_for_service(shards, node_id):
    shards.until(lambda: shards.nodes[node_id].node.cluster.served_slots[3300], 60_000)
    shards.advance(500)


def read_flags(shards, node_id):
    """Return whether the node has set files aside, and whether those have lost writes."""
    info = shards.pipeline(node_id, "INFO cluster")[0]
    return b"cluster_files_set_aside:1" in info, b"cluster_lost_writes_set_aside:1" in info


def restore_after_write(shards, node_id, wait_ms):
    """Copy the directory of a node, write, kill its shard `wait_ms` later, and start that node on the copy."""
    directory = Path(shards.nodes[node_id].settings["dir"])
    copy = shutil.copytree(directory, shards.create_directory() / "copy")
    known = [dict(each.node.cluster.sync.positions) for each in shards.nodes.values()]
    assert shards.pipeline(ME, f"SET {KEY} new") == [b"OK"]
    shards.advance(wait_ms)
    shards.kill(ME, D)
    if not wait_ms:
        for member, positions in zip(shards.nodes.values(), known, strict=True):
            member.node.cluster.sync.positions = positions  # As if no heartbeat had fallen into that moment.
    shutil.rmtree(directory)
    shutil.copytree(copy, directory)
    shards.start_again(node_id)


@pytest.mark.parametrize(("restored", "other"), [(ME, D), (D, ME)], ids=["primary", "replica"])
def test_older_files_that_no_node_could_notice_leave_a_mark_on_the_other_copy(restored, other):
    shards = start_shards(is_synchronous=True)
    restore_after_write(shards, restored, 0)
    wait_for_service(shards, restored)
    shards.start_again(other)
    wait_for_replica(shards, other)
    assert shards.pipeline(restored, f"GET {KEY}") == [b"old"]
    assert read_flags(shards, other) == (True, True)
    shards.start_again(other)
    assert read_flags(shards, other) == (True, True)
    shutil.rmtree(Path(shards.nodes[other].settings["dir"], "discarded", "appendonlydir"))
    assert read_flags(shards, other) == (False, False)


@pytest.mark.parametrize("is_forced", [False, True])
def test_older_files_that_were_noticed_win_only_by_a_takeover(is_forced):
    shards = start_shards(is_synchronous=True)
    restore_after_write(shards, ME, 1000)
    shards.advance(20_000)
    assert shards.nodes[ME].info("sync_state") == "fenced"
    if is_forced:
        shards.nodes[ME].run("CLUSTER", "FAILOVER", "TAKEOVER")
        wait_for_service(shards, ME)
    shards.start_again(D)
    primary, replica = (ME, D) if is_forced else (D, ME)
    wait_for_replica(shards, replica)
    wait_for_service(shards, primary)
    assert shards.pipeline(primary, f"GET {KEY}") == [b"old" if is_forced else b"new"]
    assert read_flags(shards, replica)[1] == is_forced


@pytest.mark.parametrize("does_successor_restart", [False, True])
def test_uncommitted_write_of_a_replaced_synchronous_primary_leaves_no_mark(does_successor_restart):
    shards = start_shards(is_synchronous=True)
    shards.make_unreachable(ME)
    shards.start(ME, "SET", KEY, "uncommitted")
    shards.nodes[ME].node.replication.flush()
    shards.kill(ME)
    shards.network.unreachable.clear()
    wait_for_service(shards, D)
    assert shards.pipeline(D, f"SET {KEY} new") == [b"OK"]
    if does_successor_restart:
        shards.start_again(B, C, D)
        wait_for_service(shards, D)
    shards.start_again(ME)
    wait_for_replica(shards, ME)
    assert read_flags(shards, ME) == (True, False)


@pytest.mark.parametrize("has_write", [False, True])
def test_asynchronous_failover_leaves_a_mark_only_if_it_has_lost_a_write(has_write):
    shards = start_shards(is_synchronous=False)
    shards.make_unreachable(ME)
    if has_write:
        shards.start(ME, "SET", KEY, "new")
    shards.nodes[ME].node.replication.feed_control([b"PING"])
    shards.nodes[D].run("CLUSTER", "FAILOVER", "FORCE")
    wait_for_service(shards, D)
    shards.network.unreachable.clear()
    wait_for_replica(shards, ME, is_synchronous=False)
    assert read_flags(shards, ME) == (True, has_write)


def test_mark_stays_with_its_own_files(tmp_path):
    config = Config()
    config.load("dir", [str(tmp_path)])
    (tmp_path / "dump.rdb").touch()
    set_files_aside(config, 1, has_lost_writes=True)
    set_files_aside(config, 2)
    assert has_lost_writes_set_aside(config)
    (tmp_path / "discarded" / "earlier-1" / "dump.rdb").unlink()
    assert not has_lost_writes_set_aside(config)
    set_files_aside(config, 3, has_lost_writes=True)
    (tmp_path / "discarded" / "dump.rdb").unlink()
    set_files_aside(config, 4)
    assert not has_lost_writes_set_aside(config)


@pytest.mark.parametrize(
    ("history", "offset", "is_lost"), [(4, 200, False), (5, 100, False), (5, 101, True), (6, 50, True), (7, 200, False)]
)
def test_gap_has_the_writes_between_a_copy_and_the_next_history(history, offset, is_lost):
    gap = parse_gap(["BEHIND", *format_gap(Gap(5, 100, 7)).decode().split(), "OTHER", "1"])
    assert gap.contains(history, offset) == is_lost


@pytest.mark.parametrize("tokens", ["", "BEHIND", "GAP 1 2", "GAP 1 -2 3", "GAP 1 2 \N{SUPERSCRIPT TWO}"])
def test_malformed_gap_is_ignored(tokens):
    assert parse_gap(tokens.split()) is None
