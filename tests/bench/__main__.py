"""`python -m tests.bench`: compare hashslot with redis-server and valkey-server.

`docs/internals/benchmarks.md`, the report, explains the output.

Subcommands:
    report              measure and rewrite every table of the report, in up to an hour
    apps                real libraries, application mixes, value sizes and whole clusters
    commands            every command, on values of three sizes
    elements            memory per element
    pauses              how long large requests, large datasets and migrations delay other clients
    tls                 the overhead of encryption
    eviction            the hit rate of a full cache
    maxmemory           keys held under a limit, growth per type, and JSON documents
    persistence         the cost of snapshots and append-only files

Only ratios within one run are meaningful, because processes are not pinned and the machine's speed varies.
"""

import contextlib
import json
import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path

import click
from rich.console import Console

from tests.bench import (
    applications,
    command_table,
    encrypted,
    eviction,
    memory,
    memory_targets,
    pauses,
    persistence,
    report,
)
from tests.bench.comparison import MODES, BenchPlan
from tests.bench.errors import BenchError
from tests.bench.pauses_plan import PausePlan
from tests.bench.report_sections import SECTIONS
from tests.bench.requests import PIPELINES, QUICK, REQUESTS, STRING_TARGETS
from tests.bench.servers import BASELINE, NAMES, OURS, find_real_server, prepare_hashslot, prepare_previous
from tests.bench.simple_commands import PARTS, measure_parts
from tests.bench.tables import ResultTable
from tests.support.generators.row_format import SIZES
from tests.support.processes.client import RequestFailed
from tests.support.processes.servers import ServerProgram
from tests.support.tools import ROOT

WIDTH_OF_FILES = 150


def _parse_names(text: str, known: Sequence[str] | None = None) -> list[str]:
    """Split a comma-separated option into upper-case names, rejecting any that are not in `known`."""
    names = [name.strip().upper() for name in text.split(",") if name.strip()]
    if known is not None and (wrong := [name for name in names if name not in known]):
        raise click.BadParameter(f"{', '.join(wrong)}: expected one of {', '.join(known)}")
    return names


def _parse_numbers(text: str) -> list[int]:
    """Parse a comma-separated option into positive integers."""
    items = _parse_names(text)
    if any(not item.isdigit() or not int(item) for item in items):
        raise click.BadParameter(f"{text}: expected positive integers separated by commas")
    return [int(item) for item in items]


_add_baseline_option = click.option(
    "--baseline", type=click.Path(path_type=Path, file_okay=False), help="Compare with this checkout, not with real servers."
)


def _parse_servers(names: str, checkout: Path = ROOT) -> list[ServerProgram]:
    """Return the server programs selected by the comma-separated `names`."""
    makers: dict[str, Callable[[], ServerProgram]] = {kind.upper(): partial(find_real_server, kind) for kind in NAMES}
    makers["HASHSLOT"] = lambda: prepare_hashslot(checkout.absolute())
    return [makers[name]() for name in _parse_names(names, list(makers))]


@contextlib.contextmanager
def _show_progress(initial_status: str = "") -> Iterator[Callable[[str], None]]:
    """Show a status line on stderr, and yield a function that updates it. A failed measurement ends the program."""
    try:
        with Console(stderr=True).status(initial_status) as status:
            yield status.update
    except (BenchError, RequestFailed) as error:
        click.echo(f"tests.bench: {error}", err=True)
        sys.exit(2)


def _format_markdown(tables: Sequence[ResultTable], caption: str) -> str:
    return "\n".join([*[table.to_markdown() for table in tables], caption])


def _print_results(form: str, data: object, tables: Sequence[ResultTable], caption: str = "") -> None:
    """Print results as JSON, Markdown or terminal tables. Tables written to a file get a fixed width."""
    if form == "json":
        click.echo(json.dumps(data, indent=2))
    elif form == "markdown":
        click.echo(_format_markdown(tables, caption))
    else:
        console = Console(width=None if sys.stdout.isatty() else WIDTH_OF_FILES)
        for table in tables:
            console.print(table.to_rich_table())
        console.print(caption, highlight=False)


