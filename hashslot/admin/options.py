"""What all `hashslot cluster` commands take and how they end: connection options, names of nodes, errors as one line.

Only click is imported before a command runs: `hashslot --help` has to stay quick.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

if TYPE_CHECKING:
    from hashslot.admin.connection import ConnectOptions

CommandT = TypeVar("CommandT", bound=Callable[..., Any])

AUTH_VARIABLES = ["HASHSLOT_AUTH", "REDISCLI_AUTH"]
INTERRUPTED_STATUS = 130


def parse_host_argument(context: click.Context, parameter: click.Parameter, value: Any) -> Any:
    """For arguments that are HOST:PORT, one or several."""
    from hashslot.admin.connection import parse_host_port

    if value is None:
        return None
    try:
        return tuple(map(parse_host_port, value)) if isinstance(value, tuple) else parse_host_port(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


CLUSTER_ARGUMENT = click.argument("entry", metavar="CLUSTER", callback=parse_host_argument)
"""Any node of the cluster."""

OPTIONAL_CLUSTER_ARGUMENT = click.argument(
    "entry", metavar="[CLUSTER]", default="127.0.0.1:7000", callback=parse_host_argument
)
"""The same where it does no harm to guess: the first node of `hashslot up`."""

_CONNECTION_OPTIONS = [
    click.option("-a", "--password", envvar=AUTH_VARIABLES, help="Password  [env: HASHSLOT_AUTH, REDISCLI_AUTH]"),
    click.option("--user", default="", help="User of that password; without it the default user."),
    click.option("--askpass", is_flag=True, help="Ask for the password."),
    click.option("--tls", is_flag=True, help="Talk TLS to the nodes."),
    click.option("--cacert", type=click.Path(exists=True), help="Certificates of the authorities to trust."),
    click.option("--cacertdir", type=click.Path(exists=True), help="Directory of such certificates."),
    click.option("--cert", type=click.Path(exists=True), help="Own certificate."),
    click.option("--key", type=click.Path(exists=True), help="Key of the own certificate."),
    click.option("--insecure", is_flag=True, help="Take any certificate for valid."),
    click.option("--timeout", type=click.FloatRange(0.1), default=10.0, show_default=True, help="Seconds for an answer."),
]


def admin_command(group: click.Group, name: str, **facts: Any) -> Callable[[Callable[..., Any]], click.Command]:
    """A command of the group that takes `access` as its first argument and ends as all do, whatever goes wrong."""

    def declare(function: Callable[..., Any]) -> click.Command:
        @functools.wraps(function)
        def run(access: ConnectOptions, **given: Any) -> None:
            _run_reporting_errors(name, lambda: function(access, **given))

        return group.command(name, **facts)(with_connection_options(run))

    return declare


def with_connection_options(function: Callable[..., None]) -> Callable[..., None]:
    """The function of a command with the options that say how to get into a cluster, which it takes first, as `access`."""

    @functools.wraps(function)
    def run(**given: Any) -> None:
        access = _pop_connection_options(given)
        function(access, **given)

    # Below the command's own options in its help: click lists what was declared last first.
    own = getattr(function, "__click_params__", [])
    wrapped: Any = run
    wrapped.__click_params__ = []
    for option in reversed(_CONNECTION_OPTIONS):
        wrapped = option(wrapped)
    wrapped.__click_params__ += own
    return run


_TLS_OPTION_NAMES = {"cacert": "ssl_ca_certs", "cacertdir": "ssl_ca_path", "cert": "ssl_certfile", "key": "ssl_keyfile"}
"""Options, and what redis-py calls them."""


def to_command_line_args(access: ConnectOptions) -> list[str]:
    """The options that say the same again, but for the password, which nobody is to see in a list of processes."""
    words = ["--user", access.user] if access.user else []
    if access.tls is not None:
        words.append("--tls")
        for name, theirs in _TLS_OPTION_NAMES.items():
            words += [f"--{name}", access.tls[theirs]] if theirs in access.tls else []
        words += ["--insecure"] if access.tls.get("ssl_cert_reqs") == "none" else []
    return words


def _pop_connection_options(given: dict[str, Any]) -> ConnectOptions:
    from hashslot.admin.connection import ConnectOptions

    tls, insecure = given.pop("tls"), given.pop("insecure")
    options: dict[str, Any] = {theirs: value for name, theirs in _TLS_OPTION_NAMES.items() if (value := given.pop(name))}
    if (options or insecure) and not tls:
        raise click.UsageError("--cacert, --cacertdir, --cert, --key and --insecure go with --tls")
    if insecure:
        options |= {"ssl_cert_reqs": "none", "ssl_check_hostname": False}
    password, ask = given.pop("password"), given.pop("askpass")
    if ask:
        password = click.prompt("Password", hide_input=True, err=True)
    return ConnectOptions(given.pop("user"), password or "", given.pop("timeout"), options if tls else None)


def _run_reporting_errors(name: str, run: Callable[[], None]) -> None:
    """Run the command; what goes wrong becomes one line and an exit status: 1, or 2 for what was typed wrong."""
    from hashslot.admin.connection import AdminError
    from hashslot.admin.interrupt import Interrupted
    from hashslot.cluster.admin.moves import MoveError
    from hashslot.cluster.admin.observed import NodeLookupError

    try:
        run()
    except (NodeLookupError, MoveError) as error:
        exit_with_error(name, str(error), 2)
    except AdminError as error:
        exit_with_error(name, str(error), 1)
    except Interrupted as error:
        exit_with_error(name, str(error), INTERRUPTED_STATUS)
    except KeyboardInterrupt:
        exit_with_error(name, "interrupted; run it again to go on, or `fix` to put right what was left", INTERRUPTED_STATUS)


def exit_with_error(name: str, text: str, status: int) -> None:
    """End with one line on standard error."""
    click.echo(f"hashslot cluster {name}: {text}", err=True)
    sys.exit(status)


def combine_options(*options: Callable[[CommandT], CommandT]) -> Callable[[CommandT], CommandT]:
    """Several options as one decorator."""

    def decorate(function: CommandT) -> CommandT:
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


PLAN_OPTIONS = combine_options(
    click.option("--yes", "-y", is_flag=True, help="Go on without asking."),
    click.option("--dry-run", "-n", is_flag=True, help="Only show what would be done."),
)


def confirm_plan(yes: bool, dry_run: bool, question: str = "Go on?") -> bool:
    """Whether the plan that was just shown is to be carried out. Asks, unless it was said before."""
    if dry_run:
        click.echo("Dry run: nothing was changed.")
        return False
    if yes:
        return True
    try:
        agreed = click.confirm(question)
    except click.Abort:
        click.echo()
        agreed = False
    if not agreed:
        click.echo("Nothing was changed. (--yes goes on without asking.)", err=True)
        sys.exit(1)
    return True
