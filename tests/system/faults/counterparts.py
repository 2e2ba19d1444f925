"""The faults of the fixtures, and their real counterparts on a Redis cluster, behind one interface.

Each fault is a context manager that affects the primary of `TAG`. When it ends, the fault is healed.
"""

import os
import select
import signal
import socket
import socketserver
import threading
import time
from contextlib import contextmanager, suppress

import redis

from hashslot.cluster.slots import key_slot
from tests.support.processes.polling import until

TAG = "{b}"
"""A hash tag of the first shard."""
KEYS = {name: TAG + name for name in ("command", "pipeline", "transaction", "script", "queue")}
CHANNEL = TAG + "channel"
STALL_S = 1.5
TRICKLE_S = 0.2


class InjectedFaults:
    """The faults of a `hashslot.Cluster`."""

    def __init__(self, cluster):
        cluster.reset()
        self._cluster, self._node = cluster, cluster.node(TAG)
        self.address = self._node.address

    def execute_locally(self, *request):
        """Run `request` on the affected node, bypassing the network's faults."""
        return self._cluster._parts.group.execute([self._node], request)[0][0]

    def find_primary(self):
        return self._cluster.node(TAG).address

    @contextmanager
    def _inject(self, method, *args, **options):
        getattr(self._cluster, method)(TAG, *args, **options)
        yield
        self._cluster.heal()

    @contextmanager
    def kill(self, failover):
        self._cluster.kill(TAG, failover=failover)
        yield
        self._cluster.restart(self._node)

    def pause(self, failover):
        return self._inject("pause", failover=failover)

    def partition(self, failover):
        return self._inject("partition", failover=failover, vanish=True)

    def split_brain(self):
        return self._inject("partition", clients=False)

    def slow(self):
        return self._inject("slow", 3600)

    def failover(self):
        return self._inject("failover")

    def move_slot(self):
        return self._inject("move_slot", to=1)

    @contextmanager
    def lag_and_kill(self):
        self._cluster.lag(TAG)
        yield
        self._cluster.restart(TAG)

    @contextmanager
    def lose_writes(self):
        yield
        self._cluster.lose_writes(TAG)
        self._cluster.heal()

    @contextmanager
    def delay(self):
        for key in KEYS.values():
            if key != KEYS["queue"]:
                self._cluster.delay(key, STALL_S)
        yield

    @contextmanager
    def answer(self, what):
        faults = [self._cluster.answer(key, what) for key in KEYS.values()]
        faults.append(self._cluster.answer(what=what, command="SUBSCRIBE"))
        yield
        assert [fault.fired for fault in faults] == [1] * len(faults)

    def drop_connections(self):
        return self._inject("drop_connections")

    def unassign_slot(self):
        return self._inject("unassign_slot")

    @contextmanager
    def trickle(self):
        fault = self._cluster.delay("*", TRICKLE_S, trickle=True, times=None)
        yield
        assert fault.fired >= len(KEYS)
        self._cluster.heal()

    @contextmanager
    def load_replica(self):
        (replica,) = self._cluster.replicas_of(TAG)
        self._cluster.answer("*", "LOADING", on=replica, times=None)
        yield replica.address
        self._cluster.heal()


