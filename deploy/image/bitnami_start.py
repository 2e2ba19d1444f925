"""Starts a node of REDIS_NODES: its addresses, and the creation of its cluster. Performs I/O: DNS, files and connections."""

import ipaddress
import os
import traceback
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

from deploy import healthcheck
from deploy.image import network
from deploy.image.bitnami import BitnamiNode, format_address_map, parse_address_map, replace_addresses
from deploy.image.health_target import write_target
from deploy.image.members import has_nodes_conf
from deploy.image.variables import warn
from hashslot.client.options import ConnectOptions
from hashslot.client.waiting import Deadline, poll
from hashslot.cluster.startup.rebuilding import MemberReport, NodeOrigin, judge_origin
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.base.files import write_atomically

_ADDRESS_MAP_FILE = "nodes.sh"
_PENDING_FILE = "cluster-creation.pending"
"""Exists from the creator's first start until the cluster does, so that an interrupted creation is resumed."""
_RETRY_INTERVAL_S = 0.25
_SURVEY_INTERVAL_S = 1.0
_JOIN_SURVEYS = 10
"""For how many surveys a node that has met another may lag behind a complete cluster."""
_REPORT_INTERVAL_S = 10.0


def update_addresses(node: BitnamiNode) -> dict[str, str]:
    """Resolve the members, and bring nodes.conf up to date. Return the IP address of each entry that resolves.

    Raises: OSError if a file cannot be written.
    """
    is_restart = has_nodes_conf(node.directory)
    hosts = sorted({host for host, _ in node.members.values()})
    found = network.resolve_hosts(hosts, network.RESTART_WAIT_S if is_restart else network.FIRST_START_WAIT_S)
    if missing := [host for host in hosts if host not in found]:
        warn(f"These hosts of REDIS_NODES do not resolve: {' '.join(missing)}. Are they running on the same network?")
    addresses = {entry: found[host] for entry, (host, _) in node.members.items() if host in found}
    if node.has_dynamic_ip:
        map_path, conf_path = node.directory / _ADDRESS_MAP_FILE, node.directory / "nodes.conf"
        before = parse_address_map(map_path.read_text(errors="replace")) if map_path.exists() else {}
        if is_restart:
            text = replace_addresses(conf_path.read_text(errors="surrogateescape"), before, addresses)
            write_atomically(conf_path, text.encode(errors="surrogateescape"))
        write_atomically(map_path, format_address_map(before | addresses).encode())
    return addresses


def find_own_entry(node: BitnamiNode, addresses: Mapping[str, str]) -> str | None:
    """Return this container's entry of REDIS_NODES, or None. Its host name does not help: these files rarely set one."""
    own = (entry for entry, ip in addresses.items() if node.members[entry][1] == node.port and network.is_own_address(ip))
    return next(own, None)


def build_address_options(node: BitnamiNode, own_host: str | None, own_ip: str | None, client_ip: str) -> dict[str, str]:
    """Return the settings that announce this node, and that let the others find it by `own_host` when its address changes.

    The map of addresses is not enough for that: it is out of date once a node has restarted while the others ran.
    """
    if not node.has_dynamic_ip or own_ip is None:
        return {}
    options = network.build_announce_options(own_ip, client_ip, network.read_routes())
    if own_host is not None:
        options["cluster-dynamic-addresses"] = "yes"
        with suppress(ValueError):
            ipaddress.IPv4Address(own_host)
            return options
        if "_" not in own_host:  # Compose allows it in a service's name, but Redis does not in a hostname.
            options["cluster-announce-hostname"] = own_host
    return options


def start_creator(node: BitnamiNode, arguments: Sequence[str]) -> None:
    """If this container still has to create the cluster, fork a process that does. `arguments` are those of its node.

    Raises: OSError if the data directory is not writable.
    """
    pending = node.directory / _PENDING_FILE
    if node.replicas_to_create is None:
        return
    if not has_nodes_conf(node.directory):
        write_atomically(pending, b"")
    if pending.exists():
        replicas = node.replicas_to_create
        _run_in_background(lambda: _create_cluster(node, replicas, arguments, pending))


def start_membership_check(node: BitnamiNode, entry: str, arguments: Sequence[str]) -> None:
    """If the node `entry` of REDIS_NODES knows no other node, fork a process that finds out whether its cluster is new."""
    path = node.directory / "nodes.conf"
    if not has_nodes_conf(node.directory) or path.read_bytes().count(b"@") == 1:
        _run_in_background(lambda: _check_membership(node, entry, arguments))


def _run_in_background(work: Callable[[], None]) -> None:
    """Call `work` in a forked process."""
    if not os.fork():
        try:
            work()
        except Exception:
            traceback.print_exc()
        finally:
            os._exit(0)


