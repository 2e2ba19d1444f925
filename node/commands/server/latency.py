"""The LATENCY command: latency spikes by event, and per-command latency histograms."""

from hashslot.node.commands.help import add_help
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply, Verbatim
from hashslot.node.state.context import Context

group = CommandGroup("server")

_ADMIN_FLAGS = Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE
_PER_NODE_HINTS = ("nondeterministic_output", "request_policy:all_nodes", "response_policy:special")


def _decode_event_name(name: bytes) -> str:
    """Decode a latency event name as UTF-8, keeping invalid bytes as surrogate escapes."""
    return name.decode("utf-8", "surrogateescape")


group.container("LATENCY", since="2.8.13", summary="Reports latency spikes and per-command latency.")


@group.command(
    "LATENCY LATEST",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="2.8.13",
    summary="Returns the time and duration of each event's latest spike, and its longest duration.",
    hints=_PER_NODE_HINTS,
    of="LATENCY",
)
def latency_latest(ctx: Context, args: Args) -> Reply:
    """Handle LATENCY LATEST: reply with one entry for each event that has had a latency spike.

    An entry is [event name, Unix time of the latest spike, its duration in ms, the longest duration in ms].
    """
    return [
        [name.encode(), series.samples[-1].time_s, series.samples[-1].ms, series.worst_ms]
        for name, series in ctx.node.latency.events.items()
    ]


@group.command(
    "LATENCY HISTORY event",
    arity=3,
    flags=_ADMIN_FLAGS,
    since="2.8.13",
    summary="Returns the time and duration of an event's last 160 spikes.",
    hints=_PER_NODE_HINTS,
    of="LATENCY",
)
def latency_history(ctx: Context, args: Args) -> Reply:
    """Handle LATENCY HISTORY: reply with a [Unix time, milliseconds] pair for each recorded spike of an event."""
    series = ctx.node.latency.events.get(_decode_event_name(args[2]))
    return [] if series is None else [[sample.time_s, sample.ms] for sample in series.samples]


@group.command(
    "LATENCY GRAPH event",
    arity=3,
    flags=_ADMIN_FLAGS,
    since="2.8.13",
    summary="Draws an event's spikes as a text graph, newest on the right.",
    hints=_PER_NODE_HINTS,
    of="LATENCY",
)
def latency_graph(ctx: Context, args: Args) -> Reply:
    """Handle LATENCY GRAPH: reply with a text graph of an event's spikes. Fails if the event has no samples."""
    event = _decode_event_name(args[2])
    if event not in ctx.node.latency.events:
        raise CommandError(f"ERR No samples available for event '{event}'")
    return Verbatim(ctx.node.latency.format_graph(event).encode())


@group.command(
    "LATENCY DOCTOR",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="2.8.13",
    summary="Explains the recorded latency spikes and suggests remedies.",
    hints=_PER_NODE_HINTS,
    of="LATENCY",
)
def latency_doctor(ctx: Context, args: Args) -> Reply:
    """Handle LATENCY DOCTOR: reply with a text report that explains the recorded latency spikes and suggests remedies."""
    return Verbatim(ctx.node.latency.format_report().encode())


@group.command(
    "LATENCY RESET [event [event ...]]",
    arity=-2,
    flags=_ADMIN_FLAGS,
    since="2.8.13",
    summary="Clears the samples of the named events, or of all.",
    hints=("request_policy:all_nodes", "response_policy:agg_sum"),
    of="LATENCY",
)
def latency_reset(ctx: Context, args: Args) -> Reply:
    """Handle LATENCY RESET: clear the samples of the named events, or of all. Reply with how many events had samples."""
    return ctx.node.latency.reset([_decode_event_name(name) for name in args[2:]])


@group.command(
    "LATENCY HISTOGRAM [command [command ...]]",
    arity=-2,
    flags=_ADMIN_FLAGS,
    since="7.0.0",
    summary="Returns, per command, how many calls finished within 1, 2, 4 ... microseconds.",
    complexity="O(N) for N reported commands.",
    hints=_PER_NODE_HINTS,
    of="LATENCY",
)
def latency_histogram(ctx: Context, args: Args) -> Reply:
    """Handle LATENCY HISTOGRAM: reply with the call count and cumulative latency histogram of each named command.

    Without names, it reports every command that has been called.
    """
    table = ctx.node.commands
    requested = [command for name in args[2:] if (command := table.find_by_full_name(name)) is not None]
    selected = (
        [command for parent in requested for command in (parent, *parent.subcommands.values())]
        if len(args) > 2
        else table.iter_with_subcommands()
    )
    return {
        command.name.encode(): {
            b"calls": command.histogram.total,
            b"histogram_usec": command.histogram.compute_cumulative_counts(),
        }
        for command in selected
        if command.histogram is not None and command.histogram.total
    }


add_help(group, "LATENCY", since="2.8.13")
