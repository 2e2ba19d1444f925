"""A cluster that version 0.8.0 has started. Its supervisor, which has no socket, outlives the upgrade."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from hashslot.local.channels import SOCKET_FILE
from tests.hashslot.changes.clusters import KEYS, LocalCluster, run
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.up import is_alive
from tests.support.tools import ROOT

pytestmark = [pytest.mark.real, pytest.mark.timeout(300)]

RELEASE_COMMIT = "22374701"


@pytest.fixture(scope="module")
def checkout(tmp_path_factory) -> Path:
    """Return the sources of the release, which run on the Python engine."""
    directory = tmp_path_factory.mktemp("release")
    archive = subprocess.check_output(["git", "archive", RELEASE_COMMIT, "hashslot", "node", "cluster", "gossip"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=directory, check=True)
    return directory


@pytest.fixture(params=[(), ("--restart",)], ids=["minimal supervisor", "whole launcher"])
def cluster(request, checkout, tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    cluster = LocalCluster()
    cluster.port, cluster.directory, cluster.access = find_free_port_range(4), tmp_path / "data", {"password": "secret"}
    options = ["--dir", cluster.directory, "--port", cluster.port, "--shards", 1, "--replicas", 1, "--requirepass", "secret"]
    command = [sys.executable, "-m", "hashslot", "up", "--detach", "--json", *map(str, options), *request.param]
    environment = {**os.environ, "PYTHONPATH": str(checkout), "HASHSLOT_NATIVE": "0"}
    cluster.description = json.loads(subprocess.check_output(command, cwd=checkout, env=environment))
    try:
        assert not (cluster.directory / SOCKET_FILE).exists()
        with cluster.connect() as client:
            client.mset_nonatomic(KEYS)
        yield cluster
    finally:
        run("down", "--dir", cluster.directory)
    assert not is_alive(cluster.description["pid"])


def test_cluster_is_restarted_without_an_outage_and_then_scaled(cluster):
    before = cluster.read_info("process_id")
    with cluster.keep_writing():
        assert "the cluster is healthy" in run("restart", "--yes")
    assert set(before).isdisjoint(cluster.read_info("process_id"))
    run("scale", "--shards", 2, "--yes")
    assert len(cluster.ports) == 4
    run("scale", "--shards", 1, "--yes")
    assert len(cluster.ports) == 2
    cluster.assert_complete()


def test_cluster_is_inspected_and_completed(cluster):
    assert json.loads(run("status", "--json", "-a", "secret"))[0]["health"] == "healthy"
    assert "Ready to accept" in run("logs", "--tail", 100)
    assert "already running" in run("up", "--detach", "--dir", cluster.directory)
    cluster.kill(cluster.port + 1)
    assert "The cluster is ready" in run("up", "--dir", cluster.directory)
    cluster.assert_complete()
