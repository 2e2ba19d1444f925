"""Send commands to the current node, across redirects and reconnections. Performs I/O: sockets and the output."""

from collections.abc import Sequence

from hashslot.cli.console.arguments import ConsoleError, ConsoleOptions, encode_arguments
from hashslot.cli.console.connection import ConsoleConnection, Endpoint, ServerUnavailable, format_endpoint
from hashslot.cli.console.formatting import format_reply
from hashslot.cli.console.streams import print_line, print_note, write_output
from hashslot.cli.console.typed_replies import ERROR, MAP, PUSH, TypedReply

_MAX_REDIRECTS = 16


class ConsoleSession:
    """A connection to the current node. The login, database and protocol carry over to the next connection.

    A command is never sent again after a connection has failed, because it may have run.
    """

    def __init__(self, options: ConsoleOptions, endpoints: Sequence[Endpoint]) -> None:
        """Create a session of the command-line client, which will use the first of `endpoints` that accepts a connection."""
        self.options = options
        self.endpoint, self._alternatives = endpoints[0], endpoints[1:]
        self.database = options.database
        self.queued: int | None = None
        """The number of commands since MULTI, or None outside a transaction."""
        self._is_watching = False
        self._protocol = options.protocol or (3 if options.output.endswith("json") else 2)
        self._login: list[bytes] = []
        if options.password is not None or (options.user and not options.is_redis_cli):
            self._login = encode_arguments([*filter(None, [options.user]), options.password or ""])
        self._connection: ConsoleConnection | None = None
        self._answered: set[Endpoint] = set()
        self._idle: dict[Endpoint, ConsoleConnection] = {}
        """The connections that redirects have left. All have the current login, database and protocol."""

    # Connections ------------------------------------------------------------------------------------------------------

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection, as far as is known."""
        return self._connection is not None

    def connect(self) -> ConsoleConnection:
        """Return the connection to the current node, opening it if necessary. Raises: ConsoleError if that fails."""
        failures = []
        for endpoint in dict.fromkeys([self.endpoint, *self._alternatives]):
            try:
                self._connection = self._connection or self.open_connection(endpoint)
            except ServerUnavailable as error:
                failures.append(error)
            else:
                self.endpoint = self._connection.endpoint
                return self._connection
        raise failures[0]

    def open_connection(self, endpoint: Endpoint, default_timeout_s: float = 0) -> ConsoleConnection:
        """Return a new connection to `endpoint` with the session's login, database, protocol and name.

        `default_timeout_s` applies if the options have no timeout.

        Raises: ConsoleError if connecting fails or, except in redis-cli, if the server refuses one of those.
        """
        steps = [
            ("AUTH", [b"AUTH", *self._login], self._login),
            (f"SELECT {self.database}", [b"SELECT", b"%d" % self.database], self.database),
            ("HELLO 3", [b"HELLO", b"3"], self._protocol == 3),
            ("CLIENT SETNAME", [b"CLIENT", b"SETNAME", *encode_arguments([self.options.name])], self.options.name),
        ]
        connection = ConsoleConnection(endpoint, self.options, self._answered, default_timeout_s)
        try:
            for label, command, is_needed in steps:
                if is_needed and (reply := connection.execute(*command)).kind == ERROR:
                    if not self.options.is_redis_cli:  # The command would run as another user, or in another database.
                        raise ConsoleError(f"{label} failed: {reply}")
                    print_note(f"{label} failed: {reply}")
                    break
        except BaseException:
            connection.close()
            raise
        return connection

    def switch_to(self, endpoint: Endpoint) -> None:
        """Make `endpoint` the current node and connect to it.

        Raises: ConsoleError if that fails. The current node then stays the same.
        """
        connection = self.open_connection(endpoint)
        self.close()
        self.endpoint, self._connection = endpoint, connection

    def _redirect_to(self, endpoint: Endpoint) -> None:
        """Make `endpoint` the current node, and keep the previous connection open, because redirects often lead back."""
        connection = self._idle.pop(endpoint, None)
        if connection is not None:
            try:
                connection.poll_all()
            except ServerUnavailable:
                connection.close()
                connection = None
        connection = connection or self.open_connection(endpoint)
        if self.queued is None and endpoint != self.endpoint:
            self._idle[self.endpoint] = self.connect()
        else:
            self.connect().close()
        self.endpoint, self._connection, self.queued = endpoint, connection, None

    def _close_idle_connections(self) -> None:
        """Close the connections to the nodes other than the current one."""
        while self._idle:
            self._idle.popitem()[1].close()

    def close(self) -> None:
        """Close all connections, which discards any transaction. The next command opens another."""
        self._close_idle_connections()
        if self._connection is not None:
            self._connection.close()
        self._connection, self.queued, self._is_watching = None, None, False

    def drop_closed_connection(self) -> None:
        """Forget a connection that the server has closed since the last command.

        Raises: ServerUnavailable if it had a transaction, outside of which the next command must not run.
        """
        try:
            if self._connection is not None:
                self._connection.poll_all()
        except ServerUnavailable:
            if self.queued is not None or self._is_watching:
                raise
            self.close()

    # Commands ---------------------------------------------------------------------------------------------------------

    def execute(self, command: Sequence[bytes]) -> TypedReply:
        """Send `command`, follow any redirects, and return the reply. Raises: ConsoleError if a connection fails."""
        reply = self._exchange(command)
        for _ in range(_MAX_REDIRECTS):
            if (
                reply.kind != ERROR
                or not reply.text.startswith((b"MOVED ", b"ASK "))
                or not self._follow_redirect(reply, command)
            ):
                break
            reply = self._exchange(command)
        self._track_state(command, reply)
        return reply

    def _exchange(self, command: Sequence[bytes]) -> TypedReply:
        """Send `command` to the current node and return its reply, after printing any pushes that precede it."""
        connection = self.connect()
        connection.send_command(command)
        while (reply := connection.receive()).kind == PUSH and reply.items and reply.items[0].text != command[0].lower():
            if self.options.shows_pushes:
                write_output(format_reply(reply, self.options))
        return reply

    def _follow_redirect(self, redirect: TypedReply, command: Sequence[bytes]) -> bool:
        """Switch to the node named in `redirect`, the MOVED or ASK reply to `command`. Return whether it has switched.

        It does not switch if redirects are turned off, or for EXEC, after WATCH or with queued commands, because a
        transaction cannot move to another node. redis-cli drops the transaction instead, and runs the command by itself.
        """
        if not self.options.follows_redirects or self.queued or self._is_watching or command[0].lower() == b"exec":
            return False
        from hashslot.client.replies import NodeReplyError, parse_redirection

        sender = self.endpoint if self.endpoint[1] else ("127.0.0.1", 0)
        try:
            redirection = parse_redirection(NodeReplyError(str(redirect)), sender)
        except ValueError:  # A script's own error.
            redirection = None
        if redirection is None:
            return False
        notice = f"-> Redirected to slot [{str(redirect).split()[1]}] located at {format_endpoint(redirection.target)}"
        if not self.options.is_redis_cli:
            print_note(notice)
        elif not self.options.command and not self.options.script:
            print_line(notice)
        had_multi = self.queued == 0
        self._redirect_to(redirection.target)
        if redirection.is_ask and (reply := self._exchange([b"ASKING"])).kind == ERROR:
            raise ConsoleError(f"ASKING failed: {reply}")
        if had_multi and (reply := self.execute([b"MULTI"])).kind == ERROR:
            raise ConsoleError(f"MULTI failed: {reply}")
        return True

    def _track_state(self, command: Sequence[bytes], reply: TypedReply) -> None:
        """Record how `command`, which got `reply`, has changed the state of the connection."""
        name = command[0].lower()
        if name in (b"reset", b"select", b"auth", b"hello"):
            self._close_idle_connections()
        if name in (b"exec", b"discard") and self.queued is not None:
            self.queued, self._is_watching = None, False
        elif name == b"reset" and reply.kind != ERROR:
            self.queued, self._is_watching, self.database, self._protocol, self._login = None, False, 0, 2, []
        elif self.queued is not None:
            self.queued += 1
        elif reply.kind == ERROR:
            return
        elif name == b"multi":
            self.queued = 0
        elif name in (b"watch", b"unwatch"):
            self._is_watching = name == b"watch"
        elif name == b"select":
            self.database = int(command[1])
        elif name == b"auth":
            self._login = list(command[1:])
        elif name == b"hello":
            self._protocol = 3 if reply.kind == MAP else 2
            if b"auth" in (names := [argument.lower() for argument in command[:-2]]):
                self._login = list(command[names.index(b"auth") + 1 :][:2])
