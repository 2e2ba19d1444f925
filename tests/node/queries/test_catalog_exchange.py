"""How the nodes of a cluster agree on the definitions of the search indexes."""

import logging

import pytest

from hashslot.cluster.catalog import Catalog
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.cluster.slots import key_slot
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.node.commands.query_runner import CANNOT_WAIT
from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.definitions import decode_definitions
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.machines import ME, B, C, D
from tests.support.harness import Harness
from tests.support.simulated.shards import E, ShardsWithoutBus

VOTERS = (ME, B, C)


def build_creation(name):
    return "FT.CREATE", name, "PREFIX", 1, "doc:", "SCHEMA", "color", "TAG"


def list_indexes(harness):
    return sorted(decode_definitions(harness.node.search.catalog.data).indexes)


def record_stream(harness):
    """Return the list to which the node's writes to its replicas and AOF are added."""
    stream = []
    harness.node.propagator.propagate_within_shard = lambda database, args: stream.append(args)
    harness.node.propagator.set_forwarder(lambda slot, args: None)
    return stream


@pytest.fixture
def cluster():
    cluster = ShardsWithoutBus()
    assert cluster.query(B, *build_creation("first")) == b"OK"
    cluster.advance(20)
    return cluster


def add_documents(cluster, count):
    for number in range(count):
        owner = cluster.nodes[ME].node.cluster.slotmap.owner_of(key_slot(b"doc:%d" % number))
        cluster.nodes[owner].run("HSET", f"doc:{number}", "color", "red")


@pytest.mark.parametrize("receiver", [ME, B, E])
def test_change_is_on_every_primary_with_slots_when_it_succeeds(cluster, receiver):
    assert cluster.query(receiver, *build_creation("second")) == b"OK"
    assert [list_indexes(cluster.nodes[each]) for each in VOTERS] == [[b"first", b"second"]] * 3


@pytest.mark.parametrize("seed", range(10))
def test_no_acknowledged_change_is_lost_or_made_twice_while_slot_0_moves_and_replies_are_lost(seed):
    cluster = ShardsWithoutBus(seed)
    random, cluster.network.loss_rate, created = cluster.random, 0.05, []
    for name in (b"%d" % number for number in range(12)):
        replies = [
            (each, cluster.start(random.choice((*VOTERS, E)), *build_creation(each))) for each in (name, name, name + b"x")
        ]
        owner = random.choice(VOTERS)
        for viewer in cluster.nodes:  # Meanwhile, two nodes may both believe that they own the slot.
            cluster.later(random.randrange(30), lambda viewer=viewer, owner=owner: cluster.assign(1, owner, viewer))
        cluster.advance(30)
        for each, reply in replies:
            try:
                cluster.finish(reply)
                created.append(each)
            except CommandError as error:
                assert error.text == "Index already exists" or error.code == "UNCOMMITTED"
    cluster.network.loss_rate = 0
    cluster.query(ME, *build_creation("last"))
    assert len(created) == len(set(created)) > 10
    assert len({cluster.nodes[each].node.search.catalog for each in VOTERS}) == 1
    assert set(created) <= set(list_indexes(cluster.nodes[B]))


@pytest.mark.parametrize("seed", range(5))
def test_two_nodes_that_both_claim_slot_0_cannot_both_make_the_same_version(seed):
    cluster = ShardsWithoutBus(seed)
    cluster.assign(1, B, B)
    replies = {node_id.encode(): cluster.start(node_id, *build_creation(node_id)) for node_id in (ME, B)}
    cluster.advance(200)
    created = {name for name, reply in replies.items() if not isinstance(reply.value, CommandError)}
    assert all(reply.ready for reply in replies.values())
    assert all(created <= set(list_indexes(cluster.nodes[each])) for each in VOTERS)
    assert len({cluster.nodes[each].node.search.catalog for each in VOTERS}) == 1
    cluster.assign(1, B)
    for name in sorted(replies.keys() - created):
        if name in list_indexes(cluster.nodes[B]):
            assert replies[name].value.code == "UNCOMMITTED"
        else:
            assert cluster.query(name.decode(), *build_creation(name)) == b"OK"
    assert [list_indexes(cluster.nodes[each]) for each in VOTERS] == [sorted(replies)] * 3


