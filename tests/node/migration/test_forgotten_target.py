"""An atomic export whose target is forgotten while its grant is pending does not report success."""

from __future__ import annotations

import pytest

from hashslot.cluster.resharding.migration import Stage
from tests.node.migration.test_pending_handovers import EXPORT, start_shards
from tests.support.fakes.machines import ME, B, C, D


@pytest.mark.parametrize("pause_ms", [200, 1500], ids=["committed", "offered"])
def test_export_to_a_forgotten_target_fails(pause_ms):
    world = start_shards(cluster_require_full_coverage="no")
    world.pipeline(ME, "SET b 1")
    world.send(ME, EXPORT)
    world.scheduler.run_until(lambda: world.nodes[ME].node.cluster.handovers.pending)
    (job,) = world.nodes[ME].node.migrations.jobs
    world.nodes[D].loop.suspend()
    world.nodes[B].loop.close()
    for node_id in (ME, C):
        world.query(node_id, "CLUSTER", "FORGET", B)
    world.advance(pause_ms)
    world.nodes[D].loop.resume()
    world.advance(3000)
    assert job.stage is Stage.FAILED
