"""Failovers and restarts just after a completed move neither lose the slot's keys nor bring deleted ones back."""

from itertools import pairwise

import pytest

from hashslot.cluster.slots import key_slot
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

SETTINGS = {
    "sync-eligible": "yes",
    "appendonly": "yes",
    "appendfsync": "always",
    "enable-debug-command": "yes",
    "enable-rehearse-command": "yes",
}
SLOT = key_slot(b"b")
"""Slot 3300, which the first primary owns."""
ALL_PACKETS, NO_PACKETS = -2, -1

SOURCE, TARGET = 0, 1


class ClusterWithOneReplica(ProcessCluster):
    """`shards` synchronous primaries, followed by a replica of the primary `replicated`."""

    def __init__(self, directory, shards: int, replicated: int, timeout_ms: int = 2000) -> None:
        starts = [0, *(4000 + 2000 * number for number in range(shards - 1)), 16384]
        slots = [(first, end - 1) for first, end in pairwise(starts)]
        kinds = ["hashslot"] * (shards + 1)
        super().__init__(
            directory,
            kinds,
            primaries=shards,
            primary_keys=[replicated],
            slots=slots,
            settings=SETTINGS,
            timeout_ms=timeout_ms,
        )
        self.replica = shards

    def is_healthy(self, key) -> bool:
        assert b"cluster_state:ok" in self.execute(key, "CLUSTER", "INFO")
        return self.info(key)["sync_state"] in ("active", "in-sync")

    def start_move(self) -> None:
        self.execute(SOURCE, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", self.ids[TARGET])

    def until_replica_is_primary(self) -> None:
        until(lambda: self.info(self.replica)["sync_state"] == "active", "elected", 40, details=self.log_tails)


def test_slot_keeps_its_keys_if_the_targets_replica_misses_the_move_on_the_bus_and_restarts(tmp_path):
    # The move and a write must end before the partitioned target loses its lease, also on a busy machine.
    with ClusterWithOneReplica(tmp_path, shards=5, replicated=TARGET, timeout_ms=8000) as nodes:
        replica, bystanders = nodes.replica, (2, 3, 4)
        nodes.execute(SOURCE, "SET", "{b}moved", 1)
        for bystander in bystanders:
            nodes.execute(bystander, "REHEARSE", "CUT", "BUS", nodes.ids[SOURCE], nodes.ids[TARGET])
        nodes.execute(replica, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", ALL_PACKETS)
        nodes.start_move()
        until(lambda: nodes.execute(TARGET, "SET", "{b}written", 2), "moved", details=nodes.log_tails)
        nodes.kill(SOURCE, TARGET)
        nodes.execute(replica, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", NO_PACKETS)
        nodes.until_replica_is_primary()

        nodes.restart(replica)
        for bystander in bystanders:
            nodes.execute(bystander, "REHEARSE", "CUT", "BUS")
        nodes.restart(SOURCE, TARGET)
        nodes.until_healthy(40)
        values = until(lambda: nodes.execute(replica, "MGET", "{b}moved", "{b}written"), "served", details=nodes.log_tails)
        assert values == [b"1", b"2"] and not nodes.execute(replica, "DISCARDED", "LIST")


def test_deleted_keys_stay_deleted_if_their_slot_returns_to_a_source_that_failed_during_its_cleanup(tmp_path):
    with ClusterWithOneReplica(tmp_path, shards=3, replicated=SOURCE) as nodes:
        replica = nodes.replica
        for first in range(0, 100_000, 2000):  # Each must be committed within two node timeouts, also on a busy machine.
            nodes.execute(SOURCE, "MSET", *(part for number in range(first, first + 2000) for part in (f"{{b}}{number}", 1)))
        with nodes.client(replica, 20) as client:
            nodes.start_move()
            until(lambda: "committed" in str(client.execute_command("CLUSTER", "HANDOVERS")), "moved", interval_s=0)
        nodes.kill(SOURCE, replica)
        nodes.restart(replica)
        nodes.until_replica_is_primary()
        nodes.restart(SOURCE)
        nodes.until_healthy(40)
        nodes.execute(TARGET, "FLUSHALL")

        nodes.execute(replica, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", nodes.ids[TARGET])
        nodes.execute(TARGET, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", nodes.ids[replica])
        nodes.execute(replica, "CLUSTER", "SETSLOT", SLOT, "NODE", nodes.ids[replica])
        assert nodes.execute(replica, "CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0
        assert not nodes.execute(replica, "DISCARDED", "LIST")
