"""In a healthy cluster, the number of entries into Python does not grow with the number of requests.

Each application mix runs one step at a time on a primary with a replica. The counts of INFO slowpath must stay within
what timers and pings cause, and so must the calls that the interpreter itself reports.
"""

import contextlib
import sys
import tempfile
import time
from functools import cache, partial
from pathlib import Path

import pytest

from hashslot.node.native.choice import NATIVE
from tests.bench.mixes import MixSession, encode_batches
from tests.support.generators.mix_definitions import MIXES, Mix
from tests.support.processes.client import PipeliningClient, encode
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.profiled_node import spawn_profiled, take_entries
from tests.support.processes.servers import ServerProcess, spawn_locally

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(not NATIVE or sys.platform != "linux", reason="the native engine does not own the sockets"),
]

STEPS = 170
FIXED_ENTRIES = 40
"""The entries that a node may need once, for example for the requests that read its counts."""
ENTRIES_PER_SECOND = 40
"""Ten ticks, the pings of three peers, and a round of write confirmation and an fsync with what follows from them."""
NO_AOF = {"appendonly": "no", "sync-eligible": "no", "auto-aof-rewrite-percentage": "0"}
CONFIGURATIONS = {
    "default": NO_AOF,
    **{policy: NO_AOF | {"appendonly": "yes", "appendfsync": policy} for policy in ("no", "everysec", "always")},
    "sync-always": NO_AOF | {"appendonly": "yes", "appendfsync": "always", "sync-eligible": "yes"},
    "sync": NO_AOF | {"sync-eligible": "yes"},
}
ALL_MIXES = MIXES | {
    "set-and-wait": Mix("SET, WAIT", lambda i: [f"SET k:{i} {i}", "WAIT 1 0"]),
    "expiring": Mix("SET with a TTL of 20 ms", lambda i: [f"SET k:{i} {i} PX 20"]),
    "shard-messages": Mix("SPUBLISH to one subscriber", lambda i: [f"SPUBLISH room {i}"], peer_setup="SSUBSCRIBE room"),
}
ATTEMPTS = 3
"""The first steps import modules, and can coincide with the freeing of the previous mix's data."""


class ProfiledCluster(ProcessCluster):
    def assign_slots(self):
        super().assign_slots()
        self.execute(0, "CLUSTER", "ADDSLOTS", 0, 2, 3, 4, 5)

    def _choose_spawn(self, key):
        return spawn_profiled if key in (0, 3) else spawn_locally


class Endpoint:
    """A server as `MixSession` uses it."""

    def __init__(self, server):
        self.connect = lambda: PipeliningClient(server.port)


