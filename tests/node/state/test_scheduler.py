"""The scheduler of background work, on a simulated clock."""

import gc
import weakref
from collections.abc import Callable
from random import Random
from threading import Event
from unittest.mock import Mock

import pytest

from hashslot.node.net.server import NodeServer
from hashslot.node.settings.config import Config
from hashslot.node.state.scheduler import BUDGET_NS, MAX_SHARE_NS, MAX_URGENT_SHARE_NS, REST_AFTER_NS, Job, Scheduler
from tests.support.fakes import aof_nodes
from tests.support.simulated.world import World

MS = 1_000_000


class Timeline:
    """A scheduler and its timers. `steps` has the job's name for each step, which takes a millisecond."""

    def __init__(self) -> None:
        self.now_ns = self.idle_ns = 0
        self.is_disk_busy = self.is_script_busy = False
        self.steps = ""
        self.timers: list[tuple[int, Callable[[], None]]] = []
        self.scheduler = Scheduler(
            lambda delay_ms, action: self.timers.append((self.now_ns + delay_ms * MS, action)),
            lambda: self.now_ns,
            lambda: self.now_ns - self.idle_ns,
            lambda: self.is_disk_busy,
            lambda: self.is_script_busy,
        )

    def make_job(self, name: str, steps: int, delay_ms: int = 0) -> Job:
        def step() -> int | None:
            self.now_ns += MS
            self.steps += name
            return delay_ms if self.steps.count(name) < steps else None

        return step

    def run(self, others_ns: int = 0, *, is_suspended: bool = False) -> list[int]:
        """Finish all jobs while other work takes `others_ns` per iteration. Return the jobs' time in each iteration."""
        turns_ns = []
        while self.timers:
            began_ns = max(self.now_ns + others_ns, min(due_ns for due_ns, _ in self.timers))
            self.idle_ns += began_ns - self.now_ns - (0 if is_suspended else others_ns)
            self.now_ns = began_ns
            for timer in [timer for timer in self.timers if timer[0] <= began_ns]:
                self.timers.remove(timer)
                timer[1]()
            turns_ns.append(self.now_ns - began_ns)
        return turns_ns


@pytest.fixture
def line() -> Timeline:
    return Timeline()


def test_jobs_share_one_budget_in_rotation(line: Timeline) -> None:
    for name in "abcdefg":
        line.scheduler.start(line.make_job(name, 10))
    assert set(line.run()) == {BUDGET_NS}
    assert line.steps == "abcdefg" * 10


