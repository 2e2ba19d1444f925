"""`redis-cli --cluster` on a mix of hashslot, redis-server and valkey-server, while a redis-py client reads and writes.

One cluster is created, grown, resharded, broken, repaired and shrunk using only redis-cli, so the tests depend on their
order. At the end the client must have seen no errors and lost no increments.
"""

import json
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest
from redis.cluster import RedisCluster
from redis.crc import key_slot

from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess, start
from tests.support.tools import require_tool

pytestmark = pytest.mark.real

FIRST = ["hashslot", "hashslot", "redis", "hashslot", "hashslot", "valkey"]
"""The first three become primaries. Redis 7.0 cannot read Valkey 9's payloads, so no data moves in that direction."""
KEYS = 600


class CounterLoad:
    """A background thread that continuously increments and reads counters."""

    def __init__(self, port: int) -> None:
        self.done: dict[str, int] = {}
        self.errors: list[str] = []
        self._port = port
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        with RedisCluster(host="127.0.0.1", port=self._port) as cluster:
            number = 0
            while not self._ends.is_set():
                number = (number + 1) % 100
                name = f"count:{number}"
                try:
                    cluster.incr(name)
                    self.done[name] = self.done.get(name, 0) + 1
                    assert cluster.get(f"key:{number}") == b"value"
                except Exception as error:
                    self.errors.append(repr(error))
                time.sleep(0.003)

    def stop(self) -> None:
        self._ends.set()
        self._thread.join()


class EvolvingCluster(ProcessCluster):
    """The cluster that these tests create and then change step by step."""

    load: CounterLoad | None = None

    def address(self, number: int) -> str:
        return self.nodes[number].address

    def settle(self) -> None:
        """Wait until `check` finds no problems and every node reports `cluster_state:ok`."""
        until(lambda: self.cli("check", self.address(0)) and all(map(is_ok, self.servers)), "agreed", 30)

    def cli(self, *arguments: object, status: int = 0, answers: str = "") -> str:
        """Run `redis-cli --cluster ...` with `answers` on stdin, assert that it exits with `status`, and
        return its output.
        """
        command = [require_tool("redis-cli", "redis-tools"), "--cluster", *map(str, arguments)]
        result = subprocess.run(command, input=answers, capture_output=True, text=True, timeout=120)
        assert result.returncode == status, f"{command} -> {result.returncode}\n{result.stdout}\n{result.stderr}"
        return result.stdout


def execute(node: ServerProcess, *args: object) -> Any:
    """Execute a command in RESP2 and return the decoded reply."""
    with node.connect(protocol=2, decode_responses=True) as client:
        return client.execute_command(*args)


def is_ok(node: ServerProcess) -> bool:
    info = str(node.connect(protocol=2).execute_command("CLUSTER", "INFO"))
    assert "cluster_state:ok" in info, f"{node.kind} on {node.port}: {info}"
    return True


def id_of(node: ServerProcess) -> str:
    return str(execute(node, "CLUSTER", "MYID"))


def slots_of(node: ServerProcess) -> set[int]:
    """Return the slots that `node` claims for itself."""
    (line,) = [line for line in str(fetch_raw_cluster_reply(node, "NODES")).splitlines() if "myself" in line]
    ranges = [word.partition("-") for word in line.split()[8:] if not word.startswith("[")]
    return {slot for first, _, last in ranges for slot in range(int(first), int(last or first) + 1)}


def fetch_raw_cluster_reply(node: ServerProcess, subcommand: str) -> str:
    """Return the unparsed reply to CLUSTER `subcommand`."""
    with node.connect(protocol=2) as client:
        client.set_response_callback(f"CLUSTER {subcommand}", lambda reply, **_: reply)
        return bytes(client.execute_command("CLUSTER", subcommand)).decode()


def make_keys_in_slot(slot: int, count: int) -> list[str]:
    """Return `count` key names that hash to `slot`."""
    tag = next(number for number in range(1_000_000) if key_slot(b"%d" % number) == slot)
    return [f"{{{tag}}}:{number}" for number in range(count)]


@pytest.fixture(scope="module")
def grown(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EvolvingCluster]:
    options = {"formed_by": None, "timeout_ms": 5000, "has_config_files": True}
    with EvolvingCluster(tmp_path_factory.mktemp("cli"), FIRST, **options) as cluster:
        yield cluster
        if cluster.load is not None:
            cluster.load.stop()


