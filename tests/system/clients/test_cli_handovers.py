"""`redis-cli --cluster` and `valkey-cli --cluster` in a cluster of hashslot nodes, where slots move by handovers.

The tests of one mode share a cluster, and each uses slots of its own.
"""

import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count, cycle
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from hashslot.cluster.slots import key_slot
from tests.support.admin_tool import run
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import program

pytestmark = pytest.mark.real

TOOLS = {"redis": "redis-cli", "redis8": "redis-cli", "valkey": "valkey-cli"}
KEYS_PER_SLOT = 4


@pytest.fixture(scope="module", params=["no", "yes"], ids=["default", "synchronous"])
def nodes(request, tmp_path_factory):
    settings = {"sync-eligible": request.param, "appendonly": request.param}
    with ProcessCluster(tmp_path_factory.mktemp("cli"), timeout_ms=5000, settings=settings) as cluster:
        yield cluster


@pytest.fixture
def client(nodes):
    with RedisCluster("127.0.0.1", nodes.nodes[0].port) as connected:
        yield connected


def run_tool(nodes, kind, action, *options):
    tool = Path(program(kind)[0]).with_name(TOOLS[kind])
    command = [tool, "--cluster", action, nodes.nodes[0].address, *map(str, options), "--cluster-yes"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert result.returncode == 0, result.stdout[-2000:] + result.stderr
    return True


def list_slots(nodes, index):
    """Return the slots of the primary `index`, in ascending order."""
    ranges = nodes.nodes[index].execute("CLUSTER", "SLOTS")
    return sorted(
        slot for low, high, owner, *_ in ranges if owner[1] == nodes.nodes[index].port for slot in range(low, high + 1)
    )


def read_current_epoch(node):
    return re.search(rb"cluster_current_epoch:(\d+)", node.execute("CLUSTER", "INFO"))[1]


def fill(client, slots):
    """Create counters in `slots`, and return their values by key."""
    tags = [next(tag for tag in count() if key_slot(b"%d" % tag) == slot) for slot in slots]
    values = {f"{{{tag}}}:{number}": 0 for tag in tags for number in range(KEYS_PER_SLOT)}
    assert all(client.set(key, 0) for key in values)
    return values


@contextmanager
def incrementing(client, values):
    """Increment the counters in a thread, and check each reply against `values`."""
    is_stopped = threading.Event()

    def increment():
        for key in cycle(values):
            values[key] += 1
            assert client.incr(key) == values[key]
            if is_stopped.wait(0.002):
                return

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(increment)
        try:
            yield
        finally:
            is_stopped.set()
        writer.result()


def check(nodes, kind, client, values):
    until(lambda: run_tool(nodes, kind, "check"), "agreed", 30, interval_s=0.2)
    assert {key: int(client.get(key)) for key in values} == values
    assert not any(node.execute("DISCARDED", "LIST") for node in nodes.servers)


@pytest.mark.parametrize("kind", TOOLS)
def test_reshard_and_rebalance_lose_no_write(nodes, client, kind):
    slots, count_before = list_slots(nodes, 0)[:5], len(list_slots(nodes, 1))
    values = fill(client, [*slots, *list_slots(nodes, 1)[:5]])
    with incrementing(client, values):
        run_tool(nodes, kind, "reshard", "--cluster-from", nodes.ids[0], "--cluster-to", nodes.ids[1], "--cluster-slots", 5)
        until(lambda: run_tool(nodes, kind, "check"), "agreed", 30, interval_s=0.2)
        assert len(list_slots(nodes, 1)) == count_before + 5
        run_tool(nodes, kind, "rebalance", "--cluster-threshold", 0.01)
    check(nodes, kind, client, values)
    assert len(list_slots(nodes, 1)) in (5461, 5462)
    assert all(nodes.nodes[2].execute("CLUSTER", "HANDOVERS", slot) for slot in slots)


@pytest.mark.parametrize("moved", [1, KEYS_PER_SLOT - 1], ids=["most on the source", "most on the target"])
@pytest.mark.parametrize("kind", TOOLS)
def test_fix_keeps_all_keys_of_a_half_moved_slot(nodes, client, kind, moved):
    source, target = nodes.nodes[2], nodes.nodes[0]
    slot = next(slot for slot in list_slots(nodes, 2)[::-1] if not source.execute("CLUSTER", "COUNTKEYSINSLOT", slot))
    values = fill(client, [slot])
    target.execute("CLUSTER", "SETSLOT", slot, "IMPORTING", nodes.ids[2])
    source.execute("CLUSTER", "SETSLOT", slot, "MIGRATING", nodes.ids[0])
    source.execute("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *list(values)[:moved])
    # The tool's BUMPEPOCH loses to an earlier one of which its node has yet to hear, as in Redis.
    until(lambda: len({read_current_epoch(node) for node in nodes.servers}) == 1, "in one epoch", 30)
    run_tool(nodes, kind, "fix")
    if moved > 1 and source.execute("DISCARDED", "LIST"):
        # The tool's override has raced with a routine ping. Redis would have deleted the remaining keys.
        until(lambda: run("restore-discarded", source.address, "--yes"), "restored", 30, interval_s=0.2)
        run("dismiss-discarded", source.address, "--yes")
    check(nodes, kind, client, values)


def test_valkey_cli_reshards_and_rebalances_atomically(nodes, client):
    source, target = (nodes.nodes[index].execute("CLUSTER", "MYID").decode() for index in (0, 1))
    slots, flag = list_slots(nodes, 0), "--cluster-use-atomic-slot-migration"
    values = fill(client, slots[:3])
    with incrementing(client, values):
        run_tool(nodes, "valkey", "reshard", "--cluster-from", source, "--cluster-to", target, "--cluster-slots", 500, flag)
        assert list_slots(nodes, 0) in (slots[500:], slots[501:])  # The tool rounds its share up.
        run_tool(nodes, "valkey", "rebalance", flag)
    assert all(len(list_slots(nodes, index)) in (5461, 5462) for index in range(3))
    assert {key: int(client.get(key)) for key in values} == values
