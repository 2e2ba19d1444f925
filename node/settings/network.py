"""Declarations of the network, client, process, logging and command settings."""

from hashslot.node.base.version import REDIS_VERSION, VALKEY_FORK_RELEASE, Version, choose_version, is_valkey_since
from hashslot.node.settings import checks
from hashslot.node.settings.compound_types import (
    BindAddresses,
    BufferLimit,
    BufferLimits,
    KeyspaceEvents,
    OomScores,
    OutputBufferLimit,
    Percentiles,
    WorkingDirectory,
)
from hashslot.node.settings.setting_types import (
    Bool,
    Choice,
    Int,
    MemoryOrPercent,
    MemorySize,
    MultiChoice,
    Octal,
    RedisRelease,
    Text,
    ValkeyRelease,
)
from hashslot.node.text.numbers import LLONG_MAX, LONG_MAX, UINT_MAX

MB = 1 << 20
_SHUTDOWN_OPTIONS = "default save nosave now force"


class NetworkSettings:
    """Settings for listening sockets, connections and per-client limits."""

    port = Int(6379, high=65535)
    bind = BindAddresses(("127.0.0.1", "-::1"))
    bind_source_addr = Text()
    protected_mode = Bool(True)
    unixsocket = Text(immutable=True)
    unixsocketperm = Octal(0, high=0o777, immutable=True)
    unixsocketgroup = Text(immutable=True)
    tcp_backlog = Int(511, immutable=True)
    tcp_keepalive = Int(300)
    timeout = Int(0)
    client_gather_us = Int(50, high=1000)
    maint_notifications = Bool(False)
    maxclients = Int(10000, low=1, high=UINT_MAX)
    maxclients_reserved = Int(0, high=UINT_MAX)
    priority_subnets = Text()
    priority_preemptive_poll_interval_us = Int(2000)
    requirepass = Text(sensitive=True)
    socket_mark_id = Int(0, high=UINT_MAX, immutable=True)
    mptcp = Bool(False, immutable=True)
    max_new_connections_per_cycle = Int(10, low=1, high=1000)
    max_new_tls_connections_per_cycle = Int(1, low=1, high=1000)
    proto_max_bulk_len = MemorySize(512 * MB, low=MB)
    client_query_buffer_limit = MemorySize(1024 * MB, low=MB)
    client_output_buffer_limit = OutputBufferLimit(
        BufferLimits(BufferLimit(0, 0, 0), BufferLimit(256 * MB, 64 * MB, 60), BufferLimit(32 * MB, 8 * MB, 60))
    )
    maxmemory_clients = MemoryOrPercent(0, low=-100)
    tracking_table_max_keys = Int(1000000, high=LONG_MAX)
    io_threads = Int(1, low=1, high=128, immutable=True)
    io_threads_client_types = Text("all", empty=True)
    io_threads_do_reads = Bool(False, immutable=True)
    io_threads_always_active = Bool(False, hidden=True)
    events_per_io_thread = Int(2, hidden=True)
    lookahead = Int(16, low=1)
    prefetch_batch_max_size = Int(16, high=128)
    min_io_threads_avoid_copy_reply = Int(7, hidden=True)
    min_string_size_avoid_copy_reply = Int(16384, hidden=True)
    min_string_size_avoid_copy_reply_threaded = Int(65536, hidden=True)
    rdma_bind = Text(check=checks.reject_rdma_bind)
    rdma_port = Int(0, high=65535, check=checks.reject_rdma_port)
    rdma_rx_size = Int(MB, low=64 << 10, high=16 * MB, immutable=True)
    rdma_completion_vector = Int(-1, low=-1, high=1024, immutable=True)
    availability_zone = Text()


