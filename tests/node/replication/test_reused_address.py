"""With `cluster-dynamic-addresses`, a replica does not copy a stranger that has taken its primary's address."""

from pathlib import Path
from random import Random

import pytest

from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from tests.support.processes.servers import start

pytestmark = pytest.mark.real


def test_replica_refuses_another_node_at_its_primarys_address(tmp_path: Path) -> None:
    with start("hashslot", tmp_path, "--cluster-enabled", "yes") as stranger:
        address = Address("127.0.0.1", stranger.port, stranger.port + BUS_PORT_OFFSET)
        primary, own = planned = plan_topology([address, Address("", 0, 0)], 1, Random(1))
        (tmp_path / "nodes.conf").write_bytes(format_nodes_conf(build_saved_state(planned, own.id)))
        options = ("--cluster-enabled", "yes", "--cluster-dynamic-addresses", "yes")
        with start("hashslot", tmp_path, *options, in_place=True) as replica:
            replica.until(lambda: f"expected the primary {primary.id}" in replica.log_text(), "the refusal")
            assert replica.info()["master_link_status"] == "down"
            assert stranger.info("stats")["sync_full"] == 0
