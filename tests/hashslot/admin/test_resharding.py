"""The advice of an interrupted or failed command finishes the planned moves, and moves nothing else."""

import itertools
import re
import signal

import pytest

from hashslot.admin.moves.slot_mover import SlotMover
from hashslot.admin.remote.connection import AdminError
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import execute
from tests.support.processes.polling import until

pytestmark = pytest.mark.real


def count_slots(port):
    return sum(last - first + 1 for first, last, owner, *_ in execute(port, "CLUSTER", "SLOTS") if owner[1] == port)


def press_ctrl_c():
    signal.raise_signal(signal.SIGINT)


def press_ctrl_c_twice():
    press_ctrl_c()
    press_ctrl_c()


def fail():
    raise AdminError("a node has stopped")


@pytest.mark.parametrize(("stop", "status"), [(press_ctrl_c, 130), (press_ctrl_c_twice, 130), (fail, 1)])
def test_advice_of_a_stopped_reshard_moves_only_the_rest_of_the_plan(start_nodes, monkeypatch, stop, status):
    def wait_and_stop(mover, move):
        wait_for_new_owner(mover, move)
        stop()

    def run_until_first_move(*arguments):
        with monkeypatch.context() as patch:
            patch.setattr(SlotMover, "_wait_for_new_owner", wait_and_stop)
            return run(*arguments, "--yes", status=status).stderr

    wait_for_new_owner = SlotMover._wait_for_new_owner
    first, second, target = start_nodes(3)
    run("create", first, second, target, "--yes")
    before = count_slots(target)

    error = run_until_first_move("reshard", first, "--to", target, "--slots", 1000)
    assert count_slots(target) == before + 500
    assert "same command" not in error
    (ranges,) = re.findall(r"`--ranges (\S+)`", error)
    run("reshard", first, "--to", target, "--ranges", ranges, "--yes")
    assert count_slots(target) == before + 1000

    error = run_until_first_move("rebalance", first)
    assert "--ranges" not in error
    assert status == 1 or "run the same command again" in error
    run("rebalance", first, "--yes")
    assert count_slots(target) in (5461, 5462)


def test_ctrl_c_cancels_an_atomic_move_that_is_still_running(start_nodes, monkeypatch):
    def move_to_suspended_target(mover, planned):
        nodes[target].process.send_signal(signal.SIGSTOP)
        try:
            press_ctrl_c()
            move(mover, planned)
        finally:
            nodes[target].process.send_signal(signal.SIGCONT)

    move = SlotMover._move_with_migrateslots
    first, second, target = nodes = start_nodes(3)
    run("create", first, second, target, "--yes")
    before = count_slots(target)
    monkeypatch.setattr(SlotMover, "_move_with_migrateslots", move_to_suspended_target)
    assert "were not moved" in run("reshard", first, "--to", target, "--slots", 1000, "--yes", status=130).stderr
    assert count_slots(target) == before


def test_atomic_move_that_has_ended_before_its_cancellation_counts_as_done(start_nodes, monkeypatch):
    def interrupt_too_late(mover, source, *cancel):
        until(lambda: mover._list_migrations(source)[0]["state"] == "success", "moved")
        press_ctrl_c()
        yield from itertools.islice(poll(mover, source, *cancel), 1, None)  # The first poll precedes the cancellation.

    poll = SlotMover._poll_migration
    first, second, target = start_nodes(3)
    run("create", first, second, target, "--yes")
    before = count_slots(target)
    monkeypatch.setattr(SlotMover, "_poll_migration", interrupt_too_late)
    result = run("reshard", first, "--to", target, "--slots", 1000, "--yes", status=130)
    assert "500 slots done" in result.output and "stopped between two steps" in result.stderr
    assert count_slots(target) == before + 500
