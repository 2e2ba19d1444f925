"""Applications keep running through migrations and failovers, helped by CLIENT MAINT_NOTIFICATIONS."""

import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry

import hashslot
from tests.support.admin_tool import run
from tests.support.oracle.replies import RawConnection, ReplyTree
from tests.support.processes.nodejs import SCRIPTS_DIR
from tests.support.processes.polling import until
from tests.support.processes.servers import start
from tests.support.processes.six_nodes import RUN
from tests.support.processes.up import UpProcess, is_alive
from tests.support.tools import require_tool

pytestmark = pytest.mark.real

THREADS = 4
NOTIFYING = ("--maint-notifications", "yes")


class BackgroundLoad:
    """Application threads that write and read through one client. An error is recorded and ends its thread."""

    def __init__(self, port: int, **options: Any) -> None:
        self.client = RedisCluster(host="127.0.0.1", port=port, decode_responses=True, **options)
        self.counts = [0] * THREADS
        self.errors: list[BaseException] = []
        self._is_running = True
        self._threads = [threading.Thread(target=self._count, args=(number,)) for number in range(THREADS)]

    def _count(self, number: int) -> None:
        try:
            while self._is_running:
                iteration = self.counts[number]
                key = f"load:{number}:{iteration % 100}"
                assert self.client.set(key, iteration)
                assert self.client.get(key) == str(iteration)
                self.counts[number] += 1
        except BaseException as error:
            self.errors.append(error)

    def wait_for_progress(self, count: int = 50) -> None:
        """Wait until every thread has completed `count` more iterations, and assert that none has failed."""
        goals = [done + count for done in self.counts]
        until(lambda: self.errors or all(done >= goal for done, goal in zip(self.counts, goals, strict=True)), "busy")
        assert not self.errors, self.errors

    def __enter__(self) -> BackgroundLoad:
        for thread in self._threads:
            thread.start()
        self.wait_for_progress()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_running = False
        for thread in self._threads:
            thread.join(30)
        self.client.close()


