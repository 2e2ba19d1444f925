"""The support level and description of every setting. Each setting is in exactly one of three tables.

- `SUPPORTED`: it works as in Redis or Valkey.
- `NO_EFFECT`: hashslot has nothing that it could change. It is accepted and shown by CONFIG GET, and a non-default
  value is logged at startup.
- `UNSUPPORTED`: it asks for a limit, a feature or a statistic that hashslot lacks and that a user may rely on. Any
  value but the default stops startup, and CONFIG SET rejects it.

When you implement a setting, move it to `SUPPORTED`. `docs/settings.md` and `--help-settings` are generated from these
tables.
"""

from hashslot.node.settings.modules import TUNING_SETTINGS

SUPPORTED = {
    "acl-pubsub-default": "Whether new users may use all pub/sub channels, or none until a rule allows them.",
    "aclfile": (
        "File that defines all users, one per line, instead of `user` lines. ACL LOAD reloads it and ACL SAVE writes it."
    ),
    "acllog-max-len": "Maximum number of entries in ACL LOG.",
    "activedefrag": "Whether the native engine compacts keys and values in the background. Redis's default is no.",
    "aof-load-corrupt-tail-max-size": (
        "If the AOF is malformed fewer than this many bytes before its end, move those bytes to a backup file and start. "
        "0: startup fails."
    ),
    "aof-load-failed-commands": (
        "If a command of the AOF fails while it is loaded, skip it and rewrite the AOF. With `no`, startup fails."
    ),
    "aof-load-truncated": (
        "If the AOF ends in the middle of a command, truncate it there and start. With `no`, startup fails."
    ),
    "aof-retention": (
        "Seconds for which a cluster node keeps the AOF files that a rewrite has replaced, for `hashslot cluster restore "
        "--until`. 0: keep none."
    ),
    "aof-retention-max-size": "The most that a node keeps for `aof-retention`. 0: as much as its disk has room for.",
    "aof-timestamp-enabled": "Add a timestamp to the AOF for each second in which there are writes.",
    "appenddirname": "Directory for the AOF's files, inside `dir`.",
    "appendfilename": "Prefix of the names of the AOF's files.",
    "appendfsync": (
        "When the AOF is fsynced. `always`: before a write is acknowledged. `everysec`: within two seconds. `no`: when "
        "the operating system decides. With `sync-eligible yes` and `appendonly yes`, the default is `always`."
    ),
    "appendonly": "Log every write to the append-only file (AOF), which is loaded at the next start.",
    "auto-aof-rewrite-min-size": "Minimum size of the AOF for an automatic rewrite.",
    "auto-aof-rewrite-percentage": "Rewrite the AOF when it has grown by this percentage since the last rewrite. 0: never.",
    "availability-zone": "This node's availability zone, which INFO and HELLO report.",
    "bf-error-rate": "Default ERROR of Bloom filters.",
    "bf-expansion-factor": "Default EXPANSION of Bloom filters.",
    "bf-initial-size": "Default CAPACITY of Bloom filters.",
    "bind": "Addresses to listen on. An address with a leading `-` is skipped if the machine does not have it.",
    "bind-source-addr": "Source address for connections to other nodes.",
    "busy-reply-threshold": "Milliseconds that a script may run before other clients get BUSY and can kill it.",
    "cf-bucket-size": "Default BUCKETSIZE of cuckoo filters.",
    "cf-expansion-factor": "Default EXPANSION of cuckoo filters.",
    "cf-initial-size": "Default CAPACITY of cuckoo filters.",
    "cf-max-iterations": "Default MAXITERATIONS of cuckoo filters.",
    "client-gather-us": (
        "Microseconds that the native engine on Linux waits to batch requests when many clients are active. 0: no waiting."
    ),
    "client-output-buffer-limit": (
        "Disconnect a client whose pending output exceeds the hard limit, or exceeds the soft limit for the given "
        "seconds. Classes: normal, replica, pubsub. 0: no limit."
    ),
    "client-query-buffer-limit": "Disconnect a client whose unprocessed input reaches this many bytes.",
    "cluster-allow-pubsubshard-when-down": "Serve shard channels while the cluster is down.",
    "cluster-allow-reads-when-down": "Serve reads while the cluster is down.",
    "cluster-allow-replica-migration": (
        "Let a replica migrate to a primary that has no replicas, and make a primary that loses its last slot a replica "
        "of the slot's new owner."
    ),
    "cluster-announce-bus-port": "Bus port announced to other nodes. 0: the actual port.",
    "cluster-announce-client-ipv4": "IPv4 address announced to clients, if it differs from the one that nodes use.",
    "cluster-announce-client-ipv6": "IPv6 address announced to clients, if it differs from the one that nodes use.",
    "cluster-announce-client-port": "Port announced to clients, if it differs from the one that nodes use.",
    "cluster-announce-client-tls-port": "TLS port announced to clients, if it differs from the one that nodes use.",
    "cluster-announce-hostname": "Hostname announced to clients and other nodes.",
    "cluster-announce-human-nodename": "Name of this node in log lines and tools. Other nodes get its first 255 bytes.",
    "cluster-announce-ip": (
        "Address announced to other nodes and clients, for example behind NAT. Empty: the address that other nodes "
        "connect to."
    ),
    "cluster-announce-port": "Client port announced to other nodes and clients. 0: the actual port.",
    "cluster-announce-tls-port": "TLS port announced to other nodes and clients. 0: the actual port.",
    "cluster-blacklist-ttl": "Seconds during which a node cannot rejoin after CLUSTER FORGET.",
    "cluster-bus-port-protected-mode": (
        "`auto` makes bus links log in if the node has a password. `yes` also refuses to run without `tls-cluster`. `no` "
        "admits any link, as Redis and Valkey members need."
    ),
    "cluster-config-file": "File in `dir` where the node stores the cluster's state. The node maintains it; do not edit it.",
    "cluster-discarded-max-size": (
        "Disk space for the keys that a node saves before it drops them because of another node's claim. Keys that do "
        "not fit are dropped unsaved, which is logged and reported. 0: save none. -1: only the disk limits them."
    ),
    "cluster-dynamic-addresses": (
        "Expect IP addresses to change and be reused: look up the announced hostname of an unreachable node, and check the "
        "primary's node ID before replicating it."
    ),
    "cluster-enabled": "Run in cluster mode.",
    "cluster-internal-networks": (
        "Clients in these networks get the nodes' internal addresses and ports instead of those announced for clients. A "
        "leading `!` excludes a network."
    ),
    "cluster-link-sendbuf-limit": "Close a bus connection whose send buffer exceeds this size. 0: no limit.",
    "cluster-manual-failover-timeout": (
        "Time limit of CLUSTER FAILOVER in milliseconds. Writes are paused for at most twice as long."
    ),
    "cluster-migration-barrier": (
        "Number of healthy replicas that must remain with a primary for another one to migrate away. A member of an "
        "in-sync set migrates only while it is connected to its primary, and another member remains."
    ),
    "cluster-node-timeout": (
        "Milliseconds without a response after which a node is considered failing. A failover takes slightly longer than "
        "this. A value below 300 counts as 300."
    ),
    "cluster-port": "Port of the cluster bus. 0: the client port plus 10000.",
    "cluster-preferred-endpoint-type": (
        "How redirects identify a node: by IP address, by hostname, or with no host, which means the host that the client "
        "is connected to."
    ),
    "cluster-replica-no-failover": "Disable automatic failover for this replica. CLUSTER FAILOVER still works.",
    "cluster-replica-validity-factor": (
        "A replica that has had no contact with its primary for this many node timeouts does not fail over. 0: the age of "
        "its data does not matter. A replica without data of its shard never fails over. Raising it during an outage can "
        "elect a replica that lacks slots which its primary has imported meanwhile."
    ),
    "cluster-require-full-coverage": "Stop serving all slots while any slot has no healthy owner.",
    "cluster-slot-migration-log-max-len": "Maximum number of finished migrations that CLUSTER GETSLOTMIGRATIONS lists.",
    "cluster-slot-stats-enabled": "Count CPU time and network traffic per slot, for CLUSTER SLOT-STATS.",
    "commandlog-large-reply-max-len": "Maximum number of entries in COMMANDLOG's log of large replies.",
    "commandlog-large-request-max-len": "Maximum number of entries in COMMANDLOG's log of large requests.",
    "commandlog-reply-larger-than": "Reply size in bytes from which COMMANDLOG records a command. -1: disabled.",
    "commandlog-request-larger-than": "Request size in bytes from which COMMANDLOG records a command. -1: disabled.",
    "crash-log-enabled": "Log a traceback of every thread if the process crashes.",
    "daemonize": "Run in the background.",
    "databases": "Number of databases. Cluster mode has only one.",
    "dbfilename": "Name of the RDB file in `dir`.",
    "dir": "Working directory for data files, nodes.conf and relative log file paths.",
    "dump-payload-format": (
        "Format in which DUMP writes hashes with field TTLs: that of Valkey 9, or of Redis 7.4 and later."
    ),
    "enable-debug-command": (
        "Who may use DEBUG: no client (`no`), every client (`yes`), or clients on this machine (`local`)."
    ),
    "enable-protected-configs": (
        "Who may change protected settings with CONFIG SET: no client (`no`), every client (`yes`), or clients on this "
        "machine (`local`)."
    ),
    "enable-rehearse-command": "Enable REHEARSE, with which the pytest fixtures and the lab inject faults.",
    "redis-version": ("Emulate this Redis version, from 6.2 to 8.8: report it, and reject later commands and options."),
    "valkey-version": "Emulate this Valkey version, from 7.2 to 9.1: report it, and reject what it lacks.",
    "extended-redis-compatibility": "With `valkey-version`, report Redis 7.2.4 in HELLO, and `redis_mode` in INFO.",
    "launcher-secret-file": "The password with which `hashslot up` and the fixtures log in, whatever the ACL. They set it.",
    "keep-changes": (
        "Store what commands do to users, `requirepass`, `masteruser`, `masterauth`, `maxmemory`, `maxmemory-policy` and "
        "`replica-ignore-maxmemory`, and apply it at the next start, unless that has another value than the last. Also take "
        "later changes of users from the other members. The clusters of `hashslot up` and a container's member set it."
    ),
    "rehearse-sentinel": "Answer as a Sentinel endpoint of a test. `SentinelGroup` sets it.",
    "target": "A managed service whose restrictions apply: `elasticache`, `elasticache-serverless`, `memorydb` or a file.",
    "close-on-replica-write": "With a `target`, disconnect a client that writes to a replica, instead of replying READONLY.",
    "rehearse-dir": "Where the nodes of a test cluster share their clock and fault counts. `hashslot up` sets it.",
    "foreign-replicas-have-modules": (
        "Assume that this node's Redis and Valkey replicas support JSON, time series, arrays, vector sets and the "
        "probabilistic types."
    ),
    "hash-max-listpack-entries": "A hash with more fields is stored as a hash table, which is faster but larger.",
    "hash-max-listpack-value": "A hash with a longer field name or value is stored as a hash table.",
    "hll-sparse-max-bytes": "A HyperLogLog whose sparse encoding would be larger is converted to the dense encoding.",
    "search-cursor-max-idle": "The longest MAXIDLE of a cursor.",
    "search-default-dialect": "The dialect of a search query without DIALECT.",
    "search-default-scorer": "The scorer of a search query without SCORER. Redis Stack 7.4 uses TFIDF.",
    "search-index-cursor-limit": "The most cursors per index and node.",
    "search-max-aggregate-results": "The most rows that FT.AGGREGATE returns without a cursor. -1: any.",
    "search-max-prefix-expansions": "The most terms that the prefixes and patterns of a query may stand for on one shard.",
    "search-max-search-results": "The last result that FT.SEARCH can return, at most a million. -1: a million.",
    "search-min-prefix": "Shorter prefixes match nothing.",
    "search-ties-by-key": "Order equal search results by key, as a cluster always does, instead of by their last write.",
    "search-timeout": "Milliseconds after which a search query fails. 0 means never.",
    "import-mode": (
        "Suspend expiry and eviction while data is imported from another server. Connections that send CLIENT "
        "IMPORT-SOURCE ON can see expired keys."
    ),
    "latency-monitor-threshold": (
        "LATENCY records events that block the node for at least this many milliseconds. 0: disabled."
    ),
    "latency-tracking": "Record per-command latency for LATENCY HISTOGRAM and INFO latencystats.",
    "latency-tracking-info-percentiles": "Percentiles that INFO latencystats reports.",
    "lazyfree-lazy-eviction": "Propagate evictions as UNLINK instead of DEL.",
    "lazyfree-lazy-expire": "Propagate expired keys as UNLINK instead of DEL.",
    "lazyfree-lazy-server-del": "Propagate keys that a command deletes as a side effect as UNLINK instead of DEL.",
    "lazyfree-lazy-user-del": "Propagate deletions by GETDEL and similar commands as UNLINK instead of DEL.",
    "lfu-decay-time": "Minutes after which an idle key's LFU counter drops by one. 0: no decay.",
    "lfu-log-factor": "The higher the value, the more accesses it takes to increase a key's LFU counter.",
    "list-max-listpack-size": "Size of a list's nodes: a number of elements, or -1 to -5 for 4, 8, 16, 32 or 64 KB.",
    "log-format": "Format of log lines: Redis's (`legacy`), `logfmt` or `json`.",
    "log-timestamp-format": "Format of log timestamps: Redis's (`legacy`), `iso8601`, or Unix time in `milliseconds`.",
    "logfile": "Path of the log file. Empty: standard output.",
    "loglevel": "Minimum severity of the lines that are logged.",
    "maint-notifications": (
        "Send maintenance notifications to the connections that request them from now on. Client libraries then "
        "reconnect and change their timeouts, which can lose pub/sub messages and interrupt blocking commands."
    ),
    "masterauth": "Password for authenticating to this node's primary.",
    "masteruser": (
        "User for authenticating to this node's primary and to the targets of slot migrations. Empty: the default user."
    ),
    "maxclients": "Maximum number of client connections.",
    "maxmemory": (
        "Memory limit for data and buffers. Above it, keys are evicted or writes "
        "are rejected, according to `maxmemory-policy`. 0: no limit."
    ),
    "maxmemory-clients": (
        "Memory limit for all clients together, in bytes or as a percentage of `maxmemory` (`5%`). Above it, the largest "
        "clients are disconnected. 0: no limit."
    ),
    "maxmemory-eviction-tenacity": (
        "How long one command may spend on eviction: half a millisecond at 10, longer above that, and without limit at 100."
    ),
    "maxmemory-policy": (
        "Which keys are evicted at the memory limit: least recently used (`lru`), least recently modified (`lrm`), least "
        "frequently used (`lfu`), `random`, or shortest TTL (`ttl`); among all keys (`allkeys`) or those with a TTL "
        "(`volatile`). `noeviction` rejects writes instead."
    ),
    "maxmemory-queries": (
        "Memory for all queries and cursors, in addition to `maxmemory`. 0 "
        "means a quarter of `maxmemory` but at least 128 MB, or 2 GB if that is unset."
    ),
    "maxmemory-samples": (
        "Number of keys sampled per eviction. The best candidate among them and earlier samples is evicted."
    ),
    "min-replicas-max-lag": "A replica counts for `min-replicas-to-write` if it has responded within this many seconds.",
    "sync-eligible": "In a cluster, replicate synchronously: a reply waits until the in-sync replicas have its data.",
    "target-sync-replicas": "How many replicas a primary keeps in its in-sync set. -1: all eligible ones. 0: off.",
    "min-sync-replicas": "Refuse writes with NOREPLICAS while the in-sync set has fewer replicas. Needs sync-eligible.",
    "min-replicas-to-write": "Reject writes while fewer replicas than this are healthy. 0: disabled.",
    "no-appendfsync-on-rewrite": "Behave as with `appendfsync no` during an RDB save or an AOF rewrite. It does not "
    "weaken `appendfsync always` on a node with `sync-eligible yes`.",
    "notify-keyspace-events": (
        "Keyspace notifications to publish: `K` and `E` select the channel types, followed by event classes such as `g`, "
        "`$` and `l`, or `A` for nearly all."
    ),
    "pidfile": "File that holds the process ID while the node runs.",
    "port": "TCP port for clients. 0: disabled.",
    "protected-mode": "Accept only clients on this machine while the default user has no password.",
    "proto-max-bulk-len": "Maximum size of a request argument and of a string value.",
    "rdb-version-check": (
        "What to do with payloads in an unknown, newer RDB version: reject them (`strict`) or read the known encodings "
        "(`relaxed`)."
    ),
    "rdbcompression": "Compress strings in RDB files and full syncs.",
    "repl-backlog-size": "Size of the replication backlog, which lets a reconnecting replica avoid a full sync.",
    "repl-backlog-ttl": "Seconds after which a primary without replicas frees its backlog. 0: never.",
    "repl-disable-tcp-nodelay": "Disable TCP_NODELAY on replica connections, for fewer packets but more latency.",
    "repl-diskless-load": (
        "How a replica that has data loads a full sync: through a file, directly into memory beside the old data "
        "(`swapdb`), or after flushing the old data (`flush-before-load` or `flushdb`)."
    ),
    "repl-diskless-sync": "Stream a full sync directly to replicas instead of through a file.",
    "repl-diskless-sync-delay": "Seconds that a full sync waits for more replicas to share it.",
    "repl-diskless-sync-max-replicas": (
        "Start a delayed full sync as soon as this many replicas are waiting. 0: always wait for the whole delay."
    ),
    "repl-ping-replica-period": (
        "Seconds between a primary's pings to its replicas. Use one value in a shard, because a replica allows for its own "
        "when it judges the age of its data."
    ),
    "repl-timeout": "Seconds of silence after which a primary or replica closes the replication link.",
    "replica-announce-ip": "Address that a replica reports to its primary. Empty: the address that it connects from.",
    "replica-announce-port": "Port that a replica reports to its primary. 0: the actual port.",
    "replica-announced": "Reported by INFO for Redis Sentinel; hashslot itself does not use it.",
    "replica-ignore-maxmemory": "A replica does not evict keys itself, and applies only its primary's evictions.",
    "replica-priority": "Reported by INFO for Redis Sentinel; hashslot itself does not use it.",
    "replica-read-only": "Reject writes from clients on a replica.",
    "replica-serve-stale-data": "Keep serving possibly stale data while a replica is disconnected from its primary.",
    "replicaof": "The primary to replicate. Not allowed in cluster mode.",
    "requirepass": (
        "Password of the default user, which clients use unless they authenticate as another user. Empty: no password."
    ),
    "save": "Save an RDB snapshot after the given seconds if at least the given number of changes were made. Empty: never.",
    "server_cpulist": "CPUs that the node may use, in the syntax of taskset: `0,2-7:2`.",
    "set-max-intset-entries": "A set of integers with more members does not use the intset encoding.",
    "set-max-listpack-entries": "A set with more members is stored as a hash table.",
    "set-max-listpack-value": "A set with a longer member is stored as a hash table.",
    "shutdown-on-sigint": "SHUTDOWN options to use on SIGINT.",
    "shutdown-on-sigterm": "SHUTDOWN options to use on SIGTERM.",
    "shutdown-timeout": "Maximum seconds that a shutdown waits for replicas to catch up.",
    "slot-migration-max-failover-repl-bytes": (
        "An atomic slot migration starts its handover once at most this many bytes remain to be sent. -1: immediately."
    ),
    "slowlog-log-slower-than": (
        "Execution time in microseconds from which SLOWLOG records a command. 0: all commands. -1: disabled."
    ),
    "slowlog-max-len": "Maximum number of entries in SLOWLOG.",
    "stop-writes-on-bgsave-error": "Reject writes after a failed RDB save, until a save succeeds.",
    "stream-idmp-duration": "Seconds for which a stream remembers an idempotent producer's message (XADD IDMP).",
    "stream-idmp-maxsize": "Maximum number of messages that a stream remembers per idempotent producer.",
    "stream-node-max-bytes": "Maximum size of a stream node in bytes. 0: the largest possible size.",
    "stream-node-max-entries": "Maximum number of entries in a stream node. 0: no limit.",
    "supervised": "Notify systemd when the node is ready and when it stops. `auto`: only if systemd has started it.",
    "syslog-enabled": "Also log to syslog.",
    "syslog-facility": "Facility of the syslog messages.",
    "syslog-ident": "Program name in the syslog messages.",
    "tcp-backlog": "Maximum number of connections that wait to be accepted.",
    "tcp-keepalive": "Seconds of silence after which TCP keepalive probes a connection. 0: disabled.",
    "timeout": "Seconds without input or output after which a client is disconnected. 0: never.",
    "tls-auth-clients": (
        "Whether clients must present a certificate (mTLS). `optional`: they may present one. Nodes on the cluster bus "
        "always must."
    ),
    "tls-auth-clients-user": (
        "Authenticate a client as the ACL user named by its certificate's common name (`CN`) or URI (`URI`), if that user "
        "exists."
    ),
    "tls-auto-reload-interval": "Seconds between checks for changed TLS files, which are then reloaded. 0: disabled.",
    "tls-ca-cert-dir": "Directory of trusted CA certificates, named by their hashes (`openssl rehash`).",
    "tls-ca-cert-file": "File of trusted CA certificates.",
    "tls-cert-file": (
        "This node's certificate, followed by any intermediate certificates. Setting the same path again reloads the file."
    ),
    "tls-ciphers": "Ciphers for TLS 1.2 and earlier, in OpenSSL's syntax. Empty: OpenSSL's default.",
    "tls-ciphersuites": "Cipher suites for TLS 1.3, separated by colons. Empty: OpenSSL's default.",
    "tls-client-cert-file": "Certificate for outgoing connections to other nodes, if it differs from `tls-cert-file`.",
    "tls-client-key-file": "Private key of `tls-client-cert-file`.",
    "tls-client-key-file-pass": "Passphrase of `tls-client-key-file`, if it is encrypted.",
    "tls-cluster": "Use TLS for the cluster bus and for MIGRATE. All nodes of a cluster must have the same value.",
    "tls-dh-params-file": "File of Diffie-Hellman parameters, for old clients.",
    "tls-key-file": "Private key of `tls-cert-file`.",
    "tls-key-file-pass": "Passphrase of `tls-key-file`, if it is encrypted.",
    "tls-port": "Port for TLS clients. 0: disabled. Add `port 0` to accept only TLS.",
    "tls-prefer-server-ciphers": "Choose the cipher by the server's order of preference instead of the client's.",
    "tls-protocols": "Enabled TLS versions. Empty: `TLSv1.2 TLSv1.3`.",
    "tls-replication": "Use TLS for connections to the primary and to the targets of atomic slot migrations.",
    "tls-session-caching": "Let clients resume TLS sessions, which shortens later handshakes.",
    "tracking-table-max-keys": (
        "Maximum number of keys that are tracked for client-side caching (CLIENT TRACKING). 0: no limit."
    ),
    "ts-chunk-size-bytes": "Default CHUNK_SIZE of time series.",
    "ts-duplicate-policy": "For time series without a DUPLICATE_POLICY.",
    "ts-ignore-max-time-diff": "Default interval of IGNORE.",
    "ts-ignore-max-val-diff": "Default difference of IGNORE.",
    "ts-retention-policy": "Default RETENTION of time series.",
    "unixsocket": "Path of a Unix socket to listen on in addition to TCP.",
    "unixsocketgroup": "Group that owns the Unix socket.",
    "unixsocketperm": "Permissions of the Unix socket. 0: the system's default.",
    "zset-max-listpack-entries": "A sorted set with more members is stored in an ordered index.",
    "zset-max-listpack-value": "A sorted set with a longer member is stored in an ordered index.",
}
"""Setting name -> what it does."""