def test_change_is_refused_while_a_shard_is_unreachable(cluster):
    cluster.make_unreachable(C)
    with pytest.raises(CommandError, match=r"^CLUSTERDOWN"):
        cluster.query(B, *build_creation("second"))
    assert [list_indexes(cluster.nodes[each]) for each in VOTERS] == [[b"first"]] * 3


def test_change_in_a_transaction_is_refused_before_anything_is_sent(cluster):
    for redis in (cluster.nodes[ME], cluster.nodes[B]):
        redis.run("MULTI")
        redis.run(*build_creation("second"))
        assert redis.run("EXEC")[0].text == CANNOT_WAIT
    cluster.advance(100)
    assert list_indexes(cluster.nodes[ME]) == [b"first"]


def test_cluster_with_one_primary_changes_and_queries_in_a_transaction():
    redis = Harness(clustered=True)
    stream = record_stream(redis)
    for request in (["MULTI"], build_creation("first"), ["HSET", "doc:1", "color", "red"], ["FT.SEARCH", "first", "*"]):
        redis.run(*request)
    assert redis.finish(redis.run("EXEC")) == [b"OK", 1, [1, b"doc:1", [b"color", b"red"]]]
    assert [request[0] for request in stream] == [b"FT._SETCATALOG", b"HSET"]
    replica = Harness(clustered=True)
    replica.run(*stream[0])
    assert replica.node.search.catalog == redis.node.search.catalog


@pytest.mark.parametrize("coordinator", [ME, C, E])
def test_primary_that_has_lost_the_catalog_gets_it_with_the_next_query(cluster, coordinator):
    add_documents(cluster, 12)
    cluster.nodes[C].node.search.install(Catalog())
    assert cluster.query(coordinator, "FT.SEARCH", "first", "*", "LIMIT", 0, 0) == [12]


def test_replica_waits_for_the_catalog_from_its_primary(cluster):
    reply = cluster.start(D, "FT._LIST")
    cluster.advance(100)
    assert not reply.ready
    cluster.nodes[D].node.search.install(cluster.nodes[ME].node.search.catalog)
    assert cluster.finish(reply) == [b"first"]


def test_node_that_gains_its_first_slot_gets_the_catalog_without_any_query(cluster):
    assert list_indexes(cluster.nodes[E]) == []
    cluster.make_unreachable(E)
    cluster.assign(2, E)
    cluster.advance(500)
    cluster.network.unreachable.clear()
    cluster.advance(1000)
    assert list_indexes(cluster.nodes[E]) == [b"first"]


def test_cluster_without_indexes_sends_nothing():
    cluster = ShardsWithoutBus()
    cluster.assign(2, E)
    cluster.nodes[ME].run("FLUSHALL")
    assert not cluster.sent


def test_flushall_drops_the_indexes_only_on_the_owner_of_slot_0(cluster):
    cluster.nodes[B].run("FLUSHALL")
    assert cluster.query(B, "FT._LIST") == [b"first"]
    cluster.nodes[B].run("FLUSHALL")
    cluster.nodes[ME].run("FLUSHALL")
    assert cluster.query(B, "FT._LIST") == []
    cluster.advance(20)
    assert list_indexes(cluster.nodes[C]) == []


def load_catalog(harness, catalog):
    """Have the node find `catalog` in its data files."""
    harness.node.search.install(catalog)
    harness.node.catalog_keeper.on_data_loaded()


def build_foreign_catalog(*names):
    redis = Harness()
    for _ in range(5):
        redis.query(*build_creation("old"))
        redis.run("FLUSHALL")
    for name in names:
        redis.query(*build_creation(name))
    return redis.node.search.catalog


def assert_all_have_only_the_first_index(cluster, node_ids=VOTERS):
    cluster.advance(2000)
    for node_id in node_ids:
        assert cluster.query(node_id, "FT.SEARCH", "first", "*") == [0]
    assert all(list_indexes(cluster.nodes[each]) == [b"first"] for each in node_ids)


