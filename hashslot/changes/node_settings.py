"""Reads the settings and users of running nodes, and compares them with the cluster's stored options. Performs I/O."""

import re
from collections.abc import Collection

from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.admin.remote.memory_usage import query_memory
from hashslot.admin.remote.remote_cluster import RemoteCluster, reply_to_dict
from hashslot.changes.live_cluster import get_host_port
from hashslot.changes.setting_changes import SettingChange, list_changes
from hashslot.client.replies import parse_info_fields
from hashslot.formats.host_port import HostPort
from hashslot.local.errors import LaunchError
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import BY_NAME, SETTINGS, Config
from hashslot.node.settings.config_file import ConfigFileError

_IDENTITY_SUFFIXES = ("port", "human-nodename", "availability-zone")
"""The endings of the names of the settings that distinguish one node of a machine from the others."""


def build_node_config(setup: ClusterSetup, child: ChildNode) -> Config:
    """Return the settings with which `child` would start now. Raises: LaunchError if they are invalid."""
    try:
        return read_config(setup.build_node_arguments(child))
    except ConfigFileError as error:
        raise LaunchError(str(error).strip().splitlines()[-1]) from error


def fetch_changes(setup: ClusterSetup, remote: RemoteCluster, child: ChildNode) -> list[SettingChange]:
    """Return the settings of the running `child` that a restart would change. Raises: AdminError if it does not answer."""
    connection = remote.connection_to_address(get_host_port(child))
    running = reply_to_dict(connection.execute("CONFIG", "GET", *(setting.name for setting in SETTINGS)))
    return list_changes(running, build_node_config(setup, child))


def fetch_users(connection: AdminConnection) -> dict[bytes, list[bytes]]:
    """Return the rules of each ACL user of a node, by name."""
    lines = [line.split(b" ") for line in connection.execute("ACL", "LIST")]  # SETUSER joins the parts of a selector.
    return {name: rules for _, name, *rules in lines}


def require_settings(setup: ClusterSetup, remote: RemoteCluster, child: ChildNode, names: Collection[str]) -> None:
    """Raise AdminError unless `child` runs with the values that `setup` has for the settings `names`."""
    for change in fetch_changes(setup, remote, child):
        if change.name in names:
            raise AdminError(f"{child.name} has not taken the new {change.name}. See {child.log_path}")


def fetch_memory_floor(connection: AdminConnection, policy: str) -> int:
    """Estimate the memory that a node would still use after the `maxmemory-policy` `policy` has evicted all that it may."""
    used_bytes = query_memory(connection).used_bytes
    if policy == "noeviction":
        return used_bytes
    fields = parse_info_fields(connection.execute("INFO", "memory", "keyspace"))
    counts = [match for value in fields.values() if (match := re.match(r"keys=(\d+),expires=(\d+)", value))]
    keys = sum(int(match[1]) for match in counts)
    evictable = sum(int(match[2]) for match in counts) if policy.startswith("volatile") else keys
    data_bytes = max(0, used_bytes - int(fields["used_memory_startup"]))
    return used_bytes - data_bytes * evictable // max(keys, 1)


def copy_runtime_changes(setup: ClusterSetup, remote: RemoteCluster, model: ChildNode, address: HostPort) -> None:
    """Give the new node at `address` what CONFIG SET and ACL commands have changed on the member `model`.

    Clients would otherwise be refused there, or their writes be less safe.

    Raises: AdminError if the node refuses a change.
    """
    connection = remote.connection_to_address(address)
    for change in fetch_changes(setup, remote, model):
        setting = BY_NAME[change.name]
        is_fixed = setting.immutable or setting.protected or change.name in setup.required_storage
        if not is_fixed and not change.name.endswith(_IDENTITY_SUFFIXES):
            connection.execute("CONFIG", "SET", change.name, change.old)
    present = fetch_users(connection)
    users = fetch_users(remote.connection_to_address(get_host_port(model)))
    for name, rules in users.items():
        if present.get(name) != rules:
            connection.execute("ACL", "SETUSER", name, "reset", *rules)
    if deleted := present.keys() - users.keys():
        connection.execute("ACL", "DELUSER", *deleted)
