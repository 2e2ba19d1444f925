"""Turns a container's host name and HASHSLOT_MEMBERS into one node of a cluster. Performs I/O: nodes.conf and DNS.

Containers learn their IP addresses only when they start, and get new ones on every start, so nodes.conf cannot be
written in advance. A member waits until the names of all members resolve, and then writes its initial nodes.conf (first
start) or updates the addresses in the existing one (later starts).

Every member computes the same topology from the same list: the layout is that of `hashslot up`, with the random
generator seeded by the cluster name. No leader container or one-shot join job is needed, and the cluster is complete as
soon as its nodes are running. The volume may be new while the cluster is not, so the node follows this plan only if no other
member has any state (`cluster/startup/inquiry.py`).

A container that is not in the list is an *added* node. Its ID derives from its host name, and it asks the members too. So it
takes its role again if it has lost its volume, and otherwise stays empty until `hashslot cluster add-shard`.

With HASHSLOT_HOSTNAME (Kubernetes), names resolve late and DNS answers can be out of date. A member then resolves no
other member: nodes.conf lists their names, and the running node looks them up (`cluster-dynamic-addresses`).
"""

import random
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from deploy.image import network
from deploy.image.network import FIRST_START_WAIT_S, RESTART_WAIT_S, build_announce_options, read_client_ip
from deploy.image.variables import ContainerConfigError
from hashslot.cluster.startup.nodes_conf import NodesConfError, format_nodes_conf, parse_nodes_conf
from hashslot.cluster.startup.saved_state import SavedNode
from hashslot.cluster.synchronous.sync_state import UNKNOWN_STORAGE
from hashslot.cluster.topology import PlannedNode, TopologyError, build_saved_state, plan_topology
from hashslot.formats.host_port import split_host_port
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, ClientAddress, NodeId, ShardId, random_id
from hashslot.gossip.messages import NO_SLOTS, NodeFlag
from hashslot.node.base.files import write_atomically

_HOW_TO_ADD = (
    "To add nodes, leave HASHSLOT_MEMBERS as it was, give each new container its own `hostname:`, HASHSLOT_PORT and volume, "
    "and run `hashslot cluster add-shard`."
)


@dataclass(frozen=True, slots=True)
class ContainerMember:
    """One entry of HASHSLOT_MEMBERS: a host name on the container network, and its port (also the published port)."""

    index: int
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class ContainerConfig:
    """The inputs that determine the topology. Identical for every member, except for `me` and `dns_name`."""

    cluster: str
    members: tuple[ContainerMember, ...]
    replicas: int
    me: ContainerMember
    """This container. It is not in `members` if it was added after the cluster had formed."""
    client_ip: str
    """The IPv4 address announced to clients outside the container network, or "" for the node's own address."""
    dns_name: str
    """This container's name in DNS if the nodes look each other up while they run, otherwise ""."""

    @property
    def is_added(self) -> bool:
        """Whether this container is not one of those that form the cluster."""
        return self.me not in self.members


def parse_members(text: str) -> tuple[ContainerMember, ...]:
    """Parse a list of `host:port` entries separated by spaces or commas.

    Raises: ContainerConfigError if an entry is malformed or a host is listed twice.
    """
    members = []
    for index, entry in enumerate(text.replace(",", " ").split()):
        invalid = ContainerConfigError(f"HASHSLOT_MEMBERS: {entry!r} is not host:port, or its port is above 55535")
        try:
            host, port = split_host_port(entry)
        except ValueError:
            raise invalid from None
        if not host or not _is_port(str(port)):
            raise invalid
        members.append(ContainerMember(index, host, port))
    if len({member.host for member in members}) != len(members):
        raise ContainerConfigError("HASHSLOT_MEMBERS: a host is listed twice")
    return tuple(members)


def _is_port(text: str) -> bool:
    """Return whether `text` is a port that leaves room for the bus port above it."""
    return text.isdecimal() and 0 < int(text) < 65_536 - BUS_PORT_OFFSET


