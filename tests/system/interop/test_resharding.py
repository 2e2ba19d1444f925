"""MIGRATE and SETSLOT between hashslot, Redis and Valkey processes.

Every type can be moved, replies match Redis's, a slow target blocks no other client, and replicas know of open slots.
After a failover in the middle of a move, `redis-cli --cluster fix` repairs the cluster.
"""

import itertools
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.cluster import RedisCluster

from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import require_tool

pytestmark = pytest.mark.real

PASSWORD = "secret"


def execute(node: ServerProcess, *args: object) -> Any:
    """Run a command and return its raw RESP2 reply, or the text of its error."""
    with node.connect(protocol=2) as client:
        client.response_callbacks.clear()
        try:
            return client.execute_command(*args)
        except redis.ResponseError as error:
            return f"{getattr(error, 'status_code', '')}{error}"


# Standalone servers ---------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, ServerProcess]]:
    directory = tmp_path_factory.mktemp("lone")
    found: dict[str, ServerProcess] = {}
    try:
        for kind in ("hashslot", "redis", "valkey"):
            found[kind] = start(kind, directory)
        found["locked"] = start("valkey", directory, password=PASSWORD)
        yield found
    finally:
        for server in found.values():
            server.stop()


VALUES = (
    "SET number 12345", "SET text some-text PX 100000", "APPEND grown abc", "HSET hash a 1 b two", "RPUSH list a 1 {long}",
    "SADD ints 1 2 3", "SADD words a b {long}", "ZADD zset 1.5 a 2 b", "XADD stream 5-1 f v", "PFADD hll a b c",
    "SETBIT bits 1000 1", "GEOADD geo 13.36 38.11 Palermo", "SET empty ''",
)  # fmt: skip
READS = {
    "string": ["GET"], "hash": ["HGETALL"], "list": ["LRANGE", 0, -1], "set": ["SMEMBERS"],
    "zset": ["ZRANGE", 0, -1, "WITHSCORES"], "stream": ["XRANGE", "-", "+"],
}  # fmt: skip


def fill(server: ServerProcess) -> list[bytes]:
    """Write one key for each entry of `VALUES`, and return the sorted key names."""
    for line in VALUES:
        execute(server, *["x" * 5000 if word == "{long}" else word.strip("'") for word in line.split()])
    return sorted(execute(server, "KEYS", "*"))


def content(server: ServerProcess) -> dict[bytes, Any]:
    """Return each key's type and value, and whether it has a TTL."""
    seen = {}
    for key in execute(server, "KEYS", "*"):
        kind = execute(server, "TYPE", key).decode()
        command, *rest = READS[kind]
        value = execute(server, command, key, *rest)
        seen[key] = (kind, sorted(value) if kind in ("set", "hash") else value, execute(server, "TTL", key) > 0)
    return seen


# Redis 7.0 cannot read Valkey 9's payloads, so Redis must come before Valkey in the path.
@pytest.mark.parametrize("way", [["hashslot", "redis", "hashslot", "valkey", "hashslot"]])
def test_every_type_survives_migrate(servers: dict[str, ServerProcess], way: list[str]) -> None:
    for kind in set(way):
        execute(servers[kind], "FLUSHALL")
    keys = fill(servers[way[0]])
    expected = content(servers[way[0]])
    assert len(keys) == len(VALUES) == len(expected)
    for source, target in itertools.pairwise(way):
        request = ("MIGRATE", "127.0.0.1", servers[target].port, "", 0, 5000, "KEYS", *keys)
        assert execute(servers[source], *request) == b"OK"
        assert execute(servers[source], "DBSIZE") == 0
        assert content(servers[target]) == expected, f"{source} to {target}"


