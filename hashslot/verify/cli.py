"""The `hashslot verify` command line. Performs I/O: terminal output and signal handling.

Heavy modules are imported inside the command, because `hashslot --help` imports this module.
"""

import json
import os
import random
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.options import INTERRUPTED_STATUS, with_connection_options
from hashslot.formats.option_types import ADDRESS_FOR_WRITES, Duration
from hashslot.formats.printing import echo
from hashslot.formats.progress import ProgressBar
from hashslot.local.launching.cluster_options import (
    CommandWithSettings,
    list_given_cluster_options,
    resolve_cluster_options,
    with_cluster_options,
)
from hashslot.verify.fault_names import FAULTS

if TYPE_CHECKING:
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort
    from hashslot.verify.report import VerifyReport
    from hashslot.verify.run import ShowProgress, VerifyOptions

_MAX_OPERATIONS = 20_000_000
"""The history is kept in memory, at about 300 bytes per operation."""
_LOG_INTERVAL_S = 10
"""Without a terminal, progress is printed as a line this often."""
_FAULT_LIST = "\b\nFaults:\n" + "\n".join(f"  {name:17}{description}" for name, description in FAULTS.items())


@click.command(
    "verify", cls=CommandWithSettings, context_settings={"help_option_names": ["-h", "--help"]}, epilog=_FAULT_LIST
)
@click.option("--duration", "--for", type=Duration(1), default="30s", show_default=True, help="How long to run the clients.")
@click.option("--clients", type=click.IntRange(1, 256), default=8, show_default=True, help="Number of concurrent clients.")
@click.option("--rate", type=click.IntRange(1), default=1000, show_default=True, help="Operations per second, in total.")
@click.option("--seed", type=int, help="Seed for the operations and faults.  [default: random]")
@click.option("--faults", metavar="NAME,...", help="Faults to inject, or 'none'.  [default: all]")
@with_cluster_options
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@with_connection_options
@click.argument("entry", metavar="[CLUSTER]", required=False, type=ADDRESS_FOR_WRITES)
def verify(access: ConnectOptions, entry: HostPort | None, as_json: bool, **flags: Any) -> None:
    """Check a cluster for lost writes and stale reads.

    Concurrent clients read and write without retries, and their history is checked for linearizability. Without
    CLUSTER, this starts a temporary cluster and injects faults. With the HOST:PORT or URL of an existing hashslot, Redis or
    Valkey node, it injects no faults and uses only keys that start with "hashslot-verify:".

    Ctrl-C ends the run early and checks what was recorded. The exit status is 1 if there is a violation, and 2 if the
    check could not be completed.
    """
    import asyncio

    from hashslot.local.remote_control.messages import NotStarted
    from hashslot.verify.run import VerifyError

    options = _build_options(access, entry, flags)
    try:
        with _display_progress(options.duration_s) as show_progress:
            report = asyncio.run(_run_until_signal(options, show_progress))
    except (VerifyError, NotStarted) as error:
        echo(f"hashslot verify: {error}", err=True)
        sys.exit(2)
    except KeyboardInterrupt:  # click would exit with 1, which means a violation.
        sys.exit(INTERRUPTED_STATUS)
    echo(json.dumps(report.to_json(), indent=2) if as_json else report.to_text())
    sys.exit(report.exit_status)


def _build_options(access: ConnectOptions, entry: HostPort | None, flags: dict[str, Any]) -> VerifyOptions:
    """Validate the command-line `flags` and fill in their defaults.

    Raises: click.UsageError if they contradict each other or ask for too long a history.
    """
    from hashslot.verify.run import VerifyOptions

    if entry is not None and (given := list_given_cluster_options() if flags["faults"] is None else ["--faults"]):
        raise click.UsageError(f"{given[0]} applies only to a cluster that verify starts. Remove it, or remove {entry}.")
    if flags["duration"] * flags["rate"] > _MAX_OPERATIONS:
        raise click.UsageError(f"A run can record at most {_MAX_OPERATIONS:,} operations. Lower --duration or --rate.")
    return VerifyOptions(
        entry=None if entry is None else (entry.name, entry.port),
        access=access,
        duration_s=flags["duration"],
        clients=flags["clients"],
        rate=flags["rate"],
        seed=random.randrange(1_000_000) if flags["seed"] is None else flags["seed"],
        faults=_parse_faults(flags["faults"]) if entry is None else [],
        **resolve_cluster_options(flags),
    )


def _parse_faults(text: str | None) -> list[str]:
    """Return the fault names in the `--faults` value `text`. None and "all" give every fault that this system supports.

    Raises: click.UsageError if a name is unknown.
    """
    names = [name.strip() for name in ("all" if text is None else text).lower().replace("_", "-").split(",")]
    if names == ["all"]:
        return [name for name in FAULTS if name != "pause" or os.name == "posix"]
    if names == ["none"]:
        return []
    for name in names:
        if name not in FAULTS:
            raise click.UsageError(f"Unknown fault {name!r}. Use 'all', 'none' or a list of: {', '.join(FAULTS)}.")
    return names


async def _run_until_signal(options: VerifyOptions, show_progress: ShowProgress) -> VerifyReport:
    """Run the verification. The first SIGINT or SIGTERM ends the run early, and a second one aborts the command."""
    import asyncio

    from hashslot.verify.run import run_verification

    loop, stop = asyncio.get_running_loop(), asyncio.Event()

    def stop_early() -> None:
        """End the run, and restore the default signal handling so that the next signal takes effect at once."""
        echo("Finishing the current fault and checking the history. Press Ctrl-C again to abort.", err=True)
        stop.set()
        for number in (signal.SIGINT, signal.SIGTERM):
            loop.remove_signal_handler(number)

    for number in (signal.SIGINT, signal.SIGTERM):
        with suppress(NotImplementedError):  # Windows
            loop.add_signal_handler(number, stop_early)
    return await run_verification(options, stop, show_progress)


@contextmanager
def _display_progress(duration_s: float) -> Iterator[ShowProgress]:
    """Yield a callback that shows progress on stderr: as a bar on a terminal, and otherwise as an occasional line."""
    next_line_s = _LOG_INTERVAL_S
    with ProgressBar("", duration_s, "percent") as bar:

        def show(text: str, elapsed_s: float) -> None:
            """Show `text` as the current step, `elapsed_s` seconds into the run."""
            nonlocal next_line_s
            bar.update(elapsed_s, duration_s, text)
            if not bar.is_shown and elapsed_s >= next_line_s:
                next_line_s += _LOG_INTERVAL_S
                echo(f"{elapsed_s:.0f} of {duration_s:.0f} s: {text}", err=True)

        yield show