def read_container_config(environ: Mapping[str, str], hostname: str) -> ContainerConfig:
    """Read the cluster configuration from the environment, and find this container in it by `hostname`.

    Raises: ContainerConfigError if a variable is invalid, or if `hostname` is not a member and has no port.
    """
    members = parse_members(environ["HASHSLOT_MEMBERS"])
    replicas_text = environ.get("HASHSLOT_REPLICAS") or "1"
    if not replicas_text.isdigit():
        raise ContainerConfigError(f"HASHSLOT_REPLICAS: {replicas_text!r} is not a number")
    replicas = int(replicas_text)
    matches = [member for member in members if member.host.split(".")[0] == hostname.split(".")[0]]
    dns_name = environ.get("HASHSLOT_HOSTNAME", "")
    if members and not matches:
        own_port = environ.get("HASHSLOT_PORT", "")
        if _is_port(own_port):
            matches = [ContainerMember(len(members), dns_name or hostname, int(own_port))]
        elif dns_name:
            matches = [ContainerMember(len(members), dns_name, members[0].port)]
    if len(matches) != 1:
        raise ContainerConfigError(
            f"this container's host name {hostname!r} is not one of HASHSLOT_MEMBERS, and it has no valid HASHSLOT_PORT. "
            f"Set `hostname:` to a member's name. {_HOW_TO_ADD}"
        )
    return ContainerConfig(
        environ.get("HASHSLOT_CLUSTER") or "hashslot", members, replicas, matches[0], read_client_ip(environ), dns_name
    )


def plan_members(config: ContainerConfig, addresses: Mapping[str, str]) -> list[PlannedNode]:
    """Return the node ID, role and slots of each container in `config.members`, in that order.

    Every container computes the same result.

    `addresses` maps host names to IP addresses; a member missing from it gets an empty address.

    Raises: ContainerConfigError if there are too few members for the replica count.
    """
    node_addresses = [
        Address(addresses.get(member.host, ""), member.port, member.port + BUS_PORT_OFFSET) for member in config.members
    ]
    try:
        return plan_topology(node_addresses, config.replicas, random.Random(config.cluster))
    except TopologyError as error:
        raise ContainerConfigError(str(error)) from None


def _derive_added_id(cluster: str, host: str) -> NodeId:
    """Return the node ID of the container `host` that is added to the cluster with the name `cluster`."""
    return random_id(random.Random(f"{cluster} {host}"))


def plan_added_node(config: ContainerConfig, own_ip: str) -> PlannedNode:
    """Return this container, which is not in `config.members`, as a primary without slots."""
    node = _derive_added_id(config.cluster, config.me.host)
    return PlannedNode(
        id=node,
        address=Address(own_ip, config.me.port, config.me.port + BUS_PORT_OFFSET),
        shard=ShardId(node),
        slots=None,
        primary=None,
        config_epoch=0,
    )


def build_initial_nodes_conf(config: ContainerConfig, addresses: Mapping[str, str]) -> str:
    """Return the text of this container's first nodes.conf, which is the plan of a new cluster.

    It lists all members of `config` with their slots, and one config epoch per primary. `addresses` maps host names to
    IP addresses. With `config.dns_name` it may be empty, because the other members are listed by name.
    """
    planned = plan_members(config, addresses)
    if config.is_added:
        planned.append(plan_added_node(config, addresses[config.me.host]))
    state = build_saved_state(planned, planned[config.me.index].id, ClientAddress(config.client_ip or None))
    nodes = state.nodes
    if config.dns_name:
        nodes = tuple(
            node if member == config.me else list_by_name(node, member.host)
            for node, member in zip(nodes, config.members, strict=True)
        )
    return format_nodes_conf(replace(state, nodes=nodes, storage=UNKNOWN_STORAGE)).decode("ascii")


def list_by_name(node: SavedNode, host: str) -> SavedNode:
    """Return the nodes.conf entry `node` of another member, changed so that its address is looked up under `host`."""
    return replace(node, hostname=host, flags=node.flags | NodeFlag.NOADDR)


def list_saved_nodes(text: str) -> tuple[SavedNode, ...]:
    """Return the nodes in the nodes.conf `text`, or none if it is corrupt, which the node reports itself."""
    with suppress(NodesConfError):
        return parse_nodes_conf(text.encode(errors="surrogateescape")).nodes
    return ()


