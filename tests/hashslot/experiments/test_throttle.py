"""The budget that decides when a node is stopped, on simulated time."""

import pytest

from hashslot.experiments.throttle import MAX_STOP_S, CpuBudget

TICK_S = 0.002


def simulate(share, command_s, *, idle_s=0):
    """Return the CPU time of a busy node in ten seconds, and its longest wait for a PING, which comes after each command."""
    budget = CpuBudget(share, MAX_STOP_S)
    budget.update(idle_s, 0, 0)
    cpu_s = longest_s = 0
    ping_s = None
    for tick in range(round(10 / TICK_S)):
        now_s = tick * TICK_S
        used_s = 0 if budget.is_stopped else TICK_S
        cpu_s += used_s
        if used_s and ping_s is not None and round(cpu_s / TICK_S) % round(command_s / TICK_S) == 0:
            longest_s = max(longest_s, now_s - ping_s)
            ping_s = None
        budget.update(TICK_S, used_s, 0 if ping_s is None else now_s - ping_s)
        if budget.is_stopped and ping_s is None:
            ping_s = now_s
    return cpu_s, longest_s


@pytest.mark.parametrize("share", [0.03, 0.05, 0.5])
def test_busy_node_gets_its_share_however_long_it_was_idle(share):
    cpu_s, longest_s = simulate(share, TICK_S, idle_s=1000)
    assert cpu_s == pytest.approx(10 * share, rel=0.03) and longest_s <= MAX_STOP_S + 2 * TICK_S


def test_long_command_is_delayed_by_only_one_stop():
    _, longest_s = simulate(0.05, 0.2)
    assert longest_s <= 0.2 + MAX_STOP_S + 2 * TICK_S
