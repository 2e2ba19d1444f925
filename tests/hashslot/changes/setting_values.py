"""A valid value other than the default for every setting."""

import random
from contextlib import suppress

from hashslot.node.settings.config import SETTINGS
from hashslot.node.settings.setting_types import AnySetting, Bool, Choice, Float, Int, MemorySize, SettingError

_CHOSEN_VALUES = {
    "availability-zone": "zone-9",
    "client-output-buffer-limit": "normal 1gb 1gb 60",
    "cluster-announce-human-nodename": "name",
    "cluster-internal-networks": "127.0.0.0/8",
    "debug-context": "context",
    "hash-seed": "seed",
    "ignore-warnings": "ARM64-COW-BUG",
    "io-threads-client-types": "normal",
    "latency-tracking-info-percentiles": "10 90",
    "locale-collate": "C",
    "maxclients": "500",  # A node lowers a value that exceeds its limit of open files.
    "notify-keyspace-events": "KEA",
    "oom-score-adj-values": "100 300 900",
    "priority-subnets": "127.0.0.0/8",
    "proc-title-template": "node {title}",
    "repl-diskless-sync-delay": "1",  # `scale` waits 30 seconds for a sync to begin.
    "search-ext-load": "extension.so",
    "search-friso-ini": "friso.ini",
    "shutdown-on-sigterm": "save",  # With appendonly no, nosave asks for the loss of keys.
    "syslog-ident": "ident",
    "tls-groups": "X25519",
    "ts-compaction-policy": "max:1m:1h",
    "ts-libmr-protocol": "GEARS",
    "unixsocketgroup": "0",
    **dict.fromkeys(("backupdirname", "preload-file", "tls-alt-cert-file", "tls-alt-key-file"), "other"),
    **dict.fromkeys(("tls-alt-key-file-pass", "tls-expected-peer-name"), "unused"),
    **dict.fromkeys(("server_cpulist", "bio_cpulist", "aof_rewrite_cpulist", "bgsave_cpulist"), "0-1023"),
}
_PORTS = (
    "port", "tls-port", "cluster-port", "cluster-announce-port", "cluster-announce-tls-port", "cluster-announce-bus-port",
    "cluster-announce-client-port", "cluster-announce-client-tls-port", "replica-announce-port",
)  # fmt: skip
TLS_VALUES = {
    "tls-auth-clients": "yes",
    "tls-ca-cert-dir": "{files}/authorities",
    "tls-ca-cert-file": "{files}/other/ca.crt",
    "tls-cert-file": "{files}/tls/renewed.crt",
    "tls-ciphers": "ECDHE+AESGCM",
    "tls-ciphersuites": "TLS_AES_256_GCM_SHA384",
    "tls-client-cert-file": "{files}/tls/renewed.crt",
    "tls-client-key-file": "{files}/tls/node.key",
    "tls-client-key-file-pass": "unused",
    "tls-cluster": "no",
    "tls-dh-params-file": "{files}/missing.pem",
    "tls-key-file": "{files}/other/node.key",
    "tls-key-file-pass": "unused",
    "tls-protocols": "TLSv1.3",
    "tls-replication": "no",
}
"""The delicate settings that matter only in a cluster with TLS."""
LOGIN_VALUES = {
    "aclfile": "{files}/users.acl",
    "masterauth": "other",
    "masteruser": "admin",
    "requirepass": "new",
    "user": "report on >report ~* +@read +ping",
}
"""The delicate settings that concern logins, including the directive `user`."""
DELICATE_VALUES = {
    **TLS_VALUES,
    **LOGIN_VALUES,
    **dict.fromkeys(_PORTS, "{port}"),
    **dict.fromkeys(("appenddirname", "appendfilename", "dbfilename", "cluster-config-file", "logfile"), "other"),
    **dict.fromkeys(("pidfile", "unixsocket", "launcher-secret-file"), "{files}/shared"),
    **dict.fromkeys(("dir", "rehearse-dir"), "{files}"),
    **dict.fromkeys(("bind", "cluster-announce-ip", "replica-announce-ip", "bind-source-addr"), "127.0.0.2"),
    **dict.fromkeys(("daemonize", "enable-rehearse-command", "rehearse-sentinel", "cluster-dynamic-addresses"), "yes"),
    **dict.fromkeys(("min-replicas-to-write", "min-sync-replicas", "target-sync-replicas"), "1"),
    "appendonly": "no",
    "cluster-announce-client-ipv4": "127.0.0.1",
    "cluster-announce-client-ipv6": "::1",
    "cluster-announce-hostname": "localhost",
    "cluster-bus-port-protected-mode": "yes",
    "cluster-enabled": "no",
    "cluster-preferred-endpoint-type": "hostname",
    "maxmemory": "1gb",
    "maxmemory-policy": "volatile-lru",
    "rdma-bind": "127.0.0.1",
    "redis-version": "7.2",
    "replicaof": "127.0.0.1 {port}",
    "save": "100 1",
    "supervised": "auto",
    "sync-eligible": "yes",
    "syslog-enabled": "no",  # The other value would write to the machine's log.
    "target": "elasticache",
    "valkey-version": "8.1",
}
"""The settings that change how nodes are found, trusted or stored. `{files}` and `{port}` belong to the test."""


def choose_ordinary_values(generator: random.Random) -> dict[str, str]:
    """Return a value for each setting that is not delicate. Raises: KeyError for a new text setting, which needs one."""
    return {setting.name: _choose_value(setting, generator) for setting in SETTINGS if setting.name not in DELICATE_VALUES}


def _choose_value(setting: AnySetting, generator: random.Random) -> str:
    if setting.name in _CHOSEN_VALUES:
        return _CHOSEN_VALUES[setting.name]
    if isinstance(setting, Bool):
        return setting.format(not setting.default)
    if isinstance(setting, Choice):
        return generator.choice([choice for choice in setting.choices if choice != setting.default])
    if isinstance(setting, Float):
        return str(setting.default / 2 or 0.5)
    if isinstance(setting, Int):
        return _choose_number(setting)
    raise KeyError(setting.name)


def _choose_number(setting: Int) -> str:
    """Return a number that `setting` accepts. A limit that is off by default gets a generous one."""
    generous = 1 << 30 if isinstance(setting, MemorySize) else 100
    for number in (setting.default * 2 if setting.default > 0 else generous, setting.default + 1, setting.default - 1):
        with suppress(SettingError):
            text = setting.format_bound(number)
            setting.parse([text], setting.default)
            return text
    return setting.format_bound(setting.high)
