"""The lab's terminal view: a node table, a two-line slot map, metrics and the latest events."""

import base64
from collections import deque

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from hashslot.formats.quantities import format_bytes
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.metrics import Frame, find_common_host_prefix
from hashslot.node.text.terminal import escape_text

_COLORS = ("blue", "yellow", "green", "magenta", "cyan", "bright_blue", "bright_yellow", "bright_green")
_WIDTH, _LINES = 64, 2
_SLOTS_PER_CELL = SLOT_COUNT // (_WIDTH * _LINES)
"""The number of slots that one character represents."""
_SHADES = "░▒▓█"
_LEFT_ALIGNED = ("node", "state", "role")
_COLUMNS = (*_LEFT_ALIGNED, "slots", "requests/s", "CPU", "keys", "lag", "memory", "epoch")
_NARROW_COLUMN_COUNT = 8
"""The number of columns that fit in an 80-character terminal."""
_WIDE_TERMINAL_WIDTH = 100
_FIXED_LINES = 10
"""The number of lines used by everything except node rows and events."""
_EVENT_LINES_RANGE = (3, 40)


class TerminalView:
    """Displays frames in the terminal, each replacing the previous one."""

    def __init__(self, console: Console | None = None) -> None:
        """Set up a live display of the cluster on `console` (default: stdout). Entering the context starts it."""
        self._console = console or Console()
        self._live = Live(console=self._console, refresh_per_second=5)
        self._events: deque[Text] = deque(maxlen=_EVENT_LINES_RANGE[1])
        self._colors: dict[str, str] = {}
        self._heat = bytes(SLOT_COUNT)

    def __enter__(self) -> TerminalView:
        """Start redrawing the display in the terminal, and return `self`."""
        self._live.start()
        return self

    def __exit__(self, *error: object) -> None:
        """Stop redrawing the display."""
        self._live.stop()

    def show(self, frame: Frame) -> None:
        """Replace the terminal display with the cluster state and metrics in `frame`."""
        self._live.update(self.render(frame))

    def render(self, frame: Frame) -> Group:
        """Return the terminal screen for the cluster snapshot `frame`: nodes, slot map, metrics and recent events.

        Remembers the frame's events for later screens, and shows as many as fit.
        """
        self._colors = {
            node: _COLORS[shard["number"] % len(_COLORS)] for shard in frame["shards"] for node in shard["nodes"]
        }
        if "heat" in frame:
            self._heat = base64.b64decode(frame["heat"])
        host_prefix = find_common_host_prefix(frame)
        for event in frame["events"]:
            text = escape_text(event["text"].replace(host_prefix, ""))
            self._events.append(Text(f"{event['t']:9.2f} s  {text}"))
        event_lines = max(_EVENT_LINES_RANGE[0], self._console.height - len(frame["nodes"]) - _FIXED_LINES)
        return Group(
            self._render_nodes(frame, host_prefix),
            *self._render_slots(frame),
            _render_metrics(frame),
            *list(self._events)[-event_lines:],
        )

    def _render_nodes(self, frame: Frame, host_prefix: str) -> Table:
        """Return a table with a row for each node of the cluster snapshot `frame`: state, role, slots and statistics.

        `host_prefix` is removed from the node names.
        """
        table = Table(box=None, pad_edge=False)
        columns = _COLUMNS if self._console.width >= _WIDE_TERMINAL_WIDTH else _COLUMNS[:_NARROW_COLUMN_COUNT]
        for name in columns:
            table.add_column(name, justify="left" if name in _LEFT_ALIGNED else "right", no_wrap=True)
        names = {node["id"]: node["name"].removeprefix(host_prefix) for node in frame["nodes"]}
        nodes, faults = {node["id"]: node for node in frame["nodes"]}, frame.get("faults", {})
        has_room = columns == _COLUMNS or not any(node.get("zone") for node in frame["nodes"])
        for node in (nodes[member] for shard in frame["shards"] for member in shard["nodes"]):
            is_replica = node["role"] == "replica"
            state = next((name for name in ("killed", "paused") if node["id"] in faults.get(name, ())), node["state"])
            label = escape_text(f"{names[node['id']]} {node.get('zone', '')}".strip())
            cells = (
                Text(label, self._colors[node["id"]]),
                Text(state, "" if state == "up" else "red"),
                # In a plain string, rich would take the brackets of an IPv6 address for markup.
                Text(f"replica of {names.get(node['follows'], '?')}" if is_replica and has_room else node["role"]),
                f"{node['slots']:,} {node['slots'] / SLOT_COUNT:4.0%}" if node["slots"] else "",
                f"{node['requests']:,}",
                f"{node['cpu']:.1f} %",
                f"{node['keys']:,}",
                _render_lag(node) if is_replica else "",
                format_bytes(node["memory"]),
                str(node["epoch"]),
            )
            table.add_row(*cells[: len(columns)])
        return table

    def _render_slots(self, frame: Frame) -> list[Text]:
        """Return the terminal lines that picture all slots of the cluster snapshot `frame`, one character per slot range.

        A character has the color of the node that owns the range's first slot, and a denser shade the busier the range
        is. An unserved range is a red "x".
        """
        owners = {
            cell: owner
            for start, end, owner in frame["slots"]
            for cell in range(-(-start // _SLOTS_PER_CELL), end // _SLOTS_PER_CELL + 1)
        }
        moving = {
            cell: target
            for start, end, _, target in frame["moving"]
            for cell in range(start // _SLOTS_PER_CELL, end // _SLOTS_PER_CELL + 1)
        }
        unserved = {
            cell
            for start, end in frame.get("unserved", ())
            for cell in range(start // _SLOTS_PER_CELL, end // _SLOTS_PER_CELL + 1)
        }
        lines = [Text("\nslots  "), Text("       ")]
        for cell, owner in sorted(owners.items()):
            heat = max(self._heat[cell * _SLOTS_PER_CELL : (cell + 1) * _SLOTS_PER_CELL])
            symbol = "»" if cell in moving else _SHADES[heat * len(_SHADES) // 256] if owner else "·"
            color = self._colors.get(moving.get(cell, owner), "red")
            lines[cell // _WIDTH].append(*(("x", "red") if cell in unserved else (symbol, color)))
        return lines


def _render_lag(node: Frame) -> Text:
    """Return the table cell for the replica `node`: its lag in bytes, or its link status in red if the link is not up."""
    is_linked = node["link"] in ("up", "")
    return Text(format_bytes(node["lag"]) if is_linked else node["link"], "" if is_linked else "red")


def _render_metrics(frame: Frame) -> Text:
    """Return the text lines that show the generated load, its latency and the cluster-wide metrics in `frame`."""
    client, metrics = frame["client"], frame["figures"]
    summary = f"\nload {frame['load']['text']}"
    if client and client["p50"] is not None:
        summary += (
            f"   {client['requests']:,} requests/s   p50 {client['p50']} ms   p99 {client['p99']} ms"
            f"   p99.9 {client['p999']} ms   errors {client['errors_in_all']:,}   redirects {client['redirects_in_all']:,}"
        )
    if "evictions" in metrics:  # Older recordings have neither.
        hit_rate = metrics["hit_rate"] if client.get("hit_rate") is None else client["hit_rate"]
        summary += f"\nhit rate {'-' if hit_rate is None else f'{hit_rate * 100:.1f} %'}"
        summary += f"   evictions {metrics['evictions']:,}/s, {metrics['evictions_in_all']:,} in all"
    summary += f"\nbusiest node / mean {metrics['largest_to_mean'] or '-'}   keys moved {metrics['keys_moved']:,}"
    summary += f"   last outage {metrics['last_outage_s']} s, longest {metrics['longest_outage_s']} s"
    if metrics["bus_bytes"] is not None:
        summary += f"   bus {format_bytes(metrics['bus_bytes'])}/s"
    text = Text(summary)
    if metrics["slots_without_owner"]:
        text.append(f"   {metrics['slots_without_owner']:,} slots unavailable", "red")
    if lost := frame.get("writes", {}).get("lost"):
        text.append(f"   acknowledged writes lost: {lost:,}", "red")
    if rejected := (frame.get("log") or {}).get("rejected"):
        text.append(f"   rejected: {', '.join(f'{count:,} {kind}' for kind, count in rejected.items())}", "red")
    if client.get("behind"):
        text.append("   the load generator is behind", "yellow")
    if overload := frame.get("overload"):
        text.append(f"\n{overload}", "yellow")
    return text.append("\n")