def test_migrate_replies_match_redis(servers: dict[str, ServerProcess]) -> None:
    """The same requests go to redis-server and to hashslot, with the same two targets."""
    requests = [
        ("there", "MIGRATE 127.0.0.1 PORT there 0 1000"),
        ("copied", "MIGRATE 127.0.0.1 PORT copied 0 1000 COPY"),
        ("copied", "MIGRATE 127.0.0.1 PORT copied 0 1000 COPY"),
        ("copied", "MIGRATE 127.0.0.1 PORT copied 0 1000 COPY REPLACE"),
        ("copied other", "MIGRATE 127.0.0.1 PORT '' 0 1000 KEYS copied other"),
        ("copied", "MIGRATE 127.0.0.1 PORT copied 9 1000"),
        ("x", "MIGRATE 127.0.0.1 PORT x 99 1000"), ("x", "MIGRATE 127.0.0.1 PORT x -1 1000"),
        ("x", "MIGRATE 127.0.0.1 PORT x 0 1000 AUTH wrong"), ("x", "MIGRATE 127.0.0.1 PORT x 0 1000 AUTH2 me wrong"),
        ("x", "MIGRATE 127.0.0.1 LOCKED x 0 1000"), ("x", "MIGRATE 127.0.0.1 LOCKED x 0 1000 AUTH wrong"),
        ("x", f"MIGRATE 127.0.0.1 LOCKED x 0 1000 AUTH {PASSWORD}"),
        ("x", f"MIGRATE 127.0.0.1 LOCKED x 0 1000 AUTH2 default {PASSWORD} REPLACE"),
        ("", "MIGRATE 127.0.0.1 PORT nothing 0 1000"), ("", "MIGRATE 127.0.0.1 PORT '' 0 1000 KEYS a b"),
        ("x", "MIGRATE 127.0.0.1 1 x 0 300"), ("x", "MIGRATE 127.0.0.1 abc x 0 300"),
        ("x", "MIGRATE no-such-host.invalid 1 x 0 300"), ("x", "MIGRATE 127.0.0.1 PORT x 0 1000 KEYS y"),
        ("x", "MIGRATE 127.0.0.1 PORT x 0 1000 nonsense"), ("x", "MIGRATE 127.0.0.1 PORT x y 1000"),
        ("x", "MIGRATE 127.0.0.1 PORT x 0 z"), ("x", "MIGRATE 127.0.0.1 PORT x 0 1000 AUTH"), ("x", "MIGRATE a b c"),
    ]  # fmt: skip
    outcomes: dict[str, list[Any]] = {}
    for kind in ("redis", "hashslot"):
        target = servers["valkey"]
        execute(target, "FLUSHALL")
        execute(servers["locked"], "FLUSHALL")
        outcomes[kind] = []
        for keys, line in requests:
            execute(servers[kind], "FLUSHALL")
            for key in keys.split():
                execute(servers[kind], "SET", key, "value")
            ports = {"PORT": target.port, "LOCKED": servers["locked"].port, "''": ""}
            args = [ports.get(word, word) for word in line.split()]
            left = execute(servers[kind], *args), sorted(execute(servers[kind], "KEYS", "*"))
            outcomes[kind].append((line, left))
    for theirs, ours in zip(outcomes["redis"], outcomes["hashslot"], strict=True):
        assert theirs == ours


def test_migrate_connections_are_cached(servers: dict[str, ServerProcess]) -> None:
    ours, target = servers["hashslot"], servers["redis"]
    execute(target, "FLUSHALL")

    def connections() -> int:
        return int(target.info("stats")["total_connections_received"])

    execute(ours, "MSET", *[word for number in range(20) for word in (f"k{number}", "v")])
    assert execute(ours, "MIGRATE", "127.0.0.1", target.port, "k0", 0, 1000) == b"OK"
    with target.connect() as client:
        before = int(client.info("stats")["total_connections_received"])
        for number in range(1, 20):
            assert execute(ours, "MIGRATE", "127.0.0.1", target.port, f"k{number}", 0, 1000) == b"OK"
        assert int(client.info("stats")["total_connections_received"]) == before
        client.client_kill_filter(skipme=True, _type="normal")
    execute(ours, "SET", "again", "v")
    assert execute(ours, "MIGRATE", "127.0.0.1", target.port, "again", 0, 1000) == b"OK", (
        "a dead connection is not the target's"
    )
    assert connections() > before


