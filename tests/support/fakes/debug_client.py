"""Debugs scripts in process: `DebugClient(redis)` replaces the sockets and forks of `net/clients/debug_sessions.py`."""

from collections import deque
from collections.abc import Sequence

from hashslot.node.protocol import resp
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.scripts.debug_mode import DebugSession
from hashslot.node.state.client import Client
from tests.support.harness import Harness, encode_argument


class DebugClient:
    """A debugger client that sends a prepared list of commands, then disconnects."""

    def __init__(self, redis: Harness) -> None:
        self._redis = redis
        self._commands: deque[bytes] = deque()
        self.output = b""
        self.apart = False
        redis.node.script_debugging.attach_host(self)

    def start_session(self, client: Client, session: DebugSession, reply: Deferred, *, forked: bool) -> None:
        self.apart = forked
        reply.resolve(session(self))

    def receive(self) -> bytes:
        return self._commands.popleft() if self._commands else b""

    def send(self, data: bytes) -> None:
        self.output += data

    def run_session(self, commands: Sequence[Sequence[object] | bytes], *request: object, mode: str = "yes") -> bytes:
        """Debug `request`, send `commands` (each a list of arguments, or raw bytes), and return all output."""
        self._commands = deque(
            command if isinstance(command, bytes) else resp.encode_request(list(map(encode_argument, command)))
            for command in commands
        )
        self.output = b""
        client = self._redis.client
        assert self._redis.run("SCRIPT", "DEBUG", mode) == "OK"
        reply = self._redis.node.run(client, list(map(encode_argument, request)))
        return self.output + client.encode(reply.value if isinstance(reply, Deferred) else reply)
