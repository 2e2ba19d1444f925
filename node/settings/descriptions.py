"""The support level and description of every setting. Each setting is in exactly one of three tables.

- `SUPPORTED`: it works as in Redis or Valkey.
- `NO_EFFECT`: hashslot has nothing that it could change. It is accepted and shown by CONFIG GET, and a non-default
  value is logged at startup.
- `UNSUPPORTED`: it asks for a safeguard, limit or stored data that hashslot lacks and that a user may rely on. Any
  value but the default stops startup, and CONFIG SET rejects it.

When you implement a setting, move it to `SUPPORTED`. `docs/settings.md` and `--help-settings` are generated from these
tables.
"""

from __future__ import annotations

SUPPORTED = {
    "acl-pubsub-default": "Whether a new user may use all channels, or none before a rule says so.",
    "aclfile": "File with all users, one a line, in place of `user` lines. ACL LOAD reads it again, ACL SAVE writes it.",
    "acllog-max-len": "How many entries ACL LOG keeps.",
    "aof-load-truncated": (
        "When the append-only file ends in the middle of a request, cut that off and start. `no`: do not start."
    ),
    "aof-timestamp-enabled": "Note the time in the append-only file, each second in which there are writes.",
    "appenddirname": "Folder in `dir` for the append-only file.",
    "appendfilename": "With what the names of its files begin.",
    "appendfsync": (
        "When the disk has what was written. always: before it is acknowledged. everysec: within two seconds. no: when the "
        "system sees fit."
    ),
    "appendonly": "Keep each write in the append-only file, so that none is lost when the process ends, however it ends.",
    "auto-aof-rewrite-min-size": "An append-only file that is smaller is not rewritten by itself.",
    "auto-aof-rewrite-percentage": "Rewrite it when it has grown by so much since the last time. 0: never.",
    "availability-zone": "Where this node runs: INFO tells clients, which may choose a replica nearby.",
    "bind": "Addresses to listen on. A `-` in front: never mind if this machine does not have it.",
    "bind-source-addr": "Address from which this node connects to others.",
    "busy-reply-threshold": "Milliseconds after which others are told that a script runs, and may end it.",
    "client-gather-us": (
        "Microseconds for which the native engine on Linux waits for more requests while many clients take turns. 0: never."
    ),
    "client-output-buffer-limit": (
        "A client is closed when more bytes than the hard limit wait for it, or more than the soft limit for so many "
        "seconds. Classes: normal, replica, pubsub. 0: no limit."
    ),
    "client-query-buffer-limit": "A client is closed when so many bytes of its requests wait here.",
    "cluster-allow-pubsubshard-when-down": "Serve shard channels while the cluster is down.",
    "cluster-allow-reads-when-down": "Serve reads while the cluster is down.",
    "cluster-allow-replica-migration": (
        "A replica may move to a primary that has none left, and a primary that has lost its last slot becomes a replica "
        "of the one that got it."
    ),
    "cluster-announce-bus-port": "Bus port that other nodes are told. 0: the real one.",
    "cluster-announce-client-ipv4": "IPv4 address that clients are told, if it is not the one that nodes use.",
    "cluster-announce-client-ipv6": "IPv6 address that clients are told, if it is not the one that nodes use.",
    "cluster-announce-client-port": "Port that clients are told, if it is not the one that nodes use.",
    "cluster-announce-client-tls-port": "TLS port that clients are told, if it is not the one that nodes use.",
    "cluster-announce-hostname": "Hostname that clients and other nodes are told.",
    "cluster-announce-human-nodename": "Name of this node in log lines and tools.",
    "cluster-announce-ip": "Address that other nodes and clients are told. Empty: the one to which other nodes connect.",
    "cluster-announce-port": "Client port that is told. 0: the real one.",
    "cluster-announce-tls-port": "TLS port that is told. 0: the real one.",
    "cluster-blacklist-ttl": "Seconds for which a node stays out after CLUSTER FORGET.",
    "cluster-bus-port-protected-mode": ("Run as a node of a cluster only if `tls-cluster` lets nobody else on its bus."),
    "cluster-config-file": "File in `dir` in which this node keeps the cluster's state. It writes it itself.",
    "cluster-enabled": "Be a node of a cluster.",
    "cluster-internal-networks": (
        "Clients from these networks are told the nodes' own addresses and ports, not those announced for clients. `!` "
        "takes one out."
    ),
    "cluster-link-sendbuf-limit": "A bus connection is closed when more bytes wait on it. 0: no limit.",
    "cluster-manual-failover-timeout": (
        "Milliseconds that a CLUSTER FAILOVER may take. Writes wait for twice as long at most."
    ),
    "cluster-migration-barrier": "A replica leaves for another primary only if so many working ones stay with its own.",
    "cluster-node-timeout": (
        "Milliseconds without an answer after which a node is taken for dead. Failovers take a little longer than this."
    ),
    "cluster-port": "Port of the cluster bus. 0: the client port plus 10000.",
    "cluster-preferred-endpoint-type": (
        "How redirects name a node: by address, by hostname, or not at all, which means the host that the client is "
        "connected to."
    ),
    "cluster-replica-no-failover": "This replica never takes over by itself. CLUSTER FAILOVER still works.",
    "cluster-replica-validity-factor": (
        "A replica that has not heard from its primary for so many node timeouts does not take over. 0: it may, however "
        "old its data is; without any data of its shard it never does."
    ),
    "cluster-require-full-coverage": "Serve no slot while any slot has no working owner.",
    "cluster-slot-migration-log-max-len": (
        "How many moves of whole slots that have ended CLUSTER GETSLOTMIGRATIONS remembers."
    ),
    "cluster-slot-stats-enabled": "Count processor time and traffic for each slot.",
    "commandlog-large-reply-max-len": "How many large replies COMMANDLOG remembers.",
    "commandlog-large-request-max-len": "How many large requests COMMANDLOG remembers.",
    "commandlog-reply-larger-than": "COMMANDLOG remembers requests with a reply of so many bytes. -1: none.",
    "commandlog-request-larger-than": "COMMANDLOG remembers requests of so many bytes. -1: none.",
    "crash-log-enabled": "When the process crashes, the log gets what each of its threads was doing.",
    "daemonize": "Run in the background.",
    "databases": "Number of databases. A cluster has one.",
    "dbfilename": "Name of the RDB file in `dir`.",
    "dir": "Working directory: data, nodes.conf and relative names of log files.",
    "dump-payload-format": "For whom DUMP writes a hash with fields that expire: Valkey 9, or Redis from 7.4 on.",
    "enable-debug-command": "Who may use DEBUG: nobody, everybody, or clients of this machine.",
    "enable-protected-configs": (
        "Who may change protected settings by CONFIG SET: nobody, everybody, or clients of this machine."
    ),
    "enable-rehearse-command": "Tests of applications may have failures of this node on request (docs/testing.md).",
    "foreign-replicas-have-modules": (
        "Real servers that follow this node know JSON, arrays, vector sets and the probabilistic types."
    ),
    "hash-max-listpack-entries": "A hash with more fields is kept as a table, which is faster and larger.",
    "hash-max-listpack-value": "A hash with a longer name or value is kept as a table.",
    "hll-sparse-max-bytes": "A HyperLogLog that would be longer in its sparse form takes the dense one.",
    "import-mode": (
        "While keys come from another server: none expires or is evicted here, and connections that have said CLIENT "
        "IMPORT-SOURCE ON see those whose time is over."
    ),
    "latency-monitor-threshold": "LATENCY tells what has held the node up for so many milliseconds. 0: nothing is noted.",
    "latency-tracking": "Count how long the calls of each command take, for LATENCY HISTOGRAM and INFO latencystats.",
    "latency-tracking-info-percentiles": "Which percentiles INFO latencystats tells.",
    "lazyfree-lazy-expire": "Replicas are told UNLINK, not DEL, of keys that expire.",
    "lazyfree-lazy-server-del": "Replicas are told UNLINK, not DEL, of keys that a command removes besides its work.",
    "lazyfree-lazy-user-del": "Replicas are told UNLINK, not DEL, of keys that GETDEL and its like remove.",
    "lfu-decay-time": "Minutes after which an unused key's frequency drops by one. 0: it does not.",
    "lfu-log-factor": "The greater, the more uses a key needs for its frequency to grow.",
    "list-max-listpack-size": "Size of a list's nodes: so many elements, or with -1 to -5 4, 8, 16, 32 or 64 KB.",
    "log-format": "How log lines are written: as in Redis (legacy), as logfmt, or as JSON.",
    "log-timestamp-format": "How they tell the time: as in Redis (legacy), by ISO 8601, or in milliseconds since 1970.",
    "logfile": "File for the log. Empty: standard output.",
    "loglevel": "The least important lines that are logged.",
    "masterauth": "Password for this node's primary.",
    "masteruser": "User as which this node logs in to its primary, and to nodes that slots move to. Empty: the default one.",
    "maxclients": "More connections than this are refused.",
    "lazyfree-lazy-eviction": "Replicas are told UNLINK, not DEL, of keys that are evicted.",
    "maxmemory": (
        "Bytes that the process may take, all of it: docs/memory.md tells what is counted. Above it keys are evicted, or "
        "writes refused, as `maxmemory-policy` says. 0: no limit."
    ),
    "maxmemory-clients": (
        "Bytes that all clients may take together, or a share of `maxmemory` (`5%`). Above it the largest are closed. 0: no "
        "limit."
    ),
    "maxmemory-eviction-tenacity": (
        "How long one request may be busy evicting: half a millisecond at 10, more above it, without a bound at 100."
    ),
    "maxmemory-policy": (
        "Which keys go when memory is full: the ones used longest ago (lru), changed longest ago (lrm), used least often "
        "(lfu), any (random), or those that expire first (ttl); among all, or those with a deadline (volatile). noeviction: "
        "none, and writes are refused."
    ),
    "maxmemory-samples": "Of so many keys, and the worst met before, the one that goes first is evicted.",
    "min-replicas-max-lag": "A replica counts for `min-replicas-to-write` if it was heard from in the last so many seconds.",
    "min-replicas-to-write": "Refuse writes while fewer replicas are well. 0: never.",
    "no-appendfsync-on-rewrite": "While data is saved or the append-only file rewritten, sync as with `appendfsync no`.",
    "notify-keyspace-events": (
        "Events that are published: `K` and `E` for the two kinds of channels, then classes such as `g`, `$` and `l`, or "
        "`A` for nearly all."
    ),
    "pidfile": "File that holds the process's number while it runs.",
    "port": "Port for clients. 0: none.",
    "protected-mode": "While the default user needs no password, serve only clients of this machine.",
    "proto-max-bulk-len": "Longest argument of a request, and longest string.",
    "rdbcompression": "Compress strings in RDB files and full syncs.",
    "repl-backlog-size": "Bytes of the stream that are kept, so that a replica that was away needs no full sync.",
    "repl-backlog-ttl": "Seconds after which a primary without replicas drops what it keeps for them. 0: never.",
    "repl-disable-tcp-nodelay": "Let the system gather small packets to replicas: fewer packets, more delay.",
    "repl-diskless-load": (
        "How a replica that has data takes a full sync: through a file, straight into memory beside the old data "
        "(swapdb), or in place of it (flush-before-load)."
    ),
    "repl-diskless-sync": "Send a full sync straight to replicas, not through a file.",
    "repl-diskless-sync-delay": "Seconds for which a full sync waits for more replicas to share it.",
    "repl-diskless-sync-max-replicas": (
        "A full sync waits no longer once so many replicas share it. 0: it waits all the time."
    ),
    "repl-ping-replica-period": "Seconds between a primary's pings to its replicas.",
    "repl-timeout": "Seconds of silence after which primary and replica give up their connection.",
    "replica-announce-ip": "Address that a replica tells its primary. Empty: the one it connects from.",
    "replica-announce-port": "Port that a replica tells its primary. 0: the real one.",
    "replica-announced": "Shown by INFO, for Sentinel.",
    "replica-ignore-maxmemory": "A replica evicts no keys of its own, but those of which its primary says so.",
    "replica-priority": "Shown by INFO, for Sentinel.",
    "replica-read-only": "Refuse clients' writes on a replica.",
    "replica-serve-stale-data": "A replica without its primary goes on serving what it has.",
    "rdb-version-check": (
        "Payloads of servers whose format is newer than all that are known: refuse them (strict), or read what is known "
        "in them (relaxed)."
    ),
    "replicaof": "The primary to follow. Not in a cluster.",
    "requirepass": "Password of the default user, which clients are that name no other. Empty: none.",
    "save": "Save after so many seconds if there were so many changes. Empty: never.",
    "server_cpulist": "Processors that the node may use, as taskset takes them: `0,2-7:2`.",
    "set-max-intset-entries": "A set of integers with more members is kept in another form.",
    "set-max-listpack-entries": "A set with more members is kept as a table.",
    "set-max-listpack-value": "A set with a longer member is kept as a table.",
    "shutdown-on-sigint": "What SIGINT does, in the words of SHUTDOWN.",
    "shutdown-on-sigterm": "What SIGTERM does, in the words of SHUTDOWN.",
    "shutdown-timeout": "Seconds for which a shutdown waits until replicas have everything.",
    "slot-migration-max-failover-repl-bytes": (
        "Whole slots are handed over once no more bytes than this wait to be sent. -1: at once."
    ),
    "slowlog-log-slower-than": "SLOWLOG remembers requests that took so many microseconds. 0: all, -1: none.",
    "slowlog-max-len": "How many of them.",
    "stop-writes-on-bgsave-error": "Refuse writes after a save has failed, until one succeeds.",
    "stream-idmp-duration": "Seconds for which a stream remembers a message whose producer gives its name (XADD IDMP).",
    "stream-idmp-maxsize": "Messages of each such producer that a stream remembers.",
    "stream-node-max-bytes": "Size of a stream's nodes in bytes. 0: as large as they can be.",
    "stream-node-max-entries": "Entries in a stream's node. 0: no limit.",
    "supervised": "Tell systemd when the node is ready and when it ends. `auto`: if systemd has started it.",
    "syslog-enabled": "Log to the system's log, too.",
    "syslog-facility": "As what.",
    "syslog-ident": "Under which name.",
    "tcp-backlog": "Connections that may wait to be accepted.",
    "tcp-keepalive": "Seconds after which a silent connection is probed. 0: never.",
    "timeout": "Seconds after which an idle client is closed. 0: never.",
    "tls-auth-clients": (
        "Whether clients need a certificate of their own. optional: they may have one. Nodes always need one on the bus."
    ),
    "tls-auth-clients-user": (
        "A client is the user whom its certificate names, in its common name (CN) or a URI (URI), if there is such a user."
    ),
    "tls-auto-reload-interval": "Seconds after which to look for new files of TLS, and take them. 0: never.",
    "tls-ca-cert-dir": "Folder of such certificates, under their hashes (`openssl rehash`).",
    "tls-ca-cert-file": "Certificates of those whose signature this node trusts.",
    "tls-cert-file": (
        "This node's certificate, with those between it and the authority behind it. Setting the same name again reads the "
        "file again."
    ),
    "tls-ciphers": "Ciphers up to TLS 1.2, as OpenSSL lists them. Empty: OpenSSL's choice.",
    "tls-ciphersuites": "Ciphers of TLS 1.3, where Python is 3.15 or later. Empty: OpenSSL's choice.",
    "tls-client-cert-file": "Certificate to show to other nodes, if it is not that of `tls-cert-file`.",
    "tls-client-key-file": "Its key.",
    "tls-client-key-file-pass": "What opens that key.",
    "tls-cluster": "Talk TLS on the bus, and where MIGRATE sends keys. All nodes of a cluster have to say the same.",
    "tls-dh-params-file": "Parameters of Diffie-Hellman, for old clients.",
    "tls-key-file": "The key of `tls-cert-file`.",
    "tls-key-file-pass": "What opens that key, if it is encrypted.",
    "tls-port": "Port for clients that talk TLS. 0: none. `port 0` leaves it as the only one.",
    "tls-prefer-server-ciphers": "Of the ciphers that both sides know, take the first in this node's order.",
    "tls-protocols": "Versions of TLS: `TLSv1.2 TLSv1.3` unless set.",
    "tls-replication": "Talk TLS to the primary, and to the target of slots that move as a whole.",
    "tls-session-caching": "Whether clients may resume a session, which spares them half of the next handshake.",
    "tracking-table-max-keys": "For so many keys it is remembered which clients cache them (CLIENT TRACKING). 0: no limit.",
    "unixsocket": "Path of a Unix socket to listen on as well.",
    "unixsocketgroup": "Group of that socket.",
    "unixsocketperm": "Permissions of that socket. 0: the system's.",
    "zset-max-listpack-entries": "A sorted set with more members is kept in an index.",
    "zset-max-listpack-value": "A sorted set with a longer member is kept in an index.",
}
"""Setting name -> what it does."""

