"""Translates the variables of bitnami/redis and bitnami/redis-cluster into the arguments of redis-server. No I/O of its own.

Those of Bitnami's Valkey images are the same, in another spelling (`Variables.spell`).

Only the container with REDIS_CLUSTER_CREATOR knows the number of replicas, so these nodes cannot compute their topology as
HASHSLOT_MEMBERS do. As in Bitnami's image, they start empty, and that container creates the cluster.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from deploy.image.mounts import BITNAMI_DIRECTORY, BITNAMI_VALKEY_DIRECTORY
from deploy.image.variables import ContainerConfigError, Variables
from hashslot.local.launching.node_options import format_arguments

_BASE_FILE = "/opt/bitnami/redis/etc/redis.conf"
"""A file that is mounted here applies before the variables."""
_MOUNTED_FILE = "/opt/bitnami/redis/mounted-etc/redis.conf"
"""A file that is mounted here replaces the variables for persistence, TLS, ACLs and disabled commands."""
_OVERRIDES_FILE = "/opt/bitnami/redis/mounted-etc/overrides.conf"
_DEFAULT_PORT = 6379
_CLUSTER_SETTINGS = {
    "REDIS_CLUSTER_ANNOUNCE_PORT": "cluster-announce-port",
    "REDIS_CLUSTER_ANNOUNCE_BUS_PORT": "cluster-announce-bus-port",
    "REDIS_CLUSTER_ANNOUNCE_HOSTNAME": "cluster-announce-hostname",
    "REDIS_CLUSTER_PREFERRED_ENDPOINT_TYPE": "cluster-preferred-endpoint-type",
}
_TLS_SETTINGS = {
    "REDIS_TLS_CERT_FILE": "tls-cert-file",
    "REDIS_TLS_KEY_FILE": "tls-key-file",
    "REDIS_TLS_KEY_FILE_PASS": "tls-key-file-pass",
    "REDIS_TLS_CA_FILE": "tls-ca-cert-file",
    "REDIS_TLS_CA_DIR": "tls-ca-cert-dir",
    "REDIS_TLS_DH_PARAMS_FILE": "tls-dh-params-file",
    "REDIS_TLS_AUTH_CLIENTS": "tls-auth-clients",
}
_REPLICATION_SETTINGS = {
    "REDIS_REPLICA_IP": "replica-announce-ip",
    "REDIS_REPLICA_PORT": "replica-announce-port",
    "REDIS_MASTER_USER": "masteruser",
    "REDIS_MASTER_PASSWORD": "masterauth",
}
_ADDRESS_MAP_ENTRY = re.compile(r'\["?([\w.:-]+)"?\]="([\d.]+)"')


@dataclass(frozen=True, slots=True)
class BitnamiNode:
    """The node that Bitnami's variables describe."""

    members: dict[str, tuple[str, int]]
    """The host and port of each entry of REDIS_NODES."""
    port: int
    """The port on which the other members reach this node."""
    directory: Path
    arguments: list[str]
    """The arguments of redis-server, without the addresses that are known only at run time."""
    has_dynamic_ip: bool
    replicas_to_create: int | None
    """The number of replicas per primary if this container creates the cluster, otherwise None."""


def read_bitnami_node(variables: Variables, is_file: Callable[[str], bool]) -> BitnamiNode:
    """Return the configuration of a cluster node from Bitnami's environment `variables`, consuming the ones that apply.

    `is_file` returns whether a configuration file is mounted at a path.

    Raises: ContainerConfigError if a value is invalid, or a required one is missing.
    """
    is_valkey = variables.spell("REDIS_NODES") != "REDIS_NODES"
    directory = variables.take("REDIS_DATA_DIR", str(BITNAMI_VALKEY_DIRECTORY if is_valkey else BITNAMI_DIRECTORY))
    port, tls_port = _take_ports(variables)
    member_port = tls_port or port
    cluster = {"cluster-enabled": "yes", **_take_settings(variables, _CLUSTER_SETTINGS)}
    if tls_port:
        cluster |= {"tls-port": str(member_port), "tls-cluster": "yes", "tls-replication": "yes"}
    has_dynamic_ip = variables.take_flag("REDIS_CLUSTER_DYNAMIC_IPS", True)
    if not has_dynamic_ip:
        if not variables.has("REDIS_CLUSTER_ANNOUNCE_IP"):
            raise ContainerConfigError("REDIS_CLUSTER_DYNAMIC_IPS is no. Set REDIS_CLUSTER_ANNOUNCE_IP too.")
        cluster["cluster-announce-ip"] = variables.take("REDIS_CLUSTER_ANNOUNCE_IP")
    is_creator = variables.take_flag("REDIS_CLUSTER_CREATOR")
    # A separate container that only creates the cluster may have the nodes' password in redis-cli's variable alone.
    password = _take_password(variables, fallback=variables.remaining.get("REDISCLI_AUTH", "") if is_creator else "")
    arguments = _take_base_arguments(variables, is_file, Path(directory), port, uses_tls=bool(tls_port), uses_aof=True)
    arguments += [*format_arguments(cluster | password), *variables.take("REDIS_EXTRA_FLAGS").split()]
    arguments += variables.take("VALKEY_EXTRA_FLAGS").split()
    replicas = variables.take_number("REDIS_CLUSTER_REPLICAS", 1) if is_creator else None
    members = _parse_nodes(variables.take("REDIS_NODES"), member_port)
    return BitnamiNode(members, member_port, Path(directory), arguments, has_dynamic_ip, replicas)