@pytest.mark.parametrize("names", [(), ("foreign",)])
@pytest.mark.parametrize("slots", [0b1, 0b10])
def test_node_that_was_used_before_takes_the_definitions_of_the_cluster_that_it_joins(cluster, names, slots):
    load_catalog(cluster.nodes[E], build_foreign_catalog(*names))
    assert list_indexes(cluster.nodes[E]) == []
    cluster.assign(slots, E)
    assert_all_have_only_the_first_index(cluster, (E, *VOTERS))
    load_catalog(cluster.nodes[E], build_foreign_catalog(*names))  # It is killed before it has saved.
    assert_all_have_only_the_first_index(cluster, (E, *VOTERS))


def test_data_file_of_another_server_does_not_replace_the_definitions(cluster):
    cluster.nodes[B].node.catalog_keeper.on_data_loaded()
    saved = parse_nodes_conf(format_nodes_conf(cluster.nodes[B].node.cluster.saved_state()))
    assert saved.catalog_stamp == cluster.nodes[ME].node.search.catalog.stamp
    load_catalog(cluster.nodes[B], build_foreign_catalog("foreign"))
    assert_all_have_only_the_first_index(cluster)


def test_versions_that_the_whole_cluster_has_lost_do_not_admit_a_foreign_data_file():
    cluster = ShardsWithoutBus()
    cluster.nodes[B].node.cluster.catalog_stamp = (99, 0)
    load_catalog(cluster.nodes[B], Catalog())
    cluster.query(B, *build_creation("first"))
    cluster.advance(20)
    load_catalog(cluster.nodes[B], build_foreign_catalog())
    assert_all_have_only_the_first_index(cluster)


@pytest.mark.parametrize("recorded", [None, (0, 0)])
def test_restored_definitions_last_in_a_cluster_that_has_none(recorded):
    cluster = ShardsWithoutBus()
    cluster.nodes[B].node.cluster.catalog_stamp = recorded
    load_catalog(cluster.nodes[B], build_foreign_catalog("first"))
    assert_all_have_only_the_first_index(cluster)
    assert not any(cluster.nodes[each].node.search.catalog.is_provisional for each in VOTERS)


def test_lone_node_that_gives_up_its_slots_keeps_its_definitions_only_provisionally():
    redis = Harness(clustered=True)
    redis.query(*build_creation("first"))
    redis.run("CLUSTER", "FLUSHSLOTS")
    redis.node.on_slots_changed()
    assert redis.node.search.catalog.is_provisional and list_indexes(redis) == [b"first"]


@pytest.mark.parametrize("informed", [(B, C, E), (B, E)])
def test_flush_of_a_primary_that_has_been_replaced_drops_no_index(cluster, informed):
    slots = cluster.nodes[ME].node.cluster.slotmap.bits(ME)
    cluster.assign(slots, E, *informed)
    cluster.nodes[ME].run("FLUSHALL")
    cluster.start(ME, "TS.QUERYINDEX", "a=b")
    creation = cluster.start(ME, *build_creation("first"))
    cluster.advance(1000)
    cluster.assign(slots, E)
    assert_all_have_only_the_first_index(cluster, (B, C, E, ME))
    assert creation.value.text == "Index already exists"


def test_only_voter_passes_its_catalog_to_the_node_that_takes_all_its_slots():
    cluster = ShardsWithoutBus()
    cluster.assign(ALL_SLOTS, ME)
    cluster.query(ME, *build_creation("first"))
    cluster.assign(ALL_SLOTS, B)
    assert_all_have_only_the_first_index(cluster, [B])
    cluster.query(B, *build_creation("second"))
    cluster.nodes[B].node.catalog_keeper.announce([ME])  # As an atomic migration does.
    cluster.assign(ALL_SLOTS, ME)
    cluster.advance(100)
    assert list_indexes(cluster.nodes[ME]) == [b"first", b"second"]


def test_every_voter_logs_the_index_that_it_drops(cluster, caplog):
    caplog.set_level(logging.INFO, "hashslot")
    cluster.query(B, "FT.ALTER", "first", "SCHEMA", "ADD", "a\nb", "TAG")
    cluster.query(B, "FT.DROPINDEX", "first")
    command = r'FT.CREATE first PREFIX 1 "doc:" SCHEMA color TAG "a\nb" TAG'
    assert [message.partition(": ")[2] for message in caplog.messages] == [command] * 3


