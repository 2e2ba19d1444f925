"""The `hashslot lab` command line. Performs I/O: terminal output and signal handling.

Heavy modules are imported inside the command, because `hashslot --help` imports this module.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.options import with_connection_options
from hashslot.formats import printing
from hashslot.formats.host_port import split_host_port
from hashslot.formats.option_types import ADDRESS_FOR_WRITES, TAG_OPTION, OptionType
from hashslot.local.launching.cluster_options import (
    CommandWithSettings,
    list_given_cluster_options,
    resolve_cluster_options,
    with_cluster_options,
)
from hashslot.node.base.hidden_passwords import mask_url

if TYPE_CHECKING:
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort
    from hashslot.lab.load_spec import LoadSpec
    from hashslot.lab.metrics import Frame


def _parse_cluster_or_log(text: str) -> object:
    """Parse the argument `text` as a server address or, failing that, as the `Path` of an existing log file.

    Raises: click.BadParameter if it is neither.
    """
    try:
        return ADDRESS_FOR_WRITES(text)
    except click.BadParameter as error:
        if os.path.exists(text):
            return Path(text)
        raise click.BadParameter(f"{error.message}, and there is no such file") from None


@click.command("lab", cls=CommandWithSettings, context_settings={"help_option_names": ["-h", "--help"]})
@with_cluster_options
@click.option("--zones", type=click.IntRange(1), help="Spread the nodes of each shard over this many availability zones.")
@click.option("--port", type=click.IntRange(0), default=0, help="Port of the first node.  [default: free ports]")
@click.option(
    "--load",
    help="Load to generate, file=LOG to replay a MONITOR log, keys=FILE for your own keys, or 'none'.  "
    "[default: zipf:1.1,keys=10000,rate=500; no load on an existing cluster]",
)
@TAG_OPTION
@click.option("--page", default="127.0.0.1:0", metavar="HOST:PORT", help="Address of the web page.  [default: a free port]")
@click.option("--no-open", is_flag=True, help="Do not open a browser.")
@click.option("--terminal", "in_terminal", is_flag=True, help="Display in this terminal instead of a web page.")
@click.option("--json", "as_json", is_flag=True, help="Print the metrics as JSON Lines instead of serving a page.")
@click.option("--record", type=click.Path(dir_okay=False, path_type=Path), help="Also record the session to a new file.")
@click.option(
    "--replay", "recording", type=click.Path(exists=True, dir_okay=False, path_type=Path), help="Play back a --record file."
)
@click.option(
    "--speed", type=click.FloatRange(0.1, 1000), default=1.0, show_default=True, help="Speed of a LOG or of --replay."
)
@click.option(
    "--allow-changes",
    is_flag=True,
    help="Allow moving slots, failovers, removing nodes and writing your own keys on an existing cluster.",
)
@with_connection_options
@click.argument("entry", metavar="[CLUSTER|LOG]", required=False, type=OptionType("address", _parse_cluster_or_log))
def lab(access: ConnectOptions, entry: HostPort | Path | None, recording: Path | None, **flags: Any) -> None:
    """Watch a live cluster and inject failures.

    CLUSTER is the HOST:PORT or URL of any node of an existing cluster. Without it, the lab starts its own cluster and
    stops it on exit. LOG is short for --load file=LOG.

    \b
      hashslot lab                                        six nodes under load, in the browser
      hashslot lab 127.0.0.1:7000                         an existing hashslot, Redis or Valkey cluster
      hashslot lab --terminal --load zipf:1.4,rate=2000   in the terminal
      hashslot lab shop.log --tag 'user:{*}:*'            your own traffic, from `hashslot cli monitor`
      hashslot lab --load reads=1,fill=yes                a cache, with its hit rate
      hashslot lab --json > metrics.jsonl                 metrics for plotting
      hashslot lab --record failover.jsonl                record, to play back later with --replay
    """
    from hashslot.lab.load_spec import InvalidLoadError, escape_commas
    from hashslot.lab.monitor import ClusterNotFoundError
    from hashslot.lab.recording import InvalidRecordingError, read_frames
    from hashslot.lab.session import LabOptions, replay, run_lab
    from hashslot.local.remote_control.messages import NotStarted

    if isinstance(entry, Path):
        entry, flags["load"] = None, f"file={escape_commas(str(entry))},{flags['load'] or ''}"
    if flags["zones"] and (entry or recording):
        raise click.UsageError("--zones applies only to a cluster that the lab starts. Any other shows its own zones.")
    for flag in list_given_cluster_options() if entry or recording else ():
        printing.echo(f"hashslot lab: {flag} is ignored. It applies only to a cluster that the lab starts.", err=True)
    if (record := flags["record"]) is not None and os.path.isfile(record) and os.path.getsize(record):
        raise click.UsageError(f"--record would overwrite {record}. Choose another name, or delete that file.")
    page = _parse_page_address(flags["page"], flags["in_terminal"] or flags["as_json"])
    open_browser = not flags["no_open"] and sys.stdout.isatty() and _has_display()

    def echo(text: str) -> None:
        """Print the status message `text`: to stderr with `--json`, which needs stdout, and otherwise to stdout."""
        printing.echo(text, err=flags["as_json"])

    try:
        with ExitStack() as exit_stack:
            on_frame = _make_frame_listener(flags["in_terminal"], flags["as_json"], exit_stack)
            if recording is not None:
                signal.signal(signal.SIGTERM, signal.default_int_handler)
                replay(read_frames(recording), page, open_browser, echo, on_frame, flags["speed"])
                return
            options = LabOptions(
                entry=None if entry is None else (entry.name, entry.port),
                access=access,
                may_change=flags["allow_changes"],
                **resolve_cluster_options(flags),
                zones=flags["zones"],
                port=flags["port"],
                load=_prepare_load(flags, entry is None, echo),
                page=page,
                open_browser=open_browser,
                record=flags["record"],
            )
            asyncio.run(_run_until_signal(run_lab(options, echo, on_frame)))
    except (InvalidLoadError, ClusterNotFoundError, NotStarted, InvalidRecordingError, OSError) as error:
        printing.echo(f"hashslot lab: {error}", err=True)
        sys.exit(2)
    except KeyboardInterrupt:
        pass


def _prepare_load(flags: dict[str, Any], is_own_cluster: bool, echo: Callable[[str], None]) -> LoadSpec:
    """Return the load that the command-line `flags` ask for, after checking its files. `echo` prints the progress.

    Raises: InvalidLoadError if it is invalid, or would overwrite keys of an existing cluster without permission.
    """
    from hashslot.lab.load_spec import InvalidLoadError, escape_commas, parse_load
    from hashslot.lab.user_load import check_sources

    text = ("zipf" if is_own_cluster else "none") if flags["load"] is None else flags["load"]
    load = parse_load(text)
    if load.replay is not None:
        speed = [f"speed={flags['speed']}"] if flags["speed"] != 1 else []
        load = parse_load(",".join([text, *speed, *(f"tag={escape_commas(rule)}" for rule in flags["tags"])]))
    elif flags["tags"]:
        raise InvalidLoadError("--tag renames the keys of a log. Give one, as in `hashslot lab shop.log --tag ...`.")
    if load.sources:
        if not is_own_cluster and not flags["allow_changes"]:
            raise InvalidLoadError("This load writes keys under their own names. Pass --allow-changes to overwrite them.")
        echo(f"Reading {', '.join(sorted(map(mask_url, load.sources)))} ...")
        check_sources(load)
    return load


def _has_display() -> bool:
    """Return whether a graphical browser is available. A text-mode browser would take over this terminal."""
    variables = ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    return sys.platform in ("win32", "darwin") or any(map(os.environ.get, variables))


async def _run_until_signal(coroutine: Any) -> None:
    """Run `coroutine` until it finishes or until SIGINT or SIGTERM cancels it."""
    task = asyncio.ensure_future(coroutine)
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        with suppress(NotImplementedError):  # Windows
            asyncio.get_running_loop().add_signal_handler(signal_number, task.cancel)
    with suppress(asyncio.CancelledError):
        await task


def _parse_page_address(text: str, is_disabled: bool) -> tuple[str, int] | None:
    """Parse the `--page` value `text` into the host and port at which to serve the lab's web page.

    Returns None if `is_disabled`, which means that output goes to the terminal instead.

    Raises: click.UsageError if `text` is not HOST:PORT.
    """
    if is_disabled:
        return None
    invalid = click.UsageError(f"Invalid --page {text!r}. Use HOST:PORT, such as 127.0.0.1:8080.")
    try:
        host, port = split_host_port(text)
    except ValueError:
        raise invalid from None
    if "/" in host:
        raise invalid
    return host or "127.0.0.1", port


def _make_frame_listener(in_terminal: bool, as_json: bool, exit_stack: ExitStack) -> Callable[[Frame], None] | None:
    """Return the callback that shows each snapshot of the cluster in the terminal, or None if there is no such output.

    With `in_terminal`, the callback redraws a live view, which `exit_stack` closes. With `as_json`, it prints a line
    of JSON. With neither, the result is None.
    """
    if in_terminal:
        from hashslot.lab.terminal import TerminalView

        return exit_stack.enter_context(TerminalView()).show
    if as_json:
        from hashslot.lab.recording import write_frame

        return lambda frame: write_frame(frame, sys.stdout)
    return None
