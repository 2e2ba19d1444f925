"""The workloads of the tests of faults notice damage that is planted in a healthy cluster."""

from random import Random

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Outcome
from tests.support.faults.workload import ONE_BY_ONE, STEADY, Workload
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.traffic import Traffic

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with ProcessCluster(tmp_path_factory.mktemp("workloads"), formed_by="files", timeout_ms=15_000) as cluster:
        yield cluster


@pytest.mark.parametrize("pace", [ONE_BY_ONE, STEADY])
def test_each_deleted_key_counts_as_one_lost_write(nodes, pace):
    with Workload(nodes) as workload:
        workload.preload(0, 1)
        preloaded = workload.history[-1]
        writes = workload.add_client(0, [3, 0], 0, pace)
        workload.wait_for_writes()
    assert nodes.execute(0, "DEL", preloaded.key, writes[0].key, writes[-1].key) == 3
    assert workload.count_lost({0: [3, 0]}) == 3


@pytest.mark.parametrize(("offset", "message"), [(0, "its write was refused"), (1, "no client wrote")])
def test_value_that_must_not_exist_fails_the_check(nodes, offset, message):
    with Workload(nodes) as workload, workload.connect(3) as replica:
        (write,) = workload.send_writes(replica, 0, 1, b"")
    assert write.outcome is Outcome.REFUSED
    until(lambda: nodes.execute(0, "SET", write.key, write.value + offset), "writable")
    with pytest.raises(AssertionError, match=message):
        workload.count_lost({0: [0]})


@pytest.mark.parametrize(
    ("damage", "message"), [(("LPOP", "b"), "1 was acknowledged, but is missing"), (("RPUSH", "b", 1), "1 appears twice")]
)
def test_traffic_reports_a_lost_or_repeated_append(nodes, damage, message):
    until(lambda: nodes.execute(0, "DEL", "b") is not None, "writable")
    slot = key_slot(b"b")
    with Traffic(nodes.nodes[0].address, {slot: 1}, 200, Random(1), {slot: b"b"}) as traffic:
        until(lambda: nodes.execute(0, "LLEN", "b"), "written")
        nodes.execute(0, *damage)
    assert message in traffic.errors[0]
