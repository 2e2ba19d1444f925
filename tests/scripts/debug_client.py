"""Scripts that are debugged in process: `Debugged(redis)` takes the place of `net/debug_sessions.py`."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from hashslot.node.engine import resp
from hashslot.node.engine.client import Client
from hashslot.node.engine.gate import Deferred
from hashslot.node.scripts.debug_mode import DebugSession
from tests.commands.harness import Harness, encode_argument


class DebugClient:
    """The client of a debugger: it says what was laid out for it, and hangs up when there is no more."""

    def __init__(self, redis: Harness) -> None:
        self._redis = redis
        self._commands: deque[bytes] = deque()
        self.output = b""
        self.apart = False
        redis.node.script_debugging.sessions = self

    def start_session(self, client: Client, session: DebugSession, reply: Deferred, *, forked: bool) -> None:
        self.apart = forked
        reply.resolve(session(self))

    def receive(self) -> bytes:
        return self._commands.popleft() if self._commands else b""

    def send(self, data: bytes) -> None:
        self.output += data

    def run_session(self, words: Sequence[Sequence[object] | bytes], *request: object, mode: str = "yes") -> bytes:
        """All that the client hears when it debugs a request, and says these words: each as words, or bytes as they are."""
        self._commands = deque(
            one if isinstance(one, bytes) else resp.encode_request(list(map(encode_argument, one))) for one in words
        )
        self.output = b""
        client = self._redis.client
        assert self._redis.run("SCRIPT", "DEBUG", mode) == "OK"
        reply = self._redis.node.run(client, list(map(encode_argument, request)))
        return self.output + client.encode(reply.value if isinstance(reply, Deferred) else reply)