_NO_EFFECT_BY_REASON = {
    "It tunes a part of Redis's module that hashslot does not have.": " ".join(each.name for each in TUNING_SETTINGS),
    "A query that cannot finish always fails, instead of returning a partial result.": "search-on-oom search-on-timeout",
    "Atomic migrations use Valkey's protocol and settings.": (
        "cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-max-archived-tasks "
        "cluster-slot-migration-sync-buffer-drain-timeout cluster-slot-migration-write-pause-timeout"
    ),
    "It only changes when SCAN and RANDOMKEY delete the expired keys that they skip.": "lazyexpire-nested-arbitrary-keys",
    "It applies only to the series of `ts-compaction-policy`.": "ts-encoding",
    "Cluster mode has only one database, so CONFIG GET reports 1.": "cluster-databases",
    "A full sync always uses a single connection.": (
        "dual-channel-replication-enabled repl-rdb-channel replica-full-sync-buffer-limit"
    ),
    "A node always exits if it cannot save nodes.conf.": "cluster-config-save-behavior",
    "A replica that cannot save always logs the error and continues.": "replica-ignore-disk-write-errors",
    "A replica's old data is always freed incrementally.": "replica-lazy-flush",
    "Commands that would fail in cluster mode are not counted.": "cluster-compatibility-sample-ratio",
    "Arrays have only one encoding.": "array-slice-size array-sparse-kmax array-sparse-kmin",
    "Bitmaps are always strings.": "bitmap-default-roaring",
    "Hashes do not share their field names.": (
        "hash-max-template-entries hash-min-template-entries hash-rdb-load-max-template-entries "
        "hash-rdb-load-min-template-entries hash-rdb-load-template-disassembly-threshold"
    ),
    "BACKUP is not supported; use `hashslot cluster backup`.": "backup-sealed-ttl backupdirname",
    "The replication stream is not compressed.": "repl-compression",
    "The time for which a command is off the CPU is not measured.": "off-cpu-tracking",
    "It applies only to `tls-alt-key-file`.": "tls-alt-key-file-pass",
    "It applies only to `hotkeys-top-k`.": "hotkeys-sampling-percentage hotkeys-window-seconds",
    "It tunes a part of Valkey's event loop that hashslot does not have.": "priority-preemptive-poll-interval-us",
    "Sockets are not marked.": "socket-mark-id",
    "Multipath TCP is not used.": "mptcp repl-mptcp",
    "A replica on which a command of its primary fails syncs again.": "propagation-error-behavior",
    "Obsolete AOF files are always deleted.": "aof-disable-auto-gc",
    "RDB checksums are always written and verified.": "rdbchecksum",
    "FLUSHALL and FLUSHDB always free memory incrementally after replying.": "lazyfree-lazy-user-flush",
    "Saves and AOF rewrites do not fork a child process.": (
        "aof_rewrite_cpulist bgsave_cpulist forkless-infrastructure-enabled forkless-policy"
    ),
    "Files are always written incrementally and fsynced at the end.": "aof-rewrite-incremental-fsync",
    "The files of a full sync are always deleted.": "rdb-del-sync-files",
    "The number of gossip entries per ping depends on the cluster's size.": "cluster-message-gossip-perc",
    "The ping interval is derived from `cluster-node-timeout`.": "cluster-ping-interval",
    "It labels Redis's crash reports, which hashslot does not write.": "debug-context",
    "It exists for Redis's own tests.": "key-load-delay rdb-key-save-delay use-exit-on-panic watchdog-period",
    "Lists are not compressed in memory.": "list-compress-depth",
    "Loading always yields to clients every few milliseconds.": "loading-process-events-interval-bytes",
    "jemalloc is not used.": "jemalloc-bg-thread",
    "Memory is always prefetched for up to 32 requests.": "prefetch-batch-max-size",
    "Saves do not fork, so transparent huge pages do not slow them down.": "disable-thp",
    "Payloads are always validated in full.": "sanitize-dump-payload",
    "No memory test is run after a crash.": "crash-memcheck-enabled",
    "Requests are parsed as they arrive.": "lookahead",
    "Replies of all sizes are written in the same way.": "min-string-size-avoid-copy-reply",
    "Hash seeds are always random.": "hash-seed",
    "RDB files are always fsynced incrementally.": "rdb-save-incremental-fsync",
    "Strings are always compared bytewise.": "locale-collate",
    "Hash tables are resized differently than in Redis.": "activerehashing",
    "The process title is not changed.": "proc-title-template set-proc-title",
    "The OOM score is not changed; set it where the node is started.": "oom-score-adj oom-score-adj-values",
    "Active expiry continues, within a limit, for as long as it finds many expired keys.": "active-expire-effort",
    "The AOF's base file always has the RDB format.": "aof-use-rdb-preamble",
    "Loadable modules are not supported.": "enable-module-command",
    "Scripts get only the documented Lua API.": "lua-enable-deprecated-api lua-enable-insecure-api",
    "hashslot does not issue these warnings.": "ignore-warnings",
    "Requests are served on one thread, and the fsync threads have no settings.": (
        "bio_cpulist events-per-io-thread io-threads-always-active io-threads-client-types io-threads-do-reads "
        "min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply-threaded"
    ),
    "Vector set searches always run one at a time.": "vset-force-single-threaded-execution",
    "hashslot has no I/O threads; run more nodes to use more CPUs.": "io-threads",
    "OpenSSL's defaults are used.": "tls-session-cache-size tls-session-cache-timeout",
    "RDMA is not supported.": "rdma-completion-vector rdma-rx-size",
    "RDMA is not supported; any value but 0 is rejected.": "rdma-port",
    "RDMA is not supported; any value is rejected.": "rdma-bind",
    "No logo is printed.": "always-show-logo",
    "DEBUG ASSERT is not implemented.": "enable-debug-assert",
    "Timers run ten times a second, or once a second on a quiet node.": "dynamic-hz",
    "Timers run ten times a second, or once a second on a quiet node. INFO reports the value.": "hz",
    "Up to 32 connections are always accepted at a time.": "max-new-connections-per-cycle max-new-tls-connections-per-cycle",
    "Values are never logged.": "hide-user-data-from-log",
    "Keys are defragmented automatically whenever that frees much memory.": (
        "active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us active-defrag-ignore-bytes "
        "active-defrag-max-scan-fields active-defrag-threshold-lower active-defrag-threshold-upper"
    ),
}
NO_EFFECT = {name: why for why, names in _NO_EFFECT_BY_REASON.items() for name in names.split()}
"""Setting name -> why it has no effect."""

