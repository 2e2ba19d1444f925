"""The native passes over commands, clients and histograms give the same results as their Python definitions."""

import random
from copy import copy

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol import histogram as histogram_module
from hashslot.node.protocol import registry
from hashslot.node.state import client as client_module
from tests.support.harness import Harness

core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")


def test_each_slot_makes_a_client_busy_in_both_engines_or_in_neither() -> None:
    harness = Harness()
    clients = [harness.connect()]
    for slot in (*clients[0].__slots__, "last_seen_ms", "sent", "write_offset"):
        clients.append(harness.connect())
        setattr(clients[-1], slot, 1)
    assert core.list_busy_clients(clients) == client_module._list_busy_clients(clients) != []


def test_call_statistics_have_the_same_sums() -> None:
    commands = tuple(map(copy, COMMANDS.iter_with_subcommands()))
    for number, command in enumerate(commands):
        command.calls, command.nsec = number**3, number << 40
    assert core.sum_call_stats(commands) == registry._sum_call_stats(commands)


@pytest.mark.parametrize("seed", range(20))
def test_percentiles_are_in_the_same_buckets(seed: int) -> None:
    rng, histogram = random.Random(seed), histogram_module.LatencyHistogram()
    for _ in range(seed**2):
        histogram.add(rng.getrandbits(rng.randrange(1, 40)), rng.randrange(1, 1000))
    wanted = (0, 50, 99.9, 100, rng.uniform(0, 100))
    assert core.find_percentile_buckets(histogram, wanted) == histogram_module._find_percentile_buckets(histogram, wanted)


def test_other_objects_are_rejected() -> None:
    for function in (core.list_busy_clients, core.sum_call_stats):
        with pytest.raises(TypeError):
            function((object(),))
