"""Servers for the tests of backups."""

from contextlib import ExitStack

import pytest

from hashslot.admin.backup import server_copy
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.servers import start


@pytest.fixture
def short_waits(monkeypatch):
    monkeypatch.setattr(server_copy, "_QUIET_S", 0)
    monkeypatch.setattr(server_copy, "_RETRY_S", 0.05)


@pytest.fixture
def held():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def single(tmp_path, held):
    """Return a function that starts a standalone server."""

    def start_single(kind="hashslot", *options, **more):
        usual = ["--repl-diskless-sync-delay", "0"]
        if kind != "redis-6.2":  # It always allows DEBUG, and rejects the setting.
            usual += ["--enable-debug-command", "yes"]
        return held.enter_context(start(kind, tmp_path, *usual, *options, **more))

    return start_single


@pytest.fixture
def cluster(tmp_path_factory, held):
    """Return a function that starts a cluster."""

    def start_cluster(kind="hashslot", shards=3, replicas=0, **settings):
        slots = [(16384 * shard // shards, 16384 * (shard + 1) // shards - 1) for shard in range(shards)]
        settings = {name.replace("_", "-"): value for name, value in settings.items()} | {"repl-diskless-sync-delay": 0}
        kinds, directory = [kind] * shards * (1 + replicas), tmp_path_factory.mktemp("cluster")
        nodes = held.enter_context(ProcessCluster(directory, kinds, primaries=shards, slots=slots, settings=settings))
        primaries = nodes.servers[:shards]
        for server in primaries:  # A backup fails if an epoch collision is resolved while it runs.
            server.until(
                lambda s=server: len({f[6] for f in s.read_cluster_nodes() if "master" in f[2]}) == shards, "settled"
            )
        return nodes

    return start_cluster