def test_dropindex_dd_deletes_nothing_on_a_shard_that_refuses_writes(cluster):
    add_documents(cluster, 12)
    count = cluster.nodes[C].run("DBSIZE")
    cluster.nodes[C].node.flags.set(SlowPathFlags.TOO_FEW_REPLICAS, True)
    with pytest.raises(CommandError, match=r"^NOREPLICAS"):
        cluster.query(B, "FT.DROPINDEX", "first", "DD")
    assert cluster.nodes[C].run("DBSIZE") == count > 0 and list_indexes(cluster.nodes[C]) == [b"first"]


def test_dropindex_dd_spares_the_documents_of_an_index_that_has_taken_its_name(cluster):
    cluster.nodes[C].run("HSET", "a", "color", "red")
    reply = cluster.start(B, "FT.DROPINDEX", "first", "DD")
    while (C, b"FT._GATHER") not in cluster.sent:
        cluster.step()
    other = Harness()
    other.query("FT.CREATE", "first", "SCHEMA", "color", "TAG")
    for node_id in VOTERS:
        cluster.nodes[node_id].node.search.install(Catalog(3, other.node.search.catalog.data))
    with pytest.raises(CommandError, match=r"^TRYAGAIN"):
        cluster.finish(reply)
    assert cluster.nodes[C].run("EXISTS", "a")


@pytest.mark.parametrize(
    ("node_id", "is_own", "expected"), [(E, False, []), (E, True, []), (B, False, []), (B, True, [b"first"])]
)
def test_flush_in_an_aof_drops_the_indexes_only_if_they_are_not_this_clusters(node_id, is_own, expected):
    redis = ShardsWithoutBus().nodes[node_id]
    redis.client.mark_as_primary()
    redis.node.flags.set(SlowPathFlags.LOADING, True)
    redis.run(*build_creation("first"))
    if is_own:
        redis.run("FT._SETCATALOG", 1, redis.node.search.catalog.data)
    redis.run("FLUSHALL")
    assert list_indexes(redis) == expected


def test_cluster_reset_forgets_the_catalog(cluster):
    cluster.nodes[B].run("CLUSTER", "RESET")
    assert cluster.nodes[B].node.search.catalog == Catalog()


def test_dropindex_dd_deletes_the_documents_of_all_shards_as_plain_deletions(cluster):
    add_documents(cluster, 12)
    cluster.nodes[B].run("SET", "c", "no document")
    stream = record_stream(cluster.nodes[B])
    assert cluster.query(E, "FT.DROPINDEX", "first", "DD") == b"OK"
    assert [cluster.nodes[each].run("DBSIZE") for each in VOTERS] == [0, 1, 0]
    assert {request[0] for request in stream[:-1]} == {b"DEL"} and stream[-1][0] == b"FT._SETCATALOG"


def test_standalone_server_propagates_changes_as_sent_and_deletions_separately():
    redis = Harness()
    stream = record_stream(redis)
    for request in (build_creation("first"), ("HSET", "doc:1", "color", "red"), ("FT.DROPINDEX", "first", "DD")):
        redis.query(*request)
    assert stream[0][0] == b"FT.CREATE" and stream[2:] == [[b"DEL", b"doc:1"], [b"FT.DROPINDEX", b"first"]]


@pytest.mark.parametrize(
    ("rules", "may_read", "may_delete"),
    [
        ("~doc:*", True, True), ("~d[a-z]*", True, True), ("%R~doc*", True, False), ("~doc:", False, False),
        ("~doc:1*", False, False), ("~*:", False, False), ("%W~*", False, False),
    ],
)  # fmt: skip
def test_user_needs_access_to_all_keys_that_an_index_can_hold(rules, may_read, may_delete):
    redis = Harness()
    redis.query(*build_creation("first"))
    redis.run("ACL", "SETUSER", "user", "on", "nopass", "+@all", rules)
    redis.run("AUTH", "user", "any")
    for request in (("FT.SEARCH", "first", "*"), build_creation("second"), ("FT.ALIASADD", "alias", "first")):
        assert redis.wire(*request).startswith(b"-NOPERM") != may_read
    assert redis.wire("FT.DROPINDEX", "first", "DD").startswith(b"-NOPERM") != may_delete
