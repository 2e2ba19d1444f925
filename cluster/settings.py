"""The settings of a node's cluster state machine. They are immutable, and replaced as a whole when one changes."""

from msgspec import Struct
from msgspec.structs import force_setattr

from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.ids import ClientAddress

MIN_NODE_TIMEOUT_MS = 3 * TICK_MS
"""A shorter node timeout counts as this one. A lease lasts one node timeout, and is renewed only on a tick."""


class MachineSettings(Struct, frozen=True):
    """One node's cluster settings, named as in the configuration file without the `cluster-` prefix.

    The `announce_*` settings override what is advertised to other nodes; "" or 0 means no override.
    """

    port: int
    """The plain client port. 0 if there is none."""
    bus_port: int
    """The cluster bus port. Never 0."""
    tls_port: int = 0
    """The TLS client port. 0 if there is none."""
    tls_cluster: bool = False
    """The bus uses TLS, and the TLS port is advertised as the main port."""
    node_timeout_ms: int = 15_000
    announce_ip: str = ""
    announce_port: int = 0
    announce_tls_port: int = 0
    announce_bus_port: int = 0
    announce_hostname: str = ""
    announce_human_nodename: str = ""
    announce_client_ipv4: str = ""
    announce_client_ipv6: str = ""
    announce_client_port: int = 0
    announce_client_tls_port: int = 0
    require_full_coverage: bool = True
    allow_reads_when_down: bool = False
    allow_pubsubshard_when_down: bool = True
    allow_replica_migration: bool = True
    replica_no_failover: bool = False
    replica_validity_factor: int = 10
    repl_ping_replica_period_s: int = 10
    migration_barrier: int = 1
    manual_failover_timeout_ms: int = 5000
    has_aof: bool = True
    """`appendonly`: a restart brings back the latest changes of keys."""
    sync_eligible: bool = False
    target_sync_replicas: int = -1
    min_sync_replicas: int = 0
    link_sendbuf_limit: int = 0
    blacklist_ttl_s: int = 60
    """How long a node is banned after CLUSTER FORGET."""

    def __post_init__(self) -> None:
        """Raise the node timeout to `MIN_NODE_TIMEOUT_MS` if it is lower."""
        force_setattr(self, "node_timeout_ms", max(self.node_timeout_ms, MIN_NODE_TIMEOUT_MS))

    @property
    def advertised_port(self) -> int:
        """The main client port advertised to other nodes: the TLS port if `tls_cluster` is set, and otherwise the plain
        one.
        """
        if self.tls_cluster:
            return self.announce_tls_port or self.tls_port
        return self.announce_port or self.port

    @property
    def advertised_secondary_port(self) -> int:
        """The other client port advertised to nodes: the plain one if `tls_cluster` is set, else the TLS one. 0 if none."""
        if self.tls_cluster:
            return self.announce_port or self.port
        return self.announce_tls_port or self.tls_port

    @property
    def client_address(self) -> ClientAddress:
        """The addresses and ports announced for clients only (`cluster-announce-client-*`)."""
        return ClientAddress(
            self.announce_client_ipv4 or None,
            self.announce_client_ipv6 or None,
            self.announce_client_port,
            self.announce_client_tls_port,
        )

    @property
    def advertised_bus_port(self) -> int:
        """The bus port advertised to other nodes."""
        return self.announce_bus_port or self.bus_port
