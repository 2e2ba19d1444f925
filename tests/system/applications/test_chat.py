"""A live chat: messages are delivered by sharded pub/sub and stored in a stream, from which late joiners catch up."""

import time
from collections.abc import Callable
from typing import Any

import pytest

from tests.support.patience import DeadlineExceeded, scale_timeout

pytestmark = pytest.mark.real
Name = Callable[[str], str]
ROOMS = 6


def post_message(client: Any, room: str, author: str, text: str) -> str:
    """Append a message to the room's history, publish it, and return its entry ID. Stream and channel share a slot."""
    with client.pipeline(transaction=True) as pipeline:
        pipeline.xadd(f"history:{{{room}}}", {"who": author, "text": text}, maxlen=50, approximate=False)
        entry: str = pipeline.execute()[0]
    client.spublish(f"room:{{{room}}}", f"{entry} {author}: {text}")
    return entry


def receive_messages(pubsub: Any, kind: str, count: int) -> list[dict[str, Any]]:
    """Return the next `count` messages of type `kind`. Each client call polls only one shard."""
    found: list[dict[str, Any]] = []
    deadline = time.monotonic() + scale_timeout(20)
    while len(found) < count:
        if time.monotonic() > deadline:
            raise DeadlineExceeded(f"{len(found)} of {count}: {found[-3:]}")
        message = pubsub.get_sharded_message(timeout=0.01)
        if message is not None and message["type"] == kind:
            found.append(message)
    return found


def test_listeners_receive_only_their_rooms_in_order(client: Any, connect: Callable[[], Any], name: Name) -> None:
    """A late listener reads what it missed from the history."""
    rooms = [name(f"room{number}") for number in range(ROOMS)]
    listeners = [connect().pubsub() for _ in range(2)]
    for listener, own in zip(listeners, (rooms, rooms[:2]), strict=True):
        for room in own:
            listener.ssubscribe(f"room:{{{room}}}")
        receive_messages(listener, "ssubscribe", len(own))
    entries = {room: [post_message(client, room, "ann", f"{number} in {room}") for number in range(5)] for room in rooms}
    for listener, own in zip(listeners, (rooms, rooms[:2]), strict=True):
        messages = receive_messages(listener, "smessage", 5 * len(own))
        for room in own:
            got = [message["data"].split()[0] for message in messages if message["channel"] == f"room:{{{room}}}"]
            assert got == entries[room]
    room = rooms[0]
    late = connect()
    history = late.xrange(f"history:{{{room}}}")
    assert [entry for entry, _ in history] == entries[room]
    assert history[2][1] == {"who": "ann", "text": f"2 in {room}"}
    missed = late.xrange(f"history:{{{room}}}", min=f"({entries[room][2]}")
    assert [entry for entry, _ in missed] == entries[room][3:]
    listeners[0].sunsubscribe(f"room:{{{room}}}")
    receive_messages(listeners[0], "sunsubscribe", 1)
    assert client.spublish(f"room:{{{room}}}", "bye") == 1
    assert [message["data"] for message in receive_messages(listeners[1], "smessage", 1)] == ["bye"]
    for listener in listeners:
        listener.close()


def test_history_is_bounded(client: Any, name: Name) -> None:
    room = name("busy")
    entries = [post_message(client, room, "bob", str(number)) for number in range(120)]
    key = f"history:{{{room}}}"
    assert client.xlen(key) == 50
    assert [entry for entry, _ in client.xrevrange(key, count=10)] == entries[:-11:-1]
    assert client.xinfo_stream(key)["last-generated-id"] == entries[-1]