class ProcessSettings:
    """Settings for the process: files, logging, signals, its title and operating-system options."""

    dir = WorkingDirectory(protected=True)
    daemonize = Bool(False, immutable=True)
    pidfile = Text(immutable=True)
    logfile = Text(empty=True, immutable=True)
    loglevel = Choice("notice", "debug verbose notice warning nothing")
    log_format = Choice("legacy", "legacy logfmt json")
    log_timestamp_format = Choice("legacy", "legacy iso8601 milliseconds")
    hide_user_data_from_log = Bool(True)
    syslog_enabled = Bool(False, immutable=True)
    syslog_ident = Text("redis", empty=True, immutable=True)
    syslog_facility = Choice("local0", "user local0 local1 local2 local3 local4 local5 local6 local7", immutable=True)
    supervised = Choice("no", "upstart systemd auto no", immutable=True)
    always_show_logo = Bool(False, immutable=True)
    set_proc_title = Bool(True, immutable=True)
    proc_title_template = Text("{title} {listen-addr} {server-mode}", empty=True, check=checks.check_title_template)
    shutdown_timeout = Int(10)
    shutdown_on_sigint = MultiChoice("default", _SHUTDOWN_OPTIONS, also="safe failover", check=checks.check_shutdown_options)
    shutdown_on_sigterm = MultiChoice(
        "default", _SHUTDOWN_OPTIONS, also="safe failover", check=checks.check_shutdown_options
    )
    crash_log_enabled = Bool(True)
    crash_memcheck_enabled = Bool(True)
    use_exit_on_panic = Bool(False, hidden=True)
    watchdog_period = Int(0, hidden=True)
    enable_debug_assert = Bool(False, immutable=True, hidden=True)
    debug_context = Text(hidden=True)
    disable_thp = Bool(True, immutable=True)
    oom_score_adj = Choice("no", "no yes relative absolute")
    oom_score_adj_values = OomScores((0, 200, 800))
    server_cpulist = Text("", "server-cpulist", name="server_cpulist", immutable=True)
    bio_cpulist = Text("", "bio-cpulist", name="bio_cpulist", immutable=True)
    aof_rewrite_cpulist = Text("", "aof-rewrite-cpulist", name="aof_rewrite_cpulist", immutable=True)
    bgsave_cpulist = Text("", "bgsave-cpulist", name="bgsave_cpulist", immutable=True)
    ignore_warnings = Text(empty=True)
    jemalloc_bg_thread = Bool(True)
    hash_seed = Text(immutable=True, sensitive=True)


class CommandSettings:
    """Settings that enable commands, and control their statistics and notifications."""

    databases = Int(16, low=1, immutable=True)
    enable_protected_configs = Choice("no", "no yes local", immutable=True)
    enable_debug_command = Choice("no", "no yes local", immutable=True)
    enable_rehearse_command = Bool(False, immutable=True)
    rehearse_dir = Text(immutable=True)
    redis_version = RedisRelease(immutable=True)
    valkey_version = ValkeyRelease(immutable=True)
    rehearse_sentinel = Bool(False, immutable=True)
    launcher_secret_file = Text(immutable=True)
    keep_changes = Bool(False, immutable=True)
    target = Text(immutable=True)
    close_on_replica_write = Bool(False)
    enable_module_command = Choice("no", "no yes local", immutable=True)
    notify_keyspace_events = KeyspaceEvents("")
    hz = Int(10, clamp=(1, 500))
    dynamic_hz = Bool(True)
    vset_force_single_threaded_execution = Bool(False)
    activerehashing = Bool(True)
    active_expire_effort = Int(1, low=1, high=10)
    busy_reply_threshold = Int(5000, "lua-time-limit", high=LONG_MAX)
    lua_enable_deprecated_api = Bool(False, immutable=True, hidden=True)
    lua_enable_insecure_api = Bool(False, protected=True, hidden=True)
    locale_collate = Text(empty=True, check=checks.check_locale)
    extended_redis_compatibility = Bool(False)
    import_mode = Bool(False)
    aclfile = Text(empty=True, immutable=True)
    acl_pubsub_default = Choice("resetchannels", "allchannels resetchannels")
    acllog_max_len = Int(128, high=LONG_MAX)
    slowlog_log_slower_than = Int(10000, "commandlog-execution-slower-than", low=-1, high=LLONG_MAX)
    slowlog_entry_max_argc = Int(32, low=2)
    slowlog_entry_max_string_len = Int(128, low=1, high=LLONG_MAX)
    slowlog_max_len = Int(128, "commandlog-slow-execution-max-len", high=LONG_MAX)
    commandlog_request_larger_than = Int(MB, low=-1, high=LLONG_MAX)
    commandlog_large_request_max_len = Int(128, high=LONG_MAX)
    commandlog_reply_larger_than = Int(MB, low=-1, high=LLONG_MAX)
    commandlog_large_reply_max_len = Int(128, high=LONG_MAX)
    latency_monitor_threshold = Int(0, high=LLONG_MAX)
    latency_tracking = Bool(True)
    latency_tracking_info_percentiles = Percentiles((50.0, 99.0, 99.9))
    off_cpu_tracking = Bool(True)
    hotkeys_top_k = Int(0)
    hotkeys_sampling_percentage = Int(1, high=100)
    hotkeys_window_seconds = Int(1)
    propagation_error_behavior = Choice("ignore", "ignore panic panic-on-replicas")

    @property
    def emulated_version(self) -> Version | None:
        """The Redis or Valkey version that this node emulates (`redis-version` or `valkey-version`), or None if unset."""
        return choose_version(self.redis_version, self.valkey_version)

    @property
    def redis_release(self) -> str:
        """The Redis release that the node reports to clients."""
        return VALKEY_FORK_RELEASE if self.valkey_version else self.redis_version or REDIS_VERSION

    @property
    def uses_valkey_name(self) -> bool:
        """Whether replies name Valkey in place of Redis, as they do from Valkey 8.0 on by default."""
        if not self.valkey_version or self.extended_redis_compatibility:
            return False
        return is_valkey_since("8.0.0", self.emulated_version)
