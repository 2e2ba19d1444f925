"""A history: every operation that clients attempted, with its start, end and outcome. No I/O."""

import math
from collections.abc import Sequence
from enum import StrEnum

from msgspec import Struct

NIL = 0
"""The value that a read of a missing register returns. Written values are positive."""
FOREIGN = -1
"""Stands for stored data that is not a value at all, and so cannot have been written by a client of this history."""


class Action(StrEnum):
    """What an operation does, named by its Redis command. A key is either a list or a register (a string)."""

    APPEND = "RPUSH"
    READ_LIST = "LRANGE"
    WRITE = "SET"
    READ = "GET"


class Outcome(StrEnum):
    """What the client knows about an operation."""

    OK = "ok"
    """The server acknowledged it."""
    REFUSED = "refused"
    """It was never sent, or the server replied with an error that means "not executed"."""
    UNKNOWN = "unknown"
    """There was no definite reply. It may have taken effect, even after the client stopped waiting."""


class Operation(Struct, frozen=True, gc=False):
    """One attempt by one client. Times are seconds on a clock that all clients share."""

    action: Action
    key: str
    outcome: Outcome
    start_s: float
    end_s: float
    value: int = NIL
    """The value that was appended or written, which no other operation on the key uses; or the value that GET returned."""
    elements: Sequence[int] = ()
    """The list that LRANGE returned."""
    node: str = ""
    """The address to which the request was last sent."""

    @property
    def is_write(self) -> bool:
        """Whether this is an RPUSH or a SET."""
        return self.action in (Action.APPEND, Action.WRITE)

    @property
    def latest_effect_s(self) -> float:
        """The latest time at which the operation can have taken effect: its end, or never if the outcome is unknown."""
        return self.end_s if self.outcome is Outcome.OK else math.inf