@pytest.fixture(scope="module")
def quick_disk():
    """A directory in memory. While a slow disk is busy, Python takes over by design."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield Path(directory)


@pytest.fixture(scope="module")
def cluster(quick_disk):
    slots = (7, 16383), (1, 1), (6, 6)  # No mix has a key in the slots of the last two shards, which are only voters.
    with ProfiledCluster(quick_disk, ["hashslot"] * 4, slots=slots, timeout_ms=15_000) as cluster:
        yield cluster


def count_entries(server):
    """Return the entries since the last call: by cause according to INFO, and by function according to the interpreter."""
    by_function = take_entries(server)
    by_cause = server.info("slowpath")["python_entries"]
    server.execute("CONFIG", "RESETSTAT")
    return by_cause, by_function


def find_excess(servers, run):
    """Call `run`, and return the counts of those `servers` that have entered Python too often meanwhile."""
    started_s = time.monotonic()
    for server in servers:
        count_entries(server)
    run()
    counts = {role: count_entries(server) for role, server in zip(("primary", "replica"), servers, strict=True)}
    limit = FIXED_ENTRIES + ENTRIES_PER_SECOND * (time.monotonic() - started_s)
    return {role: both for role, both in counts.items() if any(sum(each.values()) > limit for each in both)}


def find_lasting_excess(servers, runs):
    """Return the excess of the last of `runs`, unless one of them has none."""
    for run in runs:
        if not (excess := find_excess(servers, run)):
            break
        for server in servers:
            until(lambda server=server: count_entries(server)[0]["timer"] <= 2, "the end of background work")
    return excess


@cache
def encode_setup(name):
    return [encode(*line.split()) for line in ALL_MIXES[name].setup()]


def find_excess_of_mixes(servers, names):
    found = []
    for name in names:
        mix = ALL_MIXES[name]
        with contextlib.ExitStack() as stack:
            session = MixSession(mix, Endpoint(servers[0]), encode_setup(name), stack)
            servers[0].execute("WAIT", 1, 0)
            parts = (range(first, first + STEPS) for first in range(0, ATTEMPTS * STEPS, STEPS))
            if excess := find_lasting_excess(
                servers, (partial(session.run, encode_batches(mix, part, 1)) for part in parts)
            ):
                found.append(f"{name}: {excess}")
    return "\n".join(found)


def configure(cluster, name):
    settings = CONFIGURATIONS[name]
    for server in cluster.servers:
        server.execute("CONFIG", "SET", *(part for pair in settings.items() for part in pair))
    primary, replica = cluster.nodes[0], cluster.nodes[3]
    for server in (primary, replica):
        server.until(lambda server=server: not server.info("persistence")["aof_rewrite_in_progress"], "the AOF")
    primary.until(lambda: primary.info().get("sync_replicas", 0) == (settings["sync-eligible"] == "yes"), "the in-sync set")
    return primary, replica


@pytest.mark.parametrize("configuration", CONFIGURATIONS)
def test_application_mixes_need_no_python(cluster, configuration):
    assert not (excess := find_excess_of_mixes(configure(cluster, configuration), ALL_MIXES)), excess


def test_requests_on_the_slow_path_are_counted(cluster):
    servers = configure(cluster, "default")
    excess = find_excess(servers, lambda: [servers[0].execute("SLOWLOG", "RESET") for _ in range(10 * STEPS)])
    by_cause, by_function = excess["primary"]
    assert by_cause["request"] >= 10 * STEPS
    assert sum(by_function.values()) >= 10 * STEPS


@pytest.mark.parametrize("configuration", ["default", "always"])
def test_reads_on_a_replica_and_a_bulk_load_need_no_python(cluster, configuration):
    servers = configure(cluster, configuration)
    with PipeliningClient(servers[0].port) as writer, PipeliningClient(servers[1].port) as reader:
        reader.execute("READONLY")
        bulk = [encode("SET", f"{{bulk}}:{number % 100}", "v" * 500) for number in range(200)]
        bulk.append(encode("WAIT", 1, 0))  # Python takes over by design while a replica is behind, as on a busy machine.

        def run():
            for _ in range(STEPS):
                writer.execute_batch(bulk)
                reader.execute("GET", "{bulk}:1")

        assert not (excess := find_lasting_excess(servers, [run] * ATTEMPTS)), excess


def test_replication_over_tls_needs_no_python(quick_disk, good):
    with contextlib.ExitStack() as stack:
        servers, tls_ports = [], [free_port(), free_port()]
        for tls_port, more in zip(tls_ports, ([], ["--replicaof", "127.0.0.1", str(tls_ports[0])]), strict=True):
            port, directory = free_port(), Path(tempfile.mkdtemp(dir=quick_disk))
            options = ["--port", str(port), "--dir", str(directory), "--appendonly", "yes", "--tls-replication", "yes"]
            options += ["--repl-diskless-sync-delay", "0", *good.build_server_options(tls_port), *more]
            servers.append(server := ServerProcess("hashslot", options, port, directory, spawn=spawn_profiled))
            stack.callback(server.process.wait)
            stack.callback(server.process.kill)
            stack.enter_context(server.client)
            server.until(server.is_ready, "ready")
        servers[1].until_in_sync()
        servers[1].until(lambda: not servers[1].info("persistence")["aof_rewrite_in_progress"], "the AOF")
        assert not (excess := find_excess_of_mixes(servers, ["cache", "cache-16k", "watch", "set-and-wait"])), excess
        assert servers[1].execute("GET", f"k:{STEPS - 1}") == b"%d" % (STEPS - 1)
