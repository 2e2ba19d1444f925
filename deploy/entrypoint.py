"""Container entry point: turn the container's host name and a shared member list into one cluster node.

Containers learn their IP addresses only when they start, and get new ones on every start, so nodes.conf cannot be
written in advance. This script waits until the names of all members resolve, writes this member's initial nodes.conf
(first start) or updates the addresses in the existing one (later starts), and then execs `hashslot node`. The node is
therefore PID 1 and receives the container engine's SIGTERM directly.

Every member computes the same topology from the same list: the layout is that of `hashslot up`, with the random
generator seeded by the cluster name. No leader container or one-shot join job is needed, and the cluster is complete as
soon as its nodes are running.

With HASHSLOT_HOSTNAME (Kubernetes), names resolve late and DNS answers can be out of date. The script then resolves no
other member: nodes.conf lists their names, and the running node looks them up (`cluster-dynamic-addresses`).

Without HASHSLOT_MEMBERS the container runs a whole cluster: `hashslot up`, with the container's command as its options.
A command that starts with a subcommand is passed to `hashslot` unchanged (`node FILE`, `cluster check ...`).
docs/containers.md lists the environment variables and explains which addresses are announced to clients.
"""

from __future__ import annotations

import concurrent.futures
import ipaddress
import os
import random
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from hashslot.cluster.nodes_conf import format_nodes_conf
from hashslot.cluster.saved_state import SavedNode
from hashslot.cluster.topology import PlannedNode, TopologyError, build_saved_state, plan_topology
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address, ClientAddress
from hashslot.gossip.messages import NodeFlag
from hashslot.node.base.files import write_atomically
from hashslot.node.base.hidden_passwords import hide_passwords

FIRST_START_WAIT_S = 60.0
"""The initial nodes.conf needs every member's address, so the first start waits for the slowest container."""
RESTART_WAIT_S = 5.0
"""On a restart a member may be gone for good. Its last known address is kept, and gossip corrects it if it returns."""
TOP_LEVEL_OPTIONS = ("--version", "--help", "-h")
"""Options that belong to `hashslot` itself rather than to a subcommand."""
LOOPBACK = ("127.0.0.0/8", "::1/128")


class ContainerConfigError(Exception):
    """The environment does not describe a cluster that this container belongs to. The message is shown to the user."""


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


def parse_members(text: str) -> tuple[ContainerMember, ...]:
    """Parse a list of `host:port` entries separated by spaces or commas.

    Raises: ContainerConfigError if an entry is malformed or a host is listed twice.
    """
    members = []
    for index, entry in enumerate(text.replace(",", " ").split()):
        host, _, port = entry.rpartition(":")
        if not host or not port.isdigit() or not 0 < int(port) < 65_536 - BUS_PORT_OFFSET:
            raise ContainerConfigError(f"HASHSLOT_MEMBERS: {entry!r} is not host:port, or its port is above 55535")
        members.append(ContainerMember(index, host, int(port)))
    if len({member.host for member in members}) != len(members):
        raise ContainerConfigError("HASHSLOT_MEMBERS: a host is listed twice")
    return tuple(members)


def read_container_config(environ: Mapping[str, str], hostname: str) -> ContainerConfig:
    """Read the cluster configuration from the environment, and find this container in it by `hostname`.

    Raises: ContainerConfigError if a variable is invalid, or if `hostname` is not a member and HASHSLOT_HOSTNAME is not set.
    """
    members = parse_members(environ["HASHSLOT_MEMBERS"])
    replicas_text = environ.get("HASHSLOT_REPLICAS") or "1"
    if not replicas_text.isdigit():
        raise ContainerConfigError(f"HASHSLOT_REPLICAS: {replicas_text!r} is not a number")
    replicas = int(replicas_text)
    matches = [member for member in members if member.host.split(".")[0] == hostname.split(".")[0]]
    dns_name = environ.get("HASHSLOT_HOSTNAME", "")
    if dns_name and members and not matches:
        matches = [ContainerMember(len(members), dns_name, members[0].port)]
    if len(matches) != 1:
        raise ContainerConfigError(
            f"this container's host name {hostname!r} is not one of HASHSLOT_MEMBERS. Set `hostname:` to a member's name."
        )
    return ContainerConfig(
        environ.get("HASHSLOT_CLUSTER") or "hashslot", members, replicas, matches[0], read_client_ip(environ), dns_name
    )


