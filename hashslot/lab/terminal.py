"""The lab in a terminal: the same frames as a table, the slots as two lines, figures, and what happened last."""

from __future__ import annotations

import base64
from collections import deque

from rich.console import Console, Group
from rich.filesize import decimal
from rich.live import Live
from rich.table import Table
from rich.text import Text

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.metrics import Frame, find_common_host_prefix

_COLORS = ("blue", "yellow", "green", "magenta", "cyan", "bright_blue", "bright_yellow", "bright_green")
_WIDTH, _LINES = 64, 2
_SLOTS_PER_CELL = SLOT_COUNT // (_WIDTH * _LINES)
"""Slots that one sign stands for."""
_SHADES = "░▒▓█"
_LEFT_ALIGNED = ("node", "state", "role")
_COLUMNS = (*_LEFT_ALIGNED, "slots", "requests/s", "CPU", "keys", "lag", "memory", "epoch")
_NARROW_COLUMN_COUNT = 8
"""Those that a terminal of 80 letters has room for."""
_WIDE_TERMINAL_WIDTH = 100
_FIXED_LINES = 9
"""All that is neither a node nor an event."""
_EVENT_LINES_RANGE = (3, 40)


class TerminalView:
    """Draws each frame over the last one."""

    def __init__(self, console: Console | None = None) -> None:
        self._console = console or Console()
        self._live = Live(console=self._console, refresh_per_second=5)
        self._events: deque[Text] = deque(maxlen=_EVENT_LINES_RANGE[1])
        self._colors: dict[str, str] = {}
        self._heat = bytes(SLOT_COUNT)

    def __enter__(self) -> TerminalView:
        self._live.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._live.stop()

    def show(self, frame: Frame) -> None:
        """This one, now."""
        self._live.update(self.render(frame))

    def render(self, frame: Frame) -> Group:
        """All of it, with as many events as there is room for."""
        for node in frame["nodes"]:
            if node["role"] == "primary":
                self._colors.setdefault(node["id"], _COLORS[len(self._colors) % len(_COLORS)])
        if "heat" in frame:
            self._heat = base64.b64decode(frame["heat"])
        home = find_common_host_prefix(frame)
        for event in frame["events"]:
            self._events.append(Text(f"{event['t']:9.2f} s  {event['text'].replace(home, '') if home else event['text']}"))
        room = max(_EVENT_LINES_RANGE[0], self._console.height - len(frame["nodes"]) - _FIXED_LINES)
        return Group(
            self._render_nodes(frame, home), *self._render_slots(frame), _render_metrics(frame), *list(self._events)[-room:]
        )

    def _render_nodes(self, frame: Frame, home: str) -> Table:
        table = Table(box=None, pad_edge=False)
        shown = _COLUMNS if self._console.width >= _WIDE_TERMINAL_WIDTH else _COLUMNS[:_NARROW_COLUMN_COUNT]
        for name in shown:
            table.add_column(name, justify="left" if name in _LEFT_ALIGNED else "right", no_wrap=True)
        names = {node["id"]: node["name"].removeprefix(home) for node in frame["nodes"]}
        for node in frame["nodes"]:
            replica = node["role"] == "replica"
            cells = (
                Text(names[node["id"]], self._colors.get(node["follows"] if replica else node["id"], "")),
                Text(node["state"], "" if node["state"] == "up" else "red"),
                f"replica of {names.get(node['follows'], '?')}" if replica else "primary",
                f"{node['slots']:,} {node['slots'] / SLOT_COUNT:4.0%}" if node["slots"] else "",
                f"{node['requests']:,}", f"{node['cpu']:.1f} %", f"{node['keys']:,}", _render_lag(node) if replica else "",
                decimal(node["memory"]), str(node["epoch"]),
            )  # fmt: skip
            table.add_row(*cells[: len(shown)])
        return table

    def _render_slots(self, frame: Frame) -> list[Text]:
        """A sign for so many slots: in the colour of the first one's owner, denser where more is asked for."""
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
        lines = [Text("\nslots  "), Text("       ")]
        for cell, owner in sorted(owners.items()):
            heat = max(self._heat[cell * _SLOTS_PER_CELL : (cell + 1) * _SLOTS_PER_CELL])
            sign = "»" if cell in moving else _SHADES[heat * len(_SHADES) // 256] if owner else "·"
            lines[cell // _WIDTH].append(sign, self._colors.get(moving.get(cell, owner), "red"))
        return lines


def _render_lag(node: Frame) -> Text:
    """Of a replica: how far it is behind, or what is wrong with its link."""
    is_linked = node["link"] in ("up", "")
    return Text(decimal(node["lag"]) if is_linked else node["link"], "" if is_linked else "red")


def _render_metrics(frame: Frame) -> Text:
    client, figures = frame["client"], frame["figures"]
    told = f"\nload {frame['load']['text']}"
    if client and client["p50"] is not None:
        told += (
            f"   {client['requests']:,} requests/s   median {client['p50']} ms   99 % {client['p99']} ms"
            f"   99.9 % {client['p999']} ms   errors {client['errors_in_all']:,}   redirects {client['redirects_in_all']:,}"
        )
    told += f"\nlargest to mean load {figures['largest_to_mean'] or '-'}   keys moved {figures['keys_moved']:,}"
    told += f"   without an owner {figures['last_outage_s']} s, at most {figures['longest_outage_s']} s"
    if figures["bus_bytes"] is not None:
        told += f"   bus {decimal(figures['bus_bytes'])}/s"
    text = Text(told)
    if figures["slots_without_owner"]:
        text.append(f"   {figures['slots_without_owner']:,} slots without an owner", "red")
    return text.append("\n")
