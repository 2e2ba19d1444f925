"""Redis judges the faults of the fixtures: clients must get the same results, and leave the same data."""

import re
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from operator import methodcaller
from typing import NamedTuple

import pytest
import redis

from hashslot import Cluster
from tests.support import tools
from tests.support.processes.cluster import CLIENT, NODES, NamespaceCluster, ProcessCluster
from tests.support.processes.namespaces import NamespaceHosts, missing_requirement
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.system.faults.counterparts import CHANNEL, KEYS, FaultyProxy, InjectedFaults, RealFaults

pytestmark = pytest.mark.real

HASTY_S, PATIENT_S = 0.15, 20
COUNTERS = [KEYS[name] for name in ("command", "pipeline", "transaction", "script")]
NOTHING, EVERYTHING = [None] * 4, [b"1", b"2", b"2", b"1"]
ALL_BUT_THE_SCRIPT = [b"1", b"2", b"2", None]
"""The client never gets the NOSCRIPT that would make it send the script."""


class Case(NamedTuple):
    """A fault, with what Redis is known to give: the result of a single command, and the final `COUNTERS`."""

    fault: methodcaller
    result: object
    counters: list
    is_running: bool = False
    """Whether the node can serve the blocked client and the subscriber during the fault."""
    has_proxy: bool = False
    affects_requests: bool = False
    """Whether it affects only new requests, so that these two clients must start during the fault."""


CASES = {
    "kill": Case(methodcaller("kill", failover=False), "ConnectionError", NOTHING),
    "kill-failover": Case(methodcaller("kill", failover=True), "ConnectionError", NOTHING),
    "pause": Case(methodcaller("pause", failover=False), "TimeoutError", ALL_BUT_THE_SCRIPT),
    "pause-failover": Case(methodcaller("pause", failover=True), "TimeoutError", NOTHING),
    "partition": Case(methodcaller("partition", failover=False), "TimeoutError", ALL_BUT_THE_SCRIPT, is_running=True),
    "partition-failover": Case(methodcaller("partition", failover=True), "TimeoutError", NOTHING, is_running=True),
    "split-brain": Case(methodcaller("split_brain"), 1, NOTHING, is_running=True),
    "lag-kill": Case(methodcaller("lag_and_kill"), 1, NOTHING, is_running=True),
    "lose-writes": Case(methodcaller("lose_writes"), 1, NOTHING, is_running=True),
    "delay": Case(methodcaller("delay"), "TimeoutError", ALL_BUT_THE_SCRIPT),
    "slow": Case(methodcaller("slow"), "TimeoutError", ALL_BUT_THE_SCRIPT, has_proxy=True),
    "lost": Case(
        methodcaller("answer", "LOST"), "ConnectionError", EVERYTHING, is_running=True, has_proxy=True, affects_requests=True
    ),
    "closed": Case(methodcaller("answer", "CLOSED"), "ConnectionError", NOTHING, has_proxy=True, affects_requests=True),
    "drop": Case(methodcaller("drop_connections"), "TimeoutError", NOTHING, is_running=True, has_proxy=True),
    "trickle": Case(methodcaller("trickle"), 1, EVERYTHING, is_running=True, has_proxy=True, affects_requests=True),
    "unassign-slot": Case(methodcaller("unassign_slot"), "ClusterDownError", NOTHING, is_running=True),
    "failover": Case(methodcaller("failover"), "MovedError", NOTHING, is_running=True),
    "move-slot": Case(methodcaller("move_slot"), "MovedError", NOTHING, is_running=True),
}


@pytest.fixture(scope="module")
def real_cluster(tmp_path_factory):
    if reason := missing_requirement():
        tools.skip_or_fail(reason)
    settings = {"enable-debug-command": "yes", "cluster-replica-no-failover": "yes", "cluster-allow-replica-migration": "no"}
    with NamespaceHosts(NODES + 1) as hosts, ExitStack() as stack:
        cluster = NamespaceCluster(hosts, tmp_path_factory.mktemp("real"), "redis8", timeout_ms=15_000, settings=settings)
        with hosts.entered(CLIENT):
            stack.enter_context(cluster)
        yield cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


def attempt(action):
    """Return the result of `action`, or the name of its exception. An error without a class of its own gives its code."""
    try:
        return action()
    except (redis.RedisError, redis.exceptions.RedisClusterException, OSError) as error:
        return str(error).split()[0] if type(error) is redis.ResponseError else type(error).__name__


