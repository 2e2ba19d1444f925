"""The state that the actors of one run share: the hosts, the oracle, and the wall clock.

The oracle is a standalone node that nothing disturbs. It gets each request after the cluster has executed it. For both to
see the same time, the wall clock moves only while no request is between the two.
"""

import math
import signal
import ssl
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random

from hashslot.cluster.settings import MIN_NODE_TIMEOUT_MS
from hashslot.node.rehearse.rehearse_dir import RehearseDirectory
from tests.support.certificates import CertificateSet
from tests.support.engines.fake_time import START_MS
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host, Platform
from tests.system.generated.connection import PATIENCE_S, Connection, ConnectionLost
from tests.system.generated.plan import Features

PASSWORD = "secret"
OUTPUT_LIMIT_BYTES = 2 << 20
_USERS = {"default": "off", "admin": "+@all", "app": "+@all -@admin +pfdebug", "replicator": "+@all"}
_SMALL_ENCODINGS = {
    "hash-max-listpack-entries": "3", "set-max-intset-entries": "4", "set-max-listpack-entries": "3",
    "zset-max-listpack-entries": "3", "list-max-listpack-size": "2", "stream-node-max-entries": "3",
}  # fmt: skip
MODULE_DEFAULTS = {
    "ts-chunk-size-bytes": "64", "ts-duplicate-policy": "sum", "ts-ignore-max-time-diff": "2", "ts-ignore-max-val-diff": "9",
    "ts-retention-policy": "500", "bf-error-rate": "0.05", "bf-expansion-factor": "3", "bf-initial-size": "5",
    "cf-bucket-size": "4", "cf-expansion-factor": "2", "cf-initial-size": "16", "cf-max-iterations": "5",
}  # fmt: skip
_CLOCK_LAG_MS = 150
"""If the wall clock is this far behind, new requests wait a little for it to move."""


