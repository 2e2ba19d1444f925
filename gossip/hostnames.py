"""Find members again by their announced hostnames after their IP addresses have changed (`cluster-dynamic-addresses`).

A node that moves pings the others at the addresses that it knows, and they learn its new one. That fails when all nodes
move at once, as when a Kubernetes cluster restarts: Redis then needs CLUSTER MEET. Here the caller looks up the hostnames
of unreachable members and reports the results.

A DNS answer may be out of date, and the address may belong to another node or cluster by now. It is therefore only a hint,
which `verification.py` adopts if the member itself answers there.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from hashslot.gossip import verification
from hashslot.gossip.core import GossipCore
from hashslot.gossip.members import Member


def list_hostnames_to_resolve(gossip: GossipCore, now_ms: int) -> list[str]:
    """Return the hostnames of the members that may have moved. A healthy cluster has none."""
    return sorted({member.hostname for member in _list_unreachable(gossip, now_ms) if member.hostname})


def on_hostname_resolved(gossip: GossipCore, hostname: str, ips: Sequence[str], now_ms: int) -> None:
    """Probe the unreachable members called `hostname` at one of `ips`, unless their known address is among those.

    An address of this node's own IP version is preferred. A member that has no address is tried on this node's ports.
    """
    own_address = gossip.myself.address
    preferred = [ip for ip in ips if (":" in ip) == (":" in own_address.ip)] or ips
    for member in _list_unreachable(gossip, now_ms):
        if preferred and member.hostname == hostname and member.address.ip not in ips:
            ports = member.address if member.address.bus_port else own_address
            ip = preferred[gossip.random.randrange(len(preferred))]
            verification.on_unverified_address(gossip, member, replace(ports, ip=ip), now_ms)


def _list_unreachable(gossip: GossipCore, now_ms: int) -> list[Member]:
    """Return the members that have been silent for long enough that a new address would be accepted."""
    timeout_ms = gossip.timeout_ms
    return [
        member
        for member in gossip.members.others()
        if verification.silence_ms(member, now_ms, timeout_ms) * verification.MOVE_SILENCE_DIVISOR >= timeout_ms
    ]