def read_client_ip(environ: Mapping[str, str]) -> str:
    """Return HASHSLOT_ADDRESS, the address announced to external clients, or "" if it is not set.

    Raises: ContainerConfigError if it is not an IPv4 address that clients can connect to.
    """
    client_ip = environ.get("HASHSLOT_ADDRESS", "")
    if client_ip:
        try:
            address = ipaddress.IPv4Address(client_ip)
        except ValueError:
            raise ContainerConfigError(f"HASHSLOT_ADDRESS: {client_ip!r} is not an IPv4 address") from None
        if address.is_unspecified:
            raise ContainerConfigError("HASHSLOT_ADDRESS: clients cannot connect to 0.0.0.0. Use this machine's address.")
    return client_ip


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


def build_initial_nodes_conf(config: ContainerConfig, addresses: Mapping[str, str]) -> str:
    """Return the text of this container's first nodes.conf, which describes an already formed cluster.

    It lists all members of `config` with their slots, and one config epoch per primary. `addresses` maps host names to
    IP addresses. With `config.dns_name` it may be empty, because the other members are listed by name.
    """
    planned = plan_members(config, addresses)
    state = build_saved_state(planned, planned[config.me.index].id)
    # Store the client address from the start, so that an early external client is never given the bus address.
    nodes = tuple(replace(node, client_address=ClientAddress(config.client_ip or None)) for node in state.nodes)
    if config.dns_name:
        nodes = tuple(
            node if member == config.me else list_by_name(node, member.host)
            for node, member in zip(nodes, config.members, strict=True)
        )
    return format_nodes_conf(replace(state, nodes=nodes)).decode("ascii")


def list_by_name(node: SavedNode, host: str) -> SavedNode:
    """Return the nodes.conf entry `node` of another member, changed so that its address is looked up under `host`."""
    # A recorded PONG makes this node start as after a restart: it serves only once a majority and its replicas have
    # answered. Its volume may be new while the cluster is not.
    return replace(node, hostname=host, flags=node.flags | NodeFlag.NOADDR, pong_received_ms=1)


def update_member_addresses(text: str, config: ContainerConfig, addresses: Mapping[str, str]) -> str:
    """Return the nodes.conf `text` with each member's IP address replaced by its current one from `addresses`.

    Only the IP of lines whose node ID belongs to a member changes. Nodes that were added, moved or reset manually since
    the first start are preserved. So are corrupt lines, which the node reports itself.
    """
    planned = plan_members(config, addresses)
    host_of: dict[str, str] = {node.id: member.host for node, member in zip(planned, config.members, strict=True)}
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


def find_internal_networks(routes: str) -> list[str]:
    """Return the value of `cluster-internal-networks`: the networks from which other containers connect.

    `routes` is the text of /proc/net/route. Connections through a published port come from the network's gateway (the
    container engine's proxy or NAT) or from an outside address, so gateways are excluded with `!`. Loopback counts as
    internal, because such clients run inside this container (`docker compose exec`).
    """
    networks: list[ipaddress.IPv4Network] = []
    gateways: set[ipaddress.IPv4Address] = set()
    for line in routes.splitlines()[1:]:
        fields = line.split()
        if len(fields) < 8:
            continue
        destination, gateway, mask = (
            ipaddress.IPv4Address(int.from_bytes(bytes.fromhex(fields[column]), "little")) for column in (1, 2, 7)
        )
        if int(gateway):
            gateways.add(gateway)
        elif int(mask):
            network = ipaddress.IPv4Network(f"{destination}/{mask}")
            networks.append(network)
            if network.prefixlen < 31:
                gateways.add(network.network_address + 1)  # Docker's gateway on a network without a default route.
    return [*LOOPBACK, *map(str, networks), *(f"!{gateway}" for gateway in sorted(gateways))]