@pytest.mark.parametrize("ending", ["timeout", "disconnection"])
def test_silent_target_blocks_only_writers_of_the_migrating_key(servers: dict[str, ServerProcess], ending: str) -> None:
    """The target never answers. MIGRATE ends with its timeout, or only when the test disconnects the target."""
    ours = servers["hashslot"]
    execute(ours, "FLUSHALL")
    execute(ours, "MSET", "travels", "old", "stays", "1")
    timeout_ms = 500 if ending == "timeout" else 24 * 3600 * 1000
    with socket.create_server(("127.0.0.1", 0)) as silent, ThreadPoolExecutor(2) as pool:
        migration = pool.submit(execute, ours, "MIGRATE", *silent.getsockname(), "travels", 0, timeout_ms)
        with silent.accept()[0] as link:
            assert link.recv(1)
            write = pool.submit(execute, ours, "APPEND", "travels", "-new")
            if ending == "timeout":
                migration.result()
            else:
                for count in range(2, 100):
                    assert execute(ours, "INCR", "stays") == count and execute(ours, "GET", "travels") == b"old"
                assert not migration.done() and not write.done()
            silent.close()  # MIGRATE must not be able to connect again.
    assert "IOERR" in str(migration.result())
    assert write.result() == len("old-new") and execute(ours, "GET", "travels") == b"old-new"


# In a cluster ---------------------------------------------------------------------------------------------------------


