"""A primary that has been replaced can return and be elected, so its shard imports no slot without it until then."""

from __future__ import annotations

import pytest

from hashslot.cluster.slots import key_slot
from tests.support.fakes.machines import ME, C, D
from tests.support.simulated.shards import Shards

TOO_OLD_MS = 24_000
"""More than the validity of a replica's data with the settings below."""


def partition(shards, *isolated):
    for node in shards.nodes:
        unreachable = [other for other in shards.nodes if other != node and (node in isolated or other in isolated)]
        shards.nodes[node].run("REHEARSE", "CUT", "BUS", *unreachable)


def is_primary(shards, node):
    return shards.nodes[node].info("role") == "master"


def start_with_replaced_primary():
    shards = Shards(enable_rehearse_command="yes", cluster_replica_validity_factor="5")
    shards.advance(6000)
    shards.query(C, "SET", "a", 1)
    partition(shards, ME)
    shards.until(lambda: is_primary(shards, D))
    shards.advance(1000)
    return shards


def test_import_waits_for_a_replaced_primary_until_it_is_too_old_to_be_elected():
    shards, slot = start_with_replaced_primary(), key_slot(b"a")
    for owner in (C, D):
        shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", D)
        shards.advance(TOO_OLD_MS)
        assert shards.query(owner, "GET", "a") == b"1"


@pytest.mark.parametrize("absence_ms", [0, TOO_OLD_MS])
def test_replaced_primary_succeeds_its_successor_only_while_its_data_is_recent(absence_ms):
    shards = start_with_replaced_primary()
    shards.advance(absence_ms)
    partition(shards, D)
    shards.advance(12_000)
    assert is_primary(shards, ME) is (absence_ms == 0)
    partition(shards)
    shards.until(lambda: all(node.node.cluster.ok for node in shards.nodes.values()))
