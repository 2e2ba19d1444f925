"""What test servers report about a failed test: its faults and commands, and the nodes' roles and log lines."""

import os
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from operator import itemgetter

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.topology import GroupTopology

NO_FAULTS = "No faults were injected."
_EVENTS_MAX = 30
_COMMANDS_MAX = 20
_LOG_LINES_MAX = 8
_LOG_TAIL_BYTES = 8192
_LOG_WARNING = re.compile(r"\d # |^(?!\d+:[A-Z] )")
"""Matches all log lines but those that have Redis's format and a level below warning."""


class FailureReporter:
    """Collects the requests, roles and log lines of the nodes since the last reset."""

    def __init__(self, group: NodeGroup, topology: GroupTopology, history: FaultHistory) -> None:
        """Create a reporter for the nodes of `group`, whose faults are in `history`."""
        self._group = group
        self._topology = topology
        self._history = history
        self._saved_requests: set[tuple[int, int, str]] = set()
        """The time, node number and description of the last requests of nodes that have been killed or paused since."""
        self._saved_roles: dict[int, str] = {}
        """The role of each node that has been asked for it since the last reset, or the error that it gave instead."""
        self._log_starts: dict[str, int] = {}
        """The size of each log file at the last reset."""

    def clear(self) -> None:
        """Forget the recorded faults, requests and log lines, so that later failure reports do not show them."""
        self._history.clear()
        self._saved_requests.clear()
        self._saved_roles.clear()
        for path in self._group.details.logs:
            with suppress(OSError):
                self._log_starts[path] = os.stat(path).st_size

    def start_recording(self, nodes: Iterable[NodeHandle]) -> None:
        """Make `nodes`, which have just started, record their last requests, and continue any trace of commands."""
        requests = [["REHEARSE", "RECORD"]]
        if self._group.shared_directory.commands_path.exists():
            requests.append(["REHEARSE", "TRACE", "COMMANDS"])
        self._group.execute(nodes, *requests)

    def save_for_report(self, node: NodeHandle) -> None:
        """Fetch the role and the latest requests of `node`, and keep them for the report of a failed test.

        A node that is busy with a script returns only its requests.
        """
        try:
            for time_ns, request, reply in self._group.execute([node], ["REHEARSE", "RECENT"])[0][0]:
                self._saved_requests.add((time_ns, node.number, f"{request.decode()} -> {reply.decode()}"))
            self._saved_roles[node.number] = self._topology.describe_role(node)
        except ConnectionError:
            self._saved_roles.pop(node.number, None)
        except OSError as error:
            self._saved_roles[node.number] = f"does not answer: {error}"

    def format_report(self, list_hints: Callable[[list[str]], list[str]]) -> str:
        """Return the report. `list_hints` receives the recorded requests, and returns lines about likely causes."""
        self._group.refresh_nodes()
        for node in self._group.running_nodes:
            self.save_for_report(node)
        lines = self._list_faults()
        lines += self._list_last_commands()
        lines += list_hints([text for _, _, text in self._saved_requests])
        for node in self._group.nodes:
            lines += self._describe_node(node)
        return "\n".join(lines).replace(self._group.details.secret, "(redacted)")

    def has_had_commands(self) -> bool:
        """Return whether a client has sent a command since the last reset."""
        used_ports = self._group.shared_directory.list_used_ports() if self._group.is_attached else ()
        for node in self._group.running_nodes:
            if node.port in used_ports:
                self.save_for_report(node)
        return bool(self._saved_requests)

    def _list_faults(self) -> list[str]:
        """Return the report's lines with the last faults and clock changes."""
        events = self._history.events
        lines = ["Injected faults:" if events else NO_FAULTS]
        if len(events) > _EVENTS_MAX:
            lines.append(f"  ({len(events) - _EVENTS_MAX} earlier ones)")
        return lines + [f"  {event}" for event in events[-_EVENTS_MAX:]]

    def _list_last_commands(self) -> list[str]:
        """Return the report's lines with the last commands of all nodes, and the events among them, in order."""
        last = sorted(self._saved_requests)[-_COMMANDS_MAX:]
        requests = [(time_ns, f"node {number}: {text}") for time_ns, number, text in last]
        if not requests:
            return ["No commands were recorded."]
        events = zip(self._history.times_ns, self._history.events, strict=False)
        later = [(time_ns, f"-- {event}") for time_ns, event in events if time_ns > requests[0][0]][-_EVENTS_MAX:]
        return ["Last commands:", *(f"  {text}" for _, text in sorted([*requests, *later], key=itemgetter(0)))]

    def _describe_node(self, node: NodeHandle) -> list[str]:
        """Return the report's lines with the state, the role and the new log lines of `node`."""
        role = self._saved_roles.get(node.number, "has exited by itself, so its last commands are unknown")
        zone = f", {node.zone}" if node.zone else ""
        heading = f"Node {node.number} at {node.host}:{node.port} ({self._group.describe_state(node)}): {role}{zone}"
        return [heading, *(f"  {line}" for line in self._read_new_log_lines(node))]

    def _read_new_log_lines(self, node: NodeHandle) -> list[str]:
        """Return the last relevant lines that `node` has logged since the last reset, or none if it logs elsewhere."""
        path = self._group.details.logs[node.number]
        try:
            with open(path, "rb") as file:
                file.seek(max(self._log_starts.get(path, 0), file.seek(0, os.SEEK_END) - _LOG_TAIL_BYTES))
                lines = file.read().decode(errors="replace").splitlines()
        except OSError:
            return []
        has_requests = any(number == node.number for _, number, _ in self._saved_requests)
        is_involved = has_requests or self._group.describe_state(node) != "up"
        return [line for line in lines if is_involved or _LOG_WARNING.search(line)][-_LOG_LINES_MAX:]
