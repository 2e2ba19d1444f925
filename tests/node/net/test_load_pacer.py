"""Loading keeps most of a node's time, on a simulated clock."""

from __future__ import annotations

import pytest

from hashslot.node.net.load_pacer import MAX_TURN_NS, LoadPacer
from tests.support import aof_nodes
from tests.support.replication_world import World, WorldNode

MS = 1_000_000
STEP_NS = 2 * MS


def load(steps: int, others_ns: int, is_suspended: bool = False) -> list[int]:
    """Run `steps` steps on an event loop whose other work takes `others_ns` per iteration. Return each turn's duration."""
    now_ns, scheduled, turns_ns = 0, [], []
    suspended_ns = 0
    pacer = LoadPacer(scheduled.append, lambda: now_ns, lambda: now_ns - suspended_ns)

    def step() -> None:
        nonlocal now_ns, steps
        now_ns, steps = now_ns + STEP_NS, steps - 1
        if steps:
            pacer.submit(step)

    pacer.submit(step)
    while scheduled:
        began_ns = now_ns = now_ns + others_ns
        suspended_ns += others_ns * is_suspended
        scheduled.pop()()
        assert len(scheduled) == bool(steps)
        turns_ns.append(now_ns - began_ns)
    return turns_ns


@pytest.mark.parametrize("others_ms", [1, 10, 100, 500, 2500])
def test_loading_keeps_most_of_the_time_however_long_clients_take(others_ms: int) -> None:
    turns_ns = load(5000, others_ms * MS)
    assert sum(turns_ns) >= 2 * len(turns_ns) * others_ms * MS


def test_node_with_few_clients_answers_after_every_step() -> None:
    assert load(100, MS // 10) == [STEP_NS] * 100


def test_suspended_process_does_not_stop_answering_for_as_long_again() -> None:
    assert max(load(5000, 60_000 * MS, is_suspended=True)) == MAX_TURN_NS


def test_aof_rdb_file_and_full_sync_are_paced(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    loaders, continue_loading = set(), WorldNode.continue_loading

    def record(server: WorldNode, step) -> None:
        loaders.add(type(step.__self__).__name__)
        continue_loading(server, step)

    monkeypatch.setattr(WorldNode, "continue_loading", record)
    first = aof_nodes.start(tmp_path)
    first.run("SET", "k", "v")
    first.run("SAVE")
    aof_nodes.close_all_nodes()
    aof_nodes.start(tmp_path)
    world = World()
    aof_nodes.start(tmp_path, world, appendonly="no")
    replica = world.node(7001)
    replica.run("SET", "old", "v")
    replica.node.config.load("dir", [str(tmp_path)])
    replica.run("CONFIG", "SET", "repl-diskless-load", "disabled")
    replica.run("REPLICAOF", "127.0.0.1", 7000)
    world.settle()
    aof_nodes.close_all_nodes()
    assert loaders == {"AofLoader", "RdbLoader", "DiskLoad"}
