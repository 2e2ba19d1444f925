"""The nodes.conf files that the launcher writes for a new cluster."""

from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.launcher import Launcher


def test_nodes_know_each_others_client_address_before_their_first_ping(tmp_path):
    options = ["--cluster-announce-client-ipv4", "192.0.2.7"]
    launcher = Launcher(LaunchOptions(nodes=2, port=0, directory=tmp_path, options=options))
    try:
        launcher.prepare()
        files = [parse_nodes_conf(path.read_bytes()) for path in tmp_path.glob("*/nodes.conf")]
    finally:
        launcher.shut_down()
    assert [node.client_address.ipv4 for state in files for node in state.nodes] == ["192.0.2.7"] * 4