def exclude_podman_forwarder(options: Mapping[str, str], environ: Mapping[str, str]) -> dict[str, str]:
    """Return `options` such that, under Podman, connections from the container's own address count as external.

    Rootless Podman forwards a published port from inside the container's network namespace, not from the gateway. Under
    other engines, such a connection comes from a client in this container.
    """
    networks = options.get("cluster-internal-networks")
    if not networks or environ.get("container") != "podman":
        return dict(options)
    return {**options, "cluster-internal-networks": f"{networks} !{options['cluster-announce-ip']}"}


def lookup_ipv4(host: str) -> str | None:
    """Return the IPv4 address of `host`, or None if it does not resolve yet."""
    try:
        results = socket.getaddrinfo(host, None, socket.AF_INET, socket.SOCK_STREAM)
    except OSError:
        return None
    return str(results[0][4][0])


def resolve_hosts(
    hosts: Sequence[str],
    wait_s: float,
    find: Callable[[str], str | None] = lookup_ipv4,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> dict[str, str]:
    """Resolve `hosts` concurrently, retrying for up to `wait_s` seconds. Return the addresses of those that resolved.

    `find`, `clock` and `sleep` can be replaced in tests.
    """
    addresses: dict[str, str] = {}
    deadline = clock() + wait_s
    with concurrent.futures.ThreadPoolExecutor(max_workers=len(hosts)) as pool:
        while True:
            missing = [host for host in hosts if host not in addresses]
            for host, address in zip(missing, pool.map(find, missing), strict=True):
                if address is not None:
                    addresses[host] = address
            if len(addresses) == len(hosts) or clock() >= deadline:
                return addresses
            sleep(0.05)


def has_nodes_conf(directory: Path) -> bool:
    """Return whether `directory` has a nodes.conf that is not empty."""
    path = directory / "nodes.conf"
    return path.exists() and path.stat().st_size > 0


def prepare_named_nodes_conf(config: ContainerConfig, directory: Path, hostname: str) -> str:
    """Create a nodes.conf that lists the other members by name, unless there is one or this container was added later.

    Returns the IP address of `hostname`, this container's short name. That comes from /etc/hosts and is always current.

    Raises: ContainerConfigError if `hostname` does not resolve.
    """
    own_ip = lookup_ipv4(hostname)
    if own_ip is None:
        raise ContainerConfigError(f"this container's host name {hostname!r} has no IPv4 address. Give it an IPv4 network.")
    if config.me in config.members and not has_nodes_conf(directory):
        write_atomically(directory / "nodes.conf", build_initial_nodes_conf(config, {config.me.host: own_ip}).encode())
    return own_ip


def prepare_nodes_conf(config: ContainerConfig, directory: Path) -> str:
    """Create this container's nodes.conf in `directory`, or on a restart update the members' IP addresses in it.

    Returns this container's own IP address.

    Raises: ContainerConfigError if this container's host name does not resolve, or on the first start if any member's
        does not.
    """
    path = directory / "nodes.conf"
    hosts = [member.host for member in config.members]
    is_restart = has_nodes_conf(directory)
    addresses = resolve_hosts(hosts, RESTART_WAIT_S if is_restart else FIRST_START_WAIT_S)
    missing = [host for host in hosts if host not in addresses]
    if config.me.host in missing or (missing and not is_restart):
        raise ContainerConfigError(
            f"cannot resolve {' '.join(missing)}. On the first start, all members must be running on the same network."
        )
    if is_restart:
        before = path.read_text(errors="surrogateescape")
        after = update_member_addresses(before, config, addresses)
        if after != before:
            write_atomically(path, after.encode(errors="surrogateescape"))
    else:
        write_atomically(path, build_initial_nodes_conf(config, addresses).encode())
    return addresses[config.me.host]


def build_announce_options(own_ip: str, client_ip: str, routes: str) -> dict[str, str]:
    """Return the settings that announce `own_ip` on the container network and any `client_ip` to external clients.

    `routes` is the text of /proc/net/route, from which the container networks are derived.
    """
    options = {"cluster-announce-ip": own_ip}
    if client_ip:
        options |= {
            "cluster-announce-client-ipv4": client_ip,
            "cluster-internal-networks": " ".join(find_internal_networks(routes)),
        }
    return options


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


def build_launcher_options(own_ip: str | None, client_ip: str, routes: str) -> dict[str, str]:
    """Return the `hashslot up` options that set the announced addresses when all nodes run in this container.

    Other containers are given `own_ip`, and external clients `client_ip` (127.0.0.1 if empty). `routes` is the text of
    /proc/net/route. `own_ip` is None or a loopback address if the container has no network of its own; nothing is
    announced then.
    """
    if own_ip is None or ipaddress.IPv4Address(own_ip).is_loopback:
        return {}
    return build_announce_options(own_ip, client_ip or "127.0.0.1", routes)


def build_command(arguments: Sequence[str], environ: Mapping[str, str]) -> list[str]:
    """Return the `hashslot` command line for this container, after writing nodes.conf if it is a cluster member.

    `arguments` (the container's command) come last, so they override the generated options.

    Raises: ContainerConfigError if the environment is invalid; OSError if a file cannot be read or written.
    """
    if arguments and (not arguments[0].startswith("-") or arguments[0] in TOP_LEVEL_OPTIONS):
        return ["hashslot", *arguments]  # Also covers an operator's one-off command in a member's environment.
    routes = Path("/proc/net/route").read_text()
    # Access is controlled by port publishing: the compose file publishes ports only on the host's loopback interface.
    options = {"bind": "0.0.0.0", "protected-mode": "no"}
    flags = []
    if password := environ.get("HASHSLOT_PASSWORD"):
        options |= {"requirepass": password, "masterauth": password}
    if environ.get("HASHSLOT_SYNC", "").lower() == "yes":
        # The containers of one machine lose power together. Only an fsynced AOF then keeps a node in its in-sync set.
        options |= {"sync-eligible": "yes", "appendfsync": "always"}
    if version := environ.get("HASHSLOT_REDIS_VERSION"):
        options["redis-version"] = version
    if environ.get("HASHSLOT_MEMBERS"):
        config = read_container_config(environ, socket.gethostname())
        directory = Path(environ.get("HASHSLOT_DIR") or "/data")
        subcommand = "node"
        if config.dns_name:
            own_ip = prepare_named_nodes_conf(config, directory, socket.gethostname())
        else:
            own_ip = prepare_nodes_conf(config, directory)
        options |= build_node_options(config, directory, own_ip, routes)
    else:
        subcommand = "up"
        options |= build_launcher_options(lookup_ipv4(socket.gethostname()), read_client_ip(environ), routes)
        flags = ["--tls"] * (environ.get("HASHSLOT_TLS") == "yes")
    options = exclude_podman_forwarder(options, environ)
    option_arguments = (argument for name, value in options.items() for argument in (f"--{name}", value))
    return ["hashslot", subcommand, *flags, *option_arguments, *arguments]


def main(arguments: Sequence[str], environ: Mapping[str, str]) -> None:
    """Replace this process with `hashslot`. Exit with status 2 and a one-line message if the configuration is invalid."""
    # Docker forwards unknown names to external resolvers. Avoid a ten-second wait for each such lookup.
    os.environ.setdefault("RES_OPTIONS", "timeout:1 attempts:1")
    try:
        command = build_command(arguments, environ)
    except (ContainerConfigError, OSError) as error:
        print(f"hashslot: {error}", file=sys.stderr)
        raise SystemExit(2) from None
    masked, variables = hide_passwords(command[1:])
    os.environ.update(variables)
    os.execvp(command[0], [command[0], *masked])


if __name__ == "__main__":
    main(sys.argv[1:], os.environ)
