"""MONITOR: show each request to the clients that have asked for it. No I/O."""

from collections.abc import Callable

from hashslot.node.protocol.output_labels import add_label
from hashslot.node.protocol.registry import Args, CommandTable
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.state.node_flags import NodeFlags
from hashslot.node.text.quoting import quote_bytes


class Monitors:
    """The clients in MONITOR mode. While there are any, all requests take the slow path."""

    def __init__(
        self, commands: CommandTable, config: Config, context: Context, flags: NodeFlags, redact: Callable[[Args], Args]
    ) -> None:
        """Create the empty registry of the clients in MONITOR mode. `redact` removes the passwords from a request."""
        self._commands, self._config, self._context, self._flags, self._redact = commands, config, context, flags, redact
        self.clients: dict[int, Client] = {}
        self._observer: Callable[[Client, Args, bool], None] | None = None

    def set_observer(self, observer: Callable[[Client, Args, bool], None]) -> None:
        """Call `observer(client, args, from_script)` for each monitored command from now on, with passwords redacted."""
        self._observer = observer
        self._flags.set(SlowPathFlags.MONITORED, True)

    def set_monitoring(self, client: Client, enabled: bool) -> None:
        """Put `client` into MONITOR mode if `enabled` is true, and otherwise take it out."""
        client.is_monitor = enabled
        if enabled:
            self.clients[client.id] = client
        else:
            self.clients.pop(client.id, None)
        self._flags.set(SlowPathFlags.MONITORED, bool(self.clients or self._observer))

    def notify_observer(self, client: Client, args: Args, *, from_script: bool = False) -> None:
        """Pass the request `args`, with passwords redacted, to the callback registered with `set_observer`, if any.

        Unlike MONITOR, the observer also gets administrative commands, and requests that a target has refused.
        """
        if self._observer is not None:
            self._observer(client, self._redact(args), from_script)

    def feed(self, client: Client, args: Args, *, from_script: bool = False) -> None:
        """Send `client`'s request `args` to all clients in MONITOR mode, with passwords redacted.

        With `from_script`, the line shows "lua" in place of the client's address.
        """
        self.notify_observer(client, args, from_script=from_script)
        if not self.clients:
            return
        seconds, ms = divmod(self._context.now_ms, 1000)
        formatted = b" ".join(quote_bytes(arg) for arg in self._redact(args))
        address = f"unix:{self._config.unixsocket}" if client.unix else client.address
        if from_script:
            address = "lua"
        line = b"%d.%06d [%d %b] %b" % (seconds, ms * 1000, client.database.index, address.encode(), formatted)
        output = add_label(b"+%b\r\n" % line, self._commands.get_label(args))
        for monitor in tuple(self.clients.values()):
            monitor.send(output)