def _add_format_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the --json and --markdown options to a click command."""
    for form in ("json", "markdown"):
        command = click.option(f"--{form}", "form", flag_value=form, help=f"Print {form} instead of tables.")(command)
    return command


def _servers_option(default: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return the --servers option with the given default."""
    return click.option("--servers", default=default, show_default=True, help="Comma-separated servers to measure.")


_add_share_option = click.option(
    "--share", type=click.FloatRange(0.01), default=1.0, show_default=True, help="Scale the length of each run."
)


@click.group(invoke_without_command=True)
@click.option("--quick", is_flag=True, help="Run one short round of a few commands.")
@click.option("--parts", default=",".join(PARTS).lower(), show_default=True, help="The parts to measure.")
@click.option("--only", default="", help=f"Requests to measure.  [{','.join(REQUESTS)}]")
@click.option("--types", "by_type", is_flag=True, help="Skip strings.")
@click.option("--pipeline", default=",".join(map(str, PIPELINES)), show_default=True, help="Pipeline depths.")
@click.option("--rounds", "count", type=click.IntRange(1), help="Number of rounds; the best one counts.  [3; 1 if quick]")
@_servers_option("redis,redis8,valkey,hashslot")
@click.option("--no-memory", is_flag=True, help="Skip the memory measurement.")
@_add_format_options
@click.option("--checkout", type=click.Path(path_type=Path, file_okay=False), default=ROOT, help="Measure another checkout.")
@_add_baseline_option
@_add_share_option
@click.pass_context
def main(
    context: click.Context,
    quick: bool,
    parts: str,
    only: str,
    by_type: bool,
    pipeline: str,
    count: int | None,
    servers: str,
    no_memory: bool,
    form: str,
    checkout: Path,
    baseline: Path | None,
    share: float,
) -> None:
    """Compare hashslot with redis-server and valkey-server: CPU per request, throughput, memory and latency."""
    if context.invoked_subcommand is not None:
        return
    wanted = [part for part in _parse_names(parts, PARTS) if part != "MEMORY" or not no_memory]
    default_requests = [
        name for name in (QUICK if quick else REQUESTS) if not by_type or REQUESTS[name].targets != STRING_TARGETS
    ]
    names = _parse_names(only, list(REQUESTS)) or default_requests
    requests, pipelines = [REQUESTS[name] for name in names], _parse_numbers(pipeline)
    round_count, share = count or (1 if quick else 3), share * (0.2 if quick else 1.0)
    with _show_progress("checking the servers") as show_status:
        kinds = _parse_servers(OURS if baseline else servers, checkout)
        if baseline:
            kinds.insert(0, prepare_hashslot(baseline.absolute(), BASELINE))
        plan = BenchPlan(kinds, round_count, share, (), (), show_status)
        results = measure_parts(wanted, plan, requests, pipelines, has_collections=not quick)
    _print_results(form, results.as_json(), results.tables(), results.caption())


@main.command()
@click.option("--parts", default=",".join(applications.PARTS), show_default=True, help="The parts to measure.")
@click.option("--only", default="", help=f"Commands or workloads to measure.  [{', '.join(applications.WORKLOADS)}]")
@click.option("--modes", default=",".join(MODES), show_default=True, help="Server modes for libraries and mixes.")
@click.option("--rounds", type=click.IntRange(1), default=3, show_default=True, help="Rounds; the median is reported.")
@_add_share_option
@_servers_option("redis,redis8,valkey,hashslot")
@_add_format_options
@_add_baseline_option
@click.option(
    "--previous",
    type=click.Path(exists=True, path_type=Path),
    help="Add a column for another version: its built checkout, or its installed `hashslot` program.",
)
def apps(
    parts: str,
    only: str,
    modes: str,
    rounds: int,
    share: float,
    servers: str,
    form: str,
    baseline: Path | None,
    previous: Path | None,
) -> None:
    """Measure real libraries, application mixes, every command, value sizes and whole clusters."""
    selected = _parse_names(only, [*map(str.upper, applications.WORKLOADS), *sorted(applications.COMMANDS)])
    mode_names = [name.lower() for name in _parse_names(modes, [mode.upper() for mode in MODES])]
    caption = ""
    for part in [name.lower() for name in _parse_names(parts, [name.upper() for name in applications.PARTS])]:
        began = time.monotonic()
        with _show_progress(part) as show_status:
            kinds = _parse_servers(OURS if baseline else servers)
            if baseline:
                kinds.insert(0, prepare_hashslot(baseline.absolute(), BASELINE))
            if previous:
                kinds.append(prepare_previous(previous.absolute()))
            plan = BenchPlan(kinds, rounds, share, selected, mode_names, show_status)
            caption = caption or applications.describe_run(plan)
            results = applications.PARTS[part].measure(plan)
        if not results.samples:
            continue
        results.caption = caption
        tables = [*applications.PARTS[part].build_tables(results), *applications.build_slow_path_table(results)]
        _print_results(form, {part: asdict(results)}, tables, f"{caption} This took {time.monotonic() - began:.0f} s.")


