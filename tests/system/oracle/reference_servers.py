"""The real servers that the tests of a session share."""

from contextlib import ExitStack

from tests.support.oracle.oracle import start_reference_server
from tests.support.oracle.replies import RawConnection
from tests.support.processes.servers import ServerProcess


class ReferenceServers:
    """The real servers and connections to them, by kind ("redis", "redis8" or "valkey"). Each is started on first use."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._servers: dict[str, ServerProcess] = {}
        self._connections: dict[tuple[str, int], RawConnection] = {}

    def get_server(self, kind: str) -> ServerProcess:
        if kind not in self._servers:
            self._servers[kind] = self._stack.enter_context(start_reference_server(kind))
        return self._servers[kind]

    def get_connection(self, kind: str, protocol: int) -> RawConnection:
        if (kind, protocol) not in self._connections:
            self._connections[kind, protocol] = RawConnection(self.get_server(kind).port, protocol)
            self._stack.callback(self._connections[kind, protocol].close)
        return self._connections[kind, protocol]
