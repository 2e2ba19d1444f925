"""Why requests wait: CLIENT PAUSE, a shutdown, a failover, late writes, a slow disk and simulated partitions."""

from collections.abc import Callable
from enum import IntEnum, auto

from hashslot.node.protocol.registry import Command, Flag
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.state.timeout_clock import TimeoutClock
from hashslot.node.text.numbers import LLONG_MAX

_WRITES = int(Flag.WRITE | Flag.MAY_REPLICATE)
_NEVER_PAUSED = frozenset(("replconf", "psync", "rehearse"))


class PausePurpose(IntEnum):
    """Why requests wait. Each purpose has its own pause, which only its owner ends."""

    CLIENT = auto()
    """CLIENT PAUSE. It ends at a time of the `TimeoutClock`."""
    FAILOVER = auto()
    """A replica is catching up for a manual failover. It ends at a time of `NodeIO.monotonic_ms`."""
    SHUTDOWN = auto()
    UNCONFIRMED_WRITES = auto()
    LATE_COMMIT = auto()
    OVERDUE_FSYNC = auto()
    PARTITION = auto()


class Pauses:
    """The node's pauses, by purpose.

    Attributes:
        only_writes: Whether CLIENT PAUSE applies only to writes.
        admitted_client_id: The only client that is served while a test has partitioned this node.
    """

    def __init__(
        self, flags: NodeFlags, clock: TimeoutClock, on_paused: Callable[[], None], on_resumed: Callable[[], None]
    ) -> None:
        """Create the tracker of the node's pauses, such as CLIENT PAUSE or that of a failover, with none active.

        `on_paused` is called when a pause begins, and `on_resumed` when one ends.
        """
        self._flags = flags
        self._clock = clock
        self._on_paused = on_paused
        self._on_resumed = on_resumed
        self._ends_ms: dict[PausePurpose, int] = {}
        self.admitted_client_id = 0
        self.only_writes = False
        self._is_successor_known = self._is_failover_overdue = False

    @property
    def is_active(self) -> bool:
        """Whether there is any pause."""
        return bool(self._ends_ms)

    @property
    def until_ms(self) -> int:
        """The time of the `TimeoutClock` at which CLIENT PAUSE ends, or 0 if it is not active."""
        return self._ends_ms.get(PausePurpose.CLIENT, 0)

    @property
    def failover_until_ms(self) -> int:
        """The monotonic time in ms at which a manual failover's write pause ends, or 0 if there is no such pause."""
        return self._ends_ms.get(PausePurpose.FAILOVER, 0)

    @property
    def writes_unconfirmed(self) -> bool:
        """Whether writes wait because earlier writes are unconfirmed (`cluster/failover/write_confirmation.py`)."""
        return PausePurpose.UNCONFIRMED_WRITES in self._ends_ms

    @property
    def is_waiting_for_fsync(self) -> bool:
        """Whether writes wait because an fsync of the AOF is overdue (`aof/writer.py`)."""
        return PausePurpose.OVERDUE_FSYNC in self._ends_ms

    @property
    def is_only_for_earlier_writes(self) -> bool:
        """Whether requests wait only for an overdue fsync or a late commit."""
        return self.is_active and self._ends_ms.keys() <= {PausePurpose.OVERDUE_FSYNC, PausePurpose.LATE_COMMIT}

    @property
    def is_only_for_failover(self) -> bool:
        """Whether a manual failover is the only reason why requests wait."""
        return PausePurpose.FAILOVER in self._ends_ms and len(self._ends_ms) == 1

    @property
    def pauses_replication(self) -> bool:
        """Whether a replica must stop applying its primary's stream: during any CLIENT PAUSE, and a shutdown."""
        return PausePurpose.CLIENT in self._ends_ms or PausePurpose.SHUTDOWN in self._ends_ms

    @property
    def allows_redirects(self) -> bool:
        """Whether a paused request for another node gets its redirect at once, as during CLIENT PAUSE or a shutdown.

        During a failover's pause it waits instead, until the slots' new owner is known.
        """
        if self.is_only_for_failover:
            return self._is_successor_known
        return self.is_only_for_earlier_writes or (self.pauses_replication and not self.admitted_client_id)

    def get_remaining_ms(self, monotonic_ms: int) -> int:
        """Return the time until CLIENT PAUSE and the pause of a manual failover have both timed out."""
        return max(0, self.until_ms - self._clock.read_ms(), self.failover_until_ms - monotonic_ms)

    def pause_clients(self, duration_ms: int, only_writes: bool) -> None:
        """Pause all commands, or only writes, for `duration_ms` (CLIENT PAUSE).

        An active pause is never shortened or made less strict.
        """
        now_ms = self._clock.read_ms()
        until_ms = now_ms + duration_ms
        if self.until_ms > now_ms:
            until_ms = max(until_ms, self.until_ms)
            only_writes = only_writes and self.only_writes
        self.only_writes = only_writes
        self._set_end(PausePurpose.CLIENT, until_ms)

    def unpause_clients(self) -> None:
        """End the pause started by `pause_clients` (CLIENT UNPAUSE)."""
        self._set_end(PausePurpose.CLIENT, 0)

    def pause_for_failover(self, until_ms: int) -> None:
        """Pause writes until the monotonic time `until_ms`, so that a replica can catch up. 0 ends the pause."""
        self._is_successor_known = False
        self._set_end(PausePurpose.FAILOVER, until_ms)

    def on_failover_overdue(self) -> None:
        """Refuse the requests that the failover's pause holds, until it ends (`replication/late_commits.py`)."""
        if not self._is_failover_overdue:
            self._is_failover_overdue = True
            self._on_resumed()

    def redirect_to_successor(self) -> None:
        """Retry the requests that a failover has paused, so that those with keys are redirected. The others wait on."""
        self._is_successor_known = True
        self._on_resumed()

    def pause_for_shutdown(self, is_shutting_down: bool) -> None:
        """Pause writes while the node `is_shutting_down`, so that its replicas and its files get every write."""
        self._set_end(PausePurpose.SHUTDOWN, LLONG_MAX if is_shutting_down else 0)

    def pause_while_unconfirmed(self, unconfirmed: bool) -> None:
        """Pause new write commands if `unconfirmed` is true, and lift that pause otherwise.

        `unconfirmed` means that earlier writes still lack confirmation that this primary has not been replaced. A
        paused write has not been executed, so its client can still be safely redirected or given an error.
        """
        self._set_end(PausePurpose.UNCONFIRMED_WRITES, LLONG_MAX if unconfirmed else 0)

    def pause_for_commit(self, is_late: bool) -> None:
        """Pause writes while the commit of an earlier one `is_late` (`replication/late_commits.py`)."""
        self._set_end(PausePurpose.LATE_COMMIT, LLONG_MAX if is_late else 0)

    def pause_for_fsync(self, is_overdue: bool) -> None:
        """Pause writes while an fsync `is_overdue`, so that a power loss takes at most two seconds of them."""
        self._set_end(PausePurpose.OVERDUE_FSYNC, LLONG_MAX if is_overdue else 0)

    def pause_all_except(self, client: Client | None) -> None:
        """Pause every client except `client`, to simulate a partition (REHEARSE CUT). None ends this pause."""
        self.admitted_client_id = 0 if client is None else client.id
        self._set_end(PausePurpose.PARTITION, 0 if client is None else LLONG_MAX)

    def end_expired_pauses(self, monotonic_ms: int) -> None:
        """End CLIENT PAUSE and a manual failover's write pause if their time is up, and resume the clients."""
        for purpose, now_ms in ((PausePurpose.CLIENT, self._clock.read_ms()), (PausePurpose.FAILOVER, monotonic_ms)):
            if now_ms >= self._ends_ms.get(purpose, LLONG_MAX):
                self._set_end(purpose, 0)

    def _set_end(self, purpose: PausePurpose, end_ms: int) -> None:
        """Pause for `purpose` until `end_ms`. If that is 0, end the pause, and have the paused requests retried."""
        if end_ms:
            self._ends_ms[purpose] = end_ms
        else:
            self._ends_ms.pop(purpose, None)
            if purpose is PausePurpose.FAILOVER:
                self._is_failover_overdue = False
        self._flags.set(SlowPathFlags.PAUSED, self.is_active)
        (self._on_paused if end_ms else self._on_resumed)()

    def should_postpone(self, client: Client, command: Command, flags: int) -> bool:
        """Return whether a request must wait. Call this only while a pause is active.

        Writes wait during any pause, and other commands during CLIENT PAUSE ALL. In a simulated partition, all clients
        but the test's own wait. Replicas are never paused, and the primary's stream is paused through
        `pauses_replication` instead. `flags` are the command's flags; for EXEC, those of the queued commands.
        """
        if not _can_be_paused(client, flags):
            return False
        if self.admitted_client_id:
            return client.id != self.admitted_client_id
        return command.name not in _NEVER_PAUSED and (bool(flags & _WRITES) or self.holds_request(client, command, flags))

    def should_refuse(self, client: Client, command: Command, flags: int) -> bool:
        """Return whether a request that `should_postpone` must fail instead, because its client would soon repeat it."""
        return self._is_failover_overdue and not self.admitted_client_id and not self.holds_request(client, command, flags)

    def holds_request(self, client: Client, command: Command, flags: int) -> bool:
        """Return whether CLIENT PAUSE makes this `command` of `client` wait. Other kinds of pause are ignored.

        As in Redis, CLIENT PAUSE ALL also holds CLIENT UNPAUSE.
        """
        is_covered = self.until_ms > 0 and (not self.only_writes or bool(flags & _WRITES))
        return is_covered and command.name not in _NEVER_PAUSED and _can_be_paused(client, flags)


def _can_be_paused(client: Client, flags: int) -> bool:
    """Return whether a pause may hold a command with `flags` from `client`.

    Replication connections are never held. The launcher is held only when it writes, because it must be able to inspect and
    unpause a node.
    """
    return not (client.is_primary or client.is_replica) and (not client.is_controller or bool(flags & _WRITES))
