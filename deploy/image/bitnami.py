"""Translates the variables of bitnami/redis-cluster into the arguments of redis-server. No I/O of its own.

Only the container with REDIS_CLUSTER_CREATOR knows the number of replicas, so these nodes cannot compute their topology as
HASHSLOT_MEMBERS do. As in Bitnami's image, they start empty, and that container creates the cluster.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from deploy.image.variables import ContainerConfigError, Variables
from hashslot.local.node_options import format_arguments

DATA_DIRECTORY = "/bitnami/redis/data"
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
    """Take Bitnami's `variables`. `is_file` returns whether a configuration file is mounted at a path.

    Raises: ContainerConfigError if a value is invalid, or a required one is missing.
    """
    directory = variables.take("REDIS_DATA_DIR", DATA_DIRECTORY)
    port = member_port = variables.take_number("REDIS_PORT_NUMBER", _DEFAULT_PORT)
    cluster = {"cluster-enabled": "yes", **_take_settings(variables, _CLUSTER_SETTINGS)}
    uses_tls = variables.take_flag("REDIS_TLS_ENABLED")
    if uses_tls:
        name = "REDIS_TLS_PORT_NUMBER" if variables.has("REDIS_TLS_PORT_NUMBER") else "REDIS_TLS_PORT"
        member_port = variables.take_number(name, _DEFAULT_PORT, minimum=1)
        port = 0 if port == member_port else port
        cluster |= {"tls-port": str(member_port), "tls-cluster": "yes", "tls-replication": "yes"}
    has_dynamic_ip = variables.take_flag("REDIS_CLUSTER_DYNAMIC_IPS", True)
    if not has_dynamic_ip:
        if not variables.has("REDIS_CLUSTER_ANNOUNCE_IP"):
            raise ContainerConfigError("REDIS_CLUSTER_DYNAMIC_IPS is no. Set REDIS_CLUSTER_ANNOUNCE_IP too.")
        cluster["cluster-announce-ip"] = variables.take("REDIS_CLUSTER_ANNOUNCE_IP")
    arguments = ["--include", _BASE_FILE] * is_file(_BASE_FILE) + ["--dir", directory, "--port", str(port)]
    if is_file(_MOUNTED_FILE):
        arguments += ["--include", _MOUNTED_FILE]
    else:
        arguments += format_arguments(_take_server_settings(variables, uses_tls))
        if is_file(overrides := variables.remaining.get("REDIS_OVERRIDES_FILE") or _OVERRIDES_FILE):
            arguments += ["--include", variables.take("REDIS_OVERRIDES_FILE", overrides)]
    arguments += [*format_arguments(cluster | _take_password(variables)), *variables.take("REDIS_EXTRA_FLAGS").split()]
    is_creator = variables.take_flag("REDIS_CLUSTER_CREATOR")
    replicas = variables.take_number("REDIS_CLUSTER_REPLICAS", 1) if is_creator else None
    members = _parse_nodes(variables.take("REDIS_NODES"), member_port)
    return BitnamiNode(members, member_port, Path(directory), arguments, has_dynamic_ip, replicas)


def _take_settings(variables: Variables, settings: Mapping[str, str]) -> dict[str, str]:
    """Take the `variables` that are keys of `settings`, and return the values of those that are set, by setting."""
    return {setting: value for name, setting in settings.items() if (value := variables.take(name))}


def _take_server_settings(variables: Variables, uses_tls: bool) -> dict[str, str]:
    """Take the `variables` that a mounted redis.conf would replace, and return their settings."""
    settings = {
        "bind": "* -::*" if variables.take_flag("REDIS_ALLOW_REMOTE_CONNECTIONS", True) else "127.0.0.1 -::1",
        "protected-mode": "no",
        "appendonly": "yes" if variables.take_flag("REDIS_AOF_ENABLED", True) else "no",
        **_take_settings(variables, {"REDIS_ACLFILE": "aclfile", **(_TLS_SETTINGS if uses_tls else {})}),
    }
    if policy := variables.take("REDIS_RDB_POLICY"):
        settings["save"] = policy.replace("#", " ")
    elif variables.take_flag("REDIS_RDB_POLICY_DISABLED"):
        settings["save"] = ""
    disabled = dict.fromkeys(variables.take("REDIS_DISABLE_COMMANDS").upper().replace(",", " ").split())
    return settings | {"rename-command": "\n".join(f'{name} ""' for name in disabled)}


def _take_password(variables: Variables) -> dict[str, str]:
    """Read REDIS_PASSWORD, take ALLOW_EMPTY_PASSWORD, and return the password's settings.

    Raises: ContainerConfigError if there is no password, and that has not been allowed.
    """
    password = variables.take("REDIS_PASSWORD") or variables.remaining.get("HASHSLOT_PASSWORD")
    if password:  # A later option or an ACL file can still override it, which redis-server then reports.
        variables.remaining["REDIS_PASSWORD"] = password
    if not variables.take_flag("ALLOW_EMPTY_PASSWORD") and not password:
        raise ContainerConfigError("REDIS_PASSWORD is empty. Set it, or set ALLOW_EMPTY_PASSWORD=yes to run without one.")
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
    """Return the IP address by entry of REDIS_NODES from `text`, the nodes.sh in which Bitnami's image keeps them."""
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
