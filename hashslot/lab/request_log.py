"""A record of every request of a load, for results over any span of time. No I/O."""

from typing import Any

from msgspec import Struct

from hashslot.client.replies import Address

VERSION_BYTES = 8
"""A generated value of at least this size begins with the number of its write."""


class RequestRecord(Struct, gc=False):
    """One request that has ended. Times are monotonic.

    Attributes:
        due_s: When the schedule asked for it. Its latency counts from here.
        sent_s: When the client first queued it for a node.
        is_served: False if the client gave up, or the cluster rejected it.
        node: The node that served it. None also if the client's own cache did.
        has_failed: Whether any attempt failed.
        is_hit: Whether a GET found a value. None for other requests.
        version: The number of the write whose value it wrote or read, or 0 for an initial value. None if unknown.
        has_latency: Whether it counts in the latency percentiles. With a fan-out, only the last request of each does.
        count: The number of requests that it stands for: those of its pipeline, if an unpaced load has served them at once.
    """

    slot: int | None
    is_read: bool
    due_s: float
    sent_s: float
    ended_s: float
    is_served: bool = True
    node: Address | None = None
    has_failed: bool = False
    redirects: int = 0
    is_hit: bool | None = None
    key: Any = None
    version: int | None = None
    has_latency: bool = True
    count: int = 1


class RequestLog(Struct):
    """The `records` in the order of their ends, and the (due time, count) of the `skipped` requests, which were not sent."""

    records: list[RequestRecord] = []
    skipped: list[tuple[float, int]] = []


def stamp_version(value: bytes, version: int) -> bytes:
    """Return `value` with `version` in place of its first bytes, or unchanged if it is too short."""
    if len(value) < VERSION_BYTES:
        return value
    return b"%0*d" % (VERSION_BYTES, version % 10**VERSION_BYTES) + value[VERSION_BYTES:]


def read_version(value: object) -> int | None:
    """Return the version that `stamp_version` has put into `value`, or None if there is none."""
    if isinstance(value, bytes) and value[:VERSION_BYTES].isdigit():
        return int(value[:VERSION_BYTES])
    return None
