"""`create`, `add-node`, `del-node` and `forget` succeed only if their result holds, whatever fails while they run."""

import json
import os

import pytest

from hashslot.admin.members import membership
from hashslot.admin.members.create import ClusterCreator
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import discard_first_half, execute, inject, interrupt, kill
from tests.support.faults.disks import SmallDisk
from tests.support.processes.polling import until
from tests.support.tools import skip_or_fail

pytestmark = pytest.mark.real


def count_members(port):
    return len(json.loads(run("info", port, "--json").output)["nodes"])


def test_create_fails_if_a_primary_dies_after_receiving_its_slots(start_nodes, monkeypatch):
    nodes = start_nodes(3, "--cluster-require-full-coverage", "no")
    victim = list(nodes.values())[-1]
    inject(monkeypatch, membership.RemoteCluster, "wait_until_agreed", lambda: kill(victim))
    assert "does not answer any more" in run("create", *nodes, "--yes", status=1).output


def test_interrupted_create_and_del_node_can_be_repeated(start_nodes, monkeypatch):
    first, *_, last = nodes = start_nodes(4)
    inject(monkeypatch, ClusterCreator, "_assign_slots", interrupt)
    command = ("create", *nodes, "--replicas", 1, "--allow-few", "--yes")
    run(*command, status=130)
    run(*command)
    inject(monkeypatch, membership, "_count_leftover_keys", interrupt)
    run("del-node", first, last, "--yes", status=130)
    run("del-node", last, last, "--yes")
    assert (count_members(first), count_members(last)) == (3, 1)


def test_add_node_fails_if_the_new_node_dies_or_cannot_write(start_nodes, monkeypatch, tmp_path):
    if os.geteuid():
        skip_or_fail("mounting a small disk needs root")
    (first,) = start_nodes(1)
    run("create", first, "--allow-few", "--yes")
    with SmallDisk(tmp_path / "disk") as disk:
        ((full, node),) = start_nodes(1, "--appendonly", "yes", parent=tmp_path / "disk").items()

        def overflow():
            until(lambda: not execute(full, "INFO", "persistence")["aof_rewrite_in_progress"], "rewritten")
            disk.fill()
            execute(first, "SET", "large", bytes(100_000))
            until(lambda: execute(full, "INFO", "persistence")["aof_last_write_status"] == "err", "failing")

        inject(monkeypatch, membership, "make_replica", overflow)
        assert "cannot write its append-only file" in run("add-node", full, first, "--replica", "--yes", status=1).output
        kill(node)
    assert "Warning" not in run("forget", first, full, "--yes").output
    ((dying, node),) = start_nodes(1).items()
    inject(monkeypatch, membership, "make_replica", lambda: kill(node))
    assert "does not answer any more" in run("add-node", dying, first, "--replica", "--yes", status=1).output


def test_del_node_refuses_a_node_that_keeps_discarded_keys(start_nodes):
    loser, claimant = nodes = start_nodes(2, "--cluster-allow-replica-migration", "no")
    run("create", *nodes, "--allow-few", "--yes")
    execute(loser, "SET", "{06S}", "only here")
    discard_first_half(claimant)
    assert "keeps discarded keys" in run("del-node", claimant, loser, "--yes", status=1).output
    for command in ("restore-discarded", "dismiss-discarded"):
        run(command, claimant, "--yes")
    run("del-node", claimant, loser, "--yes")
    assert execute(claimant, "EXISTS", "{06S}") == 1


def test_del_node_needs_no_permission_to_list_discarded_keys_if_there_are_none(start_nodes):
    loser, claimant = nodes = start_nodes(2, "--cluster-allow-replica-migration", "no")
    run("create", *nodes, "--allow-few", "--yes")
    for node in nodes:
        execute(node, "ACL", "SETUSER", "operator", "on", ">secret", "~*", "+@all", "-discarded")
    execute(loser, "SET", "{06S}", "only here")
    discard_first_half(claimant)
    removal = ("del-node", claimant, loser, "--user", "operator", "-a", "secret", "--yes")
    assert "keeps discarded keys (NOPERM" in run(*removal, status=1).output
    for command in ("restore-discarded", "dismiss-discarded"):
        run(command, claimant, "--yes")
    run(*removal)
    assert count_members(claimant) == 1


def test_del_node_refuses_the_replica_of_a_primary_that_dies_before_the_removal(start_nodes, monkeypatch):
    primary, replica, _ = nodes = start_nodes(3)
    run("create", *nodes, "--replicas", 2, "--allow-few", "--yes")
    execute(primary, "SET", "key", "value")
    until(lambda: execute(replica, "DBSIZE"), "replicated")
    inject(monkeypatch, membership, "_count_leftover_keys", lambda: kill(nodes[primary]))
    for _ in range(2):
        assert "may have the only copy" in run("del-node", replica, replica, "--yes", status=1).output
    assert execute(replica, "DBSIZE") == 1


def test_forget_fails_if_a_node_dies_meanwhile_and_then_names_it(start_nodes, monkeypatch):
    first, second, third = nodes = start_nodes(3)
    run("create", *nodes, "--replicas", 2, "--allow-few", "--yes")
    kill(nodes[third])
    inject(monkeypatch, membership, "check_forgettable", lambda: kill(nodes[second]))
    assert "Done" not in run("forget", first, third, "--yes", status=1).output
    ((other, node),) = start_nodes(1).items()
    execute(first, "CLUSTER", "MEET", "127.0.0.1", other)
    until(lambda: count_members(first) == 3, "met")
    kill(node)
    assert f"127.0.0.1:{second} did not answer" in run("forget", first, other, "--yes").output
