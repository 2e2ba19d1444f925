"""Blocking connections to nodes. Performs I/O: sockets."""

import selectors
import socket
import threading
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from hashslot.client.replies import (
    Address,
    NodeReplyError,
    ReplyReader,
    Request,
    RequestEncoder,
    build_login,
    encode_requests,
    is_connection_refusal,
)
from hashslot.node.base.tool_connections import SET_ADMIN_NAME

if TYPE_CHECKING:
    import ssl

_SOCKET_TIMEOUT_S = 30.0
_OneTimeSelector = getattr(selectors, "PollSelector", selectors.SelectSelector)
"""Unlike epoll, these need no system call for each socket that is registered."""


class BlockingConnection:
    """A blocking RESP connection to one node, authenticated with `password` if one is given."""

    def __init__(
        self,
        host: str,
        port: int,
        password: str = "",
        tls: ssl.SSLContext | None = None,
        *,
        timeout_s: float = _SOCKET_TIMEOUT_S,
        server_name: str = "",
    ) -> None:
        """Connect to the node at `host`:`port`, with TLS if `tls` is given, and send AUTH if there is a `password`.

        `server_name` is the name that the node's certificate must have, if that is not `host`.

        Raises: OSError if connecting or authenticating fails.
        """
        self._socket, self._reader = _open_socket(host, port, timeout_s), ReplyReader()
        try:
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                self._socket = tls.wrap_socket(self._socket, server_hostname=server_name or host)
            self.log_in([password] if password else [])
        except OSError:
            self.close()
            raise

    def log_in(self, credentials: Sequence[str]) -> None:
        """Send AUTH with `credentials`, unless there are none.

        Raises: NodeReplyError if the node refuses them; any other OSError if the connection fails.
        """
        if credentials:
            self.send([build_login(credentials)])
            self.receive(1)

    def take_admin_name(self) -> None:
        """Set the client name that marks this connection as an admin tool's, and exempts it from a target's restrictions.

        It is not an error if the server refuses the name.

        Raises: NodeReplyError if it refuses the whole connection; any other OSError if the connection fails.
        """
        (reply,) = self.execute_all([SET_ADMIN_NAME])
        if is_connection_refusal(reply):
            raise reply

    def execute_all(self, requests: Sequence[Request], encode: RequestEncoder = encode_requests) -> list[Any]:
        """Send `requests` as a pipeline and return their replies. An error reply is returned as a `NodeReplyError`.

        Raises: OSError if the connection fails.
        """
        self._socket.sendall(encode(requests))
        return self.read_replies(len(requests))

    def send(self, requests: Iterable[Request]) -> None:
        """Send `requests` as a pipeline without waiting for replies.

        Raises: OSError if the connection fails.
        """
        self._socket.sendall(encode_requests(requests))

    def receive(self, count: int) -> list[Any]:
        """Read and return the next `count` replies.

        Raises: NodeReplyError, after reading them all, if one is an error; any other OSError if the connection fails.
        """
        replies = self.read_replies(count)
        _raise_first_error(replies)
        return replies

    def receive_pushed(self, timeout_s: float) -> list[Any]:
        """Return the replies that have arrived unasked, as after MONITOR, waiting up to `timeout_s` for more.

        Raises: OSError if the connection fails.
        """
        if data := self.poll_bytes(timeout_s):
            self._reader.feed(data)
        return self._reader.take_all()

    def poll_bytes(self, timeout_s: float) -> bytes:
        """Like `receive_bytes`, but return b"" if nothing arrives within `timeout_s`."""
        usual_timeout_s = self._socket.gettimeout()
        self._socket.settimeout(timeout_s)
        try:
            return self.receive_bytes()
        except TimeoutError:
            return b""
        finally:
            self._socket.settimeout(usual_timeout_s)

    def receive_bytes(self) -> bytes:
        """Return the next bytes that arrive, unparsed, as after PSYNC. Raises: OSError if the connection fails or ends."""
        if data := self._socket.recv(1 << 18):
            return data
        raise ConnectionAbortedError("the node has closed the connection")

    def read_replies(self, count: int) -> list[Any]:
        """Read and return the next `count` replies, including errors.

        Raises: NodeReplyError if the node has refused the connection with one error, as at `maxclients`, and closed it.
        """
        try:
            while (replies := self._reader.take(count)) is None:
                self._reader.feed(self._socket.recv(65_536))
        except ConnectionResetError:
            (first,) = self._reader.take(1) or [None]
            if is_connection_refusal(first):
                raise first from None
            raise
        return replies

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()