@main.command("commands")
@click.option("--only", default="", help="Measure only the rows that begin with these commands, such as SADD,JSON.")
@click.option("--match", "pattern", default="", help="Measure only the rows in which this regular expression occurs.")
@click.option("--sizes", default=",".join(map(str, SIZES)), show_default=True, help="Elements per value, from 10.")
@click.option("--all", "shows_all", is_flag=True, help="Print every row, not only the slowest.")
@click.option("--rounds", type=click.IntRange(1), default=1, show_default=True, help="Rounds; the median is reported.")
@_add_share_option
@_servers_option("redis8,valkey,hashslot")
@_add_format_options
@_add_baseline_option
def measure_commands(
    only: str,
    pattern: str,
    sizes: str,
    shows_all: bool,
    rounds: int,
    share: float,
    servers: str,
    form: str,
    baseline: Path | None,
) -> None:
    """Measure the CPU time of each row of the command table, at each size."""
    selected, began = _parse_names(only, sorted(applications.COMMANDS)), time.monotonic()
    with _show_progress("checking the servers") as show_status:
        kinds = _parse_servers(OURS if baseline else servers)
        if baseline:
            kinds.insert(0, prepare_hashslot(baseline.absolute(), BASELINE))
        plan = BenchPlan(kinds, rounds, share, selected, (), show_status)
        rows = [row for row in command_table.select_rows(plan) if re.search(pattern, row.text)]
        if not rows:
            raise click.UsageError("No row matches. The rows are in tests/support/generators/command_rows.py.")
        results = command_table.measure_rows(plan, rows, _parse_numbers(sizes))
        results.caption = f"{applications.describe_run(plan)} This took {time.monotonic() - began:.0f} s."
    tables = command_table.build_tables(results, None) if shows_all else command_table.build_tables(results)
    _print_results(form, asdict(results), tables, results.caption)


@main.command("report", epilog=f"Sections: {', '.join(SECTIONS)}.")
@click.argument("sections", nargs=-1, type=click.Choice(list(SECTIONS)), metavar="[SECTION]...")
@click.option(
    "--previous",
    required=True,
    type=click.Path(exists=True, path_type=Path),
    help="The last release: its built checkout, or its installed `hashslot` program.",
)
def rewrite_report(sections: Sequence[str], previous: Path) -> None:
    """Measure and rewrite the tables of the benchmark report, or only those of each SECTION.

    All sections together take up to an hour. They need Linux, root, and a machine that runs nothing else.
    """
    with _show_progress("checking the machine") as show_status:
        kinds = [*_parse_servers("redis,redis8,valkey,hashslot"), prepare_previous(previous.absolute())]
        remaining = report.rewrite(sections, kinds, show_status)
    if remaining:
        command = f"python -m tests.bench report --previous {previous} {' '.join(remaining)}"
        sys.exit(f"Some sections have no figures now. Fix any errors above, and run: {command}")


@main.command()
@click.option(
    "--elements", "count", type=click.IntRange(10_000), default=500_000, show_default=True, help="Total number of elements."
)
@_servers_option("redis,hashslot")
@_add_format_options
def elements(count: int, servers: str, form: str) -> None:
    """Measure the memory per element in small and large collections."""
    with _show_progress() as show_status:
        taken = memory.measure(_parse_servers(servers), memory.create_element_datasets(count), show_status)
    _print_results(
        form,
        [asdict(result) for result in taken],
        [memory.build_table(taken, OURS, "Bytes per element, with 15-byte names")],
    )


