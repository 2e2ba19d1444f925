"""What a healthy server has propagated replays without a failure, on a replica and from the AOF. On simulated time."""

import pytest

from tests.support.fakes import aof_nodes
from tests.support.simulated.world import World, follow

NAME = "f" * 40


@pytest.fixture
def replay(tmp_path, request):
    """Return a function that propagates requests, and returns a replica and a restarted node that have replayed them."""
    request.addfinalizer(aof_nodes.close_all_nodes)
    world = World()
    primary, replica = aof_nodes.start(tmp_path, world), world.node(7001, proto_max_bulk_len="1mb")
    follow(replica, 7000)
    world.settle()

    def run(*requests, is_foreign=False):
        for each in requests:
            args = each.encode().split() if isinstance(each, str) else each
            if is_foreign:
                primary.node.replication.feed(0, args)
            else:
                primary.run(*args)
        primary.node.replication.flush()
        world.settle()
        assert primary.node.stats.sync_full == 1 and not replica.node.stats.unexpected_error_replies
        return replica, aof_nodes.start(tmp_path, proto_max_bulk_len="1mb")

    return run


@pytest.mark.parametrize("drop", ["FT._DROPIFX missing", "FT._DROPINDEXIFX missing DD"])
def test_conditional_drop_of_a_missing_index_is_no_failure(replay, drop):
    for server in replay("FT.CREATE kept SCHEMA t TEXT", "FT.CREATE gone SCHEMA t TEXT", drop, "FT.DROPINDEX gone"):
        assert len(server.run("FT._LIST")) == 1


@pytest.mark.parametrize("options", ["", "ENTRIESADDED 2 MAXDELETEDID 5-0"])
def test_last_id_may_fall_below_a_deleted_entry_as_in_redis_7_0(replay, options):
    requests = ["XADD s 1 a b", "XADD s 5 a b", "XDEL s 5", f"XSETID s 2 {options}", "XADD s 3 a b"]
    for server in replay(*requests, is_foreign=True):
        other = World().node(7000)
        other.run("RESTORE", "s", 0, server.run("DUMP", "s"))
        assert other.run("XLEN", "s") == 2


def test_restored_value_may_exceed_the_limit_for_clients(replay):
    source = World().node(7000)
    source.run("SETRANGE", "large", 2_000_000, "x")
    for server in replay([b"RESTORE", b"large", b"0", source.run("DUMP", "large")]):
        assert server.run("STRLEN", "large") == 2_000_001


def test_standalone_server_ignores_the_slot_moves_of_a_cluster_node(replay):
    establish = f"CLUSTER SYNCSLOTS ESTABLISH SOURCE {NAME} NAME {NAME} SLOTSRANGE 0 9"
    for server in replay(establish, f"CLUSTER SETSLOT 10 IMPORTING {NAME}", "SET a 1", is_foreign=True):
        assert server.run("GET", "a") == b"1"
