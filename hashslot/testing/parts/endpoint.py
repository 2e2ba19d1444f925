"""The stable endpoint of a test cluster, which stands in for the DNS name of a managed service.

It is a port that no node announces. One reachable node at a time also accepts clients on it, so it needs neither a proxy
nor a second IP address.
"""

from contextlib import suppress

from hashslot.client.replies import Address
from hashslot.local.ports import PortReservation
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import NodeGroup


class StableEndpoint:
    """Keeps the endpoint on a reachable node, from its first use until `close`."""

    def __init__(self, group: NodeGroup) -> None:
        """Prepare an endpoint for the nodes of `group`."""
        self._group = group
        self._reservation: PortReservation | None = None
        self._address: Address = ("", 0)
        self._holder: NodeHandle | None = None
        """The process that listens on the port."""

    def open(self) -> Address:
        """Return the endpoint's address. The first call chooses it."""
        self._group.refresh_nodes()
        if self._reservation is None:
            host = self._group.nodes[0].host
            self._reservation = PortReservation(host)
            self._address = host, self._reservation.reserve(1)[0].port
        self.update()
        return self._address

    def update(self) -> None:
        """Move the endpoint to a reachable node if its node is none. Call this before a partitioned node is paused."""
        if self._reservation is None:
            return
        self._group.refresh_nodes()
        reachable = self._group.reachable_nodes
        if self._holder in reachable:
            return
        if self._holder is not None and self._holder in self._group.running_nodes:
            with suppress(ConnectionError):  # It has just exited.
                self._group.execute([self._holder], ["REHEARSE", "LISTEN", 0])
        self._holder = None
        if reachable:
            self._group.execute(reachable[:1], ["REHEARSE", "LISTEN", self._address[1]])
            self._holder = reachable[0]

    def close(self) -> None:
        """Release the port, because the nodes are being stopped."""
        if self._reservation is not None:
            self._reservation.close()
        self._reservation = None
        self._holder = None
