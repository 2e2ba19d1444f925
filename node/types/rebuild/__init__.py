"""The commands that rebuild a value on another server, for slot migration. No I/O.

They are for targets that cannot take a value's RDB encoding in chunks, and for values for which commands are as good. Each
function is the `rebuild` of a `ValueType`.
"""

from collections.abc import Callable, Iterator
from typing import Any

from msgspec import Struct

Commands = Iterator[list[bytes]]
"""Commands of limited size. An empty one only signals that some work was done. The value must not change meanwhile."""

COMMAND_ELEMENTS = 256
"""About as many arguments or elements as one command carries."""


class Recipient(Struct, frozen=True):
    """The server that rebuilds a value."""

    dump: Callable[[Any], Iterator[bytes]]
    """Returns the chunks of a DUMP payload for it."""
    has_producers: bool
    """Whether it has idempotent stream producers (XADD IDMP)."""


def rebuild_from_dump(key: bytes, value: Any, recipient: Recipient) -> Commands:
    """Yield one RESTORE, whose payload is encoded in steps."""
    chunks = []
    for chunk in recipient.dump(value):
        chunks.append(chunk)
        if len(chunks) > 3:  # Even the smallest payload has a header, a body and a footer.
            yield []
    yield [b"RESTORE", key, b"0", b"".join(chunks), b"REPLACE"]
