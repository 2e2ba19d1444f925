"""No connection that a node opens crosses an injected partition."""

import pytest
import redis

from tests.support.cluster import ProcessCluster


@pytest.mark.real
@pytest.mark.parametrize("is_pooled", [False, True])
def test_migrate_across_a_partition_fails_and_keeps_the_key(tmp_path, is_pooled):
    with ProcessCluster(
        tmp_path, ["hashslot"] * 3, formed_by="files", timeout_ms=15000, settings={"enable-rehearse-command": "yes"}
    ) as cluster:
        source, target, _ = cluster.servers
        target.execute("CLUSTER", "SETSLOT", 3300, "IMPORTING", cluster.ids[0])
        source.execute("MSET", "b", 1, "{b}2", 2)
        if is_pooled:
            source.execute("MIGRATE", *cluster.addresses[1], "{b}2", 0, 5000)
        source.execute("REHEARSE", "CUT", "BUS", cluster.ids[1])
        with pytest.raises(redis.ResponseError, match="IOERR"):
            source.execute("MIGRATE", *cluster.addresses[1], "b", 0, 5000)
        assert source.execute("EXISTS", "b")
