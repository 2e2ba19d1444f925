"""The format in which test servers report requests to their controlling program, and in which it sets breakpoints.

All nodes append their events to one file, one line of JSON each. That orders them, and outlives a killed node.
"""

from enum import Enum
from typing import Literal

from msgspec import Struct

from hashslot.node.text import glob

RequestId = tuple[int, int]
"""The node's port, and the request's number on that node."""


class RequestOutcome(Enum):
    """Whether a request has changed or published something, and whether its reply is empty: nil, 0 or no elements.

    This separates the poll of a worker that finds a job from the varying number of polls that find nothing.
    """

    READ = "r"
    READ_EMPTY = "re"
    WROTE = "w"
    WROTE_EMPTY = "we"


class Arrived(Struct, frozen=True, tag=True):
    """A request is about to run. A transaction is one request, with the command "exec".

    Attributes:
        command: Its name, as in "xgroup|create". EVALSHA counts as "eval", because clients choose between them.
        key: Its first key, or None.
        args: Its shortened arguments; for a transaction, those of the first command.
        text: The request as a report shows it.
        connection: The node's port, and its client's ID.
        queued: For a transaction, the sorted names of its commands, each once.
    """

    id: RequestId
    time_ns: int
    command: str
    key: bytes | None
    args: list[bytes]
    text: str
    may_block: bool = False
    connection: tuple[int, int] = (0, 0)
    queued: tuple[str, ...] = ()


class KeyState(Struct, frozen=True, array_like=True):
    """A key after a write that names or changes it."""

    database: int
    key: bytes
    exists: bool
    has_ttl: bool


class Digests(Struct, frozen=True, array_like=True):
    """Digests of a request's arguments, and of the values of its keys before and after it has run."""

    request: bytes
    before: bytes
    after: bytes


class Quantity(Struct, frozen=True, array_like=True):
    """Something that a repeated write can move further: whether a key exists, its size, or a number in it or its `field`."""

    key: bytes
    kind: Literal["existence", "size", "number"]
    field: bytes = b""


class Change(Struct, frozen=True, array_like=True):
    """A quantity before and after a request. One that is missing counts as 0."""

    subject: Quantity
    before: float
    after: float


class Replied(Struct, frozen=True, tag=True):
    """A request has its reply.

    Attributes:
        outcome: None if it has been redirected instead of run.
        keys: Its keys, if it has had an effect.
        digests: Present if it has the command of a breakpoint for replies, or if the breakpoint `measures_all`.
        changes: The quantities that it has changed, under the same condition.
    """

    id: RequestId
    text: str
    outcome: RequestOutcome | None
    keys: tuple[KeyState, ...] = ()
    digests: Digests | None = None
    changes: tuple[Change, ...] = ()


class Stopped(Struct, frozen=True, tag=True):
    """A request, or its reply, has reached the breakpoint. It waits for REHEARSE TRACE RESUME."""

    id: RequestId
    client_id: int


class ScriptLoaded(Struct, frozen=True, tag=True):
    """A client has cached a script with SCRIPT LOAD."""

    body: bytes


TraceEvent = Arrived | Replied | Stopped | ScriptLoaded


class CommandRan(Struct, frozen=True, array_like=True):
    """An application's command has run. These events have a file of their own, in the order in which MONITOR shows them.

    Attributes:
        client: A name for its connection, or None if a script has run it.
        args: Its arguments. Long values are shortened, but keys and the code of scripts are not.
    """

    time_ns: int
    database: int
    client: str | None
    args: list[bytes]


class Breakpoint(Struct, frozen=True):
    """The request at which the nodes stop.

    Attributes:
        command: Its command, or "" for any.
        pattern: A glob pattern for its first key.
        ordinal: Its position among the matching requests of all nodes, from 1.
        outcome: None to stop before it runs. Otherwise only requests with this outcome match, and the reply stops.
        measures_all: Whether all requests report their digests and changes, because any of them may be repeated.
    """

    command: str = ""
    pattern: bytes = b"*"
    ordinal: int = 1
    outcome: RequestOutcome | None = None
    measures_all: bool = False

    def matches(self, request: Arrived) -> bool:
        """Return whether `request` has the breakpoint's command and key."""
        if self.command and self.command != request.command:
            return False
        return self.pattern in (b"*", request.key) or (request.key is not None and glob.match(self.pattern, request.key))
