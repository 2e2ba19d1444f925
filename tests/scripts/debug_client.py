"""Scripts that are debugged in process: `Debugged(redis)` takes the place of `net/debug_sessions.py`."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from hashslot.node.engine import resp
from hashslot.node.engine.client import Client
from hashslot.node.engine.gate import Deferred
from hashslot.node.scripts.debug_mode import Session
from tests.commands.harness import Harness, encoded


class Debugged:
    """The client of a debugger: it says what was laid out for it, and hangs up when there is no more."""

    def __init__(self, redis: Harness) -> None:
        self._redis = redis
        self._words: deque[bytes] = deque()
        self.heard = b""
        self.apart = False
        redis.node.debugging.sessions = self

    def begin(self, client: Client, session: Session, reply: Deferred, *, apart: bool) -> None:
        self.apart = apart
        reply.resolve(session(self))

    def receive(self) -> bytes:
        return self._words.popleft() if self._words else b""

    def send(self, data: bytes) -> None:
        self.heard += data

    def talk(self, words: Sequence[Sequence[object] | bytes], *request: object, mode: str = "yes") -> bytes:
        """All that the client hears when it debugs a request, and says these words: each as words, or bytes as they are."""
        self._words = deque(one if isinstance(one, bytes) else resp.request(list(map(encoded, one))) for one in words)
        self.heard = b""
        client = self._redis.client
        assert self._redis.run("SCRIPT", "DEBUG", mode) == "OK"
        reply = self._redis.node.run(client, list(map(encoded, request)))
        return self.heard + client.encode(reply.value if isinstance(reply, Deferred) else reply)
