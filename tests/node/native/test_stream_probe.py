"""The native engine confirms writes while the replica answers in time, and Python takes over when it does not."""

import pytest

from hashslot.cluster.failover import write_confirmation
from hashslot.node.native.choice import NATIVE
from hashslot.node.stats.python_entries import EntryCause
from tests.support.fakes.machines import ME, D
from tests.support.simulated.shards import PORTS, Shards

pytestmark = pytest.mark.skipif(not NATIVE, reason="needs the native engine")
FAST, SLOW = "INCR {b}n", "BITOP DIFF {b}x {b}n {b}none"
"""Writes to a slot of ME, on the fast path and off it."""


class NativeShards(Shards):
    is_native = True

    def __init__(self):
        super().__init__(cluster_node_timeout="5000", repl_diskless_sync_delay="0")
        self.network.latency_ms = 1
        self.primary = self.nodes[ME].node
        self.settle()
        self.advance(8000)
        self.client = self.send(ME)
        self.write(FAST, 30, 20)
        assert self.primary.cluster.confirmation.is_delegated
        self.window_ms = write_confirmation.window_ms(self.primary.cluster)

    def write(self, request, count, pause_ms, limit_ms=10):
        """Send `request` `count` times. Return False as soon as a reply takes longer than `limit_ms`."""
        for _ in range(count):
            self.advance(pause_ms)
            self.client.replies.clear()
            self.client.send(request)
            for _ in range(limit_ms):
                self.step()
                if self.client.replies:
                    break
            else:
                return False
            assert isinstance(self.client.replies[0], int)
        return True

    def stall_links(self, *, with_bus):
        """Let nothing more from ME reach its replica or, `with_bus`, any node."""
        loop = self.nodes[ME].loop
        for link in self.links:
            is_replication = link.up.remote[1] == PORTS[ME] and link.up.loop is self.nodes[D].loop
            is_bus = link.up.remote[1] > 10_000 and loop in (link.up.loop, link.down.loop)
            if is_replication or (with_bus and is_bus):
                link.up.is_stalled = link.down.is_stalled = True


@pytest.mark.parametrize("pauses_ms", [[7], [60], [130], [400], [1, 1, 300], [20, 3000]])
def test_no_write_waits_and_few_are_reported_at_any_pace(pauses_ms):
    shards = NativeShards()
    shards.primary.python_entries.reset_stats()
    started_ms = shards.now_ms
    for pause_ms in pauses_ms * 12:
        assert shards.write(FAST, 1, pause_ms)
    entries = shards.primary.python_entries.counts[EntryCause.ACKNOWLEDGEMENT]
    assert entries <= 1 + (shards.now_ms - started_ms) // 500


@pytest.mark.parametrize("request_", [FAST, SLOW], ids=["fast", "slow"])
@pytest.mark.parametrize("pause_ms", [0, 35, 110, 190])
def test_partitioned_primary_acknowledges_writes_for_one_window_only(request_, pause_ms):
    shards = NativeShards()
    shards.stall_links(with_bus=True)
    first_ms = last_ms = shards.now_ms + pause_ms
    while shards.write(request_, 1, pause_ms):
        last_ms = shards.now_ms
        assert last_ms - first_ms <= shards.window_ms + 5
    assert last_ms > first_ms or pause_ms > shards.window_ms // 2  # The writes before the partition are unconfirmed too.


def test_writes_go_on_without_the_replica_while_the_voters_answer():
    shards = NativeShards()
    shards.stall_links(with_bus=False)
    assert shards.write(FAST, 100, 20)
    assert not shards.primary.cluster.confirmation.is_delegated


def test_manual_failover_waits_for_no_timer():
    shards = NativeShards()
    shards.write(FAST, 2, 0)
    shards.query(D, "CLUSTER", "FAILOVER")
    shards.until(lambda: shards.nodes[D].node.cluster.myself.is_primary, 60)
    assert shards.query(D, "GET", "{b}n") == b"32"


def test_engine_reports_the_first_write_after_each_renewal():
    """A renewal may shorten the terms, so the engine must not go on with the time that it had computed from the old ones."""
    shards = NativeShards()
    for _ in range(10):
        assert shards.write(FAST, 2, 0)
        shards.nodes[ME].io.bus.delegation.review()  # Ends the delegation unless a write was reported since the last.
        assert shards.primary.cluster.confirmation.is_delegated