class RealFaults:
    """The same faults on a `NamespaceCluster`, whose node timeout is too long for it to fail over by itself."""

    def __init__(self, cluster, proxy=None):
        self._cluster, self._proxy = cluster, proxy
        cluster.until_healthy()
        self._node = self._find_owner()
        self._replica = (self._node + cluster.primaries) % len(cluster.all)
        self.address = cluster.addresses[self._node]
        if proxy is not None:
            proxy.target, self.address = self.address, proxy.server_address
        with cluster.client(self._node, 20, single_connection_client=True) as client:
            assert client.flushall() and client.script_flush() and client.wait(1, 15_000) == 1

    def execute_locally(self, *request):
        with self._cluster.beside(self._node):
            return self._cluster.execute(self._node, *request)

    def find_primary(self):
        return self._cluster.addresses[self._find_owner()]

    def _find_owner(self, asked=2):
        ranges = self._cluster.execute(asked, "CLUSTER", "SLOTS")
        owner = next(primary[2].decode() for low, high, primary, *_ in ranges if low <= key_slot(TAG.encode()) <= high)
        return next(key for key, node_id in self._cluster.ids.items() if node_id == owner)

    def _promote_replica(self, *mode):
        self._cluster.execute(self._replica, "CLUSTER", "FAILOVER", *mode)
        until(lambda: self._find_owner() == self._replica, "promoted")

    @contextmanager
    def _take_down(self, begin, end, failover):
        begin()
        try:
            if failover:
                self._promote_replica("TAKEOVER")
            yield
        finally:
            end()
        self._cluster.until_healthy()

    def kill(self, failover):
        return self._take_down(lambda: self._cluster.kill(self._node), lambda: self._cluster.restart(self._node), failover)

    def pause(self, failover):
        send = self._cluster.nodes[self._node].kill
        return self._take_down(lambda: send(signal.SIGSTOP), lambda: send(signal.SIGCONT), failover)

    def partition(self, failover):
        hosts = self._cluster.hosts
        return self._take_down(lambda: hosts.partition([self._node]), hosts.heal, failover)

    @contextmanager
    def split_brain(self):
        hosts = self._cluster.hosts
        with self.partition(failover=True):
            hosts.partition([hosts.count - 1])  # The clients' host joins the former primary.
            yield

    @contextmanager
    def failover(self):
        self._promote_replica()
        self._cluster.until_healthy()
        yield

    @contextmanager
    def move_slot(self):
        cluster, request = self._cluster, ("CLUSTER", "SETSLOT", key_slot(TAG.encode()))
        cluster.execute(1, *request, "IMPORTING", cluster.ids[self._node])
        for node in (1, self._node, 2):
            cluster.execute(node, *request, "NODE", cluster.ids[1])
        yield

    @contextmanager
    def lag_and_kill(self):
        cluster = self._cluster
        cluster.hosts.separate([self._node, self._replica])
        yield
        with self.kill(failover=True):
            cluster.hosts.heal()

    lose_writes = lag_and_kill

    @contextmanager
    def delay(self):
        with socket.create_connection(self.address, 20) as sleeper:
            sleeper.sendall(b"PING\r\n")
            sleeper.recv(100)  # The server has accepted it, and so reads its next request before the clients'.
            sleeper.sendall(b"DEBUG SLEEP %f\r\n" % STALL_S)
            until(self._is_silent, "stalled")
            yield
            assert sleeper.recv(100) == b"+OK\r\n"

    def _is_silent(self):
        with suppress(redis.TimeoutError), self._cluster.client(self._node, 0.05) as client:
            return not client.ping()
        return True

    @contextmanager
    def slow(self):
        self._proxy.forwards.clear()
        try:
            yield
        finally:
            self._proxy.forwards.set()

    @contextmanager
    def answer(self, what):
        self._proxy.fault = what
        yield

    def trickle(self):
        return self.answer("TRICKLE")

    @contextmanager
    def drop_connections(self):
        self._proxy.dropped = set(self._proxy.clients)
        try:
            yield
        finally:
            self._proxy.close_dropped()

    @contextmanager
    def unassign_slot(self):
        cluster, slot = self._cluster, key_slot(TAG.encode())
        for node in sorted(cluster.all, key=lambda node: node != self._node):
            cluster.execute(node, "CLUSTER", "DELSLOTS", slot)
        yield
        cluster.execute(self._node, "CLUSTER", "ADDSLOTS", slot)
        cluster.until_healthy()

    @contextmanager
    def load_replica(self):
        """Make the replica load its data slowly. It answers clients after each kilobyte."""
        cluster = self._cluster
        with cluster.client(self._node, 20, single_connection_client=True) as client:
            assert client.mset({f"{TAG}{number}": os.urandom(1024) for number in range(2000)}) and client.wait(1, 15_000)
        cluster.execute(
            self._replica, "CONFIG", "SET", "key-load-delay", 20_000, "loading-process-events-interval-bytes", 1024
        )
        with socket.create_connection(cluster.addresses[self._replica], 60) as loader:
            loader.sendall(b"DEBUG RELOAD\r\n")
            until(lambda: cluster.info(self._replica, "persistence")["loading"], "loading")
            yield cluster.addresses[self._replica]
            cluster.execute(self._replica, "CONFIG", "SET", "key-load-delay", 0)
            assert loader.recv(100) == b"+OK\r\n"


class FaultyProxy(socketserver.ThreadingTCPServer):
    """Forwards connections to `target` inside a `with` block.

    Requests wait until the event `forwards` is set. With the `fault` "CLOSED", a connection ends in place of a request that
    has `TAG`; with "LOST", in place of its reply, unless that is NOSCRIPT. With "TRICKLE", replies pass byte by byte.
    Nothing passes for those `clients` that are in `dropped`.
    """

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), None)
        self.target, self.fault, self.forwards = None, "", threading.Event()
        self.clients, self.dropped = [], set()
        self.forwards.set()
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def close_dropped(self):
        for client in self.dropped:
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def finish_request(self, client, _address):
        self.clients.append(client)
        matches = False
        with suppress(OSError), socket.create_connection(self.target) as server:
            while data := (source := select.select([client, server], [], [])[0][0]).recv(65536):
                if client in self.dropped:
                    continue
                if source is server and self.fault == "TRICKLE":
                    for byte in data:
                        time.sleep(TRICKLE_S / len(data))
                        client.sendall(bytes([byte]))
                    continue
                if source is client:
                    matches = TAG.encode() in data
                    if matches and self.fault == "CLOSED":
                        return
                    self.forwards.wait()
                elif matches and self.fault == "LOST" and not data.startswith(b"-NOSCRIPT"):
                    return
                (server if source is client else client).sendall(data)
