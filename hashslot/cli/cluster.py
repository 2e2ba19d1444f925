"""`hashslot cluster`, with the address, login and TLS of a local cluster as defaults. Performs I/O: files, sockets.

The subcommands are those of `hashslot/admin/`, which knows no local clusters. Heavy modules are imported where they are
used, because `hashslot --help` imports this module.
"""

import copy
import os
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin import cli as admin
from hashslot.cli.running import select_servers
from hashslot.client.defaults import get_default_port
from hashslot.formats.host_port import HostPort
from hashslot.formats.option_types import ADDRESS
from hashslot.local.records.run_directory import LocalServerError

if TYPE_CHECKING:
    from hashslot.formats.addresses import ServerAddress
    from hashslot.local.records.running import RunningServer

_CONNECT_TIMEOUT_S = 0.5
_KEEPING_DATA = frozenset(
    ("info", "check", "list-discarded", "backup", "set-timeout", "add-node", "add-shard", "reshard", "rebalance", "failover")
)
_REPORTS = frozenset((b"get", b"len", b"list", b"latest", b"history", b"histogram", b"doctor", b"users", b"getuser"))
"""The administrative subcommands that only read."""
_DIRECTORY_OPTION = click.Option(
    ["--dir", "local_directory"], type=click.Path(path_type=Path), help="Choose the local cluster that has this directory."
)


class _LocalCommand(click.Command):
    """A subcommand whose argument `entry`, the cluster's address, can be left out if `hashslot up` runs the cluster."""

    def __init__(self, command: click.Command) -> None:
        """Create the command that completes the arguments of `command`, and then runs it."""
        assert command.callback is not None
        self._callback = command.callback
        self._arguments = [each for each in command.params if isinstance(each, click.Argument)]
        self._position = [each.name for each in self._arguments].index("entry")
        params = [*map(copy.copy, command.params), _DIRECTORY_OPTION]
        precedes_address = any(each.type is ADDRESS for each in self._arguments[self._position + 1 :])
        for entry in params:
            if entry.name == "entry" and entry.required and not precedes_address:
                entry.metavar = f"[{entry.metavar}]"
        super().__init__(command.name, command.context_settings, self._run, params, command.help, command.epilog)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse `args` into `ctx`, with the local cluster's address if they have none."""
        options, positional = self._split(ctx, args)
        help_option = self.get_help_option(ctx)
        wants_help = help_option is not None and help_option.name in options
        address = ""
        if not ctx.allow_interspersed_args and positional and _is_address(positional[0]):
            address = positional[0]  # Options may follow it.
            args = [*args[: -len(positional)], *positional[1:]]
            _, positional = self._split(ctx, args)
        elif self._lacks_address(positional) and not wants_help:
            directory = options.get("local_directory")
            has_default = not self._arguments[self._position].required
            address = _find_address(Path(directory) if isinstance(directory, str) else None, has_default=has_default)
            if address and directory is None and self._needs_confirmation(options, positional):
                _confirm_local_cluster(ctx, address, asks=self.name == "call" or bool(options.get("yes")))
        if address:
            index = len(args) if self._position else 0
            if not ctx.allow_interspersed_args:
                index = len(args) - len(positional)
            args = [*args[:index], address, *args[index:]]
        try:
            return super().parse_args(ctx, args)
        except click.BadParameter as error:
            is_ambiguous = not address and self._position < len(positional) < len(self._arguments)
            if is_ambiguous and isinstance(error.param, click.Argument):
                hint = "An argument with a colon or only digits counts as CLUSTER. If it is not, give the address too."
                raise click.UsageError(f"{error.format_message()}\n{hint}", ctx) from None
            raise

    def _needs_confirmation(self, options: dict[str, Any], positional: list[str]) -> bool:
        """Return whether the command can change data with these unconverted `options` and `positional` arguments."""
        if self.name == "call":
            return bool(positional) and _can_change_data([os.fsencode(argument) for argument in positional])
        return self.name not in _KEEPING_DATA and not options.get("dry_run")

    def _split(self, ctx: click.Context, args: list[str]) -> tuple[dict[str, Any], list[str]]:
        """Return the unconverted options and the positional arguments in `args`."""
        params: list[click.Parameter] = [each for each in self.params if isinstance(each, click.Option)]
        options, positional, _ = click.Command(self.name, params=params).make_parser(ctx).parse_args(list(args))
        return options, positional

    def _lacks_address(self, positional: list[str]) -> bool:
        """Return whether the `positional` arguments leave out the cluster.

        An address in its place is always the cluster. So `del-node $CLUSTER $NODE` removes nothing if $NODE is empty.
        """
        if len(positional) <= self._position:
            return len(positional) == self._position
        has_room = len(positional) < len(self._arguments) or any(each.nargs == -1 for each in self._arguments)
        return has_room and not _is_address(positional[self._position])

    def _run(self, entry: ServerAddress, local_directory: Path | None, **params: Any) -> None:
        """Run the subcommand, with the stored login and TLS options if `entry` is a node of a local cluster."""
        from dataclasses import replace

        from hashslot.local.records.running import read_connect_options

        servers = _select_servers(entry, local_directory)
        stored = read_connect_options(servers[0]) if len(servers) == 1 else None
        # `localhost` may lead to another program, at ::1. With the user's own TLS, the certificate may be for that name.
        if stored is not None and entry.host == "localhost" and not (entry.tls or params.get("tls")):
            entry = replace(entry, host=next(node.host for node in servers[0].nodes if node.port == entry.port))
        self._callback(entry=entry, stored_options=stored, **params)