def _check_membership(node: BitnamiNode, entry: str, arguments: Sequence[str]) -> None:
    """Wait until the other members show whether the cluster exists without this node. If so, make the node unhealthy.

    A new volume gives this node a new ID, so it claims no slot. But its shard has lost a copy, which must not go unnoticed.
    """
    from hashslot.node.settings.config_file import ConfigFileError

    try:
        login = _read_login(arguments)
    except ConfigFileError:
        return  # The node reports it.
    origin = NodeOrigin.UNKNOWN
    surveys_left = _JOIN_SURVEYS
    for _ in poll(interval_s=_SURVEY_INTERVAL_S):
        others = [_fetch_cluster_info(address, login) for name, address in node.members.items() if name != entry]
        own = _fetch_cluster_info(node.members[entry], login)
        if _classify_member(own) is MemberReport.LACKS_NODE:
            return  # It has joined.
        if own:
            origin = judge_origin([_classify_member(fields) for fields in others])
        if origin is NodeOrigin.OUTSIDER and _is_joining(own) and surveys_left:
            surveys_left -= 1
            origin = NodeOrigin.UNKNOWN
        if origin is not NodeOrigin.UNKNOWN:
            break
    if origin is NodeOrigin.OUTSIDER:
        write_target(healthcheck.read_recorded_target() | {"check": "usable"})
        warn(
            "The cluster exists, and this node is not one of its members. If its volume is new, follow the advice of "
            "`hashslot cluster check` on another node, and add this one with `hashslot cluster add-node`."
        )


def _is_joining(fields: Mapping[str, str]) -> bool:
    """Return whether a new node with these CLUSTER INFO `fields` is being added. The others may know all slots before it."""
    return fields["cluster_known_nodes"] != "1"


def _classify_member(fields: Mapping[str, str]) -> MemberReport:
    """Return whether these CLUSTER INFO `fields` show a complete cluster, which then cannot list a node with a new ID."""
    if not fields:
        return MemberReport.SILENT
    return MemberReport.LACKS_NODE if fields["cluster_slots_assigned"] == str(SLOT_COUNT) else MemberReport.BLANK


def _fetch_cluster_info(address: tuple[str, int], login: ConnectOptions) -> Mapping[str, str]:
    """Return the CLUSTER INFO fields of the node at `address`, or none if it does not answer."""
    from hashslot.admin.remote.connection import AdminConnection, AdminError
    from hashslot.client.replies import parse_info_fields
    from hashslot.formats.host_port import HostPort

    try:
        with closing(AdminConnection(HostPort(*address), login)) as connection:
            return parse_info_fields(connection.execute("CLUSTER", "INFO"))
    except AdminError:
        return {}


def _create_cluster(node: BitnamiNode, replicas: int, arguments: Sequence[str], pending: Path) -> None:
    """Wait for all members, create the cluster unless it exists, and then delete the file `pending`."""
    from hashslot.admin.members.create import ClusterCreator
    from hashslot.admin.remote.connection import AdminConnection, AdminError
    from hashslot.client.replies import parse_info_fields
    from hashslot.formats.host_port import HostPort
    from hashslot.node.settings.config_file import ConfigFileError

    try:
        login = _read_login(arguments)
    except ConfigFileError:
        return  # The node reports it.
    members, assigned, report = [], [], Deadline(_REPORT_INTERVAL_S)
    for host, port in node.members.values():
        for _ in poll(interval_s=_RETRY_INTERVAL_S):
            member = HostPort(network.lookup_ipv4(host) or host, port)
            try:
                with closing(AdminConnection(member, login)) as connection:
                    connection.execute("DBSIZE")  # Fails while the node is loading.
                    assigned.append(parse_info_fields(connection.execute("CLUSTER", "INFO"))["cluster_slots_assigned"])
                break
            except AdminError as error:
                if report.has_passed:
                    warn(f"Waiting for {host} to create the cluster: {error}")
                    report.extend()
        members.append(member)
    try:
        with closing(ClusterCreator(members, replicas, login, allow_few=True)) as creator:
            creator.run()
        print("Cluster correctly created", flush=True)  # The line of Bitnami's image, which scripts wait for.
    except AdminError as error:
        if str(SLOT_COUNT) not in assigned:
            warn(f"Cannot create the cluster: {error}. Restart this container to try again.")
            return
        print(f"The cluster exists already, and is left as it is: {error}", flush=True)
    pending.unlink()


def _read_login(arguments: Sequence[str]) -> ConnectOptions:
    """Return how to connect to nodes that have the same password and certificates as the one with `arguments`."""
    from hashslot.local.launching.tls_setup import build_client_options
    from hashslot.node.runtime.configuration import read_config

    config = read_config(arguments)
    login = (config.masteruser, config.masterauth) if config.masteruser else ("", config.requirepass)
    return ConnectOptions(*login, tls=build_client_options(config))
