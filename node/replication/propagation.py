"""The targets of propagated writes, which a script can restrict with `redis.set_repl`."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

REPL_AOF: Final = 1
REPL_REPLICA: Final = 2
REPL_ALL: Final = REPL_AOF | REPL_REPLICA
"""The bits of `redis.set_repl`."""


def select_for_target[T](commands: Sequence[T], changes: Sequence[tuple[int, int]], target: int) -> list[T]:
    """Return those of `commands` that go to `target`, which is `REPL_AOF` or `REPL_REPLICA`.

    `changes` lists a script's calls of `redis.set_repl` as (index of the next command, new targets). Commands before the
    first change go to both targets.
    """
    spans = pairwise([(0, REPL_ALL), *changes, (len(commands), REPL_ALL)])
    return [command for (start, targets), (end, _) in spans if targets & target for command in commands[start:end]]
