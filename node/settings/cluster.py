"""Declarations of the cluster and replication settings."""

from hashslot.node.settings import checks
from hashslot.node.settings.compound_types import PrimaryAddress
from hashslot.node.settings.setting_types import Bool, Choice, IgnoredInt, Int, MemorySize, SignedMemorySize, Text
from hashslot.node.text.numbers import LLONG_MAX, LLONG_MIN, LONG_MAX, UINT_MAX, ULLONG_MAX

MB = 1 << 20


class ClusterModeSettings:
    """Settings for cluster mode: announced addresses, failure detection, failover and availability."""

    cluster_enabled = Bool(False, immutable=True)
    cluster_config_file = Text("nodes.conf", empty=True, immutable=True)
    cluster_config_save_behavior = Choice("sync", "sync best-effort")
    cluster_node_timeout = Int(15000, high=LLONG_MAX)
    cluster_port = Int(0, high=65535, immutable=True)
    cluster_bus_port_protected_mode = Choice("auto", "auto yes no")
    cluster_announce_ip = Text(check=checks.check_announce_ip)
    cluster_announce_port = Int(0, high=65535)
    cluster_announce_tls_port = Int(0, high=65535)
    cluster_announce_bus_port = Int(0, high=65535)
    cluster_announce_hostname = Text(check=checks.check_hostname)
    cluster_announce_human_nodename = Text(check=checks.check_human_nodename)
    cluster_announce_client_ipv4 = Text(check=checks.check_ipv4)
    cluster_announce_client_ipv6 = Text(check=checks.check_ipv6)
    cluster_announce_client_port = Int(0, high=65535)
    cluster_announce_client_tls_port = Int(0, high=65535)
    cluster_discarded_max_size = SignedMemorySize(-1, low=-1)
    cluster_dynamic_addresses = Bool(False)
    cluster_internal_networks = Text(check=checks.check_networks)
    cluster_preferred_endpoint_type = Choice("ip", "ip hostname unknown-endpoint")
    cluster_require_full_coverage = Bool(True)
    cluster_allow_reads_when_down = Bool(False)
    cluster_allow_pubsubshard_when_down = Bool(True)
    cluster_allow_replica_migration = Bool(True)
    cluster_migration_barrier = Int(1)
    cluster_replica_validity_factor = Int(10, "cluster-slave-validity-factor")
    cluster_replica_priority = Int(0, high=UINT_MAX)
    cluster_replica_no_failover = Bool(False, "cluster-slave-no-failover")
    cluster_link_sendbuf_limit = MemorySize(0, high=ULLONG_MAX)
    cluster_blacklist_ttl = Int(60, low=LLONG_MIN, high=LLONG_MAX)
    cluster_manual_failover_timeout = Int(5000, low=1)
    cluster_databases = IgnoredInt(1, low=1, immutable=True)
    cluster_slot_stats_enabled = Bool(False)
    cluster_compatibility_sample_ratio = Int(0, high=100)
    cluster_slot_migration_handoff_max_lag_bytes = MemorySize(1 << 20)
    cluster_slot_migration_max_archived_tasks = Int(32, low=1, hidden=True)
    cluster_slot_migration_sync_buffer_drain_timeout = Int(60_000, high=LLONG_MAX, hidden=True)
    cluster_slot_migration_write_pause_timeout = Int(10_000, high=LLONG_MAX)
    cluster_slot_migration_log_max_len = Int(1000, high=LONG_MAX)
    cluster_ping_interval = Int(0, high=LLONG_MAX, hidden=True)
    cluster_message_gossip_perc = Int(10, low=1, high=100, hidden=True)
    slot_migration_max_failover_repl_bytes = SignedMemorySize(0, low=-1)


class ReplicationSettings:
    """Settings for replication, on both the primary and the replica side."""

    replicaof = PrimaryAddress(None, "slaveof", immutable=True)
    masterauth = Text("", "primaryauth", sensitive=True)
    masteruser = Text("", "primaryuser", sensitive=True)
    replica_serve_stale_data = Bool(True, "slave-serve-stale-data")
    replica_read_only = Bool(True, "slave-read-only")
    replica_priority = Int(100, "slave-priority")
    replica_announced = Bool(True)
    replica_announce_ip = Text("", "slave-announce-ip")
    replica_announce_port = Int(0, "slave-announce-port", high=65535)
    replica_ignore_maxmemory = Bool(True, "slave-ignore-maxmemory")
    replica_ignore_disk_write_errors = Bool(False)
    replica_lazy_flush = Bool(False, "slave-lazy-flush")
    repl_timeout = Int(60, low=1)
    repl_ping_replica_period = Int(10, "repl-ping-slave-period", low=1)
    repl_backlog_size = MemorySize(MB, low=1, clamp=(16384, LLONG_MAX))
    repl_backlog_ttl = Int(3600, high=LONG_MAX)
    repl_disable_tcp_nodelay = Bool(False)
    repl_diskless_sync = Bool(True)
    repl_diskless_sync_delay = Int(0)
    repl_diskless_sync_max_replicas = Int(0)
    repl_diskless_load = Choice("disabled", "disabled on-empty-db swapdb", also="flush-before-load flushdb")
    foreign_replicas_have_modules = Bool(False)
    repl_compression = Choice("no", "no yes lz4 zstd")
    repl_throttling_enabled = Bool(False)
    repl_mptcp = Bool(False, immutable=True)
    dual_channel_replication_enabled = Bool(False)
    repl_rdb_channel = Bool(False, hidden=True)
    replica_full_sync_buffer_limit = MemorySize(0)
    min_replicas_to_write = Int(0, "min-slaves-to-write")
    min_replicas_max_lag = Int(10, "min-slaves-max-lag")
    sync_eligible = Bool(False)
    target_sync_replicas = Int(-1, low=-1)
    min_sync_replicas = Int(0)
