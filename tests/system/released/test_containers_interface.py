"""The released names of `hashslot.containers` still exist. It needs Testcontainers, so this is no quick test."""

from tests.support.tools import require_library
from tests.system.released import interface, record


def test_python_names_members_and_parameters_still_exist():
    require_library("testcontainers", "testcontainers")
    assert interface.find_missing_entries(interface.load_released(), interface.CONTAINERS_MODULE) == []


def test_next_release_freezes_only_documented_members():
    require_library("testcontainers", "testcontainers")
    entries = record.collect_interface()["python"]
    assert {"hashslot:Cluster.kill(which)", "hashslot.simulate:Cluster.random", "hashslot.simulate:run(seeds)"} <= {*entries}
    assert not {"hashslot.simulate:Cluster.forget_unsent", "hashslot.simulate:Cluster.add_node"} & {*entries}