@main.command("eviction")
@click.option("--keys", default=200_000, show_default=True, help="Number of distinct keys; one eighth fit in memory.")
@click.option("--requests", "count", default=600_000, show_default=True, help="Number of requests per policy and skew.")
@_servers_option("hashslot,redis")
@_add_format_options
def eviction_of_caches(keys: int, count: int, servers: str, form: str) -> None:
    """Measure the hit rate of a full cache under each eviction policy."""
    with _show_progress() as show_status:
        results = eviction.measure(_parse_servers(servers), keys, count, show_status)
    _print_results(form, [asdict(result) for result in results], [eviction.build_table(results)])


main.add_command(memory_targets.main, "maxmemory")


@main.command("tls")
@click.option(
    "--rounds",
    "count",
    type=click.IntRange(1),
    default=1,
    show_default=True,
    help="Number of rounds; the median is reported.",
)
@_servers_option("redis,hashslot")
@_add_format_options
def encrypted_requests(count: int, servers: str, form: str) -> None:
    """Measure the cost of a request over TLS."""
    with _show_progress() as show_status:
        results = encrypted.measure(_parse_servers(servers), count, show_status)
    result_tables = [encrypted.build_table(results)]
    _print_results(form, encrypted.as_json(results), result_tables)


@main.command("pauses")
@click.option("--parts", default=",".join(pauses.PARTS), show_default=True, help="The parts to measure.")
@click.option("--only", default="", help="Measure only these cases of memory, migration and discard, such as hash,stream.")
@click.option("--share", type=click.FloatRange(0, min_open=True), default=1.0, show_default=True, help="Scale every size.")
@click.option("--cpu", is_flag=True, help="Measure a PING in the server's CPU time, not in elapsed time (Linux only).")
@click.option("--servers", default="", help="Servers for requests [redis,hashslot] and memory [hashslot,valkey].")
@_add_format_options
def measure_pauses(parts: str, only: str, share: float, cpu: bool, servers: str, form: str) -> None:
    """Measure how long other clients wait. The exit status is 1 if migration misses its limit."""
    names = [name.lower() for name in _parse_names(parts, [name.upper() for name in pauses.PARTS])]
    if not names:
        raise click.UsageError(f"--parts is empty. Choose from {', '.join(pauses.PARTS)}.")
    selected = _parse_names(only, sorted({case.upper() for name in names for case in pauses.PARTS[name].cases}))
    failures = []
    for name in names:
        part = pauses.PARTS[name]
        cases = [case for case in part.cases if not selected or case.upper() in selected]
        if selected and not cases:
            click.echo(f"Skipping {name}, because --only names none of its cases.", err=True)
            continue
        rows = []
        try:
            with _show_progress(name) as show_status:
                kinds = _parse_servers(servers or part.servers)
                for row in part.measure(PausePlan(kinds, cases, share, cpu, show_status)):
                    rows.append(row)
        finally:  # An interrupted run prints what it has measured.
            if rows:
                caption = f"Measured with --share {share:g}{' --cpu' if cpu else ''}."
                _print_results(form, {name: [asdict(row) for row in rows]}, [pauses.build_table(part.title, rows)], caption)
        failures += [f"{name}, {row.case}: {row.failure}" for row in rows if row.failure]
    if failures:
        sys.exit("\n".join(failures))


@main.command("persistence")
@click.option("--keys", "count", type=click.IntRange(1000), default=1_000_000, show_default=True, help="Number of keys.")
@_servers_option("redis,valkey,hashslot")
@click.option("--json", "as_json", is_flag=True, help="Print JSON instead of Markdown tables.")
def persistence_of_keys(count: int, servers: str, as_json: bool) -> None:
    """Measure the cost and client latency of snapshots and append-only files."""
    with _show_progress() as show_status:
        results = persistence.measure(_parse_servers(servers), count, show_status)
    _print_results("json" if as_json else "markdown", results.as_json(), results.tables(), results.caption())


if __name__ == "__main__":
    main()
