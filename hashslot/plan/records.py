"""The records that a workload source yields, its error, and how keys are shown. No I/O."""

from msgspec import Struct

from hashslot.node.persistence.records import FunctionRecord
from hashslot.node.text import terminal
from hashslot.placement.slot_loads import SlotLoads
from hashslot.plan.options import PlanError as PlanError

SCRIPT_CLIENT = b"lua"
"""What MONITOR shows in place of the client's address if a script runs the command."""
EMPTY_KEY = '""'
"""How a report shows the key of length 0."""
MAX_REPORTED_BYTES = 256
"""The length at which the fields of a report cut a key off."""
_MAX_SHOWN_BYTES = 80


class LoggedRequest(Struct, gc=False):
    """One command of a MONITOR log or an AOF.

    Attributes:
        line: Its line in a MONITOR log, or its number among the commands of an AOF, from 1.
        time_s: Its Unix time, or None if the source has no times.
        client: The client's address, or `SCRIPT_CLIENT` if the last request that a client sent is a script that ran it.
    """

    line: int
    time_s: float | None
    database: int
    client: bytes
    args: list[bytes]


class KeyCount(Struct, gc=False):
    """A line of a key list: `key` was requested `requests` times."""

    key: bytes
    requests: int


class TracedRequest(KeyCount, gc=False):
    """A row of a request trace. `command` is GET, SET or DEL. `size` is that of the key's value, or 0 if it is unknown."""

    command: bytes
    size: int


class StoredKey(Struct, gc=False):
    """A key in a data set, which takes about `memory` bytes. Only an RDB file gives its `value` and its TTL."""

    database: int
    key: bytes
    memory: int
    value: object = None
    ttl_ms: int | None = None


SourceRecord = LoggedRequest | KeyCount | StoredKey | SlotLoads | FunctionRecord
"""`SlotLoads` are the totals of keys whose names are unknown, with any slot owners, period and blind spots of the source."""


def format_key(key: bytes, max_bytes: int = _MAX_SHOWN_BYTES) -> str:
    """Return the first `max_bytes` of `key` as printable text, in which other bytes and characters are escaped."""
    return terminal.format_key(key, max_bytes) or EMPTY_KEY