def _find_added_host(node: SavedNode, config: ContainerConfig) -> str | None:
    """Return the host name of the nodes.conf entry `node` if it is an added container, and otherwise None."""
    host = node.human_nodename
    return host if host and node.id == _derive_added_id(config.cluster, host) else None


def map_hosts(text: str, config: ContainerConfig) -> dict[str, str]:
    """Return the host name of each member, and of each added container in the nodes.conf `text`, by node ID."""
    planned = plan_members(config, {})
    hosts: dict[str, str] = {node.id: member.host for node, member in zip(planned, config.members, strict=True)}
    for node in list_saved_nodes(text):
        if host := _find_added_host(node, config):
            hosts[node.id] = host
    return hosts


def update_member_addresses(text: str, config: ContainerConfig, addresses: Mapping[str, str]) -> str:
    """Return the nodes.conf `text` with each container's IP address replaced by its current one from `addresses`.

    Only the IP of lines whose node ID is in `map_hosts` changes. Nodes that were started in another way, or reset since
    their first start, are preserved. So are corrupt lines, which the node reports itself.
    """
    host_of = map_hosts(text, config)
    lines = []
    for line in text.split("\n"):
        node_id, space, rest = line.partition(" ")
        ip = addresses.get(host_of.get(node_id, ""))
        if ip is not None:
            address, *others = rest.split(" ")
            _, colon, ports = address.rpartition(":")
            if colon:
                line = node_id + space + " ".join([f"{ip}:{ports}", *others])
        lines.append(line)
    return "\n".join(lines)


def has_nodes_conf(directory: Path) -> bool:
    """Return whether `directory` has a nodes.conf that is not empty."""
    path = directory / "nodes.conf"
    return path.exists() and path.stat().st_size > 0


def prepare_named_nodes_conf(config: ContainerConfig, directory: Path, hostname: str) -> str:
    """Create a nodes.conf that lists the other members by name, unless there is one or this container was added later.

    Returns the IP address of `hostname`, this container's short name. That comes from /etc/hosts and is always current.

    Raises: ContainerConfigError if `hostname` does not resolve.
    """
    own_ip = network.lookup_ipv4(hostname)
    if own_ip is None:
        raise ContainerConfigError(f"this container's host name {hostname!r} has no IPv4 address. Give it an IPv4 network.")
    if not config.is_added and not has_nodes_conf(directory):
        write_atomically(directory / "nodes.conf", build_initial_nodes_conf(config, {config.me.host: own_ip}).encode())
    return own_ip


def _require_unchanged_position(config: ContainerConfig, saved: tuple[SavedNode, ...]) -> None:
    """Check that the list of members still gives this container the node ID that it has among the `saved` nodes.

    Raises: ContainerConfigError if it gives that ID to another container, which would take over this one's identity.
    """
    own_ids = [node.id for node in saved if node.flags & NodeFlag.MYSELF]
    for node, member in zip(plan_members(config, {}), config.members, strict=True):
        if node.id in own_ids and member != config.me:
            raise ContainerConfigError(
                f"this volume belongs to entry {member.index + 1} of HASHSLOT_MEMBERS, which is {member.host}, but this "
                f"container is {config.me.host}. Restore the order of that list, or mount the right volume. {_HOW_TO_ADD}"
            )


def _require_own_volume(config: ContainerConfig, saved: tuple[SavedNode, ...]) -> None:
    """Check that the `saved` nodes are not the nodes.conf of another added container.

    Raises: ContainerConfigError if they are. This container would take over that one's identity whenever it starts first.
    """
    for node in saved:
        owner = _find_added_host(node, config)
        if node.flags & NodeFlag.MYSELF and owner not in (None, config.me.host):
            raise ContainerConfigError(
                f"this volume belongs to {owner}, but this container is {config.me.host}. "
                f"Mount the right volume. {_HOW_TO_ADD}"
            )


def _require_unique_host_name(config: ContainerConfig) -> None:
    """Check that no other running container has this one's host name, from which its node ID derives.

    Raises: ContainerConfigError if one has. This container would claim that node's role, without its data.
    """
    if namesakes := network.find_namesakes(config.me.host):
        raise ContainerConfigError(f"the container at {namesakes[0]} has the host name {config.me.host} too. {_HOW_TO_ADD}")