def read_bitnami_server(
    variables: Variables, is_file: Callable[[str], bool], directory: Path, *, uses_aof: bool, needs_password: bool
) -> list[str]:
    """Convert the environment `variables` of bitnami/redis into arguments for a redis-server with its data in `directory`.

    `is_file` returns whether a configuration file is mounted at a path. `uses_aof` is the default of REDIS_AOF_ENABLED. The
    variables that apply are consumed.

    Raises: ContainerConfigError if a value is invalid, or if `needs_password` and neither one nor its absence is declared.
    """
    port, tls_port = _take_ports(variables)
    settings = _take_password(variables, is_required=needs_password) | _take_replication(variables)
    if tls_port:
        settings |= {"tls-port": str(tls_port), "tls-replication": "yes"}
    arguments = _take_base_arguments(variables, is_file, directory, port, uses_tls=bool(tls_port), uses_aof=uses_aof)
    return [*arguments, *format_arguments(settings | {"daemonize": "no"}), *variables.take("REDIS_EXTRA_FLAGS").split()]


def _take_ports(variables: Variables) -> tuple[int, int]:
    """Consume Bitnami's port variables, and return the plain port and the TLS port. A port that is not used is 0."""
    port = variables.take_number("REDIS_PORT_NUMBER", _DEFAULT_PORT)
    if not variables.take_flag("REDIS_TLS_ENABLED"):
        return port, 0
    name = "REDIS_TLS_PORT_NUMBER" if variables.has("REDIS_TLS_PORT_NUMBER") else "REDIS_TLS_PORT"
    tls_port = variables.take_number(name, _DEFAULT_PORT, minimum=1)
    return 0 if port == tls_port else port, tls_port


def _take_base_arguments(
    variables: Variables, is_file: Callable[[str], bool], directory: Path, port: int, *, uses_tls: bool, uses_aof: bool
) -> list[str]:
    """Return the redis-server arguments that set `directory` and `port` and include Bitnami's configuration files.

    Unless the user has mounted a complete redis.conf, they also hold the general settings from `variables`, followed by any
    file of overrides.
    """
    arguments = ["--include", _BASE_FILE] if is_file(_BASE_FILE) else []
    arguments += ["--dir", str(directory), "--port", str(port)]
    if is_file(_MOUNTED_FILE):
        return [*arguments, "--include", _MOUNTED_FILE]
    arguments += format_arguments(_take_server_settings(variables, uses_tls, uses_aof))
    if is_file(overrides := variables.remaining.get(variables.spell("REDIS_OVERRIDES_FILE")) or _OVERRIDES_FILE):
        arguments += ["--include", variables.take("REDIS_OVERRIDES_FILE", overrides)]
    return arguments


def _take_replication(variables: Variables) -> dict[str, str]:
    """Consume REDIS_REPLICATION_MODE and its related variables, and return the equivalent settings, such as `replicaof`.

    Raises: ContainerConfigError if the mode is unknown, or a replica has no primary.
    """
    mode = variables.take("REDIS_REPLICATION_MODE")
    if not mode:
        return {}
    if mode not in ("master", "primary", "slave", "replica"):
        raise ContainerConfigError(f"REDIS_REPLICATION_MODE: {mode!r} is neither master nor replica")
    settings = _take_settings(variables, _REPLICATION_SETTINGS)
    if mode in ("slave", "replica"):
        if not (host := variables.take("REDIS_MASTER_HOST")):
            raise ContainerConfigError(f"REDIS_REPLICATION_MODE is {mode}. Set REDIS_MASTER_HOST too.")
        settings["replicaof"] = f"{host} {variables.take_number('REDIS_MASTER_PORT_NUMBER', _DEFAULT_PORT, minimum=1)}"
    return settings