_NO_EFFECT_BY_REASON = {
    "A cluster has one database.": "cluster-databases",
    "A full sync takes one connection.": (
        "dual-channel-replication-enabled repl-rdb-channel replica-full-sync-buffer-limit"
    ),
    "A node always gives Redis's name and version.": "extended-redis-compatibility",
    "A node that can not save what it knows of the cluster ends.": "cluster-config-save-behavior",
    "A replica goes on when it can not save, and logs it.": "replica-ignore-disk-write-errors",
    "A replica's old data is always freed little by little.": "replica-lazy-flush",
    "Commands that a cluster could not run are not counted.": "cluster-compatibility-sample-ratio",
    "An array has one form, whatever is in it.": "array-slice-size array-sparse-kmax array-sparse-kmin",
    "Connections are not marked.": "socket-mark-id",
    "Connections take one path.": "mptcp repl-mptcp",
    "Errors in the replication stream are logged.": "propagation-error-behavior",
    "Files that the append-only file no longer needs are always removed.": "aof-disable-auto-gc",
    "Files always have a checksum, and it is checked.": "rdbchecksum",
    "FLUSHALL and FLUSHDB always free memory little by little, behind the reply.": "lazyfree-lazy-user-flush",
    "Files are saved without a process of their own.": "aof_rewrite_cpulist bgsave_cpulist",
    "Files are written little by little, and synced at the end.": "aof-rewrite-incremental-fsync",
    "Files of a full sync are always removed.": "rdb-del-sync-files",
    "How many members a ping names follows from the size of the cluster.": "cluster-message-gossip-perc",
    "How often nodes are pinged follows from `cluster-node-timeout`.": "cluster-ping-interval",
    "It is a mark for crash reports, of which there are none.": "debug-context",
    "It is for Redis's own tests.": "key-load-delay rdb-key-save-delay use-exit-on-panic watchdog-period",
    "Lists are not compressed in memory.": "list-compress-depth",
    "Loading lets others in every few milliseconds.": "loading-process-events-interval-bytes",
    "No memory comes from jemalloc.": "jemalloc-bg-thread",
    "Memory is fetched ahead for up to 32 requests.": "prefetch-batch-max-size",
    "No process is forked to save, which is what huge pages would slow down.": "disable-thp",
    "Payloads are always checked in full.": "sanitize-dump-payload",
    "A crash is not searched for bad memory.": "crash-memcheck-enabled",
    "Requests are read as they come.": "lookahead",
    "Replies are written one way.": "min-string-size-avoid-copy-reply",
    "Seeds are drawn.": "hash-seed",
    "Snapshots are always synced little by little.": "rdb-save-incremental-fsync",
    "Strings are compared by their bytes.": "locale-collate",
    "Tables have other ways to grow.": "activerehashing",
    "The process keeps its command line.": "proc-title-template set-proc-title",
    "The score is the system's: set it where the node is started.": "oom-score-adj oom-score-adj-values",
    "The search for expired keys goes on while it finds many, within a bound.": "active-expire-effort",
    "The append-only file always begins with an RDB file.": "aof-use-rdb-preamble",
    "There are no modules to load.": "enable-module-command",
    "Scripts have the functions that are documented.": "lua-enable-deprecated-api lua-enable-insecure-api",
    "There are no such warnings.": "ignore-warnings",
    "There are no threads.": (
        "bio_cpulist events-per-io-thread io-threads-always-active io-threads-do-reads min-io-threads-avoid-copy-reply "
        "min-string-size-avoid-copy-reply-threaded"
    ),
    "Searches in vector sets run one after the other.": "vset-force-single-threaded-execution",
    "There are no threads: more nodes use more processors.": "io-threads",
    "It is OpenSSL's own.": "tls-session-cache-size tls-session-cache-timeout",
    "There is no RDMA.": "rdma-completion-vector rdma-rx-size",
    "There is no RDMA; any value but 0 is refused.": "rdma-port",
    "There is no RDMA; any value is refused.": "rdma-bind",
    "There is no logo.": "always-show-logo",
    "There is no such command.": "enable-debug-assert",
    "Timers run ten times a second.": "dynamic-hz",
    "Timers run ten times a second. INFO shows it.": "hz",
    "Up to 32 connections are accepted at a time.": "max-new-connections-per-cycle max-new-tls-connections-per-cycle",
    "Values are not logged.": "hide-user-data-from-log",
    "Keys are moved together in memory whenever that frees much of it.": (
        "active-defrag-cycle-max active-defrag-cycle-min active-defrag-cycle-us active-defrag-ignore-bytes "
        "active-defrag-max-scan-fields active-defrag-threshold-lower active-defrag-threshold-upper activedefrag"
    ),
}
NO_EFFECT = {name: why for why, names in _NO_EFFECT_BY_REASON.items() for name in names.split()}
"""Setting name -> why it has no effect."""

UNSUPPORTED = {
    "aof-load-corrupt-tail-max-size": "A damaged append-only file is not cut off but where a request is incomplete",
    "key-memory-histograms": "INFO does not tell how much memory keys take; MEMORY USAGE does, of each",
    "slowlog-entry-max-argc": "SLOWLOG keeps up to 32 arguments of a request",
    "slowlog-entry-max-string-len": "SLOWLOG keeps up to 128 bytes of an argument",
}
"""Setting name -> what is unsupported, and any alternative."""
