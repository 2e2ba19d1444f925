"""The server states and ways of calling that `test_admission.py` combines, and a driver that plays them on a server."""

import hashlib
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import combinations
from select import select
from typing import NamedTuple

from hashslot.node.protocol.resp import encode_request
from tests.support.oracle.replies import RawConnection, ReplyTree
from tests.support.processes.servers import ServerProcess

Request = tuple[str, ...]


class State(NamedTuple):
    """The commands, separated by semicolons, that put a server into a state and take it out again."""

    enter: str
    leave: str


_REPLICAOF, _PRIMARY = "REPLICAOF 127.0.0.1 {dead_port}", "REPLICAOF NO ONE"
STATES = {
    "out of memory": State("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"),
    "too few replicas": State("CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0"),
    "failed save": State("CONFIG SET stop-writes-on-bgsave-error yes", "CONFIG SET stop-writes-on-bgsave-error no"),
    "read-only replica": State(_REPLICAOF, _PRIMARY),
    "writable replica": State(
        f"CONFIG SET replica-read-only no; {_REPLICAOF}", f"{_PRIMARY}; CONFIG SET replica-read-only yes"
    ),
    "stale replica": State(
        f"CONFIG SET replica-serve-stale-data no; {_REPLICAOF}", f"{_PRIMARY}; CONFIG SET replica-serve-stale-data yes"
    ),
    "ACL denies commands": State("ACL SETUSER app -get -del -publish", "ACL SETUSER app +@all"),
    "ACL denies keys": State("ACL SETUSER app resetkeys ~other resetchannels", "ACL SETUSER app allkeys allchannels"),
    "paused": State("CLIENT PAUSE 600000 WRITE", "CLIENT UNPAUSE"),
}  # fmt: skip

COMMANDS = ("GET k", "SET k v", "DEL missing", "PFCOUNT missing", "PUBLISH channel m", "PING", "ECHO m", "DBSIZE")
"""A read, writes that do and do not need memory, two commands that may be replicated, and three without keys."""
SCRIPT_ONLY_COMMANDS = ("CLIENT ID", "DEL missing ; SET k v")
"""A command that scripts may not call, and a write after another write."""