def _is_unused(saved: tuple[SavedNode, ...]) -> bool:
    """Return whether `saved` is the nodes.conf of a node that has not joined a cluster, or has been removed from one."""
    return len(saved) == 1 and saved[0].slots == NO_SLOTS


def prepare_nodes_conf(config: ContainerConfig, directory: Path) -> str:
    """Create this container's nodes.conf in `directory`, or on a restart update the members' IP addresses in it.

    Returns this container's own IP address.

    Raises: ContainerConfigError if this container's host name does not resolve, or on the first start if any member's
        does not, or if the volume or the host name is that of another node.
    """
    path = directory / "nodes.conf"
    before = path.read_text(errors="surrogateescape") if path.exists() else ""
    saved = list_saved_nodes(before)
    _require_unchanged_position(config, saved)
    # Removal has given the node a random ID, under which it could not find its role after losing its volume.
    starts_afresh = config.is_added and _is_unused(saved)
    is_restart = bool(before) and not starts_afresh
    hosts = list(dict.fromkeys([*map_hosts(before, config).values(), config.me.host]))
    addresses = network.resolve_hosts(hosts, RESTART_WAIT_S if is_restart else FIRST_START_WAIT_S)
    missing = [host for host in hosts if host not in addresses]
    if config.me.host in missing or (missing and not is_restart):
        raise ContainerConfigError(
            f"cannot resolve {' '.join(missing)}. On the first start, all members must be running on the same network."
        )
    if is_restart:
        _require_own_volume(config, saved)
        after = update_member_addresses(before, config, addresses)
        if after != before:
            write_atomically(path, after.encode(errors="surrogateescape"))
    else:
        _require_unique_host_name(config)
        write_atomically(path, build_initial_nodes_conf(config, addresses).encode())
    return addresses[config.me.host]


def build_node_options(config: ContainerConfig, directory: Path, own_ip: str, routes: str) -> dict[str, str]:
    """Return the `hashslot node` options for this container: data `directory`, port, cluster mode and addresses.

    `own_ip` is the address announced to other containers. `routes` is the text of /proc/net/route, which is used to
    tell other containers from external clients.
    """
    options = {
        "dir": str(directory),
        "port": str(config.me.port),
        "cluster-enabled": "yes",
        "cluster-config-file": "nodes.conf",
        "cluster-announce-human-nodename": config.me.host,
        **build_announce_options(own_ip, config.client_ip, routes),
    }
    if config.dns_name:
        options |= {"cluster-announce-hostname": config.dns_name, "cluster-dynamic-addresses": "yes"}
    return options


def choose_health_check(config: ContainerConfig) -> str:
    """Return the `check` of healthcheck.py for this container.

    Under Compose, an added node is healthy before it joins, so that `up --wait` returns when it can be added. In Kubernetes
    it is not, because the Service would send it clients.
    """
    return "usable once joined" if config.is_added and not config.dns_name else "usable"


def require_own_port(config: ContainerConfig, own_port: str) -> None:
    """Check that `own_port`, the value of HASHSLOT_PORT, does not contradict this container's entry in the list.

    Raises: ContainerConfigError if it does. A copy of a service that has kept its host name would duplicate that member.
    """
    if _is_port(own_port) and int(own_port) != config.me.port:
        raise ContainerConfigError(
            f"HASHSLOT_PORT is {own_port}, but HASHSLOT_MEMBERS has {config.me.host}:{config.me.port}. {_HOW_TO_ADD}"
        )


def prepare_member(config: ContainerConfig, hostname: str, directory: Path) -> dict[str, str]:
    """Write the nodes.conf of the container `hostname` in `directory`, and return its `hashslot node` options.

    Raises: ContainerConfigError if the list of members is wrong or a name does not resolve; OSError for the file.
    """
    own_ip = (
        prepare_named_nodes_conf(config, directory, hostname) if config.dns_name else prepare_nodes_conf(config, directory)
    )
    return build_node_options(config, directory, own_ip, network.read_routes())
