"""The unconfirmed writes of a primary, while `write_confirmation.py` has delegated them. No I/O.

The native engine calls this record for each batch of writes, so it is also compiled (`node/native/compiled_modules.py`).
It never withholds a reply: as soon as a replica is late, the writes go back to the state machine.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hashslot.cluster.failover.lease_state import ProbeTerms


class AcknowledgingReplica(Protocol):
    """A connected replica, whose offset the caller keeps up to date."""

    acked_offset: int


class DelegatedWrites:
    """Decides when a REPLCONF GETACK is due, and tracks the oldest write that a replica may lack. A time of 0 is none."""

    def __init__(self, replicas: Sequence[AcknowledgingReplica], terms: ProbeTerms, oldest_ms: int, getack_ms: int) -> None:
        """Start tracking the acknowledgements of `replicas`, with the time limits in `terms`.

        `oldest_ms` is the time of the oldest unacknowledged write. `getack_ms` is the time of the last GETACK, which the
        replicas have already answered.
        """
        self._replicas, self._oldest_ms, self._getack_ms = replicas, oldest_ms, getack_ms
        self._required_offset = 0
        """The offset before the last GETACK, or 0 once it is known to be acknowledged."""
        self._newer_ms = 0
        """The time of the first write after `_required_offset`."""
        self._has_writes = True
        """Whether there has been a write since `renew`."""
        self._set_terms(terms)

    def _set_terms(self, terms: ProbeTerms) -> None:
        """Copy the times of `terms`."""
        self._interval_ms, self._delay_ms = terms.interval_ms, terms.delay_ms
        self._patience_ms, self._until_ms = terms.patience_ms, terms.until_ms

    def renew(self, replicas: Sequence[AcknowledgingReplica], terms: ProbeTerms, now_ms: int) -> bool:
        """Apply the time limits in `terms`, and return whether the delegation may continue.

        The delegation must end if there has been no write since the last call, if `replicas` are not the tracked replicas,
        or if `is_in_time` is false.
        """
        has_writes, self._has_writes = self._has_writes, False
        self._set_terms(terms)
        return has_writes and replicas == self._replicas and self.is_in_time(now_ms)

    def finish(self) -> tuple[int, int]:
        """Return the times of the oldest unacknowledged write and of the last GETACK."""
        self._forget_acknowledged()
        return self._oldest_ms, self._getack_ms

    def _forget_acknowledged(self) -> None:
        """Forget the writes before the last GETACK, if all replicas have acknowledged them."""
        if self._required_offset:
            for replica in self._replicas:
                if replica.acked_offset < self._required_offset:
                    return
            self._oldest_ms, self._newer_ms, self._required_offset = self._newer_ms, 0, 0

    def is_in_time(self, now_ms: int) -> bool:
        """Return whether the delegation has not expired at `now_ms`, and no replica is late in acknowledging a write.

        While this is true, writes may be answered without being reported to the state machine.
        """
        self._forget_acknowledged()
        return now_ms < self._until_ms and (not self._oldest_ms or now_ms - self._oldest_ms < self._patience_ms)

    def is_getack_due(self, now_ms: int) -> bool:
        """Return whether a GETACK must follow the writes at `now_ms`."""
        return not self._required_offset and now_ms - self._getack_ms >= self._interval_ms

    def can_send_postponed_getack(self, now_ms: int) -> bool:
        """Return whether a postponed GETACK may be sent now: the last GETACK is answered, and `is_in_time` is true."""
        return self.is_in_time(now_ms) and not self._required_offset

    def get_postponed_getack_ms(self) -> int:
        """Return when to send a GETACK for the writes made since the last GETACK, or 0 if there are no such writes."""
        first_ms = self._newer_ms if self._required_offset else self._oldest_ms
        return self._getack_ms + self._delay_ms if first_ms else 0

    def get_covered_until_ms(self) -> int:
        """Return the time until which the caller may answer further writes without consulting this object, or 0.

        Until then, no GETACK becomes due and no replica becomes late. The result holds until the next call of `renew` or
        `record_sent`.
        """
        if self._required_offset or not (self._has_writes and self._oldest_ms):
            return 0
        return min(self._until_ms, self._oldest_ms + self._patience_ms, self._getack_ms + self._interval_ms)

    def record_sent(self, now_ms: int, offset: int, has_writes: bool, has_getack: bool) -> None:
        """Record that the stream has been sent up to `offset`, and whether a GETACK has followed."""
        if has_writes:
            self._has_writes, self._oldest_ms = True, self._oldest_ms or now_ms
            if self._required_offset:
                self._newer_ms = self._newer_ms or now_ms
        if has_getack and self._oldest_ms and not self._required_offset:
            self._getack_ms, self._required_offset = now_ms, offset
