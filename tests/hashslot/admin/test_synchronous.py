"""Neither a new node nor a slot move ends the promise of a synchronous cluster."""

import pytest

from hashslot.admin.members import membership
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import execute
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range

pytestmark = pytest.mark.real
NEEDED = "--sync-eligible yes --appendonly yes --appendfsync always"


def get_sync_state(port):
    return execute(port, "INFO", "replication")["sync_state"]


@pytest.fixture
def primary(start_nodes):
    (port,) = start_nodes(1, *NEEDED.split())
    run("create", port, "--allow-few", "--yes")
    until(lambda: get_sync_state(port) == "active", "synchronous mode")
    return port


def test_node_is_refused_until_it_has_the_settings_that_the_error_names(primary, start_nodes):
    assert NEEDED in run("add-node", find_free_port_range(1), primary, "--yes", status=1).output
    (new,) = start_nodes(1)
    for role in ([], ["--replica"], ["--replica-of", primary]):
        error = run("add-node", new, primary, *role, "--yes", status=1).output
        assert NEEDED in error
    assert len(execute(new, "CLUSTER", "NODES").splitlines()) == 1
    execute(new, *error.split("`")[1].split())
    assert "is in the in-sync set" in run("add-node", new, primary, "--replica", "--yes").output
    assert get_sync_state(new) == "in-sync"


def test_new_shard_gets_a_replica_and_slots(primary, start_nodes):
    new, replica = start_nodes(2, *NEEDED.split())
    run("add-node", new, primary, "--yes")
    assert "is in the in-sync set" in run("add-node", replica, primary, "--replica-of", new, "--yes").output
    run("rebalance", primary, "--use-empty-primaries", "--yes")


def test_no_command_moves_slots_to_a_weaker_primary(primary, start_nodes):
    (new,) = start_nodes(1)
    for key in "abcdefgh":
        execute(primary, "SET", key, 1)
    assert "may lose acknowledged writes" in run("add-node", new, primary, "--allow-weaker", "--yes").output
    for command in (
        f"reshard {primary} --to {new} --slots 9000 --method classic",
        f"rebalance {primary} --use-empty-primaries --dry-run",
        f"rebalance {primary} --use-empty-primaries --by keys",
        f"del-node {primary} {primary} --evacuate",
    ):
        assert NEEDED in run(*command.split(), "--yes", status=1).output
    assert execute(primary, "DBSIZE") == 8


def test_replica_that_cannot_join_the_in_sync_set_is_reported(primary, start_nodes):
    (weak,) = start_nodes(1)
    first, second = start_nodes(2, *NEEDED.split())
    execute(primary, "CONFIG", "SET", "target-sync-replicas", 1)
    for port, outcome in ((weak, "is not in"), (first, "is in"), (second, "is not in")):
        assert f"{outcome} the in-sync set" in run("add-node", port, primary, "--replica", "--allow-weaker", "--yes").output


def test_user_without_config_is_protected_by_what_info_shows(primary, start_nodes):
    (weak,) = start_nodes(1)
    (strong,) = start_nodes(1, *NEEDED.split())
    for port in (primary, weak, strong):
        execute(port, "ACL", "SETUSER", "default", "-config")
    assert "--sync-eligible yes --appendonly yes," in run("add-node", weak, primary, "--yes", status=1).output
    assert "refuses CONFIG GET" in run("add-node", strong, primary, "--yes").output
    run("reshard", primary, "--to", strong, "--slots", 1, "--yes")


def test_node_is_refused_until_it_has_both_passwords_of_the_cluster(primary, start_nodes):
    open_node, half, whole = start_nodes(3, *NEEDED.split())
    execute(half, "CONFIG", "SET", "requirepass", "secret")
    for port in (primary, whole):
        execute(port, "CONFIG", "SET", "requirepass", "secret", "masterauth", "secret")
    arguments = (primary, "--yes", "-a", "secret")
    error = run("add-node", open_node, *arguments, status=1).output
    assert "--requirepass PASSWORD --masterauth PASSWORD" in error
    assert "omit it" not in error
    assert "restart it with --masterauth PASSWORD" in run("add-node", half, *arguments, status=1).output
    assert "Warning" in run("add-node", half, *arguments, "--allow-weaker", "--dry-run").output
    assert "is in the in-sync set" in run("add-node", whole, *arguments, "--replica").output


def test_forgotten_node_is_added_again_when_its_ban_has_ended(primary, start_nodes, monkeypatch):
    replica, returning = start_nodes(2, *NEEDED.split())
    for port in (replica, returning):
        run("add-node", port, primary, "--replica", "--yes")
    node_id = execute(returning, "CLUSTER", "MYID")
    execute(returning, "CLUSTER", "RESET", "SOFT")
    for port in (primary, replica):
        execute(port, "CONFIG", "SET", "cluster-blacklist-ttl", 4)
        execute(port, "CLUSTER", "FORGET", node_id)
    monkeypatch.setattr(membership, "SETTLE_TIMEOUT_S", 2)
    assert "is in the in-sync set" in run("add-node", returning, primary, "--replica", "--yes").output