class Clients:
    """Six clients of one node that never retry. The blocked client and the subscriber outlast a timeout."""

    def __init__(self, faults, timeout_s, stack):
        self._faults, self._timeout_s = faults, timeout_s
        options = {"retry": None, "protocol": 2, "socket_timeout": PATIENT_S}
        self._writers = [
            stack.enter_context(redis.Redis(*faults.address, client_name="writer", **options)) for _ in COUNTERS
        ]
        for writer in self._writers:
            connection = writer.connection_pool.get_connection()
            connection.update_current_socket_timeout(timeout_s)
            writer.connection_pool.release(connection)
        self.listeners = {name: redis.Connection(*faults.address, **options) for name in ("blocked", "subscriber")}
        for listener in self.listeners.values():
            listener.connect()
            stack.callback(listener.disconnect)

    def listen(self, *, blocks):
        self.listeners["blocked"].send_command("BRPOP", KEYS["queue"], 0)
        self.listeners["subscriber"].send_command("SUBSCRIBE", CHANNEL)
        until(lambda: not blocks or b"flags=b" in self._faults.execute_locally("CLIENT", "LIST"), "blocked")

    def notify_listeners(self, *, is_partitioned=False):
        """Publish a message and push a job. No client could push across a partition, so there BRPOP times out instead."""
        if is_partitioned:
            (blocked_id,) = re.findall(rb"(?m)^id=(\d+) .* flags=b", self._faults.execute_locally("CLIENT", "LIST"))
            self._faults.execute_locally("CLIENT", "UNBLOCK", blocked_id)
        else:
            attempt(lambda: self._faults.execute_locally("RPUSH", KEYS["queue"], "job"))  # The slot may have moved.
        self._faults.execute_locally("PUBLISH", CHANNEL, "news")

    def _receive(self, name):
        return self.listeners[name].read_response() if self.listeners[name].can_read(self._timeout_s) else "nothing"

    def run_all(self):
        """Let all clients, and one that only connects, act at once. Return their results."""
        (first, second, third, fourth), (a, b, c, d) = self._writers, COUNTERS
        actions = {
            "command": lambda: first.incr(a),
            "pipeline": second.pipeline(transaction=False).incr(b).incr(b).execute,
            "transaction": third.pipeline().incr(c).incr(c).execute,
            "script": lambda: fourth.register_script("return redis.call('incr', KEYS[1])")([d]),
            "blocked": lambda: self._receive("blocked"),
            "subscriber": lambda: self._receive("subscriber"),
            "connect": lambda: socket.create_connection(self._faults.address, self._timeout_s).close(),
        }
        with ThreadPoolExecutor(len(actions)) as pool:
            results = dict(zip(actions, pool.map(attempt, actions.values()), strict=True))
        for writer in self._writers:
            writer.close()
        return results


def observe(faults, case):
    """Return what the clients get during and after the fault of `case`, and the final data."""
    with ExitStack() as stack:
        clients = Clients(faults, HASTY_S if case.result == "TimeoutError" else PATIENT_S, stack)
        if not case.affects_requests:
            clients.listen(blocks=True)
            clients.listeners["subscriber"].read_response()
        with case.fault(faults):
            if case.affects_requests:
                clients.listen(blocks=case.is_running)
            if case.is_running:
                clients.notify_listeners(is_partitioned=case.result == "TimeoutError")
            seen = clients.run_all()
        until(lambda: b"name=writer" not in faults.execute_locally("CLIENT", "LIST"), "done with the writers")
        if not case.is_running:
            clients.notify_listeners()
        for name, listener in clients.listeners.items():
            if seen[name] == "nothing":
                seen[f"{name}, after healing"] = attempt(listener.read_response)
    with redis.Redis(*faults.find_primary()) as client:
        return seen | {"counters": client.mget(COUNTERS), "queue": client.lrange(KEYS["queue"], 0, -1)}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_injected_fault_has_the_effects_of_the_real_one(cluster, real_cluster, case):
    def observe_real():
        with real_cluster.hosts.entered(CLIENT), FaultyProxy() as proxy:
            return observe(RealFaults(real_cluster, proxy if case.has_proxy else None), case)

    with ThreadPoolExecutor(1) as pool:
        real = pool.submit(observe_real)
        injected = observe(InjectedFaults(cluster), case)
    assert (real.result()["command"], real.result()["counters"]) == (case.result, case.counters)
    assert injected == real.result()


def observe_loading_replica(faults):
    """Return what reads get from the primary and from its loading replica, before and after READONLY."""
    key = KEYS["command"]
    with faults.load_replica() as replica:
        seen = []
        for address, is_readonly in ((faults.address, False), (replica, False), (replica, True)):
            with redis.Redis(*address, retry=None, socket_timeout=PATIENT_S) as client:
                if is_readonly:
                    client.readonly()
                seen.append(attempt(partial(client.get, key)))
    return seen


def test_error_on_one_replica_looks_like_a_replica_that_loads(cluster, real_cluster):
    with real_cluster.hosts.entered(CLIENT):
        real = observe_loading_replica(RealFaults(real_cluster))
    assert observe_loading_replica(InjectedFaults(cluster)) == real == [None, "MovedError", "BusyLoadingError"]


def observe_new_addresses(endpoint, change_addresses):
    """Return what a client that forgets the endpoint, and one that keeps it, read after all addresses have changed."""
    with redis.RedisCluster(*endpoint) as default, redis.RedisCluster(*endpoint, dynamic_startup_nodes=False) as cured:
        default.set("a", 1)
        change_addresses()
        return [attempt(partial(client.get, "a")) for client in (default, cured)]


def test_new_addresses_have_the_effects_of_a_real_restart_on_other_ports(cluster, tmp_path):
    def restart_on_other_ports():
        for node in real.all:
            real.execute(node, "SAVE")
        real.kill(*real.all)
        for node, (ip, port) in real.addresses.items():
            real.settings["cluster-port"] = port + 10_000
            real.addresses[node] = ip, free_port()
            real.restart(node)
        proxy.target = real.addresses[0]
        ports = {port for _, port in real.addresses.values()}
        until(lambda: {entry[2][1] for entry in real.execute(0, "CLUSTER", "SLOTS")} == ports, "announced")
        real.until_healthy()

    with ProcessCluster(tmp_path, ["redis8"] * 3, timeout_ms=15_000) as real, FaultyProxy() as proxy:
        proxy.target = real.addresses[0]
        expected = observe_new_addresses(proxy.server_address, restart_on_other_ports)
    cluster.reset()
    assert observe_new_addresses(cluster.endpoint, cluster.change_addresses) == expected
    assert expected[0].startswith("RedisCluster") and expected[1] == b"1"
