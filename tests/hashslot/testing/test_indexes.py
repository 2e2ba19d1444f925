"""Search indexes through the faults and resets of the test servers."""

import pytest
import redis

from hashslot import Cluster, Server
from tests.support.processes.polling import until

pytestmark = pytest.mark.real


def call(servers, *request, node=0):
    with redis.Redis(*servers.node(node).address, protocol=2) as client:
        client.response_callbacks.clear()
        return client.execute_command(*request)


def create_index(servers, name, *options):
    call(servers, "FT.CREATE", name, *options, "SCHEMA", "t", "TAG")


def list_indexes(servers):
    return {tuple(sorted(call(servers, "FT._LIST", node=node))) for node in servers.nodes}


def search(servers, name):
    return b" ".join(call(servers, "FT.SEARCH", name, "*", "NOCONTENT")[1:]).decode()


@pytest.fixture(scope="module")
def seeded_cluster():
    with Cluster() as cluster:
        cluster.load(lambda _: create_index(cluster, "seeded"))
        yield cluster


@pytest.mark.parametrize("fault", ["kill", "failover", "restart", "pause", "lose_writes"])
def test_reset_restores_the_indexes_after_a_fault(cluster, seeded_cluster, fault):
    call(seeded_cluster, "FT.DROPINDEX", "seeded")
    for servers, expected in ((cluster, ()), (seeded_cluster, (b"seeded",))):
        create_index(servers, "own")
        getattr(servers, fault)("a")
        servers.reset()
        assert list_indexes(servers) == {expected}


def test_reset_restores_the_indexes_while_a_flush_is_spreading(seeded_cluster):
    for _ in range(20):
        call(seeded_cluster, "FLUSHALL")
        seeded_cluster.reset()
        assert list_indexes(seeded_cluster) == {(b"seeded",)}


def test_flush_that_a_partition_loses_drops_no_index(cluster):
    create_index(cluster, "i")
    call(cluster, "HSET", "b", "t", "x")
    cluster.partition("b", clients=False)
    call(cluster, "FLUSHALL")
    cluster.heal()
    until(lambda: call(cluster, "DBSIZE") == 1, "the former primary has its key again")
    assert list_indexes(cluster) == {(b"i",)} and search(cluster, "i") == "b"


def test_lose_writes_loses_changes_of_indexes_and_functions(server):
    create_index(server, "old")
    server.checkpoint()
    create_index(server, "new")
    call(server, "FT.DROPINDEX", "old")
    call(server, "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)")
    server.lose_writes()
    assert list_indexes(server) == {(b"old",)} and call(server, "FUNCTION", "LIST") == []


@pytest.mark.parametrize("is_layer", [False, True])
def test_seeded_results_do_not_depend_on_earlier_tests(is_layer):
    def seed(_):
        for name, options, keys in (("all", (), "dafb"), ("new", ("SKIPINITIALSCAN",), "gce")):
            create_index(server, name, *options)
            search(server, name)
            for key in keys:
                call(server, "HSET", key, "t", "x")

    with Server() as server:
        if is_layer:
            seed(None)
            server.keep_changes()
        else:
            server.load(seed)
        for request in ("PING", "HSET a t y", "HSET g t x", "DEL d", "FT.DROPINDEX all", "FLUSHALL", None):
            call(server, request) if request else server.kill()
            server.reset()
            assert (search(server, "all"), search(server, "new")) == ("d a f b g c e", "g c e"), request
