"""An import while the target's replica does not keep up with the replication stream."""

from random import Random
from unittest.mock import patch

import pytest

from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.slots import key_slot
from hashslot.node.net import server
from hashslot.node.replies.held_replies import UNSENT_STREAM_WAIT_MAX_NS
from tests.support.fakes.machines import ME, B
from tests.support.simulated.shards import Shards

SLOT = key_slot(b"c")


def start_import(size):
    cluster = Shards()
    cluster.until(lambda: all(member.node.cluster.ok for member in cluster.nodes.values()))
    cluster.settle()
    cluster.query(B, "SET", "c", Random(1).randbytes(size))
    cluster.query(B, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", ME)
    return cluster, cluster.nodes[B].node.migrations.jobs[0]


@pytest.mark.parametrize("recovers", [True, False])
def test_import_waits_for_the_replica_as_long_as_replies_do(recovers):
    cluster, job = start_import(200_000)
    with patch.object(server, "is_output_sent", return_value=False) as is_sent:
        cluster.advance(200)
        assert cluster.nodes[ME].node.replication.offset < 100_000
        is_sent.return_value = recovers
        cluster.advance(200 if recovers else UNSENT_STREAM_WAIT_MAX_NS // 1_000_000)
        assert job.stage is Stage.SUCCESS


def test_acknowledged_import_is_taken_over_although_the_stream_was_last_seen_unsent():
    cluster, job = start_import(10)
    with patch.object(server, "is_output_sent", return_value=False):
        cluster.advance(2000)
    assert job.stage is Stage.SUCCESS