UNSUPPORTED = {
    "cf-max-expansions": "The limit of 32 is fixed; reserve a larger filter",
    "cluster-replica-priority": "The replica with the most data is elected; exclude one with cluster-replica-no-failover",
    "hotkeys-top-k": "Hot keys are not tracked continuously; use HOTKEYS START",
    "key-memory-histograms": "INFO does not report the memory used by keys; use MEMORY USAGE for single keys",
    "maxclients-reserved": "No connections are reserved; raise maxclients",
    "maxmemory-scripts": "Cached scripts have no memory limit of their own; use SCRIPT FLUSH",
    "preload-file": "Only the node's own files are loaded; use `hashslot cluster restore`",
    "priority-subnets": "All clients have the same priority",
    "repl-throttling-enabled": "Writes are not slowed down for a replica; use min-replicas-to-write or sync-eligible",
    "search-_numeric-compress": "Numbers are never rounded",
    "search-ext-load": "Search extensions cannot be loaded",
    "search-max-aggregate-groups": "The limit of a million is fixed",
    "search-min-stem-len": "The length of 4 is fixed",
    "search-monitor-expiration": "Queries always skip expired data",
    "search-multi-text-slop": "The distance of 100 is fixed",
    "slowlog-entry-max-argc": "The limit of 32 arguments per SLOWLOG entry is fixed",
    "slowlog-entry-max-string-len": "The limit of 128 bytes per SLOWLOG argument is fixed",
    "stream-stats": "INFO has no statistics of streams; use XINFO for single keys",
    "tls-alt-cert-file": "A node has one server certificate; use tls-cert-file",
    "tls-alt-key-file": "A node has one server certificate; use tls-key-file",
    "tls-expected-peer-name": "The names in other nodes' certificates are not checked; give the cluster a CA of its own",
    "tls-groups": "The key exchange groups are OpenSSL's defaults; change them in its configuration file",
    "ts-compaction-policy": "Rules are not created automatically; use TS.CREATERULE",
}
"""Setting name -> what is unsupported, and any alternative."""
