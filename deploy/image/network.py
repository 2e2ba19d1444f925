"""A container's addresses: looking up other containers, and choosing what to announce. Performs I/O: DNS and routes."""

import concurrent.futures
import ipaddress
import socket
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from deploy.image.variables import ContainerConfigError
from hashslot.client.waiting import poll

FIRST_START_WAIT_S = 60.0
"""The initial nodes.conf needs every member's address, so the first start waits for the slowest container."""
RESTART_WAIT_S = 5.0
"""On a restart a member may be gone for good. Its last known address is kept, and gossip corrects it if it returns."""
LOOPBACK = ("127.0.0.0/8", "::1/128")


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


def read_routes() -> str:
    """Return the kernel's routing table."""
    return Path("/proc/net/route").read_text()


def is_own_address(ip: str) -> bool:
    """Return whether the IPv4 address `ip` belongs to this container."""
    with socket.socket() as probe:
        try:
            probe.bind((ip, 0))
        except OSError:
            return False
    return True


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


def list_dns_addresses(host: str) -> set[str]:
    """Return all IPv4 addresses that DNS has for `host`.

    The final dot bypasses /etc/hosts, which has only this container's address for its own host name.
    """
    try:
        results = socket.getaddrinfo(f"{host}.", None, socket.AF_INET, socket.SOCK_STREAM)
    except OSError:
        return set()
    return {str(result[4][0]) for result in results}


def find_namesakes(host: str) -> list[str]:
    """Return the addresses of the other running containers that have this container's host name, `host`."""
    addresses = list_dns_addresses(host)
    own = set(filter(is_own_address, addresses))
    if not own:  # DNS has a virtual or translated address, which may lead to this container.
        return []
    return sorted(addresses - own)


def resolve_hosts(hosts: Sequence[str], wait_s: float, find: Callable[[str], str | None] = lookup_ipv4) -> dict[str, str]:
    """Resolve `hosts` concurrently, retrying for up to `wait_s` seconds. Return the addresses of those that resolved.

    `find` can be replaced in tests.
    """
    addresses: dict[str, str] = {}
    with concurrent.futures.ThreadPoolExecutor(max_workers=len(hosts)) as pool:
        for _ in poll(wait_s):
            missing = [host for host in hosts if host not in addresses]
            for host, address in zip(missing, pool.map(find, missing), strict=True):
                if address is not None:
                    addresses[host] = address
            if len(addresses) == len(hosts):
                break
    return addresses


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


def build_launcher_options(own_ip: str | None, client_ip: str, routes: str) -> dict[str, str]:
    """Return the `hashslot up` options that set the announced addresses when all nodes run in this container.

    Other containers are given `own_ip`, and external clients `client_ip` (127.0.0.1 if empty). `routes` is the text of
    /proc/net/route. `own_ip` is None or a loopback address if the container has no network of its own; nothing is
    announced then.
    """
    if own_ip is None or ipaddress.IPv4Address(own_ip).is_loopback:
        return {}
    return build_announce_options(own_ip, client_ip or "127.0.0.1", routes)
