"""The settings that the cluster state machine takes from the node's configuration. No I/O."""

from hashslot.cluster.settings import MachineSettings
from hashslot.gossip.fields import clean_nodename
from hashslot.node.net.transport.transports import get_bus_port
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import to_bytes

WATCHED_SETTINGS = (
    "port",
    "tls-port",
    "tls-cluster",
    "cluster-node-timeout",
    "cluster-announce-ip",
    "cluster-announce-port",
    "cluster-announce-tls-port",
    "cluster-announce-bus-port",
    "cluster-announce-hostname",
    "cluster-announce-human-nodename",
    "cluster-announce-client-ipv4",
    "cluster-announce-client-ipv6",
    "cluster-announce-client-port",
    "cluster-announce-client-tls-port",
    "cluster-preferred-endpoint-type",
    "cluster-require-full-coverage",
    "cluster-allow-reads-when-down",
    "cluster-allow-pubsubshard-when-down",
    "cluster-allow-replica-migration",
    "cluster-replica-no-failover",
    "cluster-link-sendbuf-limit",
    "cluster-blacklist-ttl",
    "cluster-replica-validity-factor",
    "repl-ping-replica-period",
    "cluster-migration-barrier",
    "cluster-manual-failover-timeout",
    "appendonly",
    "sync-eligible",
    "target-sync-replicas",
    "min-sync-replicas",
)
"""The settings whose change at runtime must be reported to the state machine."""


def build_cluster_settings(config: Config) -> MachineSettings:
    """Extract the cluster state machine's settings from the node's configuration."""
    return MachineSettings(
        port=config.port,
        bus_port=get_bus_port(config),
        tls_port=config.tls_port,
        tls_cluster=config.tls_cluster,
        node_timeout_ms=config.cluster_node_timeout,
        announce_ip=config.cluster_announce_ip,
        announce_port=config.cluster_announce_port,
        announce_tls_port=config.cluster_announce_tls_port,
        announce_bus_port=config.cluster_announce_bus_port,
        announce_hostname=config.cluster_announce_hostname,
        announce_human_nodename=clean_nodename(to_bytes(config.cluster_announce_human_nodename)),
        announce_client_ipv4=config.cluster_announce_client_ipv4,
        announce_client_ipv6=config.cluster_announce_client_ipv6,
        announce_client_port=config.cluster_announce_client_port,
        announce_client_tls_port=config.cluster_announce_client_tls_port,
        require_full_coverage=config.cluster_require_full_coverage,
        allow_reads_when_down=config.cluster_allow_reads_when_down,
        allow_pubsubshard_when_down=config.cluster_allow_pubsubshard_when_down,
        allow_replica_migration=config.cluster_allow_replica_migration,
        replica_no_failover=config.cluster_replica_no_failover,
        link_sendbuf_limit=config.cluster_link_sendbuf_limit,
        blacklist_ttl_s=config.cluster_blacklist_ttl,
        replica_validity_factor=config.cluster_replica_validity_factor,
        repl_ping_replica_period_s=config.repl_ping_replica_period,
        migration_barrier=config.cluster_migration_barrier,
        manual_failover_timeout_ms=config.cluster_manual_failover_timeout,
        has_aof=config.appendonly,
        sync_eligible=config.sync_eligible,
        target_sync_replicas=config.target_sync_replicas,
        min_sync_replicas=config.min_sync_replicas,
    )
