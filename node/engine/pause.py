"""The reasons for postponing requests: CLIENT PAUSE, a manual failover, unconfirmed writes and simulated partitions."""

from __future__ import annotations

from collections.abc import Callable

from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.context import Context
from hashslot.node.engine.node_flags import NodeFlags
from hashslot.node.engine.registry import Command, Flag


class Pauses:
    """The node's pauses. They are independent: ending one does not end another. A time of 0 means that the pause is off.

    Attributes:
        until_ms: The end of CLIENT PAUSE, as Unix time in ms.
        only_writes: Whether CLIENT PAUSE applies only to writes.
        failover_until_ms: The end of a manual failover's write pause, by `NodeIO.monotonic_ms`.
        writes_unconfirmed: Whether writes wait because earlier writes are unconfirmed (`cluster/write_confirmation.py`).
        admitted_client_id: The only client that is served while a test has partitioned this node.
    """

    def __init__(
        self, flags: NodeFlags, context: Context, on_paused: Callable[[], None], on_resumed: Callable[[], None]
    ) -> None:
        """Start with no pause. `on_paused` is called when one with an end time begins, and `on_resumed` when any ends."""
        self._flags, self._context, self._on_paused, self._on_resumed = flags, context, on_paused, on_resumed
        self.until_ms = self.failover_until_ms = self.admitted_client_id = 0
        self.only_writes = self.writes_unconfirmed = False

    @property
    def is_active(self) -> bool:
        """Whether requests are paused by CLIENT PAUSE, a manual failover, unconfirmed writes or a simulated partition."""
        return self.until_ms > 0 or self.failover_until_ms > 0 or self.writes_unconfirmed or self.admitted_client_id > 0

    @property
    def pauses_replication(self) -> bool:
        """Whether a replica must stop applying its primary's stream: true during CLIENT PAUSE, both WRITE and ALL."""
        return self.until_ms > 0

    def pause_clients(self, until_ms: int, only_writes: bool) -> None:
        """Pause all commands, or only writes, until Unix time `until_ms` (CLIENT PAUSE).

        An active pause is never shortened or made less strict.
        """
        if self.until_ms > self._context.now_ms:
            until_ms = max(until_ms, self.until_ms)
            only_writes = only_writes and self.only_writes
        self.until_ms, self.only_writes = until_ms, only_writes
        self._flags.set(SlowPathFlags.PAUSED, True)
        self._on_paused()

    def unpause_clients(self) -> None:
        """End the pause started by `pause_clients` (CLIENT UNPAUSE)."""
        self.until_ms = 0
        self._resume_clients()

    def pause_for_failover(self, until_ms: int) -> None:
        """Pause writes until the monotonic time `until_ms`, so that a replica can catch up for a failover.

        0 ends the pause, and CLIENT UNPAUSE does not.
        """
        self.failover_until_ms = until_ms
        if until_ms:
            self._flags.set(SlowPathFlags.PAUSED, True)
            self._on_paused()
        else:
            self._resume_clients()

    def pause_while_unconfirmed(self, unconfirmed: bool) -> None:
        """Pause new write commands if `unconfirmed` is true, and lift that pause otherwise.

        `unconfirmed` means that earlier writes still lack confirmation that this primary has not been replaced. A
        paused write has not been executed, so its client can still be safely redirected or given an error.
        """
        self.writes_unconfirmed = unconfirmed
        if unconfirmed:
            self._flags.set(SlowPathFlags.PAUSED, True)
        else:
            self._resume_clients()

    def pause_all_except(self, client: Client | None) -> None:
        """Pause every client except `client`, to simulate a partition (REHEARSE CUT). None ends this pause."""
        self.admitted_client_id = 0 if client is None else client.id
        self._resume_clients()

    def shift_timeout(self, delta_ms: int) -> None:
        """Move the end of CLIENT PAUSE by `delta_ms`, because a test has moved or frozen the clock."""
        if self.until_ms:
            self.until_ms = max(1, self.until_ms + delta_ms)

    def end_expired_pauses(self, monotonic_ms: int) -> None:
        """End CLIENT PAUSE and a manual failover's write pause if their time is up, and resume the clients."""
        has_ended = False
        if self.until_ms and self._context.now_ms >= self.until_ms:
            self.until_ms, has_ended = 0, True
        if self.failover_until_ms and monotonic_ms >= self.failover_until_ms:
            self.failover_until_ms, has_ended = 0, True
        if has_ended:
            self._resume_clients()

    def _resume_clients(self) -> None:
        """Update the PAUSED flag after a pause has ended, and have the requests of paused clients retried."""
        self._flags.set(SlowPathFlags.PAUSED, self.is_active)
        self._on_resumed()

    def should_postpone(self, client: Client, command: Command, flags: int) -> bool:
        """Return whether a request must wait. Call this only while a pause is active.

        Writes wait during any pause, and other commands during CLIENT PAUSE ALL. In a simulated partition, all clients
        but the test's own wait. Replicas are never paused, and the primary's stream is paused through
        `pauses_replication` instead. `flags` are the command's flags; for EXEC, those of the queued commands.
        """
        if client.is_primary or client.is_replica:
            return False
        writes = bool(flags & (Flag.WRITE | Flag.MAY_REPLICATE))
        if client.is_controller and not writes:  # The launcher must be able to inspect a node that a test has paused.
            return False
        if self.admitted_client_id:
            return client.id != self.admitted_client_id
        if command.name in ("client|pause", "client|unpause", "replconf", "psync", "rehearse"):
            return False
        return (self.until_ms > 0 and not self.only_writes) or writes