def _take_settings(variables: Variables, settings: Mapping[str, str]) -> dict[str, str]:
    """Consume environment variables, and return the values of the non-empty ones by setting name.

    `settings` maps each variable's name to the name of its redis.conf setting.
    """
    return {setting: value for name, setting in settings.items() if (value := variables.take(name))}


def _take_server_settings(variables: Variables, uses_tls: bool, uses_aof: bool) -> dict[str, str]:
    """Consume Bitnami's variables for binding, persistence, ACLs, TLS and disabled commands, and return their settings.

    These are the variables that a mounted redis.conf would replace.
    """
    settings = {
        "bind": "* -::*" if variables.take_flag("REDIS_ALLOW_REMOTE_CONNECTIONS", True) else "127.0.0.1 -::1",
        "protected-mode": "no",
        "appendonly": "yes" if variables.take_flag("REDIS_AOF_ENABLED", uses_aof) else "no",
        **_take_settings(variables, {"REDIS_ACLFILE": "aclfile", **(_TLS_SETTINGS if uses_tls else {})}),
    }
    if policy := variables.take("REDIS_RDB_POLICY"):
        settings["save"] = policy.replace("#", " ")
    elif variables.take_flag("REDIS_RDB_POLICY_DISABLED"):
        settings["save"] = ""
    disabled = dict.fromkeys(variables.take("REDIS_DISABLE_COMMANDS").upper().replace(",", " ").split())
    return settings | {"rename-command": "\n".join(f'{name} ""' for name in disabled)}


def _take_password(variables: Variables, *, fallback: str = "", is_required: bool = True) -> dict[str, str]:
    """Return the settings `requirepass` and `masterauth` for REDIS_PASSWORD, or no settings if there is no password.

    Without REDIS_PASSWORD, HASHSLOT_PASSWORD is used. Without either, `fallback` is used unless ALLOW_EMPTY_PASSWORD is on.

    Raises: ContainerConfigError if a password `is_required`, and there is none, no `fallback` and no permission to omit it.
    """
    allows_empty = variables.take_flag("ALLOW_EMPTY_PASSWORD")
    name = variables.spell("REDIS_PASSWORD")
    is_declared = name in variables.remaining or variables.has(name)
    password = variables.take(name) or variables.remaining.get("HASHSLOT_PASSWORD", "")
    if not password and not allows_empty:
        password = fallback
    if password or (is_declared and not allows_empty):  # redis-server reports it if it is overridden or empty.
        variables.remaining[name] = password
    if is_required and not allows_empty and not password:
        raise ContainerConfigError(
            "REDIS_PASSWORD is empty. Set it or VALKEY_PASSWORD, or ALLOW_EMPTY_PASSWORD=yes to run without one."
        )
    return {"requirepass": password, "masterauth": password} if password else {}


def _parse_nodes(text: str, default_port: int) -> dict[str, tuple[str, int]]:
    """Return the host and port of each `host[:port]` in the list `text`.

    Raises: ContainerConfigError if an entry is malformed, or there is none.
    """
    members = {}
    for entry in re.findall(r"[^\s,;]+", text):
        match = re.fullmatch(r"([\w.-]+)(?::(\d{1,5}))?", entry, re.ASCII)
        if match is None:
            raise ContainerConfigError(f"REDIS_NODES: {entry!r} is not host or host:port")
        members[entry] = match[1], int(match[2] or default_port)
    if not members:
        raise ContainerConfigError("REDIS_NODES is empty. Set it to the host names of all nodes.")
    return members


def parse_address_map(text: str) -> dict[str, str]:
    """Parse the `text` of Bitnami's nodes.sh into a dict that maps each entry of REDIS_NODES to its IP address."""
    return dict(_ADDRESS_MAP_ENTRY.findall(text))


def format_address_map(addresses: Mapping[str, str]) -> str:
    """Return the nodes.sh for `addresses`, so that Bitnami's image can use the volume again."""
    return "declare -A host_2_ip_array=(" + "".join(f'["{entry}"]="{ip}" ' for entry, ip in addresses.items()) + ")\n"


def replace_addresses(nodes_conf: str, before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Return `nodes_conf` with each entry's IP address in `before` replaced by its address in `after`.

    All are replaced at once, because containers often swap addresses.
    """
    new_ips = {ip: after[entry] for entry, ip in before.items() if entry in after}
    return re.sub(r"(?m)^(\w+ )([\d.]+):", lambda line: f"{line[1]}{new_ips.get(line[2], line[2])}:", nodes_conf)