def _can_change_data(request: list[bytes]) -> bool:
    """Return whether `request` is a write, a script, an administrative change or unknown."""
    from hashslot.formats.command_table import get_command_table
    from hashslot.node.protocol.registry import Flag
    from hashslot.node.replication.recorder import is_script_call

    table = get_command_table()
    command = table.find_by_full_name(b"|".join(request[:2])) or table.find(request[0])
    if command is None or command.flags & Flag.WRITE or is_script_call(request):
        return True
    return bool(command.flags & Flag.ADMIN) and not (len(request) > 1 and request[1].lower() in _REPORTS)


def _confirm_local_cluster(ctx: click.Context, address: str, *, asks: bool) -> None:
    """Require a terminal, because an unset variable also leaves out the address. Confirm the choice there if it `asks`.

    Raises: click.UsageError or click.Abort.
    """
    if not sys.stdin.isatty():
        raise click.UsageError(
            f"This command can change data. Give the cluster's address, such as {address}, or --dir.", ctx
        )
    if asks:
        click.confirm(f"No address was given. Run this on your local cluster at {address}?", abort=True, err=True)


def _is_address(text: str) -> bool:
    """Return whether the argument `text` is meant as a port, HOST:PORT or a URL."""
    return ":" in text or text.isdecimal()


def _select_servers(address: ServerAddress | None, directory: Path | None) -> list[RunningServer]:
    """Return what runs at `address` and in `directory`. Raises: click.UsageError if `directory` matches nothing."""
    servers = []
    with suppress(LocalServerError, OSError):  # Windows and a read-only container have no run directory.
        servers = select_servers(address, None, directory)
    if directory is not None and not servers:
        place = f"in {directory}" + (f" with a node at {HostPort(address.host, address.port)}" if address else "")
        raise click.UsageError(f"You run no cluster {place}. `hashslot status` lists those that are running.")
    return servers


def _find_address(directory: Path | None, *, has_default: bool) -> str:
    """Return the address of a running node of this user's cluster, or "" if there is no such cluster.

    If several are running, a command that `has_default` takes the one on the default port.

    Raises: click.UsageError if several remain.
    """
    clusters = [each for each in _select_servers(None, directory) if each.kind == "cluster" or directory]
    if len(clusters) > 1:
        if has_default and any(each.has_node("127.0.0.1", get_default_port()) for each in clusters):
            return ""
        raise click.UsageError(f"Several are running: {', '.join(each.url for each in clusters)}. Give the address of one.")
    addresses = [HostPort(node.host, node.port) for each in clusters for node in each.nodes]
    for address in addresses:
        with suppress(OSError), socket.create_connection(address, _CONNECT_TIMEOUT_S):
            return str(address)
    return str(addresses[0]) if addresses else ""


cluster = copy.copy(admin.cluster)
cluster.commands = {
    name: _LocalCommand(command) if any(each.name == "entry" for each in command.params) else command
    for name, command in admin.cluster.commands.items()
}