class World:
    """One cluster and its oracle."""

    def __init__(self, features: Features, platform: Platform, directory: Path, certificates: CertificateSet) -> None:
        self.features, self.platform, self.actors = features, platform, platform.actors
        self.hosts: list[Host] = []
        self.tags: list[bytes] = []
        """The hash tags of the clients' keys."""
        self.counts: Counter[str] = Counter()
        self.events: list[str] = []
        self.is_ending = self.are_clients_stopped = False
        self.busy_clients = 0
        self.may_be_down = False
        """Whether the manual allows CLUSTERDOWN now, because a primary is stopped or there is a fault."""
        self.may_be_uncommitted = False
        """Whether it allows UNCOMMITTED, because the running primaries are no majority or there is a fault."""
        self._majority_lost_s = -math.inf
        self.slowest_links_until_s = -math.inf
        """Until when an operation had the longest delay on the links between nodes."""
        self.key_migrated_s: dict[int, float] = {}
        """Slot -> when a MIGRATE of the tool last succeeded."""
        self.hidden_from_tool: list[Host] = []
        """The hosts that `hashslot cluster` cannot reach, although they run."""
        self.admin_timeout_s: float | None = None
        """When the operator gives up on a reply, or None if a missing one is a finding."""
        self.wall_ms = START_MS
        self.on_new_second: Callable[[int], None] | None = None
        """Called with a whole second just before the wall clock reaches it, while no request is under way."""
        self._node_timeout_ms = features.node_timeout_ms or (5000 if features.processes else 2000)
        self.node_timeout_s = max(self._node_timeout_ms, MIN_NODE_TIMEOUT_MS) / 1000
        """The longest timeout that a node can have."""
        self.shortest_timeout_s = MIN_NODE_TIMEOUT_MS / 1000 if features.unequal_timeouts else self.node_timeout_s
        self.timeouts_ms: dict[Host, int] = {}
        """The timeout that a host starts with, if it is not that in `settings`."""
        self.settings = self._choose_settings()
        """The settings of each node that starts from now on."""
        self._directory, self._certificates = directory, certificates
        self.trace_path = RehearseDirectory(directory).trace_path
        self._tls = ssl.create_default_context(cafile=certificates.authority) if features.tls else None
        if self._tls is not None:
            self._tls.check_hostname = False
        self._started_s = platform.loop.time()
        self._clock_holders = 0
        self._is_clock_moving = False
        self._admin_connections: dict[tuple[Host, str], Connection] = {}
        self.oracle = self.create_host("oracle")

    def _choose_settings(self) -> dict[str, str]:
        features = self.features
        settings = {
            "cluster-enabled": "yes",
            "cluster-node-timeout": str(self._node_timeout_ms),
            "save": "3600 1",
            "repl-backlog-size": "256kb",
            "client-output-buffer-limit": f"normal {OUTPUT_LIMIT_BYTES} 0 0",
        }
        if features.appendfsync:
            settings |= {"appendonly": "yes", "appendfsync": features.appendfsync}
        if features.sync:
            settings["sync-eligible"] = "yes"
        if features.maxmemory_policy:
            settings |= {"maxmemory": "4gb", "maxmemory-policy": features.maxmemory_policy}
        if features.keyspace_events:
            settings["notify-keyspace-events"] = "KA"
        if features.hostnames:
            settings |= {"cluster-dynamic-addresses": "yes", "cluster-preferred-endpoint-type": "hostname"}
        if features.partial_coverage:
            settings["cluster-require-full-coverage"] = "no"
        if features.acl:
            settings |= {"masteruser": "replicator", "masterauth": PASSWORD}
        return settings | (_SMALL_ENCODINGS if features.small_encodings else {})

    @property
    def now_s(self) -> float:
        """The monotonic time since the start of the run."""
        return self.platform.loop.time() - self._started_s

    @property
    def is_synchronous(self) -> bool:
        return self.settings.get("sync-eligible") == "yes" and self.settings.get("target-sync-replicas") != "0"

    def is_overdue(self, slot: int, sent_s: float) -> bool:
        """Return whether a request for `slot` that was first sent at `sent_s` should have been served.

        One with several keys can get TRYAGAIN for as long as its slot migrates key by key.
        """
        return self.now_s > max(sent_s, self.key_migrated_s.get(slot, 0)) + PATIENCE_S

    def choose_timeout_ms(self, random: Random) -> int:
        """Return one of the node timeouts of a cluster in which they are unequal."""
        return max(self._node_timeout_ms // random.choice((1, 2, 4, 8)), MIN_NODE_TIMEOUT_MS)

    def note(self, text: str) -> None:
        """Record an event for the report of a failure."""
        self.events.append(f"{self.now_s:8.3f} {text}")

    # Hosts ------------------------------------------------------------------------------------------------------------

    def create_host(self, name: str = "") -> Host:
        """Return a host with an empty directory. Without a `name`, it is added to `hosts`."""
        host_name = name or f"node{len(self.hosts)}"
        host = Host(host_name, *self.platform.assign_address(host_name), self._directory / host_name)
        host.directory.mkdir()
        if not name:
            self.hosts.append(host)
        return host

    def list_members(self) -> list[Host]:
        """Return the running hosts that clients may use."""
        return [host for host in self.hosts if host.is_member and host.is_running]

    def find_host(self, name: str, port: int) -> Host | None:
        """Return the host with the given name or IP address, and port."""
        return next((host for host in self.hosts if name in (host.name, host.ip) and host.port == port), None)

    def _build_options(self, host: Host) -> list[str]:
        options = ["--bind", host.ip, "--dir", str(host.directory), "--enable-debug-command", "yes"]
        if self.features.module_defaults:
            options += [arg for name, value in MODULE_DEFAULTS.items() for arg in (f"--{name}", value)]
        if host is self.oracle:
            return [*options, "--port", str(host.port), "--save", "", "--notify-keyspace-events", "KA"]
        options += [word for name, value in self.settings.items() for word in (f"--{name}", *value.split())]
        if host in self.timeouts_ms:
            options += ["--cluster-node-timeout", str(self.timeouts_ms[host])]
        if self.features.tls:
            options += ["--port", "0", *self._certificates.build_server_options(host.port, cluster=True)]
        else:
            options += ["--port", str(host.port)]
        if self.features.rehearse:
            options += ["--enable-rehearse-command", "yes", "--rehearse-dir", str(self._directory)]
        if self.features.hostnames:
            options += ["--cluster-announce-hostname", host.name]
        for user, rules in _USERS.items() if self.features.acl else ():
            options += ["--user", user, "on", f">{PASSWORD}", "~*", "&*", *rules.split()]
        return options

    def start(self, host: Host, *more_options: str) -> None:
        """Start the node of `host`, and wait until it listens."""
        self.note(f"start {host.name} at {host.ip}:{host.port}")
        with self.hold_clock():
            self.platform.start(host, [*self._build_options(host), *more_options])
            host.is_running = True

    def stop(self, hosts: Sequence[Host], number: int = signal.SIGTERM, gap_s: float = 0.0) -> None:
        """Send a signal to `hosts`, `gap_s` apart, and wait until their nodes have exited."""
        for host in hosts:  # The last ones lose their majority first, and then close connections with unconfirmed writes.
            self.begin_absence(host)
        for host in hosts:
            self.note(f"{signal.Signals(number).name} {host.name}")
            self.platform.send_signal(host, number)
            self.actors.sleep(gap_s)
        for host in hosts:
            if not self.actors.poll(lambda host=host: self.platform.has_exited(host), PATIENCE_S):
                raise Finding("no exit", host.name)
            host.is_running = False

    def begin_absence(self, host: Host) -> None:
        """Excuse the lost connections and messages of `host` until `end_disruption`."""
        if not host.was_absent(math.inf):
            host.absences.append([self.now_s, math.inf])

    def on_majority_lost(self) -> None:
        """Allow writes with an unknown outcome until `end_disruption`."""
        if self.is_synchronous:
            self.may_be_uncommitted = True
        else:
            self._majority_lost_s = self.now_s

    def may_lease_have_ended(self, sent_s: float) -> bool:
        """Return whether a primary's lease may have expired since `sent_s`, so that it has dropped unanswered requests."""
        earliest_s, latest_s = (self._majority_lost_s + self.node_timeout_s * share for share in (0.5, 1.1))
        return earliest_s <= self.now_s and sent_s <= latest_s

    def end_disruption(self) -> None:
        """Expect undisturbed service again from all running members."""
        self.may_be_down = self.may_be_uncommitted = False
        self._majority_lost_s = -math.inf
        for host in self.list_members():
            if host.was_absent(math.inf):
                host.absences[-1][1] = self.now_s

    # Connections ------------------------------------------------------------------------------------------------------

    def connect(
        self, host: Host, user: str = "app", *, resp3: bool | None = None, timeout_s: float | None = None
    ) -> Connection:
        """Return a new connection that has logged in as `user`. Raises: ConnectionLost."""
        is_oracle = host is self.oracle
        connection = Connection(self.actors, host.name, None if is_oracle else self._tls, timeout_s)
        connection.open(host.ip, host.port)
        if self.features.acl and not is_oracle:
            connection.call("AUTH", user, PASSWORD)
        if self.features.resp3 if resp3 is None else resp3:
            connection.call("HELLO", 3)
        return connection

    def get_admin_connection(self, host: Host, purpose: str = "operator") -> Connection:
        """Return the RESP2 connection to `host` that is kept for `purpose`."""
        connection = self._admin_connections.get((host, purpose))
        if connection is None or connection.is_closed:
            connection = self.connect(host, "admin", resp3=False, timeout_s=self.admin_timeout_s)
            self._admin_connections[host, purpose] = connection
        return connection

    def call(self, host: Host, *request: bytes | str | int):
        """Return the reply to a request of the operator, which must succeed."""
        return self.get_admin_connection(host).call(*request)

    def read_info(self, host: Host, section: str) -> dict[str, str]:
        """Return the fields of a section of INFO."""
        return dict(line.split(":", 1) for line in self.call(host, "INFO", section).decode().splitlines() if ":" in line)

    # The wall clock ---------------------------------------------------------------------------------------------------

    @contextmanager
    def hold_clock(self) -> Iterator[None]:
        """Keep the wall clock where it is."""
        self.actors.poll(lambda: not self._clock_holders or self._get_clock_lag_ms() < _CLOCK_LAG_MS, 0.4)
        self.move_clock()
        self.actors.poll(lambda: not self._is_clock_moving, PATIENCE_S, 0.002)
        self._clock_holders += 1
        try:
            yield
        finally:
            self._clock_holders -= 1

    def _get_clock_lag_ms(self) -> int:
        return START_MS + int(self.now_s * 1000) - self.wall_ms

    def move_clock(self) -> None:
        """Let the wall clock catch up, unless it is held."""
        lag_ms = self._get_clock_lag_ms()
        if not (self._clock_holders or self._is_clock_moving) and lag_ms >= self.platform.clock_step_ms:
            self._is_clock_moving = True
            if self.on_new_second is not None and self.wall_ms % 1000 + lag_ms >= 1000:
                self.on_new_second(self.wall_ms // 1000 + 1)
            self.wall_ms += lag_ms
            self.platform.set_wall_clock(self.wall_ms, self._run_on_all_nodes)
            self._is_clock_moving = False

    def keep_clock_moving(self) -> None:
        while True:
            self.actors.sleep(0.02)
            self.move_clock()

    def _run_on_all_nodes(self, *request: str) -> None:
        for host in (self.oracle, *self.hosts):
            with suppress(ConnectionLost):  # A node that is stopping reads the clock from a file when it starts.
                if host.is_running:
                    self.get_admin_connection(host, "clock").call(*request)

    # Clients' turns ---------------------------------------------------------------------------------------------------

    def take_turns(self, pause_s: float) -> Iterator[None]:
        """Yield for each step of a client until the run ends, with a pause between the steps."""
        while not self.is_ending:
            if not self.are_clients_stopped:
                self.busy_clients += 1
                yield
                self.busy_clients -= 1
            self.actors.sleep(pause_s)

    @contextmanager
    def stop_clients(self) -> Iterator[None]:
        """Keep all clients between two steps, for a change that the cluster cannot make on all nodes at once."""
        self.are_clients_stopped = True
        if not self.actors.poll(lambda: not self.busy_clients, PATIENCE_S):
            raise Finding("no reply", "a client does not finish its step")
        yield
        self.are_clients_stopped = False
