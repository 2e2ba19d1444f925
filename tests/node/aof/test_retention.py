"""A node reads its retained files only when something has changed, and still deletes them in time. On simulated time."""

import shutil
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from hashslot.node.aof import retention, role_log
from hashslot.node.aof.retained_files import read_roles
from tests.support.fakes.machines import ME
from tests.support.simulated.sync_shards import KEY, SyncShards


@pytest.mark.parametrize("cause", ["age", "shorter retention", "size limit", "full disk"])
def test_files_are_not_read_until_one_has_to_go(monkeypatch, cause):
    shards = SyncShards(monkeypatch, aof_retention="60")
    retained = shards.nodes[ME].node.aof.directory.retained_path
    replaced_noops = retained / read_roles(retained.parent)[-1].noops
    shards.pipeline(ME, "BGREWRITEAOF")
    shards.advance(10_000)
    monkeypatch.setattr(retention, "list_generations", list_generations := Mock(wraps=retention.list_generations))
    for _ in range(20):
        shards.pipeline(ME, f"INCR {KEY}")
        shards.advance(1000)
    assert list(retained.glob("*.generation")) and replaced_noops.is_file() and not list_generations.called
    if cause == "age":
        shards.advance(30_000)
    elif cause == "full disk":
        monkeypatch.setattr(shutil, "disk_usage", lambda path: SimpleNamespace(total=1 << 40, free=0))
    else:
        shards.pipeline(ME, "CONFIG SET aof-retention-max-size 1" if cause == "size limit" else "CONFIG SET aof-retention 5")
    shards.advance(5000)
    assert not list(retained.glob("*.generation")) and not replaced_noops.exists()
    assert (retained / read_roles(retained.parent)[-1].noops).is_file()


def test_noops_alone_start_a_rewrite_so_that_their_file_can_be_deleted(monkeypatch):
    shards = SyncShards(monkeypatch, auto_aof_rewrite_min_size="10000")
    for number in range(500):
        shards.pipeline(ME, f"DELIFEQ {KEY} other{number}")
    shards.advance(3000)
    assert shards.nodes[ME].node.aof.rewrites > 0


def test_noops_are_fsynced_once_without_a_later_write(monkeypatch):
    shards = SyncShards(monkeypatch)
    shards.advance(3000)
    monkeypatch.setattr(role_log, "sync_path", sync_path := Mock())
    shards.pipeline(ME, f"DELIFEQ {KEY} other")
    shards.advance(10_000)
    assert [call.args[0].suffix for call in sync_path.call_args_list] == [".noops"]
