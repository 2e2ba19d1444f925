"""The reasons for postponing requests: CLIENT PAUSE, a manual failover, unconfirmed writes and simulated partitions."""

from __future__ import annotations

from msgspec import Struct

from hashslot.node.engine.client import Client
from hashslot.node.engine.registry import Command, Flag


class PauseState(Struct):
    """The node's pauses. They are independent: ending one does not end another. A time of 0 means that the pause is off.

    Attributes:
        until_ms: The end of CLIENT PAUSE, as Unix time in ms.
        only_writes: Whether CLIENT PAUSE applies only to writes.
        failover_until_ms: The end of a manual failover's write pause, by `NodeIO.monotonic_ms`.
        writes_unconfirmed: Whether writes wait because earlier writes are unconfirmed (`cluster/write_confirmation.py`).
        admitted_client_id: The only client that is served while a test has partitioned this node.
    """

    until_ms: int = 0
    only_writes: bool = False
    failover_until_ms: int = 0
    writes_unconfirmed: bool = False
    admitted_client_id: int = 0

    @property
    def is_active(self) -> bool:
        """Whether requests are paused by CLIENT PAUSE, a manual failover, unconfirmed writes or a simulated partition."""
        return self.until_ms > 0 or self.failover_until_ms > 0 or self.writes_unconfirmed or self.admitted_client_id > 0

    @property
    def pauses_replication(self) -> bool:
        """Whether a replica must stop applying its primary's stream: true during CLIENT PAUSE, both WRITE and ALL."""
        return self.until_ms > 0

    def drop_expired(self, now_ms: int, monotonic_ms: int) -> bool:
        """End CLIENT PAUSE and a manual failover's write pause if their time is up. Return whether either ended.

        CLIENT PAUSE is timed by the Unix time `now_ms`, and the failover's pause by `monotonic_ms`.
        """
        ended = False
        if self.until_ms and now_ms >= self.until_ms:
            self.until_ms, ended = 0, True
        if self.failover_until_ms and monotonic_ms >= self.failover_until_ms:
            self.failover_until_ms, ended = 0, True
        return ended

    def should_postpone(self, client: Client, command: Command, flags: int) -> bool:
        """Return whether a request must wait. Call this only while a pause is active.

        Writes wait during any pause, and other commands during CLIENT PAUSE ALL. In a simulated partition, all clients
        but the test's own wait. Replicas are never paused, and the primary's stream is paused through
        `pauses_replication` instead. `flags` are the command's flags; for EXEC, those of the queued commands.
        """
        if client.is_primary or client.is_replica:
            return False
        if self.admitted_client_id:
            return client.id != self.admitted_client_id
        if command.name in ("client|pause", "client|unpause", "replconf", "psync", "rehearse"):
            return False
        return (self.until_ms > 0 and not self.only_writes) or bool(flags & (Flag.WRITE | Flag.MAY_REPLICATE))
