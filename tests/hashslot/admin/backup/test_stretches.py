"""A second is restored only from files whose records prove that they cover it."""

import shutil
import time
from pathlib import Path

import pytest

from hashslot.admin.backup.stretches import list_stretches
from hashslot.node.aof.retained_files import RoleRecord
from tests.support.admin_tool import run
from tests.support.faults.clocks import SteppedClock, pass_second
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until

AOF = {"appendonly": "yes", "appendfsync": "always"}


def primary(time_ms, history, offset, end_ms=0, end_offset=0, **more):
    return RoleRecord(time_ms, "s", history=history, offset=offset, end_ms=end_ms, end_offset=end_offset or offset, **more)


def replica(time_ms, offset):
    return RoleRecord(time_ms, offset=offset, end_ms=0)


def find_ends(records, *others):
    stretches = list_stretches({Path(str(number)): each for number, each in enumerate((records, *others))})
    return sorted((each.record.time_ms, each.end_ms, each.end_offset) for each in stretches if each.directory == Path("0"))


def test_stretch_ends_when_its_primary_was_last_known_to_be_current():
    assert find_ends([primary(0, 1, 10, 5000, 90)]) == [(0, 5000, 90)]
    assert find_ends([primary(0, 1, 10, 5000, 90), primary(9000, 1, 90), replica(9500, 90)]) == [(0, 5000, 90)]


def test_stretch_lasts_through_a_restart_after_which_its_primary_goes_on():
    records = [primary(0, 1, 10, 5000, 90), primary(9000, 1, 95), primary(9500, 2, 120, 9900)]
    assert find_ends(records) == [(0, 9000, 95), (9000, 9500, 120), (9500, 9900, 120)]


@pytest.mark.parametrize(
    ("history", "offset", "end"),
    [(1, 95, (8100, 95)), (1, 50, (8100, 50)), (1, 96, (5000, 90)), (2, 95, (5000, 90))],
    ids=["same data", "less data", "the files are an old copy", "a primary in between"],
)
def test_stretch_lasts_until_a_successor_that_began_with_its_data(history, offset, end):
    successor = [replica(0, 0), primary(8000, history, offset), primary(8100, 3, 200, 9000)]
    assert find_ends([primary(0, 1, 10, 5000, 90), replica(9000, 95)], successor) == [(0, *end)]


def test_stretch_does_not_last_through_a_step_of_the_clock():
    records = [primary(0, 1, 10, 5000, 90), primary(600_000, 1, 99, 601_000, follows_step=True)]
    assert find_ends(records) == [(0, 5000, 90), (600_000, 601_000, 99)]


def restore(target, directory, moment, *, status=0):
    target.client.flushall()
    output = run("restore", target.address, directory, "--until", moment, "--yes", status=status).output
    return output if status else target.client.get("b")


@pytest.mark.real
def test_copy_has_only_the_seconds_before_it_was_made_and_does_not_replace_its_original(cluster, single, tmp_path):
    nodes, target = cluster(shards=1, **AOF), single()
    server, directory = nodes.servers[0], nodes.directory_of(0)
    server.client.set("b", "new")
    earlier = pass_second()
    assert restore(target, directory, earlier) == b"new"
    shutil.copytree(directory, copy := Path(f"{directory}.bak"))
    server.client.set("b", "paid")
    later = pass_second()
    assert restore(target, copy, earlier) == b"new" and f"Those in {copy}/appendonlydir end at" in restore(
        target, copy, later, status=1
    )
    assert restore(target, nodes.directory, later) == b"paid"
    output = restore(target, nodes.directory, earlier, status=1)
    assert "two candidates for slots 0-16383" in output and f"{copy}/" in output and f"{directory}/" in output
    shutil.copy(directory / "appendonlydir/retained/roles.jsonl", copy / "appendonlydir/retained")
    assert "It is an old copy, or has lost writes" in restore(target, copy, later, status=1)


@pytest.mark.real
def test_dead_primary_does_not_pass_for_a_successor_that_has_lost_its_files(cluster, single):
    nodes, target = cluster(replicas=1, **AOF), single()
    nodes.until_writable(0, b"b")
    nodes.execute(0, "SET", "b", "old")
    before = pass_second()
    nodes.execute(0, "SET", "b", "older than the failover")
    nodes.kill(0)
    nodes.until_writable(3, b"b")
    nodes.execute(3, "SET", "b", "new")
    moment = pass_second()
    nodes.restart(0)
    nodes.until_healthy()
    nodes.servers[0].until_caught_up(nodes.servers[3])
    nodes.kill(3)
    nodes.delete_data(3)
    nodes.until_writable(0, b"b")
    nodes.restart(3)
    nodes.until_healthy()
    run("failover", nodes.servers[1].address, nodes.ids[3], "--yes")
    assert "lack the data of slots 0-5460" in restore(target, nodes.directory, moment, status=1)
    assert restore(target, nodes.directory, before) == b"old"


@pytest.mark.real
@pytest.mark.parametrize("offset_s", [7200, -7200])
def test_wrong_clock_costs_neither_files_nor_the_seconds_around_it(tmp_path, single, held, offset_s):
    clock, target = SteppedClock(tmp_path), single()
    nodes = ProcessCluster(tmp_path, ["hashslot"], primaries=1, slots=[(0, 16383)], settings=AOF)
    nodes._choose_spawn = lambda _: clock.spawn
    server, directory = held.enter_context(nodes).servers[0], nodes.directory_of(0)
    server.client.set("b", 0)
    before = pass_second()
    server.client.bgrewriteaof()
    until(lambda: not server.info("persistence")["aof_rewrite_in_progress"], "rewritten")
    clock.set_offset(offset_s)
    server.client.set("b", 1)
    server.client.bgrewriteaof()
    deadline_s = time.monotonic() + 2.5
    until(lambda: time.monotonic() > deadline_s, "pruned once")
    clock.set_offset(0)
    moments = {before: b"0"}
    for value in (b"2", b"3"):
        server.client.set("b", value)
        moments[pass_second()] = value
    server.client.flushall()
    assert {moment: restore(target, directory, moment) for moment in moments} == moments
    clock.set_offset(-3600)
    server.client.set("b", 4)
    clock.set_offset(0)
    assert restore(target, directory, before) == b"0"


@pytest.mark.real
def test_second_that_the_clock_has_passed_twice_is_refused(tmp_path, single, held):
    clock, target = SteppedClock(tmp_path), single()
    nodes = ProcessCluster(tmp_path, ["hashslot"], primaries=1, slots=[(0, 16383)], settings=AOF)
    nodes._choose_spawn = lambda _: clock.spawn
    server = held.enter_context(nodes).servers[0]
    server.client.set("b", 0)
    moment = pass_second()
    server.client.set("b", 1)
    clock.set_offset(-2)
    for _ in range(3):
        server.client.incr("b")
        pass_second()
    assert "was set back, and has passed it twice" in restore(target, nodes.directory_of(0), moment, status=1)


@pytest.mark.real
def test_flush_of_one_shard_does_not_cost_the_index(cluster, single):
    nodes, target = cluster(**AOF), single()
    nodes.execute(0, "FT.CREATE", "docs", "SCHEMA", "title", "TEXT")
    nodes.execute(2, "FLUSHALL")
    restore(target, nodes.directory, pass_second())
    assert list(target.execute("FT._LIST")) == [b"docs"]
    nodes.execute(0, "FLUSHALL")
    restore(target, nodes.directory, pass_second())
    assert not target.execute("FT._LIST")
