"""A shared mixed cluster for the tests in this directory. Tests must leave it as they found it."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.interop.test_mixed_cluster import MixedCluster


@pytest.fixture(scope="package")
def all_kinds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedCluster]:
    """A cluster of three primaries and four replicas that mixes hashslot, Redis and Valkey."""
    cluster = MixedCluster(tmp_path_factory.mktemp("mixed"))
    try:
        cluster.start_all()
        cluster.form_cluster()
        yield cluster
    finally:
        for node in cluster.nodes.values():
            node.stop()
