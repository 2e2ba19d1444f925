"""Declarations of the memory, encoding, persistence and TLS settings."""

from hashslot.node.settings import checks
from hashslot.node.settings.compound_types import SaveSchedule
from hashslot.node.settings.setting_types import Bool, Choice, Int, MemoryOrPercent, MemorySize, Text
from hashslot.node.text.numbers import INT_MAX, INT_MIN, LLONG_MAX, LONG_MAX, ULLONG_MAX

MB = 1 << 20


class MemorySettings:
    """Settings for the memory limit, eviction, encodings and lazy freeing."""

    maxmemory = MemorySize(0, high=ULLONG_MAX)
    maxmemory_policy = Choice(
        "noeviction",
        "volatile-lru volatile-lfu volatile-random volatile-ttl volatile-lrm "
        "allkeys-lru allkeys-lfu allkeys-random allkeys-lrm noeviction",
    )
    maxmemory_queries = MemorySize(0)
    maxmemory_scripts = MemoryOrPercent(0, low=-100)
    maxmemory_samples = Int(5, low=1, high=64)
    maxmemory_eviction_tenacity = Int(10, high=100)
    lfu_log_factor = Int(10)
    lfu_decay_time = Int(1)
    lazyexpire_nested_arbitrary_keys = Bool(True, hidden=True)
    lazyfree_lazy_eviction = Bool(False)
    lazyfree_lazy_expire = Bool(False)
    lazyfree_lazy_server_del = Bool(False)
    lazyfree_lazy_user_del = Bool(False)
    lazyfree_lazy_user_flush = Bool(False)
    activedefrag = Bool(True)
    active_defrag_cycle_min = Int(1, low=1, high=99)
    active_defrag_cycle_max = Int(25, low=1, high=99)
    active_defrag_cycle_us = Int(500, high=100000)
    active_defrag_threshold_lower = Int(10, high=1000)
    active_defrag_threshold_upper = Int(100, high=1000)
    active_defrag_ignore_bytes = MemorySize(100 * MB, low=1)
    active_defrag_max_scan_fields = Int(1000, low=1, high=LONG_MAX)
    hash_max_listpack_entries = Int(512, "hash-max-ziplist-entries", high=LONG_MAX)
    hash_max_listpack_value = MemorySize(64, "hash-max-ziplist-value", high=LONG_MAX)
    hash_min_template_entries = Int(0, high=LONG_MAX)
    hash_max_template_entries = Int(0, high=LONG_MAX)
    hash_rdb_load_min_template_entries = Int(0, high=LONG_MAX)
    hash_rdb_load_max_template_entries = Int(0, high=LONG_MAX)
    hash_rdb_load_template_disassembly_threshold = Int(0, high=LONG_MAX)
    bitmap_default_roaring = Bool(False)
    list_max_listpack_size = Int(-2, "list-max-ziplist-size", low=INT_MIN)
    list_compress_depth = Int(0)
    set_max_intset_entries = Int(512, high=LONG_MAX)
    set_max_listpack_entries = Int(128, high=LONG_MAX)
    set_max_listpack_value = Int(64, high=LONG_MAX)
    zset_max_listpack_entries = Int(128, "zset-max-ziplist-entries", high=LONG_MAX)
    zset_max_listpack_value = MemorySize(64, "zset-max-ziplist-value", high=LONG_MAX)
    array_slice_size = Int(4096, low=256, high=65536)
    array_sparse_kmax = Int(10, high=256)
    array_sparse_kmin = Int(5, high=256)
    key_memory_histograms = Bool(False)
    hll_sparse_max_bytes = MemorySize(3000, high=LONG_MAX)
    stream_idmp_duration = Int(100, low=1, high=86400)
    stream_idmp_maxsize = Int(100, low=1, high=10000)
    stream_stats = Bool(False)
    stream_node_max_bytes = MemorySize(4096, high=LONG_MAX)
    stream_node_max_entries = Int(100, high=LLONG_MAX)


class FileSettings:
    """Settings for RDB snapshots and the append-only file."""

    save = SaveSchedule(((3600, 1), (300, 100), (60, 10000)))
    dbfilename = Text("dump.rdb", empty=True, protected=True, check=checks.check_dbfilename)
    rdbcompression = Bool(True)
    rdbchecksum = Bool(True, immutable=True)
    rdb_version_check = Choice("strict", "strict relaxed")
    dump_payload_format = Choice("valkey", "valkey redis")
    rdb_del_sync_files = Bool(False)
    rdb_save_incremental_fsync = Bool(True)
    rdb_key_save_delay = Int(0, low=INT_MIN, hidden=True)
    key_load_delay = Int(0, low=INT_MIN, hidden=True)
    loading_process_events_interval_bytes = Int(2 * MB, low=1024, high=INT_MAX, hidden=True)
    sanitize_dump_payload = Choice("no", "no yes clients")
    stop_writes_on_bgsave_error = Bool(True)
    forkless_infrastructure_enabled = Bool(False, immutable=True)
    forkless_policy = Choice("require-fork", "require-fork prefer-forkless")
    preload_file = Text(immutable=True)
    backupdirname = Text("backupdir", empty=True, immutable=True)
    backup_sealed_ttl = Int(0, high=LLONG_MAX)
    appendonly = Bool(False)
    appendfilename = Text("appendonly.aof", empty=True, immutable=True, check=checks.check_appendfilename)
    appenddirname = Text("appendonlydir", empty=True, immutable=True, check=checks.check_appenddirname)
    appendfsync = Choice("everysec", "everysec always no")
    no_appendfsync_on_rewrite = Bool(False)
    auto_aof_rewrite_percentage = Int(100)
    auto_aof_rewrite_min_size = MemorySize(64 * MB)
    aof_load_corrupt_tail_max_size = Int(0, high=LLONG_MAX)
    aof_load_failed_commands = Bool(False)
    aof_load_truncated = Bool(True)
    aof_retention = Int(3600)
    aof_retention_max_size = MemorySize(0)
    aof_rewrite_incremental_fsync = Bool(True)
    aof_timestamp_enabled = Bool(False)
    aof_use_rdb_preamble = Bool(True)
    aof_disable_auto_gc = Bool(False, hidden=True)


class TlsSettings:
    """Settings for TLS."""

    tls_port = Int(0, high=65535)
    tls_cluster = Bool(False)
    tls_replication = Bool(False)
    tls_auth_clients = Choice("yes", "no yes optional")
    tls_auth_clients_user = Choice("off", "CN URI off")
    tls_auto_reload_interval = Int(0)
    tls_prefer_server_ciphers = Bool(False)
    tls_session_caching = Bool(True)
    tls_session_cache_size = Int(20480)
    tls_session_cache_timeout = Int(300)
    tls_cert_file = Text(always_notify=True)
    tls_key_file = Text(always_notify=True)
    tls_key_file_pass = Text(sensitive=True)
    tls_client_cert_file = Text(always_notify=True)
    tls_client_key_file = Text(always_notify=True)
    tls_client_key_file_pass = Text(sensitive=True)
    tls_dh_params_file = Text(always_notify=True)
    tls_ca_cert_file = Text(always_notify=True)
    tls_ca_cert_dir = Text(always_notify=True)
    tls_protocols = Text()
    tls_ciphers = Text()
    tls_ciphersuites = Text()
    tls_groups = Text()
    tls_expected_peer_name = Text()
    tls_alt_cert_file = Text()
    tls_alt_key_file = Text()
    tls_alt_key_file_pass = Text(sensitive=True)
