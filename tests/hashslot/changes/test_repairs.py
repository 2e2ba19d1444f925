"""`hashslot restart` takes back what makes a node unusable, and both commands repair a cluster that refuses writes."""

from contextlib import suppress

import pytest
import redis

from tests.hashslot.changes.clusters import run
from tests.support.processes.ports import free_port

pytestmark = [
    pytest.mark.real,
    pytest.mark.filterwarnings("ignore:subprocess .* is still running"),
]


def fill(cluster):
    """Write keys until a node is out of memory, and return their names."""
    written = []
    with cluster.connect() as client, suppress(redis.OutOfMemoryError):
        while True:
            client.set(f"large {len(written)}", bytes(50_000))
            written.append(f"large {len(written)}")
    return written


@pytest.mark.parametrize("command", ["scale --shards 2", "restart --setting maxmemory=1gb"])
def test_full_cluster_gets_more_room(cluster, command):
    cluster.start("--shards", 1, "--replicas", 1, "--maxmemory", "8mb")
    written = fill(cluster)
    run("cluster", "call", cluster.port, "CONFIG", "SET", "maxmemory", "7mb")  # Client buffers come and go.
    assert "OOM" in run("status", cluster.port, status=1)
    assert "refuses writes" not in run(*command.split(), "--yes")
    with cluster.connect() as client:
        assert client.exists(*written) == len(written) and client.set("more", 1)


def test_limit_that_evictions_cannot_reach_is_refused(cluster):
    cluster.start("--nodes", 1)
    with cluster.connect() as client:
        client.mset_nonatomic({f"large {number}": bytes(100_000) for number in range(100)})
    assert "cannot free enough" in run("restart", "--maxmemory", "6mb", "--maxmemory-policy", "volatile-lru", status=1)
    assert "will be evicted" in run("restart", "--maxmemory", "6mb", "--maxmemory-policy", "allkeys-lru", "--dry-run")


@pytest.mark.parametrize("command", ["scale --replicas 1", "restart --setting min-sync-replicas=0"])
def test_shard_without_its_needed_replica_accepts_writes_again(cluster, tmp_path, command):
    cluster.start("--shards", 1, "--replicas", 1, "--sync", "--min-sync-replicas", 1, "--dir", tmp_path / "data")
    run("cluster", "del-node", cluster.port, cluster.port + 1, "--yes")
    assert "NOREPLICAS" in run("status", cluster.port, status=1)
    assert "refuses writes" not in run(*command.split(), "--yes")
    assert cluster.execute(cluster.port, "SET", "more", 1)


@pytest.mark.parametrize("replicas", [0, 1])
def test_node_that_redirects_clients_to_a_closed_port_gets_its_previous_settings_back(cluster, replicas):
    cluster.start("--shards", 1, "--replicas", replicas)
    stored = cluster.read_stored()
    output = run("restart", "--cluster-announce-client-port", free_port(), "--yes", status=1)
    assert "it redirects clients to" in output and "runs with its previous settings again" in output
    assert cluster.read_stored() == stored
    cluster.assert_complete()


def test_value_that_a_node_lowers_by_itself_is_taken_back_after_the_first_node(cluster):
    cluster.start("--shards", 1, "--replicas", 1)
    stored = cluster.read_stored()
    output = run("restart", "--maxclients", 2_000_000_000, "--yes", status=1)
    assert "has not taken the new maxclients" in output and "has restarted" not in output
    assert cluster.read_stored() == stored
    cluster.assert_complete()


def test_node_that_cannot_open_its_log_is_not_quoted_with_its_predecessors_last_line(cluster):
    cluster.start("--shards", 1, "--replicas", 1)
    output = run("restart", "--logfile", "missing/node.log", "--yes", status=1)
    assert "can open its logfile" in output and "bye bye" not in output


def test_hostnames_are_announced_before_they_are_preferred(cluster):
    cluster.start("--shards", 1, "--replicas", 1)
    hostname, preference = ("--cluster-announce-hostname", "localhost"), ("--cluster-preferred-endpoint-type", "hostname")
    assert "separate restarts" in run("restart", *hostname, *preference, "--yes", status=1)
    run("restart", *hostname, "--yes")
    run("restart", *preference, "--yes")
    cluster.assert_complete()


def test_replica_that_cannot_reach_the_others_gets_its_previous_settings_back(cluster, monkeypatch):
    cluster.start("--shards", 1, "--replicas", 1, "--cluster-node-timeout", 2000)
    pid = cluster.execute(cluster.port, "INFO")["process_id"]
    monkeypatch.setattr("hashslot.local.launching.startup.READY_TIMEOUT_S", 10.0)
    output = run("restart", "--bind-source-addr", "::1", "--yes", status=1)
    assert "runs with its previous settings again" in output and "has restarted" not in output
    assert cluster.execute(cluster.port, "INFO")["process_id"] == pid
    run("status", cluster.port)


def test_replica_that_rejects_the_tools_is_stopped_by_a_signal(cluster, monkeypatch):
    cluster.start("--shards", 1, "--replicas", 1, "--tls")
    monkeypatch.setattr("hashslot.changes.access_plan.check_certificates", lambda settings, peers: None)
    ciphers = ("--tls-protocols", "TLSv1.2", "--tls-ciphers", "ECDHE-ECDSA-AES128-CCM")
    output = run("restart", *ciphers, "--yes", status=1)
    assert "TLS handshake" in output and "runs with its previous settings again" in output
    run("status", cluster.port)


def test_aof_that_is_turned_off_is_never_loaded_again(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--async", "--dir", tmp_path / "data")
    assert "nothing will be persisted" in run("restart", "--appendonly", "no", "--save", "", "--dry-run")
    assert "nothing will be persisted" in run(
        "restart", "--appendonly", "no", "--shutdown-on-sigterm", "nosave", "--dry-run"
    )
    assert "since its last snapshot" in run("restart", "--appendonly", "no", "--yes")
    assert not list(cluster.directory.glob("*/appendonlydir"))
    with cluster.connect() as client:
        client.set("newer", 1)
    run("down")
    run("up", "--detach", "--dir", cluster.directory, "--appendonly", "yes")
    with cluster.connect() as client:
        assert client.get("newer")
