"""Until a restarted primary is confirmed, no command and no background job changes its offset, its slots or its epoch."""

from contextlib import suppress

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.machines import ME, B, C, D
from tests.support.generators.command_rows import DATA_ROWS, MODULE_ROWS
from tests.support.generators.row_format import RowRun
from tests.support.simulated.shards import PORTS, E, Shards

SLOT = key_slot(b"b")
REQUESTS = f"""
    PFCOUNT {{b}}hll | GET {{b}}volatile | HGETALL {{b}}hash | SCAN 0 | RANDOMKEY | KEYS * | PUBLISH a b | SPUBLISH b b
    WAIT 1 10 | SCRIPT FLUSH | FUNCTION FLUSH | FLUSHALL | DEBUG POPULATE 10 | DEBUG RELOAD | BGREWRITEAOF
    CONFIG SET maxmemory 1 | SET b 1 | FT.CREATE other SCHEMA a TEXT | FT.DROPINDEX index | FT._LIST
    TRIMSLOTS RANGES 1 16000 16000 | CLUSTER FLUSHSLOT {SLOT} | CLUSTER BUMPEPOCH | CLUSTER DELSLOTS 1
    CLUSTER DELSLOTS 16001 | CLUSTER ADDSLOTS 16001 | CLUSTER FLUSHSLOTS | CLUSTER RESET | CLUSTER SETSLOT 1 NODE {B}
    CLUSTER SETSLOT 16002 NODE {ME} | CLUSTER SETSLOT 16002 NODE {B} | CLUSTER SETSLOT 2 STABLE
    CLUSTER SETSLOT 1 MIGRATING {B} | CLUSTER SETSLOT 16002 IMPORTING {C} | CLUSTER MIGRATESLOTS SLOTSRANGE 1 1 NODE {B}
    CLUSTER MIGRATION IMPORT 16003 16003 | MIGRATE 127.0.0.1 {PORTS[B]} b 0 100 | DEBUG REPLICATE PING | REHEARSE KEEP
    REHEARSE PIN | REHEARSE UNPIN | REHEARSE DOCUMENTS index | REHEARSE CHECKPOINT | REHEARSE ROLLBACK | REHEARSE RESET
"""


@pytest.fixture
def world():
    """ME has restarted with its data, and D has yet to answer."""
    world = Shards(
        appendonly="yes", appendfsync="always", repl_diskless_sync_delay="0", repl_ping_replica_period="1",
        cluster_allow_reads_when_down="yes", maxmemory_policy="allkeys-random", enable_debug_command="yes",
        cluster_node_timeout="15000",
    )  # fmt: skip
    world.advance(3500)
    world.pipeline(
        ME, "SET b 1", "PFADD {b}hll a", "SET {b}volatile 1 PX 500", "HSET {b}hash f 1", "HPEXPIRE {b}hash 500 FIELDS 1 f",
        "FT.CREATE index SCHEMA a TEXT", f"CLUSTER SETSLOT 2 MIGRATING {B}",
    )  # fmt: skip
    world.settle()
    world.nodes[D].loop.suspend()
    world.nodes[ME] = world.node(PORTS[ME], **world.nodes[ME].settings)
    world.nodes[ME].node.replication.open_backlog()
    return world


def describe(world):
    node = world.nodes[ME].node
    assert not node.cluster.is_confirmed
    return node.replication.offset, node.cluster.slotmap.bits(ME), node.cluster.myself.config_epoch


def test_commands_change_nothing(world):
    before = describe(world)
    world.advance(1000)
    rows = [row for row in (DATA_ROWS | MODULE_ROWS).values() if " | " not in row.text]
    data_requests = [[arg.encode() for arg in RowRun(row).list_requests()[0]] for row in rows]
    for request in [*map(str.split, REQUESTS.strip().replace("\n", "|").split("|")), *data_requests]:
        with suppress(CommandError):
            world.start(ME, *request)
        world.advance(20 if isinstance(request[0], str) else 0)
        assert describe(world) == before, request


def test_other_nodes_change_nothing(world):
    before = describe(world)
    world.advance(500)
    world.send(B, "CLUSTER SETSLOT 1 IMPORTING " + ME, "CLUSTER SETSLOT 1 NODE " + B)
    world.send(C, f"CLUSTER MIGRATESLOTS SLOTSRANGE 16000 16000 NODE {ME}")
    keeper = world.nodes[ME].node.catalog_keeper
    assert not keeper.adopt(world.nodes[ME].node.search.catalog.build_next(b""))
    world.query(E, "CLUSTER", "REPLICATE", ME)
    world.advance(3000)
    assert describe(world) == before
    world.nodes[D].loop.resume()
    world.advance(8000)
    world.settle()
    assert world.nodes[E].node.cluster.slotmap.migrating == {2: B} and world.query(ME, "SET", "b", 2)