def test_create(grown: EvolvingCluster) -> None:
    output = grown.cli("create", *map(grown.address, range(6)), "--cluster-replicas", 1, "--cluster-yes")
    assert "[OK] All 16384 slots covered." in output and "[OK] All nodes agree about slots configuration." in output
    grown.settle()
    assert [len(slots_of(node)) for node in grown.servers] == [5461, 5462, 5461, 0, 0, 0]
    with RedisCluster(host="127.0.0.1", port=grown.nodes[0].port) as cluster:
        for number in range(KEYS):
            cluster.set(f"key:{number}", "value")
        for number in range(20):
            cluster.zadd(f"zset:{number}", {f"member:{one}": one / 3 for one in range(300)})
            cluster.set(f"short:{number}", "x", ex=1000)
    grown.load = CounterLoad(grown.nodes[0].port)


def test_info_call_and_set_timeout(grown: EvolvingCluster) -> None:
    assert " keys in 3 masters." in grown.cli("info", grown.address(3))
    assert grown.cli("call", grown.address(1), "PING").count("PONG") == 6
    assert grown.cli("call", grown.address(1), "PING", "--cluster-only-replicas").count("PONG") == 3
    assert "6 OK, 0 ERR" in grown.cli("set-timeout", grown.address(0), 4000)
    for node in grown.servers:
        assert execute(node, "CONFIG", "GET", "cluster-node-timeout")[1] == "4000"
        assert "cluster-node-timeout 4000" in (node.directory / "redis.conf").read_text()


def test_add_nodes(grown: EvolvingCluster) -> None:
    """Adds a Valkey primary, and a replica for it."""
    valkey = grown.add("valkey")
    assert "[OK] New node added correctly." in grown.cli("add-node", grown.address(6), grown.address(0))
    until(lambda: all(id_of(valkey) in fetch_raw_cluster_reply(node, "NODES") for node in grown.servers[:6]), "known to all")
    grown.settle()
    replica = grown.add("hashslot")
    output = grown.cli(
        "add-node", grown.address(7), grown.address(1), "--cluster-slave", "--cluster-master-id", id_of(valkey)
    )
    assert "[OK] New node added correctly." in output
    replica.until_in_sync()
    grown.settle()


def test_reshard_from_all_to_another_kind_and_back(grown: EvolvingCluster) -> None:
    valkey, ours = grown.nodes[6], grown.nodes[1]
    arguments = ("reshard", grown.address(0), "--cluster-slots", 90, "--cluster-yes")
    grown.cli(*arguments, "--cluster-from", "all", "--cluster-to", id_of(valkey))
    grown.settle()
    moved = len(slots_of(valkey))  # redis-cli rounds.
    assert 87 <= moved <= 93 and execute(valkey, "DBSIZE") > 0
    grown.cli(
        *arguments[:2],
        "--cluster-slots",
        30,
        "--cluster-yes",
        "--cluster-from",
        id_of(valkey),
        "--cluster-to",
        id_of(ours),
        "--cluster-pipeline",
        3,
    )
    grown.settle()
    assert len(slots_of(valkey)) == moved - 30
    replica = grown.nodes[7]
    replica.until(lambda: execute(replica, "DBSIZE") == execute(valkey, "DBSIZE"), "as many keys as its primary")


def test_rebalance_by_weight(grown: EvolvingCluster) -> None:
    """The weights are chosen so that exactly 100 slots must move."""
    owned = [len(slots_of(grown.nodes[number])) for number in (0, 1, 2, 6)]
    wanted = [owned[0] - 50, owned[1], owned[2] - 50, owned[3] + 100]
    numbers = (0, 1, 2, 6)
    weights = [f"{id_of(grown.nodes[number])}={weight / 4096}" for number, weight in zip(numbers, wanted, strict=True)]
    arguments = ("rebalance", grown.address(0), "--cluster-weight", *weights, "--cluster-threshold", 0.5)
    assert "Rebalancing across 4 nodes" in grown.cli(*arguments, "--cluster-simulate")
    assert [len(slots_of(grown.nodes[number])) for number in (0, 1, 2, 6)] == owned
    grown.cli(*arguments)
    grown.settle()
    now = [len(slots_of(grown.nodes[number])) for number in (0, 1, 2, 6)]
    assert sum(now) == 16384 and all(abs(one - other) <= 4 for one, other in zip(now, wanted, strict=True)), (now, wanted)


@pytest.mark.parametrize(("source", "target"), [(0, 6), (6, 0), (1, 2), (2, 0)])
def test_fix_an_interrupted_move(grown: EvolvingCluster, source: int, target: int) -> None:
    """The slot is open and has keys on both nodes. `fix` must move all of them to one owner."""
    one, other = grown.nodes[source], grown.nodes[target]
    slot = min(slots_of(one))
    names = make_keys_in_slot(slot, 8)
    for name in names:
        one.client.set(name, name)
    execute(other, "CLUSTER", "SETSLOT", slot, "IMPORTING", id_of(one))
    execute(one, "CLUSTER", "SETSLOT", slot, "MIGRATING", id_of(other))
    assert execute(one, "MIGRATE", "127.0.0.1", other.port, "", 0, 2000, "KEYS", *names[:3]) == "OK"
    assert "The following slots are open" in grown.cli("check", grown.address(2), status=1)
    grown.cli("fix", grown.address(3))
    grown.settle()
    with RedisCluster(host="127.0.0.1", port=grown.nodes[2].port) as cluster:
        assert [cluster.get(name) for name in names] == [name.encode() for name in names]
        assert cluster.delete(*names) == 8


