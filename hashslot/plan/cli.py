"""The `hashslot plan` command: argument parsing and output. Performs I/O: terminal and files."""

import glob
import io
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hashslot.admin.options import with_connection_options
from hashslot.formats.option_types import COUNTS, MAX_MEMORY_OPTION, TAG_OPTION, Duration
from hashslot.formats.progress import ProgressBar
from hashslot.plan import run
from hashslot.plan.options import DEFAULT_MONITOR_S, DEFAULT_SHARDS, PlanError, format_monitor_warning

if TYPE_CHECKING:
    from hashslot.client.options import ConnectOptions


@click.command()
@with_connection_options
@click.argument("sources", nargs=-1, required=True, metavar="SOURCE...")
@click.option(
    "--shards",
    default=",".join(map(str, DEFAULT_SHARDS)),
    show_default=True,
    type=COUNTS,
    help="The numbers of shards to compare.",
)
@TAG_OPTION
@MAX_MEMORY_OPTION
@click.option(
    "--for",
    "--duration",
    "monitor_s",
    default=f"{DEFAULT_MONITOR_S:g}s",
    show_default=True,
    type=Duration(),
    help="How long to run MONITOR on a running server. With 0, only its keys are measured.",
)
@click.option(
    "--target",
    metavar="NAME|FILE",
    help="Also list what a managed service would refuse: elasticache, elasticache-serverless, memorydb or a target file.",
)
@click.option("--check", "--strict", is_flag=True, help="Exit with status 1 unless the verdict is yes.")
@click.option(
    "--accept",
    multiple=True,
    metavar="KIND[:COMMAND[:KEYS]]",
    help="Only count this known problem, such as single-node:KEYS, so that --check can pass. Can be repeated.",
)
@click.option("--hide-keys", is_flag=True, help="Leave the names of keys out of all reports, so that they can be shared.")
@click.option("--json", "as_json", is_flag=True, help="Print the full report as JSON.")
@click.option(
    "--out",
    "-o",
    "page",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE.html",
    help="Write the full report as a web page with charts.",
)
def plan(
    connect_options: ConnectOptions,
    sources: tuple[str, ...],
    shards: list[int],
    tags: tuple[str, ...],
    max_bytes: int | None,
    monitor_s: float,
    target: str | None,
    check: bool,
    accept: tuple[str, ...],
    hide_keys: bool,
    as_json: bool,
    page: Path | None,
) -> None:
    """Plan a cluster for your own workload.

    Reports whether it will run on a cluster, which hash tags would fix it, and how it spreads over shards.

    \b
      hashslot plan shop.log                          a log from `hashslot cli HOST:PORT monitor`
      hashslot plan shop.log dump.rdb -o report.html  load and memory, with charts
      hashslot plan shop.log --tag 'user:{*}:*'       as if the keys had these hash tags
      hashslot plan 127.0.0.1:6379 --for 30s          a running server or cluster, which is only read
      hashslot plan shop.log 127.0.0.1:7000 --for 0   the slots that should move in that cluster

    A SOURCE is a MONITOR log, a list of keys, a table with a header, an RDB file, an AOF, saved slot statistics, or
    [HOST:]PORT. Files may be compressed, and - is standard input. An error has the exit status 2.
    """
    from hashslot.formats.addresses import is_server_address
    from hashslot.plan.reading.sources import expand_port
    from hashslot.plan.reports.text_report import format_text

    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # A key may not fit the terminal's encoding.
    if sys.platform == "win32":
        sources = tuple(path for source in sources for path in _expand_wildcards(source))
    try:
        if page is not None and (page.suffix.lower() not in (".html", ".htm") or not page.parent.is_dir()):
            raise PlanError(f"Cannot write {page}: the name must end in .html, and its directory must exist.")
        if monitor_s and any(is_server_address(expand_port(name)) for name in sources):
            click.echo(format_monitor_warning(monitor_s), err=True)
        with _show_progress() as on_progress:
            report = run(
                *sources,
                shards=shards,
                tags=tags,
                monitor_s=monitor_s,
                connect_options=connect_options,
                on_progress=on_progress,
                hide_keys=hide_keys,
                accept=accept,
                target=target,
                max_bytes=max_bytes,
            )
        click.echo(report.json() if as_json else format_text(report, lambda text: click.style(text, bold=True)))
        if page is not None:
            _write_page(page, report.html())
    except PlanError as error:
        click.echo(f"hashslot plan: {error}", err=True)
        sys.exit(2)
    if check and not report.passes_check():
        sys.exit(1)


def _write_page(path: Path, html: str) -> None:
    """Write the page `html` to `path`. Raises: PlanError if that fails."""
    from hashslot.formats.output_file import write_output_file

    try:
        write_output_file(path, [html.encode(errors="backslashreplace")])
    except OSError as error:
        raise PlanError(f"Cannot write {path}: {error.strerror}") from None
    click.echo(f"Wrote {path}", err=True)


def _expand_wildcards(source: str) -> list[str]:
    """Return the files that `source` matches, or else `source` itself. The shells of Windows leave that to the program."""
    return sorted(glob.glob(os.path.expanduser(source), recursive=True)) or [source]


@contextmanager
def _show_progress() -> Iterator[Callable[[str, float | None], None] | None]:
    """Show a progress bar if stderr is a terminal, and yield the callback that receives a source and its fraction."""
    with ProgressBar("Reading", None, "percent") as bar:

        def update(name: str, fraction: float | None) -> None:
            """Show that `fraction` of the input `name` has been read. If it is None or 1, show an indeterminate bar."""
            bar.update(fraction or 0, 1 if fraction is not None and fraction < 1 else None, name)

        yield update if bar.is_shown else None
