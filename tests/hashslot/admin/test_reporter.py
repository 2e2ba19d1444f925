"""Operations give their plan and questions to their reporter, return their result, and print nothing themselves."""

import pytest

from hashslot.admin.balancing.rebalance_by_load import run_rebalance_by_load
from hashslot.admin.members.create import create_cluster
from hashslot.admin.moves.fix import fix_cluster
from hashslot.admin.moves.key_mover import MigrateOptions
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import key_slot
from hashslot.formats.host_port import HostPort
from hashslot.placement.watch_policy import WatchSettings
from tests.support.faults.admin_faults import execute

pytestmark = pytest.mark.real

OPTIONS = ConnectOptions()


class Refuser(Reporter):
    def confirm(self, question="Continue?"):
        return False


def test_create_fix_and_rebalance_by_load_return_results_and_print_nothing(start_nodes, capsys):
    nodes = [HostPort("127.0.0.1", port) for port in start_nodes(3, "--cluster-node-timeout", "5000")]
    seed = nodes[0]
    assert create_cluster(nodes, 0, OPTIONS, Refuser(), allow_few=False) is None
    assert all(create_cluster(nodes, 0, OPTIONS, Reporter(), allow_few=False).owners)

    execute(seed.port, "CLUSTER", "SETSLOT", 0, "MIGRATING", execute(nodes[1].port, "CLUSTER", "MYID"))
    assert fix_cluster(seed, OPTIONS, MigrateOptions(), Refuser()) is None
    (repair,) = fix_cluster(seed, OPTIONS, MigrateOptions(), Reporter()).slots
    assert list(repair.slots) == [0]
    assert fix_cluster(seed, OPTIONS, MigrateOptions(), Reporter()).slots == []

    for number in range(100):
        if 0 < key_slot(key := b"%d" % number) < 5000:
            execute(seed.port, "SET", key, 1)
    result = run_rebalance_by_load(
        seed, OPTIONS, "keys", WatchSettings(), MoveOptions(), Reporter(), named_weights=(), sample_s=1, watch=False
    )
    assert result.slot_count > 0
    assert capsys.readouterr() == ("", "")
