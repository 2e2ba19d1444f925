"""`fix` keeps the surviving keys of a slot that has lost its owner in the middle of a migration."""

import pytest

from hashslot.cluster.slots import key_slot
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import execute, kill
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

SLOT = key_slot(b"b")
KEYS = [f"{{b}}{number}" for number in range(5)]
LONG_TIMEOUT = ("--cluster-node-timeout", "5000")
"""A node that pauses on a busy machine must not take the cluster down."""

each_kind = pytest.mark.parametrize(
    ("kind", "options"),
    [("hashslot", ()), ("hashslot", ("--sync-eligible", "yes")), ("redis", ())],
    ids=["hashslot", "synchronous", "redis"],
)


def migrate_partly(nodes, moved_count):
    """Form a cluster of `nodes`, and move some of `KEYS` from the first to the second."""
    source, target, _ = nodes
    run("create", *nodes, "--yes")
    run("check", source, "--wait", 30)
    for key in KEYS:
        execute(source, "SET", key, 1)
    execute(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", execute(source, "CLUSTER", "MYID"))
    execute(source, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", execute(target, "CLUSTER", "MYID"))
    execute(source, "MIGRATE", "127.0.0.1", target, "", 0, 30_000, "KEYS", *KEYS[:moved_count])


@each_kind
def test_target_keeps_the_moved_keys_if_the_source_is_lost(start_nodes, kind, options):
    nodes = start_nodes(3, *LONG_TIMEOUT, *options, kind=kind)
    source, target, other = nodes
    migrate_partly(nodes, 2)
    source_id = execute(source, "CLUSTER", "MYID")
    kill(nodes[source])
    until(lambda: b"master,fail " in execute(other, "CLUSTER", "NODES"), "the source to be flagged")
    assert "run `forget`" in run("fix", other, "--fix-with-unreachable-primaries", "--yes", status=1).output
    run("forget", other, source_id.decode(), "--yes")
    run("check", other, "--wait", 30)
    assert execute(target, "EXISTS", *KEYS) == 2


@each_kind
@pytest.mark.parametrize("moved_count", [2, 3])
def test_keys_of_both_nodes_go_to_the_one_with_more_if_the_slot_is_unassigned(start_nodes, kind, options, moved_count):
    nodes = start_nodes(3, *LONG_TIMEOUT, *options, kind=kind)
    source, target, other = nodes
    migrate_partly(nodes, moved_count)
    for port in nodes:
        execute(port, "CLUSTER", "DELSLOTS", SLOT)
    run("fix", other, "--yes")
    run("check", other, "--wait", 30, "--search-multiple-owners")
    assert execute(target if moved_count == 3 else source, "EXISTS", *KEYS) == len(KEYS)