_FLAG_NAMES = ("no-writes", "allow-oom", "allow-stale")
FLAG_SETS = (None, *(flags for count in range(4) for flags in combinations(_FLAG_NAMES, count)))
"""What a script can declare. None is a script without a shebang line."""
SCRIPT_COMMANDS = ("EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "FCALL", "FCALL_RO")

_BODY = "if ARGV[3] == ';' then redis.call(ARGV[1], ARGV[2]) end return redis.call(unpack(ARGV, ARGV[3] == ';' and 4 or 1))"


def _build_script(flags: Sequence[str] | None) -> str:
    return _BODY if flags is None else f"#!lua flags={','.join(flags)}\n{_BODY}"


def _name_function(flags: Sequence[str]) -> str:
    return "_".join(("f", *flags)).replace("-", "")


def _build_library() -> str:
    lines = ["#!lua name=admission", f"local function run(KEYS, ARGV) {_BODY} end"]
    for flags in FLAG_SETS[1:]:
        listed = ", ".join(map(repr, flags))
        lines.append(f"redis.register_function{{function_name='{_name_function(flags)}', callback=run, flags={{{listed}}}}}")
    return "\n".join(lines)


class Call(NamedTuple):
    """One `command`, sent directly or, if `runner` is set, called by a script that declares `flags`."""

    command: str
    runner: str = ""
    flags: tuple[str, ...] | None = None

    @property
    def request(self) -> Request:
        if not self.runner:
            return tuple(self.command.split())
        script = _build_script(self.flags)
        if self.runner.startswith("FCALL"):
            script = _name_function(self.flags)
        elif self.runner.startswith("EVALSHA"):
            script = hashlib.sha1(script.encode()).hexdigest()
        return self.runner, script, "0", *self.command.split()


DIRECT_CALLS = [Call(command) for command in COMMANDS]
SCRIPT_CALLS = [
    Call(command, runner, flags)
    for runner in SCRIPT_COMMANDS
    for flags in FLAG_SETS
    for command in COMMANDS + SCRIPT_ONLY_COMMANDS
    if flags is not None or not runner.startswith("FCALL")
]


def _send(connection: RawConnection, *requests: Sequence[str]) -> None:
    connection.socket.sendall(b"".join(encode_request([arg.encode() for arg in request]) for request in requests))


class AdmissionDriver:
    """Puts one server into states, and records its replies to calls. An outcome is the text of all replies to one call."""

    def __init__(self, server: ServerProcess, stack: ExitStack) -> None:
        self._server = server
        self._dead_port = stack.enter_context(socket.socket())  # Bound but not listening, so that it refuses connections.
        self._dead_port.bind(("127.0.0.1", 0))
        self._admin = stack.enter_context(closing(RawConnection(server.port)))
        self._is_paused = False
        client = server.client
        client.set("k", "v")
        client.function_load(_build_library())
        for flags in FLAG_SETS:
            client.script_load(_build_script(flags))
        self._configure("ACL SETUSER app on nopass +@all allkeys allchannels; CONFIG SET stop-writes-on-bgsave-error no")
        self._client = stack.enter_context(self._connect())
        client.config_set("save", "360000 1")
        (server.directory / "dump.rdb" / "obstacle").mkdir(parents=True)
        client.bgsave()
        server.until(lambda: server.info("persistence")["rdb_last_bgsave_status"] == "err", "failing to save")

    def _connect(self) -> closing[RawConnection]:
        connection = RawConnection(self._server.port)
        assert connection.call(b"AUTH", b"app", b"any").kind == "+"
        return closing(connection)

    def _split(self, commands: str) -> list[list[str]]:
        return [one.split() for one in commands.format(dead_port=self._dead_port.getsockname()[1]).split(";")]

    def _configure(self, commands: str) -> None:
        for request in self._split(commands):
            reply = self._admin.call(*map(str.encode, request))
            assert reply.kind == "+", (self._server.kind, request, reply)

    @contextmanager
    def _enter_states(self, names: Sequence[str]) -> Iterator[None]:
        for name in names:
            self._configure(STATES[name].enter)
        self._is_paused = "paused" in names
        try:
            yield
        finally:
            self._is_paused = False
            for name in reversed(names):
                self._configure(STATES[name].leave)

    def _call(self, connection: RawConnection, request: Sequence[str]) -> str:
        """Send `request` and return its reply. If the server pauses it, say so, and lift the pause for this request."""
        _send(connection, request)
        while self._is_paused and not select([connection.socket], [], [], 0)[0]:
            if b"blocked_clients:1" in self._admin.call(b"INFO", b"clients").value:
                self._configure(STATES["paused"].leave)
                reply = connection.read()
                self._configure(STATES["paused"].enter)
                return f"(paused) {_format_reply(reply)}"
        return _format_reply(connection.read())

    def _call_all(self, sequences: Sequence[Sequence[Sequence[str]]]) -> list[str]:
        """Send each sequence of requests, and return its outcome."""
        if self._is_paused:
            return [" | ".join(self._call(self._client, request) for request in requests) for requests in sequences]
        _send(self._client, *(request for requests in sequences for request in requests))
        return [" | ".join(_format_reply(self._client.read()) for _ in requests) for requests in sequences]

    def play_alone(self, states: Sequence[str], calls: Sequence[Call]) -> list[str]:
        """Send each call by itself."""
        with self._enter_states(states):
            return self._call_all([[call.request] for call in calls])

    def play_in_transaction(self, states: Sequence[str], calls: Sequence[Call]) -> list[str]:
        """Send each call between MULTI and EXEC."""
        with self._enter_states(states):
            return self._call_all([[["MULTI"], call.request, ["EXEC"]] for call in calls])

    def play_queued_earlier(self, states: Sequence[str], calls: Sequence[Call]) -> list[str]:
        """Queue each call, then enter the states, and then send EXEC."""
        with ExitStack() as stack:
            connections = [stack.enter_context(self._connect()) for _ in calls]
            for connection, call in zip(connections, calls, strict=True):
                _send(connection, ["MULTI"], call.request)
            assert all([one.read().value, one.read().value] == [b"OK", b"QUEUED"] for one in connections)
            with self._enter_states(states):
                return [self._call(connection, ["EXEC"]) for connection in connections]

    def play_entering_in_transaction(self, states: Sequence[str], calls: Sequence[Call]) -> list[str]:
        """Send one transaction that enters the states, makes all calls, and leaves the states."""
        enter = [request for name in states for request in self._split(STATES[name].enter)]
        leave = [request for name in reversed(states) for request in self._split(STATES[name].leave)]
        requests = [["MULTI"], *enter, *(call.request for call in calls), *leave, ["EXEC"]]
        _send(self._client, *requests)
        replies = [self._client.read() for _ in requests][-1].value
        return [_format_reply(reply) for reply in replies[len(enter) : -len(leave)]]


def _format_reply(reply: ReplyTree) -> str:
    if isinstance(reply.value, list):
        return f"[{', '.join(map(_format_reply, reply.value))}]"
    return reply.kind + (reply.value or b"").decode()
