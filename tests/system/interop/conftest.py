"""A shared mixed cluster for the tests in this directory. Tests must leave it as they found it."""

from collections.abc import Iterator

import pytest

from tests.system.interop.mixed_cluster import MixedCluster


@pytest.fixture(scope="package")
def all_kinds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MixedCluster]:
    """A cluster of three primaries and four replicas that mixes hashslot, Redis and Valkey."""
    with MixedCluster(tmp_path_factory.mktemp("mixed")) as cluster:
        cluster.form()
        yield cluster