class NodeRedisLoad:
    """The equivalent of `BackgroundLoad` using node-redis, in a subprocess."""

    def __init__(self, port: int, kind: str) -> None:
        command = [require_tool("node", "nodejs"), "handoffs.mjs", str(port), RUN, kind]
        self._process = subprocess.Popen(
            command, cwd=SCRIPTS_DIR, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        self.wait_for_progress()

    def wait_for_progress(self) -> None:
        """Wait for several more progress lines, and fail if the script has exited."""
        assert self._process.stdout is not None
        for _ in range(5):
            if not self._process.stdout.readline():
                _, errors = self._process.communicate(timeout=30)
                raise AssertionError(errors)

    def __enter__(self) -> NodeRedisLoad:
        return self

    def __exit__(self, *_: object) -> None:
        _, errors = self._process.communicate(timeout=30)
        assert self._process.returncode == 0, errors


@pytest.fixture(scope="module")
def cluster() -> Iterator[UpProcess]:
    with UpProcess("--cluster-node-timeout", "2000", *NOTIFYING) as found:
        yield found


def subscribe_to_notifications(port: int) -> RawConnection:
    """Return a connection that has enabled maintenance notifications the way redis-py does."""
    wire = RawConnection(port, 3)
    assert wire.call(b"CLIENT", b"MAINT_NOTIFICATIONS", b"ON", b"moving-endpoint-type", b"internal-ip") == ReplyTree(
        "+", b"OK"
    )
    return wire


def decode_message(tree: ReplyTree) -> Any:
    """Convert a parsed RESP message to nested lists of strings."""
    return [decode_message(item) for item in tree.value] if tree.kind in "*>" else tree.value.decode()


def replica_of(cluster: UpProcess, primary: int) -> int:
    """Return the port of a replica of the node on port `primary`."""
    return next(port for port in cluster.ports if cluster.connect(port).info("replication").get("master_port") == primary)


def owner(client: Any, slot: int) -> int:
    """Return the port of the owner of `slot` according to the client's slot cache."""
    return int(client.nodes_manager.slots_cache[slot][0].port)


@pytest.mark.parametrize("method", ["atomic", "classic"])
def test_slot_migration_causes_no_client_errors(cluster: UpProcess, method: str) -> None:
    ports = cluster.ports
    first = 1000 if method == "atomic" else 2000
    slots = range(first, first + 10)
    with BackgroundLoad(ports[0]) as load, closing(subscribe_to_notifications(ports[0])) as wire:
        run(
            "reshard", f"127.0.0.1:{ports[0]}", "--to", f"127.0.0.1:{ports[1]}", "--ranges", f"{slots[0]}-{slots[-1]}",
            "--method", method, "--yes",
        )  # fmt: skip
        load.wait_for_progress()
        moved: set[int] = set()
        while moved != set(slots):
            begun, ended = decode_message(wire.read()), decode_message(wire.read())
            assert begun[0] == "SMIGRATING" and ended[0] == "SMIGRATED" and int(begun[1]) < int(ended[1])
            for source_name, target_name, text in ended[2]:
                assert (source_name, target_name) == (f"127.0.0.1:{ports[0]}", f"127.0.0.1:{ports[1]}")
                for part in text.split(","):
                    lowest, _, highest = part.partition("-")
                    moved |= set(range(int(lowest), int(highest or lowest) + 1))
        until(lambda: {owner(load.client, slot) for slot in slots} == {ports[1]} or load.errors, "known to the client", 5)
    assert not load.errors


def test_subscribers_keep_their_messages_when_another_slot_moves_by_default() -> None:
    """After SMIGRATED on any of its connections, redis-py would reconnect the subscribers and drop their unread messages."""
    with hashslot.Cluster(nodes=3, replicas=0) as quiet, RedisCluster(quiet.host, quiet.port) as client:
        source = client.get_node_from_key("a")
        assert source == client.get_node_from_key("foo") != client.get_node_from_key("b")
        sharded, plain = client.pubsub(), client.pubsub(source)
        sharded.ssubscribe("a")
        plain.subscribe("news")
        assert sharded.get_sharded_message(timeout=5) and plain.get_message(timeout=5)
        client.get("a")  # Leaves an idle connection in the same pool.
        source.redis_connection.config_set("maint-notifications", "yes")
        with closing(subscribe_to_notifications(source.port)) as witness:
            source.redis_connection.config_set("maint-notifications", "no")
            quiet.move_slot("foo", to="b")
            assert [decode_message(witness.read())[0] for _ in range(2)] == ["SMIGRATING", "SMIGRATED"]
        for number in range(10):
            client.spublish("a", number)
            client.publish("news", number, target_nodes=source)
        for read in (sharded.get_sharded_message, plain.get_message):
            assert [(read(timeout=5) or {}).get("data") for _ in range(10)] == [b"%d" % number for number in range(10)]


def test_manual_failover_causes_no_client_errors(cluster: UpProcess) -> None:
    ports = cluster.ports
    with BackgroundLoad(ports[1]) as load, closing(subscribe_to_notifications(ports[0])) as wire:
        replica = replica_of(cluster, ports[0])
        run("failover", f"127.0.0.1:{ports[1]}", f"127.0.0.1:{replica}", "--yes")
        load.wait_for_progress()
        begun, ended = decode_message(wire.read()), decode_message(wire.read())
        assert begun[0] == "SMIGRATING" and ended[0] == "SMIGRATED"
        assert ended[2] == [[f"127.0.0.1:{ports[0]}", f"127.0.0.1:{replica}", begun[2]]]
        until(lambda: owner(load.client, 0) == replica, "known to the client")
    assert not load.errors


def test_node_redis_keeps_working_through_cluster_changes(cluster: UpProcess) -> None:
    ports = cluster.ports
    with NodeRedisLoad(ports[1], "cluster") as load:
        run(
            "reshard", f"127.0.0.1:{ports[1]}", "--to", f"127.0.0.1:{ports[2]}", "--ranges", "6000-6999",
            "--method", "atomic", "--yes",
        )  # fmt: skip
        load.wait_for_progress()
        run("failover", f"127.0.0.1:{ports[1]}", f"127.0.0.1:{replica_of(cluster, ports[2])}", "--yes")
        load.wait_for_progress()


def test_node_redis_follows_a_standalone_failover(tmp_path: Path) -> None:
    """The MOVING notification is the client's only source for the new primary's address."""
    with start("hashslot", tmp_path, *NOTIFYING) as old, start("hashslot", tmp_path) as new:
        new.client.replicaof("127.0.0.1", old.port)
        new.until_in_sync()
        with NodeRedisLoad(old.port, "node") as load:
            old.client.execute_command("FAILOVER")
            old.until(lambda: old.info()["role"] == "slave", "a replica")
            load.wait_for_progress()
            load.wait_for_progress()
            assert new.info()["role"] == "master" and new.info("stats")["total_commands_processed"] > 100


def test_shutdown_failover_causes_no_client_errors(cluster: UpProcess) -> None:
    """A replica is promoted before the primary exits."""
    ports = cluster.ports
    with BackgroundLoad(ports[1]) as load:
        victim = owner(load.client, 16383)
        replica, pid = replica_of(cluster, victim), cluster.pid_of(victim)
        with pytest.raises(redis.ConnectionError):
            cluster.connect(victim).execute_command("SHUTDOWN", "FAILOVER")
        until(lambda: not is_alive(pid), "ended")
        load.wait_for_progress()
        assert owner(load.client, 16383) == replica
    assert not load.errors


def test_killed_primary_causes_no_client_errors_with_enough_retries(cluster: UpProcess) -> None:
    """By default redis-py retries ten times without a delay, which does not outlast an election."""
    ports = cluster.ports
    with (
        BackgroundLoad(ports[1], retry=Retry(ConstantBackoff(0.1), 300)) as load,
        closing(subscribe_to_notifications(ports[1])) as wire,
    ):
        victim = owner(load.client, 0)
        os.kill(cluster.pid_of(victim), signal.SIGKILL)
        begun, ended = decode_message(wire.read()), decode_message(wire.read())
        assert begun[0] == "SMIGRATING" and ended[0] == "SMIGRATED"
        assert [(move[0], move[2]) for move in ended[2]] == [(f"127.0.0.1:{victim}", begun[2])]
        load.wait_for_progress()
    assert not load.errors
