"""Options and error handling shared by all `hashslot cluster` commands.

Only click, the defaults and the option types are imported at module level, so that `hashslot --help` stays fast.
"""

import functools
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from hashslot.client.defaults import AUTH_VARIABLES, get_default_port
from hashslot.formats.option_types import ADDRESS, TIMEOUT, TextFromUrl
from hashslot.formats.printing import echo

if TYPE_CHECKING:
    from hashslot.client.options import ConnectOptions, TlsOptions
    from hashslot.formats.addresses import ServerAddress


INTERRUPTED_STATUS = 130


CLUSTER_ARGUMENT = click.argument("entry", metavar="CLUSTER", type=ADDRESS)
"""The address of any node of the cluster."""


def get_default_address() -> str:
    """Return the address of the local node."""
    return f"127.0.0.1:{get_default_port()}"


OPTIONAL_CLUSTER_ARGUMENT = click.argument("entry", metavar="[CLUSTER]", default=get_default_address, type=ADDRESS)
"""For read-only commands: like `CLUSTER_ARGUMENT`, but defaults to the local node."""

_LOGIN_OPTIONS = [
    click.option("-a", "--password", envvar=AUTH_VARIABLES, help="Password  [env: HASHSLOT_AUTH, REDISCLI_AUTH]"),
    click.option("--user", default="", help="ACL user name. [default: the default user]"),
]
_CONNECTION_OPTIONS = [
    *_LOGIN_OPTIONS,
    click.option("--askpass", is_flag=True, help="Prompt for the password."),
    click.option("--tls", is_flag=True, help="Connect with TLS."),
    click.option("--cacert", type=click.Path(exists=True), help="File with the trusted CA certificates."),
    click.option("--cacertdir", type=click.Path(exists=True), help="Directory with the trusted CA certificates."),
    click.option("--cert", type=click.Path(exists=True), help="Client certificate."),
    click.option("--key", type=click.Path(exists=True), help="Private key of the client certificate."),
    click.option("--insecure", is_flag=True, help="Do not verify server certificates."),
    click.option("--timeout", type=TIMEOUT, default="10s", show_default=True, help="Connection and reply timeout."),
]


def admin_command(group: click.Group, name: str, **click_settings: Any) -> Callable[[Callable[..., Any]], click.Command]:
    """Return a decorator that registers a function as the subcommand `name` of `group`.

    The subcommand gets the connection options as its first argument, and reports errors as one line and an exit status.
    `click_settings` are passed to `group.command`.
    """

    def register(function: Callable[..., Any]) -> click.Command:
        """Register `function` as a click subcommand with connection options and error reporting, and return the command."""

        @functools.wraps(function)
        def run(connect_options: ConnectOptions, **params: Any) -> None:
            """Call the subcommand's function with these arguments.

            If it fails, print one line and exit with a nonzero status.
            """
            run_reporting_errors(name, lambda: function(connect_options, **params))

        return group.command(name, **click_settings)(with_connection_options(run))

    return register


def with_connection_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add the connection options to a click command. `function` receives them as a `ConnectOptions` in
    its first argument, with the login and TLS of any URL. It receives each `ADDRESS` as a `HostPort`.
    """

    @functools.wraps(function)
    def run(**params: Any) -> None:
        """Replace the password, user, TLS and timeout options in `params` by one `ConnectOptions`, and call `function`."""
        connect_options = _pop_connection_options(params, _replace_addresses(params))
        function(connect_options, **params)

    # List these after the command's own options in its help. click lists options in reverse order of declaration.
    own_options = getattr(function, "__click_params__", [])
    wrapped: Any = run
    wrapped.__click_params__ = []
    for option in reversed(_CONNECTION_OPTIONS):
        wrapped = option(wrapped)
    wrapped.__click_params__ += own_options
    return run


def to_command_line_args(options: ConnectOptions) -> list[str]:
    """Return the command-line options that reproduce the user and TLS settings of `options`.

    The password is omitted, because it would be visible in the process list.
    """
    args = ["--user", options.user] if options.user else []
    if options.tls is not None:
        args.append("--tls")
        for name, path in options.tls.files.items():
            args += [f"--{name}", path]
        args += ["--insecure"] if options.tls.verifies == "nothing" else []
    return args


def _replace_addresses(params: dict[str, Any]) -> list[ServerAddress]:
    """Replace each `ServerAddress` in click's `params` by its `HostPort`, and return the addresses of all arguments."""
    from hashslot.formats.addresses import ServerAddress
    from hashslot.formats.host_port import HostPort

    addresses: list[ServerAddress] = []
    for name, value in params.items():
        if isinstance(value, ServerAddress):
            addresses.append(value)
            params[name] = HostPort(value.host, value.port)
        elif isinstance(value, tuple) and value and isinstance(value[0], ServerAddress):
            addresses += value
            params[name] = tuple(HostPort(address.host, address.port) for address in value)
        else:
            addresses += _list_node_urls(value)
    return addresses


def _list_node_urls(value: object) -> list[ServerAddress]:
    """Return the URLs by which the parsed argument `value` names nodes."""
    if isinstance(value, tuple):
        return [address for item in value for address in _list_node_urls(item)]
    return [value.address] if isinstance(value, TextFromUrl) else []


