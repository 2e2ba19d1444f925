"""On a real node that is close to `maxmemory`, a long read neither evicts keys nor makes writes fail."""

import os
import signal
import socket
from contextlib import contextmanager, suppress
from random import Random

import hiredis
import pytest

from hashslot import Cluster, Server
from tests.support.processes.client import PipeliningClient
from tests.support.processes.polling import until
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

MIB = 1 << 20
WITH_CURSOR = ("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 10)


@pytest.fixture
def server(tmp_path):
    with start("hashslot", tmp_path) as process:
        yield process


@pytest.fixture
def client(server):
    with PipeliningClient(server.port, allow_errors=True) as connection:
        yield connection


def store_documents(*clients):
    """Store 3,000 hashes of 4 KB. A cluster node refuses those of other shards."""
    assert clients[0].execute("FT.CREATE", "i", "PREFIX", 1, "d", "SCHEMA", "n", "NUMERIC") == b"OK"
    for client in clients:
        for first in range(0, 3000, 50):
            client.execute_pipeline(("HSET", f"d{n}", "n", n, "text", b"%04d" % n * 1000) for n in range(first, first + 50))
    assert clients[0].execute("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [3000]


def leave_little_room(client, policy="allkeys-lru"):
    limit = client.read_info_number("used_memory") + MIB // 2
    assert client.execute("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy) == b"OK"


def check_writable(*clients):
    for client in clients:
        assert client.read_info_number("used_memory") and "OOM" not in str(client.execute("SET", "k", "v"))
        assert client.read_info_number("evicted_keys") == 0


def read_while_writing(port, writers, *request):
    """Return the reply to `request`. It is read slowly, with writes in between."""
    with socket.create_connection(("127.0.0.1", port)) as reader:
        reader.settimeout(0.005)
        reader.sendall(hiredis.pack_command(request))
        parser = hiredis.Reader()
        while (reply := parser.gets()) is False:
            check_writable(*writers)
            with suppress(TimeoutError):
                data = reader.recv(1 << 18)
                assert data
                parser.feed(data)
    check_writable(*writers)
    return reply


def test_ranges_of_time_series_evict_nothing_and_fail_at_their_own_limit(server, client):
    for key in range(20):
        client.execute("TS.CREATE", key, "LABELS", "a", "b")
        client.execute("TS.MADD", key, 1, 1, key, 10_000, 1)
    leave_little_room(client)
    request = ("TS.MRANGE", "-", "+", "AGGREGATION", "sum", 1, "EMPTY", "FILTER", "a=b", "GROUPBY", "a", "REDUCE", "avg")
    assert len(read_while_writing(server.port, [client], *request)[0][2]) == 10_000
    client.execute("CONFIG", "SET", "maxmemory-queries", "1mb")
    assert "raise maxmemory-queries" in str(read_while_writing(server.port, [client], *request))
    assert "raise maxmemory-queries" in str(client.execute_pipeline([["MULTI"], request, ["EXEC"]])[2])
    server.until(lambda: client.read_info_number("mem_queries") == 0, "rid of the queries")


@pytest.mark.parametrize("policy", ["allkeys-lru", "noeviction"])
def test_cursors_and_unsent_replies_leave_maxmemory_to_the_keys(server, client, policy):
    store_documents(client)
    leave_little_room(client, policy)
    assert len(read_while_writing(server.port, [client], "FT.SEARCH", "i", "*", "LIMIT", 0, 3000)) == 6001
    client.execute("CONFIG", "SET", "maxmemory-queries", "32mb")
    first, second, refusal = (read_while_writing(server.port, [client], *WITH_CURSOR) for _ in range(3))
    assert "FT.CURSOR DEL" in str(refusal) and 20 * MIB < client.read_info_number("mem_queries") < 32 * MIB
    client.execute("CONFIG", "SET", "maxmemory-queries", "10mb")
    assert client.execute("FT.SEARCH", "i", "*")[0] == 3000
    assert len(read_while_writing(server.port, [client], "FT.CURSOR", "READ", "i", first[1], "COUNT", 2900)[0]) == 2901
    assert client.execute("FT.CURSOR", "DEL", "i", second[1]) == b"OK"
    server.until(lambda: check_writable(client) or client.read_info_number("mem_queries") < 2 * MIB, "rid of the rows")
    replies = client.execute_pipeline(("SET", n, "v" * 10_000) for n in range(200))
    assert client.read_info_number("evicted_keys") or "OOM" in str(replies[-1])
    client.execute("FLUSHALL")
    server.until(lambda: client.read_info_number("mem_queries") == 0, "rid of the cursors")


def test_replies_of_shards_evict_nothing_on_any_node():
    with Cluster(nodes=2, replicas=0) as cluster:
        ports = [node.port for node in cluster.nodes]
        with PipeliningClient(ports[0], allow_errors=True) as one, PipeliningClient(ports[1], allow_errors=True) as other:
            store_documents(one, other)
            leave_little_room(one)
            leave_little_room(other)
            page = read_while_writing(ports[0], [one, other], "FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", 2900, 2)
            assert page[1::2] == [b"d2900", b"d2901"]
            cursor = read_while_writing(ports[0], [one, other], *WITH_CURSOR)[1]
            assert (
                len(read_while_writing(ports[1], [one, other], "FT.CURSOR", "READ", "i", cursor, "COUNT", 3000)[0]) == 2991
            )


def test_reset_deletes_the_cursors_of_a_seeded_index():
    with Server() as server, PipeliningClient(server.nodes[0].port, allow_errors=True) as client:
        server.load(lambda _: store_documents(client))
        for _ in range(2):
            cursor = client.execute(*WITH_CURSOR)[1]
            server.reset()
            assert str(client.execute("FT.CURSOR", "READ", "i", cursor)) == f"Cursor not found, id: {cursor}"
            assert client.execute("FT._LIST") == [b"i"]


@pytest.mark.parametrize("command", ["BGSAVE", "BGREWRITEAOF", "PSYNC ? -1", "MIGRATE 127.0.0.1 {} large 0 60000 COPY"])
def test_buffers_of_a_transfer_evict_nothing(server, client, command):
    """Neither the replica nor the target reads. The writes replace values with others of the same size."""
    value = Random(1).randbytes(2000)
    client.execute("CONFIG", "SET", "repl-backlog-size", "16kb", "repl-diskless-sync-delay", 0)
    for first in range(0, 5000, 50):
        client.execute_pipeline(
            each for n in range(first, first + 50) for each in (("HSET", "large", n, value), ("SET", n, value))
        )
    leave_little_room(client)
    with socket.create_server(("127.0.0.1", 0)) as target, socket.create_connection(("127.0.0.1", server.port)) as sender:
        sender.sendall(b"REPLCONF capa eof\r\n%b\r\n" % command.format(target.getsockname()[1]).encode())
        assert sender.recv(5) == b"+OK\r\n"
        for first in range(0, 5000, 10):
            client.execute_pipeline(("SET", n, value) for n in range(first, first + 10))
            check_writable(client)
    server.until(
        lambda: check_writable(client) or client.read_info_number("mem_not_counted_for_evict") == 0, "rid of the buffers"
    )


@contextmanager
def suspended(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def test_writes_that_wait_for_a_stalled_migration_target_evict_nothing():
    """The target's replica is paused first, so that the migration cannot end."""
    with Cluster(nodes=4, replicas=1) as cluster, PipeliningClient(cluster.node("b").port, allow_errors=True) as source:
        target, (replica,) = cluster.node("a"), cluster.replicas_of("a")
        source.execute("CONFIG", "SET", "repl-backlog-size", "16kb")
        source.execute_pipeline(("SET", f"{{b}}{n}", "v" * 10_000) for n in range(100))
        with suspended(replica.pid):
            assert source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", target.id) == b"OK"
            until(lambda: b"replicating" in source.execute("CLUSTER", "GETSLOTMIGRATIONS")[0], "the snapshot is sent")
            with suspended(target.pid):
                leave_little_room(source)
                for n in range(1200):
                    assert source.execute("SET", f"{{b}}{n % 100}", "w" * 10_000) == b"OK"
                check_writable(source)
                assert source.execute("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"
                until(
                    lambda: check_writable(source) or source.read_info_number("mem_not_counted_for_evict") < MIB,
                    "rid of the buffer",
                )