def test_fix_a_slot_that_is_open_on_one_side_only(grown: EvolvingCluster) -> None:
    """This is the state when redis-cli is killed after its first SETSLOT."""
    ours, valkey = grown.nodes[0], grown.nodes[6]
    slot = min(slots_of(ours))
    execute(valkey, "CLUSTER", "SETSLOT", slot, "IMPORTING", id_of(ours))
    other = min(slots_of(valkey))
    execute(ours, "CLUSTER", "SETSLOT", other, "IMPORTING", id_of(valkey))
    grown.cli("check", grown.address(2), status=1)
    grown.cli("fix", grown.address(2))
    grown.settle()
    assert slot in slots_of(ours) and other in slots_of(valkey)


def test_import_from_a_standalone_server(grown: EvolvingCluster) -> None:
    with start("redis", grown.directory) as lone:
        for number in range(40):
            lone.client.hset(f"imported:{number}", mapping={"number": number})
        output = grown.cli("import", grown.address(0), "--cluster-from", f"127.0.0.1:{lone.port}", "--cluster-replace")
        assert "[ERR]" not in output
        assert lone.client.dbsize() == 0
    with RedisCluster(host="127.0.0.1", port=grown.nodes[0].port) as cluster:
        for number in range(40):
            assert cluster.hget(f"imported:{number}", "number") == b"%d" % number


def test_backup(grown: EvolvingCluster) -> None:
    directory = grown.directory / "backup"
    directory.mkdir()
    assert "[OK] Backup created into" in grown.cli("backup", grown.address(0), directory)
    output = json.loads((directory / "nodes.json").read_text())
    assert len(output) == 8
    saved = sorted(directory.glob("*.rdb"))
    assert len(saved) == 4 and all(one.read_bytes()[:5] in (b"REDIS", b"VALKE") for one in saved)


def test_empty_and_remove_a_node(grown: EvolvingCluster) -> None:
    valkey, replica = grown.nodes[6], grown.nodes[7]
    removed = id_of(valkey), id_of(replica)
    grown.cli("del-node", grown.address(0), removed[0], status=1)
    grown.cli(
        "reshard",
        grown.address(0),
        "--cluster-from",
        removed[0],
        "--cluster-to",
        id_of(grown.nodes[0]),
        "--cluster-slots",
        len(slots_of(valkey)),
        "--cluster-yes",
    )
    grown.settle()
    for gone in (removed[1], removed[0]):
        grown.cli("del-node", grown.address(0), gone)
    for number in (7, 6):
        grown.remove(number)
    until(
        lambda: not any(gone in fetch_raw_cluster_reply(node, "NODES") for node in grown.servers for gone in removed),
        "forgotten",
    )
    grown.settle()
    assert sum(len(slots_of(node)) for node in grown.servers) == 16384


def test_fix_assigns_uncovered_slots(grown: EvolvingCluster) -> None:
    """Runs second to last, after the load has stopped, because the cluster is down during this test."""
    assert grown.load is not None
    grown.load.stop()
    assert grown.load.errors == [], f"{len(grown.load.errors)} errors"
    slot = max(slots_of(grown.nodes[2]))
    if execute(grown.nodes[2], "CLUSTER", "COUNTKEYSINSLOT", slot):
        execute(grown.nodes[2], "DEL", *execute(grown.nodes[2], "CLUSTER", "GETKEYSINSLOT", slot, 100))
    grown.cli("call", grown.address(0), "CLUSTER", "DELSLOTS", slot)
    assert "Not all 16384 slots are covered" in grown.cli("check", grown.address(0), status=1)
    assert f"Covering slot {slot}" in grown.cli("fix", grown.address(0), answers="yes\n")
    grown.settle()


def test_client_saw_no_errors_and_lost_no_increments(grown: EvolvingCluster) -> None:
    assert grown.load is not None
    assert sum(grown.load.done.values()) > 500
    with RedisCluster(host="127.0.0.1", port=grown.nodes[0].port) as cluster:
        assert {name: int(cluster.get(name)) for name in grown.load.done} == grown.load.done
        assert {cluster.get(f"key:{number}") for number in range(KEYS)} == {b"value"}
        for number in range(20):
            assert cluster.zscore(f"zset:{number}", "member:299") == 299 / 3
            assert 0 < cluster.ttl(f"short:{number}") <= 1000
