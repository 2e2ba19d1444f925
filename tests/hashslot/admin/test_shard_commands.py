"""`add-shard` and `del-shard` keep every key, can be repeated, and refuse nodes that do not form a shard."""

import pytest
from redis import RedisCluster

from hashslot.admin.members import resizing
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import execute

pytestmark = pytest.mark.real
SYNCHRONOUS = ("--sync-eligible", "yes", "--appendonly", "yes")
KEYS = [f"key:{number}" for number in range(200)]


def count_nodes(port):
    return len(execute(port, "CLUSTER", "NODES").splitlines())


@pytest.mark.parametrize("options", [(), SYNCHRONOUS], ids=["asynchronous", "synchronous"])
def test_shard_is_added_and_removed_and_a_repeated_command_changes_nothing(start_nodes, options):
    first, primary, replica = start_nodes(3, *options)
    run("create", first, "--allow-few", "--yes")
    with RedisCluster("127.0.0.1", first) as client:
        client.mset_nonatomic(dict.fromkeys(KEYS, 1))
    run("add-shard", first, primary, replica, "--dry-run")
    assert count_nodes(first) == 1
    run("add-shard", first, primary, "--slots", 100, "--yes")  # As if an earlier run had stopped halfway.
    assert "8,092 slots done" in run("add-shard", first, primary, replica, "--yes").output
    assert "slots done" not in run("add-shard", first, primary, replica, "--yes").output
    assert execute(replica, "INFO", "replication")["master_port"] == primary
    assert 0 < execute(primary, "DBSIZE") == len(KEYS) - execute(first, "DBSIZE")

    assert "name all nodes of the shard" in run("del-shard", first, primary, "--yes", status=1).output
    run("del-shard", first, primary, replica, "--yes")
    assert "is not a member" in run("del-shard", first, primary, replica, "--yes").output
    assert [count_nodes(port) for port in (first, primary, replica)] == [1, 1, 1]
    assert execute(first, "DBSIZE") == len(KEYS)
    assert execute(first, "INFO", "stats")["sync_full"] == 0, "the emptied nodes have not copied the remaining shard"


def test_nodes_of_existing_shards_are_refused_as_a_new_shard(start_nodes):
    first, second, new = start_nodes(3)
    run("create", first, second, "--allow-few", "--yes")
    assert "already belongs to a shard" in run("add-shard", first, new, second, "--yes", status=1).output
    assert "named twice" in run("add-shard", first, new, f"localhost:{new}", "--yes", status=1).output
    assert "no other primary" in run("del-shard", first, first, second, "--yes", status=2).output
    assert count_nodes(new) == 1


def test_swapped_addresses_are_explained_and_change_nothing(start_nodes):
    member, new, other = start_nodes(3)
    run("create", member, "--allow-few", "--yes")
    explanation = f"127.0.0.1:{member} belongs to a cluster and 127.0.0.1:{new} does not: name"
    assert f"{explanation} the new node first" in run("add-node", member, new, "--yes", status=1).stderr
    assert f"{explanation} a node of the cluster first" in run("add-shard", new, other, member, "--yes", status=1).stderr
    for command in ("add-node", "add-shard"):
        assert "knows no owner of slots" in run(command, other, new, "--yes", status=1).stderr
    assert [count_nodes(port) for port in (member, new, other)] == [1, 1, 1]
    run("add-node", new, member, "--yes")
    run("add-node", other, new, "--yes")  # A member without slots stands for its cluster too.
    assert count_nodes(member) == 3


def test_shard_that_has_received_slots_again_keeps_its_replica(start_nodes, monkeypatch):
    def receive_slots_and_remove(*arguments):
        run("reshard", first, "--to", f"127.0.0.1:{primary}", "--slots", 10, "--yes")
        return remove_nodes(*arguments)

    first, primary, replica = start_nodes(3)
    run("create", first, "--allow-few", "--yes")
    run("add-shard", first, primary, replica, "--slots", 100, "--yes")
    remove_nodes = resizing.remove_nodes
    monkeypatch.setattr(resizing, "remove_nodes", receive_slots_and_remove)
    assert "has given it slots meanwhile" in run("del-shard", first, primary, replica, "--yes", status=1).output
    assert [count_nodes(port) for port in (first, primary, replica)] == [3, 3, 3]
