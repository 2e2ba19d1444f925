"""Decide whether a client is internal, and so is given the nodes' bus addresses instead of those announced for clients.

Valkey's `cluster-announce-client-ipv4` gives every client the same address. If that is 127.0.0.1, for clients on a
container host, then clients in other containers are sent to themselves. A client's source address shows which side it
is on, so `cluster-internal-networks` lists the addresses that are internal.
"""

import ipaddress

from msgspec import Struct

IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


class InternalNetworks(Struct, frozen=True):
    """The set of addresses that are in one of the `inside` networks and in none of the `outside` networks."""

    inside: tuple[IPNetwork, ...] = ()
    outside: tuple[IPNetwork, ...] = ()

    def is_internal(self, peer: str) -> bool:
        """Return whether the client IP address `peer` is in one of the `inside` networks and none of the `outside` ones.

        Such a client is on the nodes' own network. Unix socket clients are not internal.
        """
        if not self.inside:
            return False
        try:
            address: ipaddress.IPv4Address | ipaddress.IPv6Address = ipaddress.ip_address(peer)
        except ValueError:
            return False
        # A socket that listens on `::` reports IPv4 peers as IPv4-mapped addresses.
        if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        return any(address in network for network in self.inside) and not any(address in network for network in self.outside)


def parse_networks(text: str) -> InternalNetworks:
    """Parse a list of networks or addresses such as `10.0.0.0/8 !10.0.0.1`, in which `!` marks an exclusion.

    Raises: ValueError if an item is neither, for example a network with host bits set.
    """
    inside: list[IPNetwork] = []
    outside: list[IPNetwork] = []
    for item in text.split():
        try:
            (outside if item.startswith("!") else inside).append(ipaddress.ip_network(item.removeprefix("!")))
        except ValueError:
            raise ValueError(f"Invalid network {item!r}: expected an address or a network such as 10.0.0.0/8") from None
    return InternalNetworks(tuple(inside), tuple(outside))