@pytest.mark.parametrize("is_urgent", [False, True])
def test_few_clients_are_answered_after_every_step_of_a_single_job(line: Timeline, is_urgent: bool) -> None:
    line.scheduler.start(line.make_job("a", 100), is_urgent=is_urgent)
    assert line.run(MS // 10) == [MS] * 100


def test_busy_clients_leave_jobs_a_fifth_of_the_time(line: Timeline) -> None:
    line.scheduler.start(line.make_job("a", 100))
    assert line.run(40 * MS) == [10 * MS] * 10


@pytest.mark.parametrize("others_ms", [1, 10, 100, 500, 2500])
def test_urgent_job_keeps_most_of_the_time_however_long_clients_take(line: Timeline, others_ms: int) -> None:
    line.scheduler.start(line.make_job("a", 10_000), is_urgent=True)
    turns_ns = line.run(others_ms * MS)
    assert sum(turns_ns) >= 2 * len(turns_ns) * others_ms * MS


def test_urgent_job_neither_starves_others_nor_leaves_them_its_share(line: Timeline) -> None:
    line.scheduler.start(line.make_job("u", 3), is_urgent=True)
    line.scheduler.start(line.make_job("a", 5))
    assert line.run(4 * MS) == [5 * MS, MS, MS, MS]
    assert line.steps == "uauauaaa"


@pytest.mark.parametrize(("is_urgent", "longest_ns"), [(False, MAX_SHARE_NS), (True, MAX_URGENT_SHARE_NS)])
def test_suspended_process_does_not_stop_answering_for_as_long_again(
    line: Timeline, is_urgent: bool, longest_ns: int
) -> None:
    line.scheduler.start(line.make_job("a", 5000), is_urgent=is_urgent)
    assert max(line.run(60_000 * MS, is_suspended=True)) == longest_ns


@pytest.mark.parametrize("is_urgent", [False, True])
@pytest.mark.parametrize("is_disk_busy", [False, True])
def test_event_loop_sleeps_only_while_a_disk_thread_needs_the_gil(
    line: Timeline, is_disk_busy: bool, is_urgent: bool
) -> None:
    line.is_disk_busy = is_disk_busy
    line.scheduler.start(line.make_job("a", 10 * REST_AFTER_NS // MS + 1), is_urgent=is_urgent)
    assert set(line.run()) == {MS}
    assert line.idle_ns == 10 * MS * is_disk_busy


def test_waiting_job_is_not_woken_or_duplicated_by_another_start(line: Timeline) -> None:
    job = line.make_job("w", 2, delay_ms=50)
    line.scheduler.start_now(job)
    line.scheduler.start_now(job)
    line.scheduler.start(job)
    assert line.steps == "w"
    line.scheduler.start(line.make_job("a", 3))
    line.run()
    assert (line.steps, line.now_ns) == ("waaaw", 52 * MS)


def test_job_that_is_started_during_its_last_step_takes_another(line: Timeline) -> None:
    def job() -> None:
        if line.make_job("a", 3)() is not None:
            line.scheduler.start(job)

    line.scheduler.start(job)
    line.run()
    assert line.steps == "aaa"


def test_failing_job_spares_the_others_and_can_be_started_again(line: Timeline) -> None:
    def fail() -> None:
        raise KeyError

    for name in "ab":
        line.scheduler.start(fail)
        line.scheduler.start(line.make_job(name, 2))
        with pytest.raises(KeyError):
            line.run()
        line.run()
    assert line.steps == "aabb"


def test_turn_ends_when_a_step_leaves_a_script_running(line: Timeline) -> None:
    line.scheduler.start(lambda: setattr(line, "is_script_busy", True))
    line.scheduler.start(line.make_job("a", 1))
    line.timers.pop()[1]()
    assert not line.steps
    line.is_script_busy = False
    line.run()
    assert line.steps == "a"


def test_loading_an_aof_an_rdb_file_and_a_full_sync_is_urgent(tmp_path, monkeypatch: pytest.MonkeyPatch) -> None:
    loaders, start = set(), Scheduler.start

    def record(scheduler: Scheduler, job, delay_ms: int = 0, *, is_urgent: bool = False) -> None:
        if is_urgent:
            loaders.add(type(job.__self__).__name__)
        start(scheduler, job, delay_ms, is_urgent=is_urgent)

    monkeypatch.setattr(Scheduler, "start", record)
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


def test_server_rests_its_jobs_until_its_thread_has_finished(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the AOF's thread does not get the GIL, and all replies wait until a long eviction has ended."""
    monkeypatch.setattr("hashslot.node.state.scheduler.REST_AFTER_NS", 0)
    monkeypatch.setattr("hashslot.node.net.server.NATIVE", False)
    loop, written = Mock(), Event()
    server = NodeServer(Config(), loop, Random(1))
    server.run_in_thread(written.wait, lambda: None)
    server.scheduler.start(lambda: None)
    written.set()
    server._threads.shutdown()
    delay_s, run_turn, *args = loop.call_later.call_args.args
    run_turn(*args)
    server.scheduler.start(lambda: None)
    assert (delay_s, loop.call_later.call_args.args[0]) == (0.001, 0)


def test_finished_thread_work_is_freed_without_the_garbage_collector(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise written AOF data counts against `maxmemory`, and the node evicts keys to make room for it."""
    monkeypatch.setattr("hashslot.node.net.server.NATIVE", False)
    server, job = NodeServer(Config(), Mock(), Random(1)), Event()
    reference = weakref.ref(job)
    gc.disable()
    try:
        server.run_in_thread(job.set, lambda: None)
        server._threads.shutdown()
        assert job.is_set()
        del job
        assert reference() is None
    finally:
        gc.enable()
