"""A replica that is too busy to read, so that its primary's stream is still in its socket when the primary dies.

The socket and its reader (`node/net/replication_link.py`) are real; only the meaning of the bytes is simulated.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from hashslot.node.net.replication_link import _PrimaryConnection

if TYPE_CHECKING:
    from tests.system.simulation.fault_nodes import FaultRunNode

ENTRY_BYTES = 8
"""The size of one log entry on the socket."""
MAX_BUFFERED_ENTRIES = 8000
"""The most log entries that can wait in the socket."""


class _SimulatedConnection(_PrimaryConnection):
    """The real protocol without its check for stalls, which reads the real clock and would make runs unrepeatable."""

    def _schedule_stall_check(self) -> None:
        self._timer = SimpleNamespace(cancel=lambda: None)  # type: ignore[assignment]

    def _catch_up_if_stalled(self) -> None:
        pass


class SocketReplicationLink:
    """The replication link between two hosts that are in sync.

    Towards the real protocol object, it acts as the transport, the link and the replica side at once.
    """

    retry_ms = 0
    is_paused = False
    is_connected = True

    def __init__(self, replica: FaultRunNode, primary: FaultRunNode) -> None:
        self.replica, self.primary, self.incarnation = replica, primary, primary.incarnation
        self.reads = False
        self.over = False
        self.arrived = len(replica.writes)
        """How many entries of the primary's log have reached the replica's host."""
        self._near, self._far = socket.socketpair()
        self._near.setblocking(False)
        self._far.setblocking(False)
        clock = replica.world.clock
        link: Any = SimpleNamespace(
            replica_side=self,
            loop=SimpleNamespace(call_soon=lambda action: clock.call_later(0, action)),
            on_disconnected=self._lost,
            node=SimpleNamespace(
                set_time=lambda now_ms: None,
                config=SimpleNamespace(tcp_keepalive=0),
                fault_injection=SimpleNamespace(is_lagging=False, stream_delay_ms=0),
            ),
        )
        self._protocol = _SimulatedConnection(link)
        self._protocol.connection_made(self)  # type: ignore[arg-type]

    def advance(self) -> bool:
        """Write the primary's new entries to the socket, and read them if enabled. Return whether the link is up."""
        if not self.primary.running or self.primary.incarnation != self.incarnation:
            self.end(ConnectionResetError("an acknowledgement could not be sent"))
            return False
        new = self.primary.writes[self.arrived :]
        if new and self.arrived - len(self.replica.writes) + len(new) < MAX_BUFFERED_ENTRIES:
            data = b"".join(value.to_bytes(ENTRY_BYTES, "little", signed=True) for value in new)
            with suppress(BlockingIOError):  # Many small writes fill the socket earlier.
                self.arrived += self._far.send(data) // ENTRY_BYTES
        if self.reads and self.arrived > len(self.replica.writes):
            self._protocol.data_received(self._near.recv(MAX_BUFFERED_ENTRIES * ENTRY_BYTES))
        return True

    def end(self, error: Exception | None) -> None:
        """Close the connection as the event loop would, passing the error `why` to the protocol."""
        if not self.over:
            self._near.close()
            self._protocol.connection_lost(error)
            self._far.close()
            applied, replica = len(self.replica.writes), self.replica
            assert applied >= self.arrived, (
                f"{replica.name} has {applied} of {self.arrived} that had reached it, {replica.world}"
            )

    def _lost(self, reason: str = "") -> None:
        self.over = True

    # The replica side -------------------------------------------------------------------------------------------------

    def on_connected(self, *_: Callable[..., object]) -> None:
        pass

    def on_fresh_input(self) -> None:
        pass

    def on_data(self, data: bytes) -> bool:
        entries = [
            int.from_bytes(data[at : at + ENTRY_BYTES], "little", signed=True) for at in range(0, len(data), ENTRY_BYTES)
        ]
        self.replica.writes = self.replica.writes + entries
        return False

    # The transport ------------------------------------------------------------------------------------------------

    def get_extra_info(self, name: str) -> object:
        if name != "socket":
            return None
        plain = self._near
        return SimpleNamespace(fileno=plain.fileno, family=plain.family, type=plain.type, setsockopt=lambda *_: None)

    def write(self, data: bytes) -> None:
        pass

    def is_closing(self) -> bool:
        return self.over
