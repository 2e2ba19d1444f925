"""Which requests that are blocked on a stream are interchangeable. No I/O.

Thousands of consumers of one group may wait on a stream, and a new entry serves one of them. Once another has found
nothing, the rest need not run: they would find nothing either.
"""

from typing import Final

from msgspec import Struct

from hashslot.node.protocol.registry import Args
from hashslot.node.state.client import Client

EVENTS_THAT_SERVE_NO_READER: Final = frozenset(["xdel", "xtrim", "xgroup-createconsumer"])
EVENTS_THAT_KEEP_CONSUMERS: Final = frozenset(["xadd", "xsetid", "xgroup-create", "xgroup-setid", "expire", "persist"])
"""After any other change of a stream, every blocked XREADGROUP must run, because it may have to create its consumer."""


class StreamDemand(Struct, frozen=True, gc=False):
    """All that decides whether a blocked XREAD or XREADGROUP stays blocked.

    Attributes:
        streams: The arguments after STREAMS.
        min_idle: The argument of CLAIM. A request's timer covers later entries too, so a futile retry need not set it.
        user, client_flags: The client's state, by which the request may be refused.
        client_id: 0, unless a futile retry would track the keys again, which only XREAD does.
    """

    group: bytes | None
    streams: tuple[bytes, ...]
    min_idle: bytes | None
    user: str
    client_flags: int
    client_id: int


def describe_stream_read(client: Client, args: Args, key_count: int) -> tuple[StreamDemand, bytes | None]:
    """Return the demand of the valid XREAD or XREADGROUP request `args`, and the name of its consumer if it has one."""
    group = consumer = min_idle = None
    first_key = len(args) - 2 * key_count
    index = 1
    while index < first_key - 1:
        option = args[index].upper()
        if option == b"GROUP":
            group, consumer = args[index + 1 : index + 3]
            index += 3
        elif option == b"CLAIM":
            min_idle = args[index + 1]
            index += 2
        else:
            index += 1 if option == b"NOACK" else 2
    streams = tuple(args[first_key:])
    client_id = client.id if group is None and client.tracking is not None else 0
    return StreamDemand(group, streams, min_idle, client.user, client.slow_path_flags, client_id), consumer
