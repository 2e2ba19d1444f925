"""Finds the lines that have sent MGET or MSET with only one key. No I/O.

Code that means one key sends GET or SET. Such a line therefore computes its keys, and may have several outside the tests.
"""

from collections.abc import Iterator

from hashslot.cluster.slots import hash_tag
from hashslot.plan.acceptance import AcceptedProblems
from hashslot.plan.problems import CROSS_SLOT
from hashslot.testing.exploration.attribution.call_sites import LIBRARY_SEPARATOR

_LENGTH_WITH_ONE_KEY = {b"MGET": 2, b"MSET": 3, b"MSETNX": 3, b"JSON.MGET": 3, b"JSON.MSET": 4}


class ShortBatches:
    """The commands for several keys that a suite has sent, by command and source line."""

    def __init__(self, accepted: AcceptedProblems) -> None:
        """Prepare to find multi-key commands that the tests only ever run with one key.

        Commands whose cross-slot problems the user has `accepted` are ignored.
        """
        self._accepted = accepted
        self._with_one_key: set[tuple[str, str]] = set()
        self._with_several_keys: set[tuple[str, str]] = set()

    def add(self, args: list[bytes], site: str) -> None:
        """Record whether the multi-key command `args`, sent from the source line `site`, has one key or several.

        A single key with a hash tag is ignored, because it shows that the code already controls the slot.
        """
        name = args[0].upper()
        if name not in _LENGTH_WITH_ONE_KEY or len(args) < _LENGTH_WITH_ONE_KEY[name]:
            return
        command = name.decode()
        key = args[1]
        line = site.rpartition(LIBRARY_SEPARATOR)[2]
        if len(args) > _LENGTH_WITH_ONE_KEY[name]:
            self._with_several_keys.add((command, line))
        elif hash_tag(key) == key and not self._accepted.accept(CROSS_SLOT, command, [key]):
            self._with_one_key.add((command, line))

    def list_doubts(self) -> Iterator[str]:
        """Yield a warning for each source line whose multi-key command was only ever run with one key."""
        for command, line in sorted(self._with_one_key - self._with_several_keys):
            yield (
                f"Not checked: {command} at {line or 'an unknown line'} had only one key, without a hash tag. "
                f"Test it with several keys, or accept {CROSS_SLOT}:{command}."
            )