def _pop_connection_options(params: dict[str, Any], addresses: list[ServerAddress]) -> ConnectOptions:
    """Remove the connection options from click's `params`, and return them combined with those of `addresses`.

    Prompts for the password with --askpass. The parameter `stored_options` has those of a local cluster, as defaults.

    Raises: click.UsageError if a TLS option is given without TLS, or the addresses have different logins.
    """
    from dataclasses import replace

    from hashslot.admin.remote.connection import apply_url_options
    from hashslot.client.options import ConnectOptions, TlsOptions

    if len({(address.user, address.password) for address in addresses} - {("", "")}) > 1:
        raise click.UsageError("The URLs have different logins, but all nodes must accept the same one. Give it once.")
    tls_options = _pop_tls_options(params, addresses)
    password = params.pop("password")
    askpass = params.pop("askpass")
    if askpass:
        password = click.prompt("Password", hide_input=True, err=True)
    options = ConnectOptions(params.pop("user"), password or "", params.pop("timeout"), tls_options)
    for address in addresses:
        options = apply_url_options(address, options)
    if stored := params.pop("stored_options", None):
        is_tls_chosen = options.tls is not None and (options.tls != TlsOptions() or stored.tls is None)
        options = replace(options, tls=options.tls if is_tls_chosen else stored.tls, stored_login=stored.stored_login)
    if options.tls is not None and (problem := options.tls.explain_unused_file()):
        echo(f"Warning: {problem}", err=True)
    return options


def _pop_tls_options(params: dict[str, Any], addresses: list[ServerAddress]) -> TlsOptions | None:
    """Remove the TLS options from click's `params` and return them, or None if neither they nor `addresses` ask for TLS.

    Raises: click.UsageError if a TLS option is given without TLS.
    """
    from hashslot.client.options import TLS_FILE_OPTIONS, TlsOptions
    from hashslot.formats.addresses import TLS_SCHEMES

    sources = params.get("sources", ())  # Files or addresses.
    has_tls_source = any(source.partition("://")[0] in TLS_SCHEMES for source in sources)
    tls = params.pop("tls") or any(address.tls for address in addresses)
    insecure = params.pop("insecure")
    files = {name: path for name in TLS_FILE_OPTIONS if (path := params.pop(name))}
    if (files or insecure) and not (tls or has_tls_source):
        raise click.UsageError("--cacert, --cacertdir, --cert, --key and --insecure require --tls or a rediss:// URL")
    return TlsOptions(files, "nothing" if insecure else "host") if tls or files or insecure else None


def run_reporting_errors(name: str, run: Callable[[], None]) -> None:
    """Call `run`, the body of the subcommand `name`, and on an error print one line and exit.

    The exit status is 1 for a failure, 2 for invalid arguments and 130 for an interruption.
    """
    from hashslot.admin.interrupt import Interrupted
    from hashslot.admin.remote.connection import AdminError
    from hashslot.health.observed import NodeLookupError
    from hashslot.placement.moves import MoveError

    try:
        run()
    except (NodeLookupError, MoveError) as error:
        exit_with_error(name, str(error), 2)
    except AdminError as error:
        exit_with_error(name, str(error), 1)
    except Interrupted as error:
        exit_with_error(name, str(error), INTERRUPTED_STATUS)
    except KeyboardInterrupt:
        exit_with_error(name, "interrupted; run `check` to see whether a step is unfinished", INTERRUPTED_STATUS)


def exit_with_error(name: str, text: str, status: int) -> None:
    """Print `text` to standard error, prefixed with the subcommand `name`, and exit with `status`."""
    echo(f"hashslot cluster {name}: {text}", err=True)
    sys.exit(status)


def combine_options[CommandT: Callable[..., Any]](
    *options: Callable[[CommandT], CommandT],
) -> Callable[[CommandT], CommandT]:
    """Return one decorator that applies all the click `options`."""

    def decorate(function: CommandT) -> CommandT:
        """Return `function` with all the click `options` applied, so that its help lists them in the order given."""
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


LOGIN_OPTIONS = combine_options(*_LOGIN_OPTIONS)
METHOD_OPTION = click.option(
    "--method",
    type=click.Choice(("auto", "atomic", "classic")),
    default="auto",
    show_default=True,
    help="atomic: CLUSTER MIGRATESLOTS. classic: SETSLOT and MIGRATE, key by key. "
    "auto: atomic where supported, and always in synchronous mode.",
)
PLAN_OPTIONS = combine_options(
    click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation."),
    click.option("--dry-run", "-n", is_flag=True, help="Print the plan without changing anything."),
)


def confirm_plan(yes: bool, dry_run: bool, question: str = "Continue?") -> bool:
    """Return whether to execute the plan that was just printed, asking the user the yes/no `question` if necessary.

    Without asking, returns False if `dry_run` is set, or else True if `yes` is set. Exits with status 1 if the user
    declines.
    """
    if dry_run:
        echo("Dry run: nothing was changed.")
        return False
    if yes:
        return True
    try:
        confirmed = click.confirm(question)
    except click.Abort:
        echo()
        confirmed = False
    if not confirmed:
        echo("Nothing was changed. (Pass --yes to skip the confirmation.)", err=True)
        sys.exit(1)
    return True