def _raise_first_error(replies: Iterable[object]) -> None:
    """Raise the first `NodeReplyError` among `replies`, if there is one."""
    for reply in replies:
        if isinstance(reply, NodeReplyError):
            raise reply


def _open_socket(host: str, port: int, timeout_s: float) -> socket.socket:
    """Return a socket that is connected to `host`:`port`."""
    # As text, even an IP address would load the IDNA codec, which takes longer than a local connection.
    name: Any = host.encode() if host.isascii() else host
    return socket.create_connection((name, port), timeout_s)


class BlockingConnectionPool:
    """One connection per node address, opened on first use. Threads take turns."""

    def __init__(self, password: str, client_name: bytes = b"") -> None:
        """Create an empty pool whose connections send AUTH if there is a `password`, and take any `client_name`."""
        self.credentials = [password] if password else []
        """The arguments of AUTH for new connections."""
        self.passwords: dict[Address, str] = {}
        """The passwords of the nodes that have one of their own."""
        self._client_name = client_name
        self.tls: ssl.SSLContext | None = None
        self._connections: dict[Address, BlockingConnection] = {}
        self._lock = threading.RLock()

    def execute(self, addresses: Iterable[Address], *requests: Request, keeps_errors: bool = False) -> list[list[Any]]:
        """Send `requests` to all `addresses`, so that the nodes work in parallel, and return one list of replies per node.

        Raises: OSError if a connection fails or, unless `keeps_errors`, a reply is an error. The next call reconnects.
        """
        return self.execute_each(dict.fromkeys(addresses, requests), keeps_errors=keeps_errors)

    def execute_each(self, requests: Mapping[Address, Sequence[Request]], *, keeps_errors: bool = False) -> list[list[Any]]:
        """Like `execute`, but with separate requests for each address."""
        with self._lock:
            reused = requests.keys() & self._connections.keys()
            try:
                connections = [self._connect(address) for address in requests]
                for connection, pipeline in zip(connections, requests.values(), strict=True):
                    with suppress(ConnectionError):  # Reading the replies fails too.
                        connection.send(pipeline)
                results = [self._receive(address, pipeline, address in reused) for address, pipeline in requests.items()]
            except BaseException:  # Unread replies would be taken for those of later requests.
                self.drop(requests)
                raise
        if not keeps_errors:
            for replies in results:
                _raise_first_error(replies)
        return results

    def _connect(self, address: Address) -> BlockingConnection:
        """Return the connection to `address`, opening it if necessary."""
        if address not in self._connections:
            connection = self._connections[address] = BlockingConnection(*address, tls=self.tls)
            own = self.passwords.get(address)
            connection.log_in(self.credentials if own is None else [own] if own else [])
            if self._client_name:
                connection.send([["CLIENT", "SETNAME", self._client_name]])
                with suppress(NodeReplyError):  # An ACL may forbid it.
                    connection.receive(1)
        return self._connections[address]

    def _receive(self, address: Address, requests: Sequence[Request], may_retry: bool) -> list[Any]:
        """Read the replies to `requests` from the node at `address`, including errors.

        With `may_retry`, the requests are sent once more if the node has closed the connection, as after CLIENT KILL.
        """
        try:
            return self._connections[address].read_replies(len(requests))
        except ConnectionError:
            if not may_retry:
                raise
        self.drop([address])
        self._connect(address).send(requests)
        return self._receive(address, requests, may_retry=False)

    def are_all_open(self, addresses: Iterable[Address]) -> bool:
        """Return whether there is a connection to each of `addresses`, which its node has not closed."""
        with self._lock, _OneTimeSelector() as selector:
            for address in addresses:
                if address not in self._connections:
                    return False
                selector.register(self._connections[address], selectors.EVENT_READ)
            return not selector.select(0)

    def drop(self, addresses: Iterable[Address]) -> None:
        """Close and forget the connections to `addresses`."""
        for address in addresses:
            if connection := self._connections.pop(address, None):
                connection.close()

    def close(self) -> None:
        """Close all connections."""
        self.drop(list(self._connections))
