"""The check that every state machine in this package makes when it changes its stage."""

from collections.abc import Collection, Mapping
from enum import Enum


def checked_transition[StageT: Enum](
    table: Mapping[StageT, Collection[StageT]], current: StageT, following: StageT
) -> StageT:
    """Return `following`, after asserting that it equals `current` or that `table` lists it as a successor of `current`."""
    assert following is current or following in table[current], f"illegal transition from {current} to {following}"
    return following
