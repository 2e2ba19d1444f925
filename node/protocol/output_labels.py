"""What each part of a client's output reveals, and what replaces it if that data is never committed. No I/O.

In a synchronous shard, output that reveals nothing waits for no commit and is never dropped. A label is attached where
the output is produced, because the bytes do not show it: a script can return any error text, and a keyspace notification
looks like any other message. Output without a label reveals a write. A read waits for no commit either if what it has read
has no uncommitted writes (`node/replication/uncommitted.py`).
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import ClassVar

from hashslot.node.native.boundary import shared_constant

UNCOMMITTED = (
    b"-UNCOMMITTED The in-sync replicas did not confirm the data in time. "
    b"A write may or may not have taken effect: check before you repeat it.\r\n"
)
"""The reply to a write whose outcome is unknown. Clients do not retry it, as they would CLUSTERDOWN or a disconnect."""
UNCONFIRMED_READ = b"-TRYAGAIN The in-sync replicas have not confirmed the data that this request has read\r\n"
"""The reply to a read of data that may be lost. After CLUSTERDOWN, a client may repeat the writes of its pipeline too."""

ANY_SLOT = shared_constant("ANY_SLOT", -1)
"""In place of the slot that a request has read: it may have read any of the data."""

_INVALIDATION = b"\r\n$10\r\ninvalidate\r\n"


class Reveals(IntEnum):
    """The most that a reply or a push message reveals about the data."""

    NOTHING = shared_constant("REVEALS_NOTHING", 0)
    """Nothing: the reply to PING, a refusal, or a message that was published outside a transaction or script."""
    COMMITTED = shared_constant("REVEALS_COMMITTED", 1)
    """What a request has read, which was committed. Only the lease limits the reply."""
    READ = shared_constant("REVEALS_READ", 2)
    """What a request has read. Repeating the request is safe."""
    WRITE = shared_constant("REVEALS_WRITE", 3)
    """That a write has run."""


class _NeutralOutput(bytes):
    """Output that reveals nothing."""

    __slots__ = ()
    reveals: ClassVar = Reveals.NOTHING


class _CommittedOutput(bytes):
    """Output that reveals only committed data."""

    __slots__ = ()
    reveals: ClassVar = Reveals.COMMITTED


class _ReadOutput(bytes):
    """Output that reveals what a request has read."""

    __slots__ = ()
    reveals: ClassVar = Reveals.READ


OUTPUT_TYPES = (_NeutralOutput, _CommittedOutput, _ReadOutput, bytes)


def add_label(output: bytes, reveals: Reveals) -> bytes:
    """Return the complete RESP frames `output`, marked as exposing a write, a read or no data, as `reveals` says."""
    return OUTPUT_TYPES[reveals](output)


def get_label(output: bytes) -> Reveals:
    """Return whether a client's `output` exposes a write, a read or no data. Unmarked bytes count as a write."""
    return Reveals.WRITE if type(output) is bytes else getattr(output, "reveals", Reveals.WRITE)


def replace_uncommitted(parts: Iterable[bytes], *, has_untyped_pushes: bool) -> bytes | None:
    """Join the `parts` of a client's withheld output, replacing each reply that exposes uncommitted data with an error.

    Return None if a push message reveals data, because only a closed connection shows a client that it has missed one.
    Invalidations are harmless, and stay. With `has_untyped_pushes`, as in RESP2 or MONITOR, any frame may be a push message.
    """
    frames = []
    for part in parts:
        reveals, start = get_label(part), 0
        if reveals is Reveals.NOTHING:
            frames.append(part)
            continue
        while start < len(part):
            end = _find_frame_end(part, start)
            if has_untyped_pushes:
                return None
            if part[start] != ord(">"):
                frames.append(UNCOMMITTED if reveals is Reveals.WRITE else UNCONFIRMED_READ)
            elif part.startswith(_INVALIDATION, start + 2):
                frames.append(part[start:end])
            else:
                return None
            start = end
    return b"".join(frames)


def _find_frame_end(output: bytes, position: int) -> int:
    """Return the index after the RESP frame that starts at `position`, including any attributes before it."""
    remaining = 1
    while remaining:
        line_end = output.index(b"\r\n", position)
        kind, text = output[position : position + 1], output[position + 1 : line_end]
        position, remaining = line_end + 2, remaining - 1
        if kind in b"$=!":
            position += int(text) + 2 if text != b"-1" else 0
        elif kind in b"*~>":
            remaining += max(0, int(text))
        elif kind in b"%|":
            remaining += 2 * int(text) + (kind == b"|")
    return position
