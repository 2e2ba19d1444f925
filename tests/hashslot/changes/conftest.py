"""The cluster that a test changes."""

import pytest

from tests.hashslot.changes.clusters import LocalCluster, run


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    yield LocalCluster()
    run("down", "--all")
