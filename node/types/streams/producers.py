"""Idempotent XADD (Redis 8.6): remembers the entry ID of each producer's messages, so that a retried message is added once.

A message is identified by its producer's name and a message ID, which the producer supplies or `compute_message_id`
derives from the fields. It is remembered for `duration_s` seconds after the time in its entry ID, as long as it is
among its producer's most recent `messages_max` messages.
"""

from collections import OrderedDict
from collections.abc import Sequence

from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.streams.ids import MS_SHIFT
from hashslot.node.types.xxh3 import digest128

DURATION_S = shared_constant("IDMP_DURATION_S", 100)
MESSAGES_MAX = shared_constant("IDMP_MESSAGES_MAX", 100)
"""The default values of the settings."""
DURATION_S_LIMIT, MESSAGES_LIMIT = 86_400, 10_000

_MASK = (1 << 64) - 1


def compute_message_id(fields: Sequence[bytes], values: Sequence[bytes]) -> bytes:
    """Return the 16-byte ID by which idempotent XADD recognizes a repeated message: a hash of its field-value pairs.

    The result does not depend on the order of the pairs.
    """
    low = high = xor_low = xor_high = 0
    for field, value in zip(fields, values, strict=True):
        hash_low, hash_high = digest128(field + len(field).to_bytes(8, "little") + value)
        low, high = low + hash_low, high + hash_high
        xor_low, xor_high = xor_low ^ hash_low, xor_high ^ hash_high
    low, high = low & _MASK ^ _rotate_left(xor_high), high & _MASK ^ _rotate_left(xor_low)
    return low.to_bytes(8, "little") + high.to_bytes(8, "little")


def _rotate_left(value: int) -> int:
    """Rotate a 64-bit `value` left by one bit."""
    return (value << 1 | value >> 63) & _MASK


class Producers:
    """The recent messages of a stream's producers.

    `added` counts the messages ever recorded, and `duplicates` the retries.
    """

    __slots__ = ("added", "by_name", "duplicates", "duration_s", "messages_max")

    def __init__(self, duration_s: int = DURATION_S, messages_max: int = MESSAGES_MAX) -> None:
        """Create a stream's empty record of recent messages, which idempotent XADD uses to detect retries.

        It remembers each message for `duration_s` seconds, and at most `messages_max` messages per producer.
        """
        self.duration_s = duration_s
        self.messages_max = messages_max
        self.added = self.duplicates = 0
        self.by_name: OrderedDict[bytes, OrderedDict[bytes, int]] = OrderedDict()
        """For each producer, its message IDs and their entry IDs, oldest first.

        The most recently active producer is last.
        """

    @property
    def is_unused(self) -> bool:
        """Whether idempotent XADD has left no state on this stream: default settings, and no message ever recorded."""
        is_default = (self.duration_s, self.messages_max) == (DURATION_S, MESSAGES_MAX)
        return is_default and not (self.added or self.duplicates or self.by_name)

    def configure(self, duration_s: int, messages_max: int) -> bool:
        """Set the limits for detecting XADD retries: remember up to `messages_max` messages per producer, for `duration_s`.

        If either limit changes, forget all messages and return True. Otherwise return False.
        """
        if (duration_s, messages_max) == (self.duration_s, self.messages_max):
            return False
        self.duration_s, self.messages_max = duration_s, messages_max
        self.by_name.clear()
        return True

    def find(self, producer: bytes, message: bytes, now_ms: int) -> int | None:
        """Return the ID of the stream entry that `producer` already added under the idempotency ID `message`.

        Return None if there is no such record or it has expired at `now_ms`, in which case the XADD is not a retry.
        """
        messages = self.by_name.get(producer)
        entry_id = None if messages is None else messages.get(message)
        return None if entry_id is None or self._is_expired(entry_id, now_ms) else entry_id

    def record(self, producer: bytes, message: bytes, entry_id: int, now_ms: int) -> None:
        """Remember that `producer` added the stream entry `entry_id` under the idempotency ID `message`, to detect retries.

        The producer's oldest record is dropped if it has too many, and so are producers whose records have all expired.
        """
        messages = self.by_name.setdefault(producer, OrderedDict())
        self.by_name.move_to_end(producer)
        messages.pop(message, None)
        messages[message] = entry_id
        self.added += 1
        if len(messages) > self.messages_max:
            messages.popitem(last=False)
        self._expire_producers(now_ms)

    def count_tracked(self, now_ms: int) -> tuple[int, int]:
        """Return how many (producers, messages) are remembered for detecting XADD retries, after
        dropping expired records.
        """
        self._expire_producers(now_ms)
        for messages in self.by_name.values():
            self._expire_messages(messages, now_ms)
        return len(self.by_name), sum(map(len, self.by_name.values()))

    def copy(self) -> Producers:
        """Return an independent copy."""
        clone = Producers(self.duration_s, self.messages_max)
        clone.added, clone.duplicates = self.added, self.duplicates
        clone.by_name = OrderedDict((name, OrderedDict(messages)) for name, messages in self.by_name.items())
        return clone

    def _is_expired(self, entry_id: int, now_ms: int) -> bool:
        """Return whether the entry `entry_id` is too old at `now_ms` for a retry of its XADD to be detected.

        It is too old once the timestamp in its ID is at least the configured `duration_s` in the past.
        """
        return (entry_id >> MS_SHIFT) + self.duration_s * 1000 <= now_ms

    def _expire_producers(self, now_ms: int) -> None:
        """Forget the producers (senders of idempotent XADDs) whose remembered messages have all expired by `now_ms`.

        The scan starts with the least recently active producer, and stops at the first one that has an unexpired
        message.
        """
        by_name = self.by_name
        while by_name:
            messages = by_name[next(iter(by_name))]
            self._expire_messages(messages, now_ms)
            if messages:
                return
            by_name.popitem(last=False)

    def _expire_messages(self, messages: OrderedDict[bytes, int], now_ms: int) -> None:
        """Remove the records that have expired by `now_ms` from `messages`, one producer's recent idempotent XADDs.

        `messages` maps idempotency IDs to stream entry IDs, oldest first.
        """
        while messages and self._is_expired(messages[next(iter(messages))], now_ms):
            messages.popitem(last=False)
