"""Redis and Valkey start on a nodes.conf written by hashslot, and hashslot parses what they write back."""

from pathlib import Path

import pytest

from hashslot.cluster.slots import bitmap_to_ranges
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.gossip.messages import NodeFlag
from tests.support.processes.nodes_conf_servers import ME, PRIMARY, REPLICA, start_on_nodes_conf, state_with_silent_peers
from tests.support.processes.servers import ServerProcess

pytestmark = pytest.mark.real


def execute(server: ServerProcess, command: str) -> str:
    """Run `command` and return its reply as text. An error reply is raised."""
    reply: bytes | bool = server.client.execute_command(*command.split())
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def check_same_cluster(back: SavedState, *, with_shards: bool) -> None:
    """Assert that `back`, as rewritten by a server, describes the same cluster as `state_with_silent_peers`."""
    before, after = ({node.id: node for node in saved.nodes} for saved in (state_with_silent_peers(), back))
    assert after.keys() == before.keys()
    assert (back.current_epoch, back.last_vote_epoch) == (12, 11)
    assert (dict(back.migrating), dict(back.importing)) == ({5: PRIMARY}, {300: PRIMARY})
    for name, node in after.items():
        original = before[name]
        assert node.flags & ~NodeFlag.PFAIL == original.flags
        assert (node.primary, node.config_epoch, node.slots) == (original.primary, original.config_epoch, original.slots)
        if name != ME:
            assert node.address == original.address
        if with_shards:
            assert (node.shard_id, node.hostname, node.human_nodename) == (
                original.shard_id,
                original.hostname,
                original.human_nodename,
            )
            assert node.client_address == original.client_address


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_a_real_server_starts_on_our_file_and_we_read_what_it_writes(kind: str, tmp_path: Path) -> None:
    file = tmp_path / "nodes.conf"
    file.write_bytes(format_nodes_conf(state_with_silent_peers()))
    with start_on_nodes_conf(kind, tmp_path) as server:
        assert execute(server, "CLUSTER MYID").strip() == ME
        fields_by_id = {line.split()[0]: line.split() for line in execute(server, "CLUSTER NODES").splitlines() if line}
        assert fields_by_id[ME][8:] == ["0-99", "200", f"[5->-{PRIMARY}]", f"[300-<-{PRIMARY}]"]
        assert fields_by_id[PRIMARY][8:] == ["300-16383"]
        assert fields_by_id[REPLICA][2:4] == ["slave", ME]
        execute(server, "CLUSTER SAVECONFIG")
        written = file.read_bytes()
    if kind == "valkey":
        check_same_cluster(parse_nodes_conf(written), with_shards=True)
    else:
        # Redis 7.0 has no auxiliary fields. It treats everything after the comma as the hostname until gossip corrects
        # it.
        for_clients = b"client-tls-port=8888,client-tcp-port=7777,client-ipv4=127.0.0.9"
        assert b"@10002,two.example," + for_clients + b",tls-port=0,nodename=two,shard-id=" in written
        check_same_cluster(parse_nodes_conf(written), with_shards=False)


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_file_of_a_real_server_still_loads_there_after_we_rewrite_it(kind: str, tmp_path: Path) -> None:
    file = tmp_path / "nodes.conf"
    with start_on_nodes_conf(kind, tmp_path) as server:
        node = execute(server, "CLUSTER MYID").strip()
        execute(server, "CLUSTER ADDSLOTSRANGE 0 5 16383 16383")
        execute(server, "CLUSTER SET-CONFIG-EPOCH 3")
        execute(server, "CLUSTER SAVECONFIG")
    saved = parse_nodes_conf(file.read_bytes())
    (me,) = saved.nodes
    assert (me.id, me.flags, me.config_epoch) == (node, NodeFlag.MYSELF | NodeFlag.PRIMARY, 3)
    assert bitmap_to_ranges(me.slots) == [(0, 5), (16383, 16383)]
    assert me.address.ip == "", "a node learns its own address from others"
    file.write_bytes(format_nodes_conf(saved))
    with start_on_nodes_conf(kind, tmp_path) as server:
        assert execute(server, "CLUSTER MYID").strip() == node
        fields = execute(server, "CLUSTER NODES").split()
    assert fields[2:] == ["myself,master", "-", "0", "0", "3", "connected", "0-5", "16383"]
