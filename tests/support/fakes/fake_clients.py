"""Further clients of a `Harness`: one that blocks, and one that receives push messages."""

from typing import Any

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.client import Client
from tests.support.harness import Harness, encode_argument
from tests.support.oracle.replies import parse_reply


class BlockingClient:
    """An additional client whose replies may be deferred."""

    def __init__(self, redis: Harness) -> None:
        self._redis = redis
        self.client: Client = redis.connect()

    def run(self, *args: object) -> Reply:
        """Run a command and return its reply, which may be a `Deferred`."""
        return self._redis.node.run(self.client, [encode_argument(arg) for arg in args])

    def wait(self, *args: object) -> Deferred:
        """Run a command that must block, and return its deferred reply."""
        reply = self.run(*args)
        assert isinstance(reply, Deferred), f"{args} should have waited, but answered {reply!r}"
        assert not reply.ready
        return reply


class PushClient:
    """An additional client that records the push messages sent to it."""

    def __init__(self, redis: Harness, protocol: int = 3) -> None:
        self.redis = redis
        self.client = redis.connect()
        self.client.set_protocol(protocol)
        self.sent: list[bytes] = []
        self.client.send = self.sent.append

    def run(self, *args: object) -> Any:
        return self.redis.node.run(self.client, [encode_argument(arg) for arg in args])

    def read_messages(self) -> list[list[bytes]]:
        """Return the messages received since the last call, as plain lists."""
        data, at, found = b"".join(self.sent), 0, []
        self.sent.clear()
        while (one := parse_reply(data, at)) is not None:
            tree, at = one
            found.append([item.value for item in tree.value])
        return found
