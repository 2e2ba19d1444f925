"""The limit on how much data a request may make the node process or send over and over.

A short request can name a large value many times, as in `MGET k k k ...`, so that its reply or its work is not bounded
by the data. Each value may be used a few times for free. The bytes of all further uses are added up, and limited.
"""

from collections import Counter
from collections.abc import Callable, Collection, Hashable

from hashslot.node.protocol.errors import CommandError

FREE_USES = 8
REPEATED_BYTES_MAX = 256 << 20
TOO_REPETITIVE = "ERR the request repeats more than 256 MB of data. Name each value once, or use a smaller count"


def check_repeated_bytes(size: int) -> None:
    """Raise CommandError if `size`, the bytes that a request repeats by naming values many times, exceeds the limit.

    `size` must leave out the first `FREE_USES` uses of each value.
    """
    if size > REPEATED_BYTES_MAX:
        raise CommandError(TOO_REPETITIVE)


def has_many_repeats[T: Hashable](names: Collection[T]) -> bool:
    """Return whether any of `names` may occur more than `FREE_USES` times."""
    return len(names) > FREE_USES and len(names) - len(set(names)) >= FREE_USES


def check_repeats[T: Hashable](names: Collection[T], measure: Callable[[T], int]) -> None:
    """Raise CommandError if `names` has so many duplicates that a request would process too much data repeatedly.

    `measure(name)` returns the size of the named value in bytes. The first `FREE_USES` uses of each name do not count.
    """
    if has_many_repeats(names):
        uses = Counter(names)
        check_repeated_bytes(sum([(count - FREE_USES) * measure(name) for name, count in uses.items() if count > FREE_USES]))


class RepeatCounter:
    """Enforces the limit where the names are not known in advance."""

    __slots__ = ("_repeated", "_uses")

    def __init__(self) -> None:
        """Create the counter of how many bytes one request processes repeatedly, by naming the same values many times."""
        self._uses: dict[Hashable, int] = {}
        self._repeated = 0

    def add(self, name: Hashable, size: int) -> None:
        """Record that the request uses the value called `name`, of `size` bytes, once more.

        Raises: CommandError if repeated uses of values add up to too many bytes.
        """
        uses = self._uses[name] = self._uses.get(name, 0) + 1
        if uses > FREE_USES:
            self._repeated += size
            check_repeated_bytes(self._repeated)
