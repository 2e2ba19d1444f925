"""The `hashslot lab` command line. Performs I/O: terminal output and signal handling.

Heavy modules are imported inside the command, because `hashslot --help` imports this module.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hashslot.admin.options import parse_host_argument, with_connection_options

if TYPE_CHECKING:
    from hashslot.admin.connection import ConnectOptions
    from hashslot.cluster.admin.observed import HostPort
    from hashslot.lab.metrics import Frame


@click.command("lab", context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--nodes", type=click.IntRange(1), default=6, show_default=True, help="How many nodes to start.")
@click.option("--replicas", type=click.IntRange(0), help="Replicas of each primary.  [default: 1 from six nodes on, else 0]")
@click.option("--port", type=click.IntRange(0), default=0, help="Of the first node.  [default: free ones]")
@click.option("--load", help="zipf:1.1,keys=10000,rate=500, or none.  [default: that; none for a cluster that ran before]")
@click.option("--page", default="127.0.0.1:0", metavar="HOST:PORT", help="Where the page is.  [default: a free port]")
@click.option("--no-open", is_flag=True, help="Do not open a browser.")
@click.option("--watch", is_flag=True, help="Show it in this terminal, without a page.")
@click.option("--json", "as_json", is_flag=True, help="Write what is measured as lines of JSON, without a page.")
@click.option("--record", type=click.Path(dir_okay=False, path_type=Path), help="Write it to this file too.")
@click.option("--replay", "recording", type=click.Path(exists=True, dir_okay=False, path_type=Path), help="Show that again.")
@click.option("--speed", type=click.FloatRange(0.1, 1000), default=1.0, show_default=True, help="Of --replay.")
@click.option("--allow-changes", is_flag=True, help="Let the page move slots of a cluster that ran before.")
@click.option("--setting", "settings", multiple=True, metavar="NAME=VALUE", help="Of the nodes to start; repeatable.")
@with_connection_options
@click.argument("entry", metavar="[CLUSTER]", required=False, callback=parse_host_argument)
def lab(access: ConnectOptions, entry: HostPort | None, recording: Path | None, **asked: Any) -> None:
    """See a cluster at work, measure it, and let things happen to it.

    Without CLUSTER, which is HOST:PORT of any node of a running one, one is started that ends with the lab.

    \b
      hashslot lab                                        six nodes and a load, in the browser
      hashslot lab 127.0.0.1:7000                         a cluster that runs, also of Redis or Valkey: only to look at
      hashslot lab --watch --load zipf:1.4,rate=2000      in the terminal
      hashslot lab --json | jq .figures                   for plots
      hashslot lab --record failover.jsonl                and later: hashslot lab --replay failover.jsonl
    """
    from hashslot.lab.load import InvalidLoadError, LoadSpec, parse_load
    from hashslot.lab.local_cluster import LabStartError
    from hashslot.lab.monitor import ClusterNotFoundError
    from hashslot.lab.recording import InvalidRecordingError, read_frames
    from hashslot.lab.session import LabOptions, replay, run_lab

    page = _parse_page_address(asked["page"], asked["watch"] or asked["as_json"])
    opens = not asked["no_open"] and sys.stdout.isatty() and _has_display()

    def say(text: str) -> None:
        click.echo(text, err=asked["as_json"])

    try:
        with ExitStack() as closing:
            told = _make_frame_listener(asked["watch"], asked["as_json"], closing)
            if recording is not None:
                signal.signal(signal.SIGTERM, signal.default_int_handler)
                replay(read_frames(recording), page, opens, say, told, asked["speed"])
                return
            usual = LoadSpec() if entry is None else parse_load("none")
            plan = LabOptions(
                entry=None if entry is None else (entry.name, entry.port), access=access, may_change=asked["allow_changes"],
                nodes=asked["nodes"], replicas=asked["replicas"], port=asked["port"], settings=_parse_settings(asked["settings"]),
                load=usual if asked["load"] is None else parse_load(asked["load"]), page=page, open_browser=opens,
                record=asked["record"],
            )  # fmt: skip
            asyncio.run(_run_until_signal(run_lab(plan, say, told)))
    except (InvalidLoadError, ClusterNotFoundError, LabStartError, InvalidRecordingError, OSError) as error:
        click.echo(f"hashslot lab: {error}", err=True)
        sys.exit(2)
    except KeyboardInterrupt:
        pass


def _has_display() -> bool:
    """Return whether a graphical browser is available. A text-mode browser would take over this terminal."""
    variables = ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    return sys.platform in ("win32", "darwin") or any(map(os.environ.get, variables))


def _parse_settings(given: tuple[str, ...]) -> dict[str, str]:
    """Parse the `--setting NAME=VALUE` options into a dict.

    Raises: click.UsageError if one has no `=`.
    """
    pairs = [text.partition("=") for text in given]
    if invalid := next((text for text, separator, _ in pairs if not separator), ""):
        raise click.UsageError(f"--setting {invalid}: give NAME=VALUE, as cluster-node-timeout=5000")
    return {name.strip().lower(): value.strip() for name, _, value in pairs}


async def _run_until_signal(coroutine: Any) -> None:
    """Run `coroutine` until it finishes or until SIGINT or SIGTERM cancels it."""
    task = asyncio.ensure_future(coroutine)
    for signal_number in (signal.SIGINT, signal.SIGTERM):
        with suppress(NotImplementedError):  # Windows
            asyncio.get_running_loop().add_signal_handler(signal_number, task.cancel)
    with suppress(asyncio.CancelledError):
        await task


def _parse_page_address(text: str, is_disabled: bool) -> tuple[str, int] | None:
    """Parse `--page HOST:PORT`. Return None if `is_disabled`, because output goes to the terminal instead.

    Raises: click.UsageError if `text` is not HOST:PORT.
    """
    if is_disabled:
        return None
    host, separator, port = text.rpartition(":")
    if not separator or not port.isdecimal() or int(port) > 65_535:
        raise click.UsageError(f"--page {text}: give HOST:PORT, as 127.0.0.1:8080")
    return host.strip("[]") or "127.0.0.1", int(port)


def _make_frame_listener(watch: bool, as_json: bool, exit_stack: ExitStack) -> Callable[[Frame], None] | None:
    """Return the callback that prints each frame for `--watch` or `--json`, or None if neither is set.

    The terminal view is closed by `exit_stack`.
    """
    if watch:
        from hashslot.lab.terminal import TerminalView

        return exit_stack.enter_context(TerminalView()).show
    if as_json:
        from hashslot.lab.recording import write_frame

        return lambda frame: write_frame(frame, sys.stdout)
    return None