class ReshardingCluster(ProcessCluster):
    """A cluster in which `giver` has a hashslot and a Valkey replica, and `taker` has a hashslot replica."""

    def __init__(self, directory: Path) -> None:
        kinds = dict.fromkeys(["giver", "taker", "third", "successor", "guest", "taken"], "hashslot") | {"guest": "valkey"}
        slots = [(0, 9000), (9001, 12000), (12001, 16383)]
        settings = {"cluster-allow-replica-migration": "no"}  # Otherwise a replica of `giver` leaves for `third`.
        super().__init__(directory, kinds, primary_keys=["giver", "giver", "taker"], slots=slots, settings=settings)

    def view(self, name: str) -> list[str]:
        return [
            line for line in execute(self.nodes[name], "CLUSTER", "NODES").decode().splitlines() if "handshake" not in line
        ]

    def open_slots(self, name: str) -> list[str]:
        """Return the open-slot entries in the CLUSTER NODES reply of the node `name`."""
        return [word for line in self.view(name) if "myself" in line for word in line.split()[8:] if word[0] == "["]

    def is_consistent(self) -> bool:
        for name, node in self.nodes.items():
            info = execute(node, "CLUSTER", "INFO").decode()
            assert "cluster_state:ok" in info, name
        self.cli("check")
        return True

    def cli(self, what: str) -> str:
        command = [require_tool("redis-cli", "redis-tools"), "--cluster", what, f"127.0.0.1:{self.nodes['third'].port}"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def shards(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ReshardingCluster]:
    with ReshardingCluster(tmp_path_factory.mktemp("shards")) as cluster:
        until(cluster.is_consistent, "agreed", 30)
        yield cluster


def test_replicas_record_open_slots(shards: ReshardingCluster) -> None:
    giver, taker = shards.nodes["giver"], shards.nodes["taker"]
    assert execute(taker, "CLUSTER", "SETSLOT", 7, "IMPORTING", shards.ids["giver"]) == b"OK"
    assert execute(giver, "CLUSTER", "SETSLOT", 7, "MIGRATING", shards.ids["taker"]) == b"OK"
    leaves, comes = [f"[7->-{shards.ids['taker']}]"], [f"[7-<-{shards.ids['giver']}]"]
    assert [shards.open_slots(name) for name in ("giver", "successor", "guest")] == [leaves] * 3
    assert [shards.open_slots(name) for name in ("taker", "taken")] == [comes] * 2
    for node in (taker, giver):
        assert execute(node, "CLUSTER", "SETSLOT", 7, "NODE", shards.ids["taker"], "TIMEOUT", 3000) == b"OK"
    assert not any(shards.open_slots(name) for name in shards.nodes)
    assert execute(giver, "CLUSTER", "SETSLOT", 7, "IMPORTING", shards.ids["taker"]) == b"OK"
    assert shards.open_slots("guest") == [f"[7-<-{shards.ids['taker']}]"]
    assert execute(giver, "CLUSTER", "SETSLOT", 7, "STABLE") == b"OK"
    assert not any(shards.open_slots(name) for name in shards.nodes)
    until(shards.is_consistent, "agreed")


def test_replica_that_is_reset_and_rejoins_gets_the_keys_and_the_open_slots(shards: ReshardingCluster) -> None:
    giver, taker, taken = (shards.nodes[name] for name in ("giver", "taker", "taken"))
    slots = (20, 21, 22)
    for slot in slots:
        execute(taker, "CLUSTER", "SETSLOT", slot, "IMPORTING", shards.ids["giver"])
    assert execute(taker, "SET", "key:2", "x") == b"OK"
    taken.until_caught_up(taker)
    execute(taken, "CLUSTER", "RESET")
    assert not shards.open_slots("taken")
    execute(taken, "CLUSTER", "MEET", "127.0.0.1", giver.port)
    until(lambda: len(shards.view("taken")) == len(shards.nodes), "rejoined", 30)
    until(lambda: execute(taken, "CLUSTER", "REPLICATE", shards.ids["taker"]) == b"OK", "replica")
    until(lambda: shards.open_slots("taken") == [f"[{slot}-<-{shards.ids['giver']}]" for slot in slots], "open slots")
    assert execute(taken, "DBSIZE") == execute(taker, "DEL", "key:2") == 1
    taken.until_in_sync()
    for slot in slots:
        execute(taker, "CLUSTER", "SETSLOT", slot, "STABLE")
    until(lambda: not shards.open_slots("taken") and shards.is_consistent(), "agreed", 30)


def test_target_takes_a_slot_after_setslot_node_on_the_source_alone(shards: ReshardingCluster) -> None:
    move_on_source_alone(shards, "third", 13000)
    until(lambda: any("myself" in line and "13000" in line.split()[8:] for line in shards.view("taker")), "taken", 30)
    until(lambda: not shards.open_slots("taken") and shards.is_consistent(), "agreed", 30)


def test_fix_completes_a_move_that_only_a_source_with_a_valkey_replica_has_ended(shards: ReshardingCluster) -> None:
    """That shard moves slots as Valkey does, so the target waits for its own SETSLOT NODE."""
    move_on_source_alone(shards, "giver", 23)
    run("fix", shards.nodes["third"].address, "--yes")
    until(lambda: any("myself" in line and "23" in line.split()[8:] for line in shards.view("taker")), "taken", 30)
    until(lambda: not shards.open_slots("taken") and shards.is_consistent(), "agreed", 30)


def move_on_source_alone(shards: ReshardingCluster, source: str, slot: int) -> None:
    """Open `slot` on the node `source` and on the taker, and send only the source SETSLOT NODE."""
    execute(shards.nodes["taker"], "CLUSTER", "SETSLOT", slot, "IMPORTING", shards.ids[source])
    execute(shards.nodes[source], "CLUSTER", "SETSLOT", slot, "MIGRATING", shards.ids["taker"])
    assert execute(shards.nodes[source], "CLUSTER", "SETSLOT", slot, "NODE", shards.ids["taker"]) == b"OK"


def test_setslot_fails_if_a_replica_does_not_acknowledge(shards: ReshardingCluster) -> None:
    """Nothing changes, as in Valkey 8."""
    successor, taker = shards.nodes["successor"], shards.ids["taker"]
    successor.process.send_signal(signal.SIGSTOP)
    try:
        began_s = time.monotonic()
        refused = execute(shards.nodes["giver"], "CLUSTER", "SETSLOT", 8, "MIGRATING", taker, "TIMEOUT", 300)
        assert "Not enough good replicas to write" in str(refused)
        assert time.monotonic() - began_s > 0.25 and not shards.open_slots("giver")
    finally:
        successor.process.send_signal(signal.SIGCONT)
    until(lambda: execute(shards.nodes["giver"], "CLUSTER", "SETSLOT", 8, "STABLE") == b"OK", "noted")
    until(lambda: not shards.open_slots("successor"), "closed")


def test_replica_redirects_readers_of_migrated_keys_with_ask(shards: ReshardingCluster) -> None:
    giver, taker, successor = (shards.nodes[name] for name in ("giver", "taker", "successor"))
    slot = execute(giver, "CLUSTER", "KEYSLOT", "{b}")
    assert slot < 9000
    execute(giver, "SET", "{b}here", "x")
    execute(taker, "CLUSTER", "SETSLOT", slot, "IMPORTING", shards.ids["giver"])
    execute(giver, "CLUSTER", "SETSLOT", slot, "MIGRATING", shards.ids["taker"])
    successor.until_caught_up(giver)
    with successor.connect(protocol=2, single_connection_client=True) as client:
        client.execute_command("READONLY")
        assert client.get("{b}here") == b"x"
        with pytest.raises(redis.exceptions.AskError):
            client.get("{b}gone")
    for node in (giver, taker):
        execute(node, "CLUSTER", "SETSLOT", slot, "STABLE")
    execute(giver, "DEL", "{b}here")


def test_a_failover_in_the_middle_of_a_move(shards: ReshardingCluster) -> None:
    """The source dies after half of the keys have moved. Its successor continues as the source, and
    `fix` finds every key.
    """
    giver, taker, successor = (shards.nodes[name] for name in ("giver", "taker", "successor"))
    slot = execute(giver, "CLUSTER", "KEYSLOT", "{b}")
    keys = [f"{{b}}{number}" for number in range(40)]
    for key in keys:
        execute(giver, "SET", key, key)
    execute(taker, "CLUSTER", "SETSLOT", slot, "IMPORTING", shards.ids["giver"])
    execute(giver, "CLUSTER", "SETSLOT", slot, "MIGRATING", shards.ids["taker"])
    assert execute(giver, "MIGRATE", "127.0.0.1", taker.port, "", 0, 2000, "KEYS", *keys[:20]) == b"OK"
    for name in ("successor", "guest"):
        shards.nodes[name].until_caught_up(giver)
    giver.kill()
    assert execute(successor, "CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
    until(lambda: shards.open_slots("successor") == [f"[{slot}->-{shards.ids['taker']}]"], "the successor continues")
    until(
        lambda: shards.open_slots("taker") == [f"[{slot}-<-{shards.ids['successor']}]"], "importing from the successor", 30
    )
    # redis-cli repairs nothing while a primary is down, so restart the source, which becomes a replica.
    giver.stop()
    shards.restart("giver")
    until(lambda: shards.nodes["giver"].info()["role"] == "slave", "a replica", 30)
    until(lambda: shards.open_slots("giver") == shards.open_slots("successor"), "the whole shard knows the open slot", 30)
    until(lambda: shards.cli("fix") and shards.is_consistent(), "repaired", 40)
    assert not any(shards.open_slots(name) for name in ("successor", "taker"))
    cluster: Any = RedisCluster(host="127.0.0.1", port=successor.port)
    with cluster:
        assert [cluster.get(key) for key in keys] == [key.encode() for key in keys]
