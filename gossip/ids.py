"""Node IDs, shard IDs and addresses: the basic types of the gossip and cluster layers."""

from typing import NewType, Protocol

from msgspec import Struct

NodeId = NewType("NodeId", str)
"""40 lowercase hexadecimal characters, chosen at random when a node first starts and stored in its nodes.conf."""

ShardId = NewType("ShardId", str)
"""40 lowercase hexadecimal characters, shared by a primary and its replicas."""

ID_LENGTH = 40
BUS_PORT_OFFSET = 10_000
"""The bus listens on client port + 10000 unless `cluster-port` is set."""

_HEX = frozenset("0123456789abcdef")


class RandomSource(Protocol):
    """The methods of `random.Random` that the state machines use.

    It is always passed in, so a run can be replayed from its seed.
    """

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of `k` random bits."""

    def random(self) -> float:
        """Return a random float in [0, 1)."""

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        """Return a random element of `range(start, stop, step)`."""


def random_id(random: RandomSource) -> NodeId:
    """Return a new node ID: 160 random bits as 40 hexadecimal characters."""
    return NodeId(f"{random.getrandbits(160):040x}")


def is_id(text: str) -> bool:
    """Return whether `text` is a well-formed node or shard ID."""
    return len(text) == ID_LENGTH and _HEX.issuperset(text)


class Address(Struct, frozen=True):
    """The address of a node."""

    ip: str
    """An IPv4 or IPv6 address. "" while unknown."""
    port: int
    """The main client port, which is plain unless `tls-cluster` is set."""
    bus_port: int
    secondary_port: int = 0
    """The TLS port if `port` is plain, and the reverse. 0 if there is none."""

    def has_same_bus(self, other: Address) -> bool:
        """Return whether `other` has the same IP address and bus port, whatever its client ports are."""
        return self.ip == other.ip and self.bus_port == other.bus_port


class ClientAddress(Struct, frozen=True):
    """The address of a node for clients that use a different network than the other nodes (`cluster-announce-client-*`).

    A field that is None or 0 falls back to the node's `Address`.
    """

    ipv4: str | None = None
    ipv6: str | None = None
    port: int = 0
    tls_port: int = 0


NO_CLIENT_ADDRESS = ClientAddress()
