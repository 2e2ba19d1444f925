"""What a stream remembers of its producers (Redis 8.6): which entry each of their messages became, so that a message that is
sent again, since the reply was lost, is added once.

A message is known by the name of its producer and an id that the producer gives it, or that is made of its fields
(`fingerprint`). It is remembered for some seconds from the time in its entry's id on, as one of its producer's latest.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence

from hashslot.node.types.stream_id import MS_SHIFT
from hashslot.node.types.xxh3 import digest128

DURATION_S, MESSAGES_MAX = 100, 100
"""What the settings say unless they are set."""
DURATION_S_LIMIT, MESSAGES_LIMIT = 86_400, 10_000

_MASK = (1 << 64) - 1


def compute_message_id(fields: Sequence[bytes], values: Sequence[bytes]) -> bytes:
    """The id of a message without one: the same for the same fields with the same values, in whatever order."""
    low = high = flips_low = flips_high = 0
    for field, value in zip(fields, values, strict=True):
        one, other = digest128(field + len(field).to_bytes(8, "little") + value)
        low, high = low + one, high + other
        flips_low, flips_high = flips_low ^ one, flips_high ^ other
    low, high = low & _MASK ^ _rotate_left(flips_high), high & _MASK ^ _rotate_left(flips_low)
    return low.to_bytes(8, "little") + high.to_bytes(8, "little")


def _rotate_left(number: int) -> int:
    return (number << 1 | number >> 63) & _MASK


class Producers:
    """The messages of a stream's producers. added: how many were ever remembered; duplicates: how many came again."""

    __slots__ = ("added", "by_name", "duplicates", "duration_s", "messages_max")

    def __init__(self, duration_s: int = DURATION_S, messages_max: int = MESSAGES_MAX) -> None:
        self.duration_s = duration_s
        self.messages_max = messages_max
        self.added = self.duplicates = 0
        self.by_name: OrderedDict[bytes, OrderedDict[bytes, int]] = OrderedDict()
        """The entries by message, oldest first, by producer; who has sent something last is the last."""

    @property
    def is_unused(self) -> bool:
        """Whether this is what every stream begins with."""
        usual = (self.duration_s, self.messages_max) == (DURATION_S, MESSAGES_MAX)
        return usual and not (self.added or self.duplicates or self.by_name)

    def configure(self, duration_s: int, messages_max: int) -> bool:
        """Remember for so long, and so many of each producer. What there is is forgotten, if that is a change."""
        if (duration_s, messages_max) == (self.duration_s, self.messages_max):
            return False
        self.duration_s, self.messages_max = duration_s, messages_max
        self.by_name.clear()
        return True

    def find(self, producer: bytes, message: bytes, now_ms: int) -> int | None:
        """The id of the entry that a message became; None when it is new, or forgotten."""
        messages = self.by_name.get(producer)
        number = None if messages is None else messages.get(message)
        return None if number is None or self._is_expired(number, now_ms) else number

    def record(self, producer: bytes, message: bytes, number: int, now_ms: int) -> None:
        """A message has become this entry."""
        messages = self.by_name.setdefault(producer, OrderedDict())
        self.by_name.move_to_end(producer)
        messages.pop(message, None)
        messages[message] = number
        self.added += 1
        if len(messages) > self.messages_max:
            messages.popitem(last=False)
        self._expire_producers(now_ms)

    def count_tracked(self, now_ms: int) -> tuple[int, int]:
        """How many producers and messages are remembered."""
        self._expire_producers(now_ms)
        for messages in self.by_name.values():
            self._expire_messages(messages, now_ms)
        return len(self.by_name), sum(map(len, self.by_name.values()))

    def copy(self) -> Producers:
        """An equal one that shares nothing that changes."""
        twin = Producers(self.duration_s, self.messages_max)
        twin.added, twin.duplicates = self.added, self.duplicates
        twin.by_name = OrderedDict((name, OrderedDict(messages)) for name, messages in self.by_name.items())
        return twin

    def _is_expired(self, number: int, now_ms: int) -> bool:
        return (number >> MS_SHIFT) + self.duration_s * 1000 <= now_ms

    def _expire_producers(self, now_ms: int) -> None:
        """Drop producers of whom nothing has come for long enough, and what is too old of him who comes next."""
        by_name = self.by_name
        while by_name:
            messages = by_name[next(iter(by_name))]
            self._expire_messages(messages, now_ms)
            if messages:
                return
            by_name.popitem(last=False)

    def _expire_messages(self, messages: OrderedDict[bytes, int], now_ms: int) -> None:
        while messages and self._is_expired(messages[next(iter(messages))], now_ms):
            messages.popitem(last=False)
